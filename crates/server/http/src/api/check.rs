//! `/api/v1/check`.

use axum::{Json, http::StatusCode};
use klamm_api::backup::{CheckError, CheckPage, check_page};
use serde::Deserialize;
use utoipa::IntoParams;

use super::Query;
use crate::{caller::Caller, problem::Problem};

/// The parameters of a check.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct CheckSelection {
    /// Only this topic.
    topic: Option<String>,
    /// The `next` value of the previous page.
    after: Option<String>,
}

/// Read stored records for about two seconds, and report those that are lost or damaged
#[utoipa::path(get, path = "/api/v1/check", tag = "cluster", params(CheckSelection), responses((status = 200, body = CheckPage), Problem))]
pub(super) async fn check_records(
    caller: Caller,
    Query(selection): Query<CheckSelection>,
) -> Result<Json<CheckPage>, Problem> {
    match check_page(&caller.client(), selection.topic.as_deref(), selection.after.as_deref()).await {
        Ok(page) => Ok(Json(page)),
        Err(CheckError::Client(error)) => Err(error.into()),
        Err(CheckError::Refused(reason)) => Err(Problem::new(StatusCode::FORBIDDEN, reason)),
        Err(error @ (CheckError::Unsupported(_) | CheckError::Malformed(_))) => {
            Err(Problem::new(StatusCode::BAD_GATEWAY, error.to_string()))
        }
        Err(error @ CheckError::BadCursor) => Err(Problem::bad_request(error.to_string())),
    }
}
