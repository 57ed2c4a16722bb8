//! The KlammCluster controller: schedules reconciliation passes, and turns their results into conditions and events.
//!
//! The controller sets no finalizer. Kubernetes garbage-collects the objects that a cluster owns, and PersistentVolumeClaims and Secrets
//! remain.

mod claims;
mod config;
pub mod connection;
mod error;
mod names;
mod objects;
mod observed;
mod pass;
mod plan;
mod program;
mod secrets;
mod services;
mod spec;
mod steps;
mod trust;
mod workload;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::events::EventType;
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use tokio::time::Instant;

use self::error::CliError;
use self::plan::Decision;
use self::spec::ClusterStatus;
pub use self::spec::{KlammCluster, definition};
use crate::condition;
use crate::context::{Context, Namespaced};

/// The requeue delays for each result of a pass. Polling is needed because broker health, Secrets and Services are not watched.
const REQUEUE_AFTER_STEP: Duration = Duration::from_millis(100);
const REQUEUE_WHILE_WAITING: Duration = Duration::from_secs(2);
const REQUEUE_WHILE_STALLED: Duration = Duration::from_secs(5);
const REQUEUE_WHILE_READY: Duration = Duration::from_secs(30);

/// The cause of an aborted reconciliation pass. Each variant holds the reason and the message of a status condition.
#[derive(Debug)]
enum PassError {
    Waiting(&'static str, String),
    Stalled(&'static str, String),
}

impl From<kube::Error> for PassError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) if matches!(status.code, 400 | 403 | 422) => {
                Self::Stalled("Refused", status.message)
            }
            // For example, an eviction that the PodDisruptionBudget does not allow yet.
            kube::Error::Api(status) => Self::Waiting("Retrying", status.message),
            error => Self::Waiting("Retrying", error.to_string()),
        }
    }
}

impl From<CliError> for PassError {
    fn from(error: CliError) -> Self {
        match error {
            CliError::TimedOut(_) => Self::Waiting("Retrying", error.to_string()),
            CliError::Failed(..) => Self::Stalled("CommandFailed", format!("{error}. It is tried again")),
        }
    }
}

/// Runs the KlammCluster controller and never returns.
pub async fn run(context: Arc<Context>) {
    let labeled = || watcher::Config::default().labels(names::CLUSTER_LABEL);
    let retry = |cluster: Arc<KlammCluster>, error: &kube::Error, _| {
        tracing::warn!(
            "KlammCluster {}/{}: {error}",
            cluster.namespace().unwrap_or_default(),
            cluster.name_any()
        );
        Action::requeue(REQUEUE_WHILE_STALLED)
    };
    Controller::new(context.watched_api::<KlammCluster>(), watcher::Config::default())
        .watches(context.watched_api::<StatefulSet>(), labeled(), cluster_of)
        .watches(context.watched_api::<Pod>(), labeled(), cluster_of)
        .watches(context.watched_api::<PersistentVolumeClaim>(), labeled(), cluster_of)
        .with_config(controller::Config::default().debounce(Duration::from_millis(200)))
        .run(reconcile, retry, context)
        .for_each(|result| async {
            if let Err(controller::Error::QueueError(error)) = result {
                tracing::warn!("a watch for KlammClusters failed, and is tried again: {error}");
            }
        })
        .await;
}

fn cluster_of<K: Namespaced>(object: K) -> Option<ObjectRef<KlammCluster>> {
    Some(ObjectRef::new(object.labels().get(names::CLUSTER_LABEL)?).within(&object.namespace()?))
}

async fn reconcile(cached: Arc<KlammCluster>, context: Arc<Context>) -> kube::Result<Action> {
    let start = Instant::now();
    let result = run_pass(&cached, &context).await;
    let has_failed = !result.as_ref().is_ok_and(|outcome| outcome.is_complete);
    context.metrics().cluster_passes.record(start.elapsed(), has_failed);
    result.map(|outcome| outcome.action)
}

struct PassOutcome {
    action: Action,
    /// False if a problem aborted the pass. A paused cluster is not a problem.
    is_complete: bool,
}

/// Runs one pass, and reports its result in the cluster's status.
async fn run_pass(cached: &KlammCluster, context: &Context) -> kube::Result<PassOutcome> {
    let api = context.api::<KlammCluster>(&cached.namespace().unwrap_or_default());
    let cluster = api.get_opt(&cached.name_any()).await?;
    let Some(cluster) = cluster.filter(|cluster| cluster.metadata.deletion_timestamp.is_none()) else {
        return Ok(PassOutcome { action: Action::await_change(), is_complete: true });
    };
    let mut status = cluster.status.clone().unwrap_or_default();
    let result = Box::pin(pass::run(context, &cluster, &mut status)).await;
    let is_complete = result.is_ok() || cluster.spec.paused;
    let decision = match result {
        Ok(decision) => decision,
        Err(PassError::Waiting(reason, message)) => Decision::Wait(reason, message),
        Err(PassError::Stalled(reason, message)) => Decision::Stall(reason, message),
    };
    if let Some((kind, reason, note)) = update_conditions(&cluster, &decision, &mut status) {
        context.record_event(&cluster, kind, reason, &note).await;
    }
    if cluster.status.as_ref() != Some(&status) {
        context.set_status(&cluster, &status).await?;
    }
    let action = Action::requeue(match decision {
        Decision::Take(_) => REQUEUE_AFTER_STEP,
        Decision::Wait(..) => REQUEUE_WHILE_WAITING,
        Decision::Stall(..) => REQUEUE_WHILE_STALLED,
        Decision::Done => REQUEUE_WHILE_READY,
    });
    Ok(PassOutcome { action, is_complete })
}

/// Updates the status conditions for `decision`, and returns the event to record, if any. Waiting produces no event.
fn update_conditions(
    cluster: &KlammCluster,
    decision: &Decision,
    status: &mut ClusterStatus,
) -> Option<(EventType, &'static str, String)> {
    let (reason, message) = match decision {
        Decision::Take(step) => steps::describe(step),
        Decision::Wait(reason, message) | Decision::Stall(reason, message) => (*reason, message.clone()),
        Decision::Done => {
            ("Ready", "all brokers run the current spec, and all replicas are in sync".to_owned())
        }
    };
    let (is_done, is_stalled) = (*decision == Decision::Done, matches!(decision, Decision::Stall(..)));
    let (ready, replicas, generation) =
        (status.ready_replicas, cluster.spec.replicas, cluster.metadata.generation);
    status.observed_generation = generation;
    let mut set = |kind, value, reason, message: &str| {
        condition::set(&mut status.conditions, kind, value, reason, message, generation)
    };
    let has_changed = set("Ready", is_done, reason, &message);
    set("Progressing", !is_done && !is_stalled, reason, &message);
    set(
        "Stalled",
        is_stalled,
        if is_stalled { reason } else { "NotStalled" },
        if is_stalled { &message } else { "" },
    );
    // A broker is ready only while it can reach the controller, so one ready broker implies a quorum.
    let available = if ready > 0 { "BrokersReady" } else { "NoBrokerReady" };
    set(
        "Available",
        ready > 0,
        available,
        &format!("{ready} brokers are ready, and the spec has {replicas}"),
    );
    let kind = if is_stalled { EventType::Warning } else { EventType::Normal };
    (has_changed && !matches!(decision, Decision::Wait(..))).then_some((kind, reason, message))
}
