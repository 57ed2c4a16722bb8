//! Problems that keep a topic, user or role from being ready, and their reporting in conditions and events.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::events::EventType;

use super::ManagedResource;
use crate::condition;
use crate::context::Context;
use crate::rest::RestError;

#[derive(Clone, Debug, PartialEq)]
pub struct NotReadyReason {
    pub reason: &'static str,
    /// Describes the problem and how to fix it.
    pub message: String,
    /// True if the problem may resolve on its own. It is then retried soon, and produces no event.
    pub is_temporary: bool,
}

impl NotReadyReason {
    pub fn new(reason: &'static str, message: String) -> Self {
        Self { reason, message, is_temporary: false }
    }

    pub fn unavailable(cause: impl std::fmt::Display) -> Self {
        let message =
            format!("{cause}; the operator keeps trying. If this lasts, see the KlammCluster's conditions");
        Self { reason: "ClusterUnavailable", message, is_temporary: true }
    }
}

impl From<RestError> for NotReadyReason {
    fn from(error: RestError) -> Self {
        match &error {
            RestError::Refused { status: 400 | 413, message } => {
                Self::new("Refused", format!("the cluster refuses the spec: {message}"))
            }
            RestError::Refused { status: 401 | 403, .. } => Self::new(
                "OperatorNotAuthorized",
                format!("{error}; the cluster's admin Secret must have the password of the operator's user"),
            ),
            // This includes 404 and 409, which mean that the responding broker has not seen a recent change yet.
            _ => Self::unavailable(error),
        }
    }
}

impl From<kube::Error> for NotReadyReason {
    fn from(error: kube::Error) -> Self {
        let message = match error {
            kube::Error::Api(status) => status.message,
            other => other.to_string(),
        };
        Self {
            reason: "KubernetesError",
            message: format!("{message}; the operator keeps trying"),
            is_temporary: true,
        }
    }
}

/// Records the events and the `Ready` condition of one resource.
pub struct StatusReporter<'a, K> {
    pub context: &'a Context,
    pub resource: &'a K,
}

impl<K: ManagedResource> StatusReporter<'_, K> {
    /// Records an event for a change that the operator made in the cluster. `is_drift` is true if the change reverts an outside
    /// modification, instead of applying a new spec.
    pub async fn record_change(&self, reason: &str, note: &str, is_drift: bool) {
        if is_drift {
            let note =
                format!("{note}, because the cluster differed from the spec; make changes in this resource");
            self.context.record_event(self.resource, EventType::Warning, "DriftRepaired", &note).await;
        } else {
            self.context.record_event(self.resource, EventType::Normal, reason, note).await;
        }
    }

    /// Sets the `Ready` condition from `result`, and records an event for a new problem that is not temporary.
    pub async fn set_ready_condition(
        &self,
        conditions: &mut Vec<Condition>,
        result: &Result<String, NotReadyReason>,
    ) {
        let (reason, message) = match result {
            Ok(message) => ("Reconciled", message),
            Err(problem) => (problem.reason, &problem.message),
        };
        let generation = self.resource.meta().generation;
        let is_new = condition::set(conditions, "Ready", result.is_ok(), reason, message, generation);
        if is_new && result.as_ref().is_err_and(|problem| !problem.is_temporary) {
            self.context.record_event(self.resource, EventType::Warning, reason, message).await;
        }
    }
}
