//! Plans the changes to a topic. Does no I/O.
//!
//! Invariant: leaving something out of a spec never loses records. A configuration key is reset only if the resource had set it.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub const STORAGE_CLASS_KEY: &str = "klamm.storage.class";
pub const REPLICATION_FACTOR_KEY: &str = "klamm.replication.factor";
/// This configuration key has an effect only when a topic is created.
const FORK_KEY: &str = "klamm.fork";

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "kubernetes", derive(schemars::JsonSchema))]
pub enum DeletionPolicy {
    #[default]
    Retain,
    Delete,
}

/// The state that a resource requests. What it leaves out does not change.
#[derive(Clone, Debug, Default)]
pub struct DesiredTopic {
    pub partitions: Option<i32>,
    pub replicas: Option<i32>,
    pub config: BTreeMap<String, String>,
}

/// The observed state of a topic in the cluster.
#[derive(Debug)]
pub struct ObservedTopic {
    pub partitions: i32,
    /// The lowest replica count among the topic's partitions.
    pub replicas: i32,
    /// Empty on a broker without storage classes.
    pub storage_class: String,
    /// The configuration set on this topic itself, without inherited defaults.
    pub config: BTreeMap<String, String>,
}

#[derive(Debug, PartialEq)]
pub enum Step {
    Create,
    /// Changes configuration keys. A value of `None` resets the key to its default.
    Configure(BTreeMap<String, Option<String>>),
    GrowPartitions(i32),
}

#[derive(Debug, Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// The message about a topic with more partitions than its spec, which no step can repair.
    pub too_many_partitions: Option<String>,
    /// Remarks that do not keep the topic from matching its spec.
    pub notes: Vec<String>,
}

/// Plans the steps that make the topic match `spec`. `managed_keys` lists the configuration keys that the resource has set before.
pub fn plan(spec: &DesiredTopic, managed_keys: &[String], observed: Option<&ObservedTopic>) -> Plan {
    let Some(observed) = observed else { return Plan { steps: vec![Step::Create], ..Plan::default() } };
    let mut plan = Plan::default();
    let desired = &spec.config;
    let mut changes = BTreeMap::new();
    for (key, value) in desired.iter().filter(|(key, _)| *key != FORK_KEY) {
        let actual =
            if key == STORAGE_CLASS_KEY { Some(&observed.storage_class) } else { observed.config.get(key) };
        if !actual.is_some_and(|actual| is_same_config_value(key, value, actual)) {
            changes.insert(key.clone(), Some(value.clone()));
        }
    }
    // Never reset the storage class or the replication factor, because that would move the topic's data.
    let is_extra = |key: &&String| {
        !desired.contains_key(*key) && *key != STORAGE_CLASS_KEY && *key != REPLICATION_FACTOR_KEY
    };
    let (dropped, foreign): (Vec<_>, Vec<_>) =
        observed.config.keys().filter(is_extra).cloned().partition(|key| managed_keys.contains(key));
    changes.extend(dropped.into_iter().map(|key| (key, None)));
    if !foreign.is_empty() {
        plan.notes.push(format!("set outside this resource and left alone: {}", foreign.join(", ")));
    }
    if let Some(replicas) = spec.replicas {
        let class = desired.get(STORAGE_CLASS_KEY).unwrap_or(&observed.storage_class).trim();
        let factor =
            observed.config.get(REPLICATION_FACTOR_KEY).and_then(|text| text.parse().ok()).unwrap_or(3);
        if class.is_empty() {
            let (actual, tool) = (observed.replicas, "kafka-reassign-partitions");
            plan.notes.extend(
                (actual != replicas)
                    .then(|| format!("it has {actual} replica(s) and not {replicas}; {tool} changes that")),
            );
        } else if !matches!(class, "replicated" | "tiered") {
            plan.notes.push(format!("spec.replicas has no effect in the storage class {class}"));
        } else if effective_replicas(factor) != effective_replicas(replicas) {
            changes.insert(REPLICATION_FACTOR_KEY.to_owned(), Some(effective_replicas(replicas).to_string()));
        } else if observed.replicas != effective_replicas(replicas) {
            let (actual, requested) = (observed.replicas, effective_replicas(replicas));
            plan.notes.push(format!(
                "it has {actual} replica(s) and not {requested}: it is being copied, or brokers are lacking"
            ));
        }
    }
    if !changes.is_empty() {
        plan.steps.push(Step::Configure(changes));
    }
    match (spec.partitions, observed.partitions) {
        (Some(count), actual) if count > actual => plan.steps.push(Step::GrowPartitions(count)),
        (Some(count), actual) if count < actual => {
            let message = format!(
                "the topic has {actual} partitions, and none can be removed; set spec.partitions to {actual}"
            );
            plan.too_many_partitions = Some(message);
        }
        _ => {}
    }
    plan
}

/// Returns the number of replicas that the brokers keep for a replication factor.
fn effective_replicas(factor: i32) -> i32 {
    if factor == 2 { 3 } else { factor }
}

/// Returns true if `actual` is the canonical form in which a broker reports the value `desired`.
fn is_same_config_value(key: &str, desired: &str, actual: &str) -> bool {
    let desired = desired.trim();
    if key == "cleanup.policy" || key.ends_with(".throttled.replicas") {
        let items = |list: &str| {
            list.split(',').map(|item| item.trim().to_owned()).collect::<std::collections::BTreeSet<_>>()
        };
        return items(desired) == items(actual);
    }
    if let Ok(number) = actual.parse::<i64>() {
        return desired.parse() == Ok(number);
    }
    desired == actual
        || (matches!(actual, "true" | "false") && desired.eq_ignore_ascii_case(actual))
        || actual
            .parse::<f64>()
            .is_ok_and(|number| desired.trim_end_matches(['d', 'D', 'f', 'F']).parse() == Ok(number))
}

impl Step {
    /// Returns the reason and the note of the Kubernetes event for this step.
    pub fn describe(&self, name: &str) -> (&'static str, String) {
        match self {
            Self::Create => ("Created", format!("created the topic {name}")),
            Self::GrowPartitions(count) => ("PartitionsAdded", format!("raised the partitions to {count}")),
            Self::Configure(changes) => {
                let change = |(key, value): (&String, &Option<String>)| match value {
                    Some(value) => format!("set {key}={value}"),
                    None => format!("reset {key}"),
                };
                ("Configured", changes.iter().map(change).collect::<Vec<_>>().join(", "))
            }
        }
    }
}
