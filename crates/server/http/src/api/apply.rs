//! `POST /api/v1/apply` and `GET /api/v1/export`: the cluster's topics, access rules and schemas as YAML, with the caller's rights.

use axum::{Extension, Json, http::StatusCode};
use klamm_apply::{Action, ApplyError, Change, Cluster, Options, Plan, Resources, RiskKind};
use klamm_env::offload;
use klamm_registry_client::RegistryClient;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{Body, Query};
use crate::{
    caller::{AnyCaller, Caller},
    console::read_only::ReadOnlyGuard,
    problem::Problem,
};

/// A request to apply resources.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ApplyRequest {
    /// The YAML documents.
    yaml: String,
    /// A name under which the cluster remembers what these resources have created and set.
    set: Option<String>,
    /// Delete what the set has created and no longer has.
    #[serde(default)]
    prune: bool,
    /// The risks that the changes may have.
    #[serde(default)]
    allow: Vec<ChangeRiskKind>,
    /// Make the changes. Without this, the request is a dry run.
    #[serde(default)]
    execute: bool,
}

/// A kind of harm that a change can do.
#[derive(Clone, Copy, PartialEq, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ChangeRiskKind {
    /// Records or schemas are deleted.
    DataLoss,
    /// Keys move to other partitions.
    KeyRemap,
    /// The caller can no longer change ACLs.
    Lockout,
}

#[derive(Serialize, ToSchema)]
struct ChangeRisk {
    kind: ChangeRiskKind,
    /// How the harm comes about.
    reason: String,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ChangeAction {
    Create,
    Update,
    Delete,
}

/// The change of one resource.
#[derive(Serialize, ToSchema)]
struct ResourceChange {
    action: ChangeAction,
    /// The resource, such as `topic orders`.
    resource: String,
    /// The parts of the change.
    details: Vec<String>,
    risks: Vec<ChangeRisk>,
}

/// The changes that resources need.
#[derive(Serialize, ToSchema)]
pub(super) struct Applied {
    /// Whether the changes were made.
    executed: bool,
    /// Empty if the cluster matches the resources.
    changes: Vec<ResourceChange>,
    /// Remarks about what is left alone.
    notes: Vec<String>,
}

impl From<&Change> for ResourceChange {
    fn from(change: &Change) -> Self {
        let action = match change.action {
            Action::Create => ChangeAction::Create,
            Action::Update => ChangeAction::Update,
            Action::Delete => ChangeAction::Delete,
        };
        let kind = |kind| match kind {
            RiskKind::DataLoss => ChangeRiskKind::DataLoss,
            RiskKind::KeyRemap => ChangeRiskKind::KeyRemap,
            RiskKind::Lockout => ChangeRiskKind::Lockout,
        };
        let risks =
            change.risks.iter().map(|risk| ChangeRisk { kind: kind(risk.kind), reason: risk.reason.clone() });
        Self {
            action,
            resource: change.resource.clone(),
            details: change.details.clone(),
            risks: risks.collect(),
        }
    }
}

impl From<ApplyError> for Problem {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::Client(error) => error.into(),
            ApplyError::Access(error) => error.into(),
            ApplyError::Registry(error) => error.into(),
            ApplyError::ForeignRecord { .. }
            | ApplyError::UntrustedSet { .. }
            | ApplyError::Unsettled { .. } => Self::new(StatusCode::CONFLICT, error.to_string()),
            _ => Self::bad_request(error.to_string()),
        }
    }
}

/// Schemas go to the cluster's own registry. An external one would be changed with the broker's login.
fn cluster(caller: &Caller) -> Cluster {
    Cluster { client: caller.client(), registry: RegistryClient::of_cluster(caller.client()) }
}

/// Bring topics, ACLs, roles, teams, quotas and schemas to the state that YAML describes
#[utoipa::path(post, path = "/api/v1/apply", tag = "cluster", request_body = ApplyRequest, responses((status = 200, body = Applied), Problem))]
pub(super) async fn apply_resources(
    AnyCaller(caller): AnyCaller,
    Extension(guard): Extension<ReadOnlyGuard>,
    Body(ApplyRequest { yaml, set, prune, allow, execute }): Body<ApplyRequest>,
) -> Result<Json<Applied>, Problem> {
    guard.check(execute)?;
    let (permit, cluster, files) =
        (caller.app.chores.admit().await?, cluster(&caller), [("yaml".to_owned(), yaml)]);
    let resources = offload(|| Resources::parse(&files)).await?;
    let mut plan =
        Box::pin(Plan::new(&cluster, &resources, &Options { set, prunes: prune, allows_empty: false }))
            .await?;
    Box::pin(plan.validate(&cluster, !execute)).await?;
    let applied = Applied {
        executed: execute,
        changes: plan.changes().map(Into::into).collect(),
        notes: plan.notes().to_vec(),
    };
    if !execute {
        return Ok(Json(applied));
    }
    for change in &applied.changes {
        if let Some(risk) = change.risks.iter().find(|risk| !allow.contains(&risk.kind)) {
            let (resource, reason, kind) = (&change.resource, &risk.reason, serde_json::json!(risk.kind));
            return Err(Problem::new(
                StatusCode::CONFLICT,
                format!("nothing was changed: {resource}: {reason}; that needs {kind} in allow"),
            ));
        }
    }
    // A task of its own completes the changes even if the caller disconnects.
    let task = tokio::spawn(async move {
        let _permit = permit;
        Box::pin(plan.apply(&cluster, &resources)).await
    });
    let result =
        task.await.map_err(|error| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    result.map_err(|error| {
        Problem::from(error).with_note("some changes may have been made, and a dry run shows the rest")
    })?;
    Ok(Json(applied))
}

/// Selects the exported resources.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ExportQuery {
    /// Only the resources whose names begin with this.
    prefix: Option<String>,
    /// The value of `spec.cluster`, which the operator needs.
    cluster: Option<String>,
}

/// A cluster's resources.
#[derive(Serialize, ToSchema)]
pub(super) struct Exported {
    /// The YAML documents.
    yaml: String,
    /// Remarks about what is missing from them.
    notes: Vec<String>,
}

/// Export topics, ACLs, roles, teams, quotas and schemas as YAML
#[utoipa::path(get, path = "/api/v1/export", tag = "cluster", params(ExportQuery), responses((status = 200, body = Exported), Problem))]
pub(super) async fn export_resources(
    AnyCaller(caller): AnyCaller,
    Query(query): Query<ExportQuery>,
) -> Result<Json<Exported>, Problem> {
    let (_permit, cluster) = (caller.app.chores.admit().await?, cluster(&caller));
    let export =
        Box::pin(klamm_apply::export(&cluster, query.prefix.as_deref().unwrap_or_default(), query.cluster))
            .await?;
    Ok(Json(Exported { yaml: export.yaml, notes: export.notes }))
}
