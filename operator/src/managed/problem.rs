//! Why a topic, user or role is not ready, and how that reaches its condition and events.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::events::EventType;

use super::Claim;
use crate::condition;
use crate::context::Context;
use crate::rest::RestError;

#[derive(Clone, Debug, PartialEq)]
pub struct Problem {
    pub reason: &'static str,
    /// What is wrong, and what to do.
    pub message: String,
    /// It may pass without anyone's help, so it is retried soon and gets no event.
    pub is_temporary: bool,
}

impl Problem {
    pub fn new(reason: &'static str, message: String) -> Self {
        Self { reason, message, is_temporary: false }
    }

    pub fn unavailable(cause: impl std::fmt::Display) -> Self {
        let message =
            format!("{cause}; the operator keeps trying. If this lasts, see the KlammCluster's conditions");
        Self { reason: "ClusterUnavailable", message, is_temporary: true }
    }
}

impl From<RestError> for Problem {
    fn from(error: RestError) -> Self {
        match &error {
            RestError::Refused { status: 400 | 413, message } => {
                Self::new("Refused", format!("the cluster refuses the spec: {message}"))
            }
            RestError::Refused { status: 401 | 403, .. } => Self::new(
                "OperatorNotAuthorized",
                format!("{error}; the cluster's admin Secret must have the password of the operator's user"),
            ),
            // 404 and 409 too: the broker that responded had not heard of a change yet.
            _ => Self::unavailable(error),
        }
    }
}

impl From<kube::Error> for Problem {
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

/// Reports on one resource.
pub struct Reporter<'a, K> {
    pub context: &'a Context,
    pub resource: &'a K,
}

impl<K: Claim> Reporter<'_, K> {
    /// Records a change in the cluster. `is_drift` says that nobody asked for it: it undoes someone else's.
    pub async fn changed(&self, reason: &str, note: &str, is_drift: bool) {
        if is_drift {
            let note =
                format!("{note}, because the cluster differed from the spec; make changes in this resource");
            self.context.event(self.resource, EventType::Warning, "DriftRepaired", &note).await;
        } else {
            self.context.event(self.resource, EventType::Normal, reason, note).await;
        }
    }

    /// Sets the condition `Ready`, and records a new problem as an event.
    pub async fn conclude(&self, conditions: &mut Vec<Condition>, result: &Result<String, Problem>) {
        let (reason, message) = match result {
            Ok(message) => ("Reconciled", message),
            Err(problem) => (problem.reason, &problem.message),
        };
        let generation = self.resource.meta().generation;
        let is_new = condition::set(conditions, "Ready", result.is_ok(), reason, message, generation);
        if is_new && result.as_ref().is_err_and(|problem| !problem.is_temporary) {
            self.context.event(self.resource, EventType::Warning, reason, message).await;
        }
    }
}
