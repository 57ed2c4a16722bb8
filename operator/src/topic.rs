//! Reconciles a KlammTopic: observes the topic, executes the planner's steps and writes the status.

mod deletion;
mod spec;

use http::Method;
pub use klamm_resources::topic::DeletionPolicy;
use klamm_resources::topic::{ObservedTopic, STORAGE_CLASS_KEY, Step, plan};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

pub use self::deletion::{DeletionDecision, decide_deletion};
use self::spec::TopicStatus;
pub use self::spec::{KlammTopic, definition};
use crate::context::Context;
use crate::managed::{ManagedResource, NotReadyReason, StatusReporter};
use crate::rest::{RestClient, RestError, encode};

/// Applies the resource to the cluster and updates its status. If `rest` is an error, only reports that error in the status. Returns the
/// problem that keeps the resource from being ready, if any.
pub async fn reconcile(
    context: &Context,
    resource: &KlammTopic,
    rest: Result<&RestClient, NotReadyReason>,
) -> kube::Result<Option<NotReadyReason>> {
    let reporter = StatusReporter { context, resource };
    let mut status = resource.status.clone().unwrap_or_default();
    let result = match rest {
        Ok(rest) => apply(&reporter, rest, &mut status).await,
        Err(problem) => Err(problem),
    };
    status.observed_generation = resource.metadata.generation;
    reporter.set_ready_condition(&mut status.conditions, &result).await;
    if resource.status.as_ref() != Some(&status) {
        context.set_status(resource, &status).await?;
    }
    Ok(result.err())
}

async fn apply(
    reporter: &StatusReporter<'_, KlammTopic>,
    rest: &RestClient,
    status: &mut TopicStatus,
) -> Result<String, NotReadyReason> {
    let resource = reporter.resource;
    let (name, spec) = (resource.claimed_name(), &resource.spec.desired());
    let mut observed = fetch_topic_state(rest, name).await?;
    let initial_plan = plan(spec, &status.managed_config, observed.as_ref());
    if !matches!(initial_plan.steps.first(), Some(Step::Create | Step::Configure(_))) {
        status.managed_config = spec.config.keys().cloned().collect();
    }
    for step in &initial_plan.steps {
        let (method, path, body) = match step {
            Step::Create => {
                let configs = &spec.config;
                let body = json!({ "name": name, "partitions": spec.partitions, "replicas": spec.replicas, "configs": configs });
                (Method::POST, "/api/v1/topics".to_owned(), body)
            }
            Step::Configure(changes) => (Method::PATCH, topic_api_path(name), json!({ "configs": changes })),
            Step::GrowPartitions(count) => {
                (Method::PATCH, topic_api_path(name), json!({ "partitions": count }))
            }
        };
        rest.send(method, &path, Some(&body)).await?;
        status.managed_config = spec.config.keys().cloned().collect();
        let (reason, mut note) = step.describe(name);
        let is_recreated = *step == Step::Create && resource.has_been_ready();
        if is_recreated {
            note += " again, without its earlier records";
        }
        reporter.record_change(reason, &note, is_recreated || resource.is_ready()).await;
    }
    if !initial_plan.steps.is_empty() {
        observed = fetch_topic_state(rest, name).await?;
    }
    let observed =
        observed.ok_or_else(|| NotReadyReason::unavailable("not all brokers know the topic yet"))?;
    (status.partitions, status.replicas) = (Some(observed.partitions), Some(observed.replicas));
    let remaining_plan = plan(spec, &status.managed_config, Some(&observed));
    if let Some(message) = remaining_plan.too_many_partitions {
        return Err(NotReadyReason::new("TooManyPartitions", message));
    }
    if let Some(step) = remaining_plan.steps.first() {
        return Err(NotReadyReason::unavailable(format!(
            "a broker does not show this change yet: {}",
            step.describe(name).1
        )));
    }
    status.topic_name = Some(name.to_owned());
    Ok([format!("the topic {name} matches the spec")]
        .into_iter()
        .chain(remaining_plan.notes)
        .collect::<Vec<_>>()
        .join("; "))
}

fn topic_api_path(name: &str) -> String {
    format!("/api/v1/topics/{}", encode(name))
}

async fn fetch_topic_state(rest: &RestClient, name: &str) -> Result<Option<ObservedTopic>, RestError> {
    #[derive(Deserialize)]
    struct Topic {
        partitions: Vec<Partition>,
    }
    #[derive(Deserialize)]
    struct Partition {
        replicas: Vec<IgnoredAny>,
    }
    #[derive(Deserialize)]
    struct Entry {
        name: String,
        value: Option<String>,
        own: bool,
    }
    let topic: Topic = match rest.get(&topic_api_path(name)).await {
        Err(RestError::Refused { status: 404, .. }) => return Ok(None),
        other => other?,
    };
    let entries: Vec<Entry> = rest.get(&format!("{}/configs", topic_api_path(name))).await?;
    let class =
        entries.iter().find(|entry| entry.name == STORAGE_CLASS_KEY).and_then(|entry| entry.value.clone());
    let own = entries.into_iter().filter(|entry| entry.own);
    Ok(Some(ObservedTopic {
        partitions: topic.partitions.len() as i32,
        replicas: topic.partitions.iter().map(|one| one.replicas.len()).min().unwrap_or(0) as i32,
        storage_class: class.unwrap_or_default(),
        config: own.filter_map(|entry| Some((entry.name, entry.value?))).collect(),
    }))
}

pub async fn exists(rest: &RestClient, name: &str) -> Result<bool, RestError> {
    Ok(fetch_topic_state(rest, name).await?.is_some())
}

/// The final outcome of a request to delete a topic.
pub enum DeleteOutcome {
    /// The topic is deleted, or did not exist.
    Done,
    /// The cluster rejected the deletion, and a retry would not help. `message` comes from the broker.
    Refused { message: String },
}

pub async fn delete(rest: &RestClient, name: &str) -> Result<DeleteOutcome, RestError> {
    match rest.send(Method::DELETE, &topic_api_path(name), None).await {
        Ok(_) | Err(RestError::Refused { status: 404, .. }) => Ok(DeleteOutcome::Done),
        Err(RestError::Refused { status: 400, message }) => Ok(DeleteOutcome::Refused { message }),
        Err(error) => Err(error),
    }
}
