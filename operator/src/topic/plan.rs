//! Decides what to change in a topic. Pure.
//!
//! Invariant: no plan loses records by omission. A key is reset only if the operator had set it, and a topic is deleted only on
//! the word of its resource's last state.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::spec::{DeletionPolicy, KlammTopic, TopicSpec};
use crate::managed::{Claim, Problem};

pub const STORAGE_CLASS: &str = "klamm.storage.class";
const REPLICATION_FACTOR: &str = "klamm.replication.factor";
/// It counts only when a topic is created.
const FORK: &str = "klamm.fork";

/// A topic in the cluster.
#[derive(Debug)]
pub struct Observed {
    pub partitions: i32,
    /// The fewest that a partition has.
    pub replicas: i32,
    pub storage_class: String,
    /// What is set for this topic.
    pub config: BTreeMap<String, String>,
}

#[derive(Debug, PartialEq)]
pub enum Step {
    Create,
    /// `None` resets a key.
    Configure(BTreeMap<String, Option<String>>),
    Grow(i32),
}

#[derive(Debug, Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// What no step can repair.
    pub problem: Option<Problem>,
    /// What the user should know, though the topic is ready.
    pub notes: Vec<String>,
}

/// `managed` are the keys that the operator has set before.
pub fn plan(spec: &TopicSpec, managed: &[String], observed: Option<&Observed>) -> Plan {
    let Some(observed) = observed else { return Plan { steps: vec![Step::Create], ..Plan::default() } };
    let mut plan = Plan::default();
    let wanted = spec.config_text();
    let mut changes = BTreeMap::new();
    for (key, value) in wanted.iter().filter(|(key, _)| *key != FORK) {
        let actual =
            if key == STORAGE_CLASS { Some(&observed.storage_class) } else { observed.config.get(key) };
        if !actual.is_some_and(|actual| is_same(key, value, actual)) {
            changes.insert(key.clone(), Some(value.clone()));
        }
    }
    // A reset of the class or the factor would move the topic.
    let is_extra =
        |key: &&String| !wanted.contains_key(*key) && *key != STORAGE_CLASS && *key != REPLICATION_FACTOR;
    let (dropped, foreign): (Vec<_>, Vec<_>) =
        observed.config.keys().filter(is_extra).cloned().partition(|key| managed.contains(key));
    changes.extend(dropped.into_iter().map(|key| (key, None)));
    if !foreign.is_empty() {
        plan.notes.push(format!("set outside this resource and left alone: {}", foreign.join(", ")));
    }
    if let Some(replicas) = spec.replicas {
        let class = wanted.get(STORAGE_CLASS).unwrap_or(&observed.storage_class).trim();
        let factor = observed.config.get(REPLICATION_FACTOR).and_then(|text| text.parse().ok()).unwrap_or(3);
        if !matches!(class, "replicated" | "tiered") {
            plan.notes.push(format!("spec.replicas has no effect in the storage class {class}"));
        } else if copies(factor) != copies(replicas) {
            changes.insert(REPLICATION_FACTOR.to_owned(), Some(copies(replicas).to_string()));
        } else if observed.replicas != copies(replicas) {
            let (actual, asked) = (observed.replicas, copies(replicas));
            plan.notes.push(format!(
                "it has {actual} replica(s) and not {asked}: it is being copied, or brokers are lacking"
            ));
        }
    }
    if !changes.is_empty() {
        plan.steps.push(Step::Configure(changes));
    }
    match (spec.partitions, observed.partitions) {
        (Some(count), actual) if count > actual => plan.steps.push(Step::Grow(count)),
        (Some(count), actual) if count < actual => {
            let message = format!(
                "the topic has {actual} partitions, and none can be removed; set spec.partitions to {actual}"
            );
            plan.problem = Some(Problem::new("TooManyPartitions", message));
        }
        _ => {}
    }
    plan
}

/// The replicas that the brokers keep for a factor.
fn copies(factor: i32) -> i32 {
    if factor == 2 { 3 } else { factor }
}

/// Whether `actual` is the canonical form in which a broker reports `wanted`.
fn is_same(key: &str, wanted: &str, actual: &str) -> bool {
    let wanted = wanted.trim();
    if key == "cleanup.policy" || key.ends_with(".throttled.replicas") {
        let items = |list: &str| {
            list.split(',').map(|item| item.trim().to_owned()).collect::<std::collections::BTreeSet<_>>()
        };
        return items(wanted) == items(actual);
    }
    if let Ok(number) = actual.parse::<i64>() {
        return wanted.parse() == Ok(number);
    }
    wanted == actual
        || (matches!(actual, "true" | "false") && wanted.eq_ignore_ascii_case(actual))
        || actual
            .parse::<f64>()
            .is_ok_and(|number| wanted.trim_end_matches(['d', 'D', 'f', 'F']).parse() == Ok(number))
}

/// What becomes of a topic that no resource claims any more.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Farewell {
    Retain,
    Delete,
    /// Its resource asked for the deletion, but never managed the topic.
    NeverReady,
    /// The operator did not see the resource's last state, whose policy may have changed.
    Unseen,
}

/// Decides by the last states of the topic's deleted resources.
pub fn farewell(last_states: &[KlammTopic]) -> Farewell {
    let retains = |resource: &KlammTopic| resource.spec.deletion_policy == DeletionPolicy::Retain;
    match last_states {
        [] => Farewell::Unseen,
        all if all.iter().any(retains) => Farewell::Retain,
        all if all.iter().any(Claim::is_established) => Farewell::Delete,
        _ => Farewell::NeverReady,
    }
}

impl Step {
    /// An event's reason and note.
    pub fn describe(&self, name: &str) -> (&'static str, String) {
        match self {
            Self::Create => ("Created", format!("created the topic {name}")),
            Self::Grow(count) => ("PartitionsAdded", format!("raised the partitions to {count}")),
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
