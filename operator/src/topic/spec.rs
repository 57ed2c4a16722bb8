//! The KlammTopic resource, with the validation rules that the API server enforces. Doc comments become descriptions in the CRD.

use std::collections::BTreeMap;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use klamm_resources::topic::{DeletionPolicy, DesiredTopic};
use kube::{CustomResource, CustomResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::managed::ManagedResource;
use crate::validation::with_validation_rules;

/// A topic of a KlammCluster.
#[derive(CustomResource, Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[kube(group = "klamm.io", version = "v1alpha1", kind = "KlammTopic", namespaced, status = "TopicStatus")]
#[kube(doc = "A topic of a KlammCluster.", category = "klamm")]
#[kube(printcolumn = r#"{"name":"Cluster","type":"string","jsonPath":".spec.cluster"}"#)]
#[kube(printcolumn = r#"{"name":"Partitions","type":"integer","jsonPath":".status.partitions"}"#)]
#[kube(printcolumn = r#"{"name":"Replicas","type":"integer","jsonPath":".status.replicas"}"#)]
#[kube(
    printcolumn = r#"{"name":"Ready","type":"string","jsonPath":".status.conditions[?(@.type=='Ready')].status"}"#
)]
#[kube(
    printcolumn = r#"{"name":"Reason","type":"string","jsonPath":".status.conditions[?(@.type=='Ready')].reason"}"#
)]
#[kube(printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    { "rule": "self.cluster == oldSelf.cluster", "message": "cluster can't change; create another KlammTopic" },
    {
        "rule": "has(self.topicName) ? has(oldSelf.topicName) && self.topicName == oldSelf.topicName : !has(oldSelf.topicName)",
        "message": "a topic can't be renamed; create another KlammTopic",
    },
    {
        "rule": "!has(self.topicName) || !(self.topicName.startsWith('__') || self.topicName in ['.', '..'])",
        "message": "topicName can't be . or .., and names that begin with __ belong to the cluster",
    },
    {
        "rule": "!has(self.config) || !('klamm.replication.factor' in self.config)",
        "message": "set replicas in place of klamm.replication.factor",
    },
]))]
pub struct TopicSpec {
    /// The KlammCluster in this namespace.
    #[schemars(length(max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub cluster: String,
    /// The topic's name, if it is not that of this resource.
    #[schemars(length(max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$"))]
    pub topic_name: Option<String>,
    /// It can only grow. Without it, a new topic gets the cluster's default and an existing one stays as it is.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub partitions: Option<i32>,
    /// The replication factor; 2 gives three replicas. A change copies the topic.
    #[schemars(range(min = 1, max = 9))]
    pub replicas: Option<i32>,
    /// Kafka's topic configuration, such as retention.ms. Quote values that are not integers.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, IntOrString>")]
    pub config: BTreeMap<String, Value>,
    /// Whether the topic and its records stay when this resource is deleted.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicStatus {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The topic that this resource manages. Set once it has been ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<i32>,
    /// The fewest replicas that a partition has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i32>,
    /// The keys that the operator has set. Only these are reset when they leave spec.config.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub managed_config: Vec<String>,
}

impl TopicSpec {
    /// Returns the requested state, with every configuration value as a string, the form that the brokers accept.
    pub fn desired(&self) -> DesiredTopic {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let config = self.config.iter().map(|(key, value)| (key.clone(), text(value))).collect();
        DesiredTopic { partitions: self.partitions, replicas: self.replicas, config }
    }
}

impl ManagedResource for KlammTopic {
    fn cluster(&self) -> &str {
        &self.spec.cluster
    }

    fn claimed_name(&self) -> &str {
        self.spec.topic_name.as_deref().or(self.metadata.name.as_deref()).unwrap_or_default()
    }

    fn has_been_ready(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.topic_name.is_some())
    }

    fn conditions(&self) -> &[Condition] {
        self.status.as_ref().map_or(&[], |status| &status.conditions)
    }
}

/// Returns the CustomResourceDefinition of KlammTopic, with the rule that partitions can't shrink. The rule compares with the status, so
/// that users can revert an increase that the cluster rejected.
pub fn definition() -> CustomResourceDefinition {
    let rule = "!has(self.spec.partitions) || !has(oldSelf.status) || !has(oldSelf.status.partitions) \
        || self.spec.partitions >= oldSelf.status.partitions \
        || has(oldSelf.spec.partitions) && self.spec.partitions >= oldSelf.spec.partitions";
    let message = "a topic's partitions can't be removed; spec.partitions must be at least status.partitions";
    with_validation_rules(KlammTopic::crd(), [(rule.into(), message.into())])
}
