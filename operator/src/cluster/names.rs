//! The names, labels and addresses of a cluster's Kubernetes objects. They must stay stable, because users and existing objects depend on
//! them.

use std::collections::BTreeMap;

use kube::ResourceExt;
use serde_json::{Value, json};

use super::spec::{BrokerId, KlammCluster};
use crate::context::FIELD_MANAGER;

pub const CLUSTER_LABEL: &str = "klamm.io/cluster";
pub const BROKER_LABEL: &str = "klamm.io/broker";
/// The annotation on a StatefulSet and its pod that holds a hash of the pod template.
pub const REVISION_ANNOTATION: &str = "klamm.io/revision";
/// The annotation on a PersistentVolumeClaim that holds its membership: `member`, `leaving` or `removed`.
pub const MEMBERSHIP_ANNOTATION: &str = "klamm.io/membership";

pub const KAFKA_PORT: i32 = 9092;
pub const PEER_PORT: i32 = 9093;
pub const HTTP_PORT: i32 = 8080;

pub struct ClusterNames {
    pub cluster: String,
    pub namespace: String,
    pub uid: String,
}

impl ClusterNames {
    pub fn of(cluster: &KlammCluster) -> Self {
        Self {
            cluster: cluster.name_any(),
            namespace: cluster.namespace().unwrap_or_default(),
            uid: cluster.uid().unwrap_or_default(),
        }
    }

    pub fn stateful_set(&self, broker: BrokerId) -> String {
        format!("{}-{broker}", self.cluster)
    }

    pub fn pod(&self, broker: BrokerId) -> String {
        format!("{}-{broker}-0", self.cluster)
    }

    pub fn volume_claim_name(&self, broker: BrokerId) -> String {
        format!("data-{}-{broker}", self.cluster)
    }

    pub fn headless_service(&self) -> String {
        format!("{}-brokers", self.cluster)
    }

    /// Returns the name of a listener's Service for one broker, or of its bootstrap Service if `broker` is `None`.
    pub fn listener_service(&self, listener: &str, broker: Option<BrokerId>) -> String {
        let suffix = broker.map(|id| format!("-{id}")).unwrap_or_default();
        format!("{}-{listener}{suffix}", self.cluster)
    }

    pub fn admin_secret(&self) -> String {
        format!("{}-admin", self.cluster)
    }

    pub fn cluster_secret(&self) -> String {
        format!("{}-cluster", self.cluster)
    }

    pub fn host(&self, broker: BrokerId) -> String {
        format!("{}.{}.{}.svc", self.pod(broker), self.headless_service(), self.namespace)
    }

    pub fn bootstrap_address(&self) -> String {
        format!("{}.{}.svc:{KAFKA_PORT}", self.cluster, self.namespace)
    }

    pub fn seed_addresses(&self, brokers: impl Iterator<Item = BrokerId>) -> String {
        brokers.map(|id| format!("{}:{PEER_PORT}", self.host(id))).collect::<Vec<_>>().join(",")
    }

    /// Returns the labels that select all of the cluster's objects, or only those of `broker`.
    pub fn selector_labels(&self, broker: Option<BrokerId>) -> BTreeMap<String, String> {
        let all = [
            ("app.kubernetes.io/managed-by", Some(FIELD_MANAGER.to_owned())),
            ("app.kubernetes.io/name", Some("klamm".to_owned())),
            (CLUSTER_LABEL, Some(self.cluster.clone())),
            (BROKER_LABEL, broker.map(|id| id.to_string())),
        ];
        all.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
    }

    /// Returns an owner reference to the KlammCluster. It omits `blockOwnerDeletion`, so no dependent delays the cluster's deletion.
    pub fn owner_reference(&self) -> Value {
        json!({
            "apiVersion": "klamm.io/v1alpha1", "kind": "KlammCluster",
            "name": self.cluster, "uid": self.uid, "controller": true,
        })
    }

    /// Returns the metadata for an object that the cluster owns, and that is therefore deleted with it.
    pub fn metadata(&self, name: &str, broker: Option<BrokerId>) -> Value {
        json!({ "name": name, "labels": self.selector_labels(broker), "ownerReferences": [self.owner_reference()] })
    }
}

/// Returns the id of the broker that an object belongs to, from its label.
pub fn broker_of(object: &impl ResourceExt) -> Option<BrokerId> {
    object.labels().get(BROKER_LABEL)?.parse().ok()
}
