//! The REST API for administration, under `/api/v1`. It has no semantics of its own: each call is translated to Kafka protocol requests,
//! which the same handlers serve as for any client. The OpenAPI description is generated from the code.

mod access;
mod acl_check;
mod apply;
mod browse;
mod check;
pub(crate) mod choices;
mod clients;
mod cluster;
mod configs;
mod copy;
mod cost;
mod decoded;
mod groups;
mod history;
mod iceberg;
mod may_stop;
mod mirrors;
pub(crate) mod overview;
mod page;
mod records;
mod roles;
mod schemas;
mod session;
mod settings;
mod snapshots;
#[cfg(feature = "sql")]
pub(crate) mod sql;
mod storage;
mod template;
mod topic_figures;
mod topic_list;
pub(crate) mod topic_rates;
mod topic_settings;
mod topics;
mod transactions;
mod truncation;

use axum::{
    Json, Router,
    extract::{FromRequest, FromRequestParts},
    routing::get,
};
use utoipa::{
    Modify, OpenApi,
    openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme},
};
use utoipa_axum::{
    router::{OpenApiRouter, UtoipaMethodRouterExt as _},
    routes,
};

use crate::{AppState, health, problem::Problem};

/// An extractor for a JSON body that rejects with a [`Problem`].
#[derive(FromRequest)]
#[from_request(via(axum::Json), rejection(Problem))]
struct Body<T>(T);

/// An extractor for path parameters that rejects with a [`Problem`].
#[derive(FromRequestParts)]
#[from_request(via(axum::extract::Path), rejection(Problem))]
struct Path<T>(T);

/// An extractor for query parameters that rejects with a [`Problem`].
#[derive(FromRequestParts)]
#[from_request(via(axum::extract::Query), rejection(Problem))]
struct Query<T>(T);

#[derive(OpenApi)]
#[openapi(
    info(title = "Klamm", description = "Administration of a Klamm cluster"),
    modifiers(&Login)
)]
struct Description;

/// Adds HTTP Basic authentication to the OpenAPI description. Users have the same credentials as in Kafka's protocol.
struct Login;

impl Modify for Login {
    fn modify(&self, api: &mut utoipa::openapi::OpenApi) {
        let scheme = SecurityScheme::Http(Http::new(HttpAuthScheme::Basic));
        api.components.get_or_insert_default().add_security_scheme("user", scheme);
        // The empty requirement makes the login optional, for clusters that do not authenticate clients.
        api.security = Some(vec![SecurityRequirement::default(), SecurityRequirement::new("user", [""; 0])]);
    }
}

/// Returns the API's routes, including the one that serves their OpenAPI description.
pub(crate) fn router() -> Router<AppState> {
    let router = OpenApiRouter::with_openapi(Description::openapi())
        .routes(routes!(health::live))
        .routes(routes!(health::started))
        .routes(routes!(health::ready))
        .routes(routes!(health::may_stop))
        .routes(routes!(session::show_session, session::begin_session, session::end_session))
        .routes(routes!(cluster::show))
        .routes(routes!(storage::stores))
        .routes(routes!(check::check_records))
        .routes(routes!(may_stop::check))
        .routes(routes!(overview::show))
        .routes(routes!(history::show_history))
        .routes(routes!(clients::list_clients))
        .routes(routes!(apply::apply_resources))
        .routes(routes!(apply::export_resources))
        .routes(routes!(cost::show_cost))
        .routes(routes!(configs::show, configs::alter))
        .routes(routes!(configs::reload))
        .routes(routes!(settings::list_settings))
        .routes(routes!(topic_list::list, topics::create))
        .routes(routes!(topic_settings::configs))
        .routes(routes!(topic_settings::storage))
        .routes(routes!(topic_settings::classes))
        .routes(routes!(truncation::truncate))
        .routes(routes!(copy::copy_records))
        .routes(routes!(copy::redrive_records))
        .routes(routes!(topics::show, topics::alter, topics::delete))
        .routes(
            routes!(records::produce).layer(axum::extract::DefaultBodyLimit::max(records::BODY_BYTES_MAX)),
        )
        .routes(routes!(records::read))
        .routes(routes!(decoded::read_decoded))
        .routes(routes!(browse::scan_records))
        .routes(routes!(browse::tail_records))
        .routes(routes!(browse::show_record))
        .routes(routes!(template::show_template))
        .routes(routes!(groups::list))
        .routes(routes!(groups::show, groups::delete))
        .routes(routes!(groups::reset))
        .routes(routes!(groups::diagnosis::diagnose))
        .routes(routes!(transactions::abort))
        .routes(routes!(groups::show_offsets))
        .routes(routes!(groups::delete_offsets))
        .routes(routes!(configs::show_group_configs, configs::alter_group_configs))
        .routes(routes!(iceberg::list_iceberg_tables))
        .routes(routes!(iceberg::show_iceberg_table))
        .routes(routes!(mirrors::list_mirrors))
        .routes(routes!(mirrors::show_mirror, mirrors::start_mirror, mirrors::stop_mirror))
        .routes(routes!(mirrors::show_verification, mirrors::verify_mirror))
        .routes(routes!(mirrors::promote_mirror))
        .routes(routes!(access::users))
        .routes(routes!(access::set_user, access::delete_user))
        .routes(routes!(access::acls, access::add_acls, access::remove_acls))
        .routes(routes!(acl_check::check_access))
        .routes(routes!(roles::list_teams))
        .routes(routes!(roles::set_caps))
        .routes(routes!(roles::list_roles))
        .routes(routes!(roles::show_role, roles::delete_role))
        .routes(routes!(roles::add_members, roles::remove_members))
        .routes(routes!(access::quotas, access::set_quotas));
    #[cfg(feature = "sql")]
    let router = router
        .routes(routes!(sql::run))
        .route("/sql", get(async || axum::response::Redirect::to("/sql/")))
        .route("/sql/", get(sql::serve_engine_page))
        .route("/sql/{name}", get(sql::serve_engine_file));
    // This fallback route is not part of the OpenAPI description.
    #[cfg(not(feature = "sql"))]
    let router = router.route(
        "/api/v1/sql",
        axum::routing::post(async |_: axum::body::Bytes| {
            Problem::not_found(
                "this broker was built without SQL; get it with: cargo install --locked --path crates/klamm --features sql",
            )
        }),
    );
    let (router, description) = router.split_for_parts();
    router.route("/api/v1/openapi.json", get(async move || Json(description)))
}
