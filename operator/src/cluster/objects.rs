//! Reads and writes a cluster's Kubernetes objects. Reads go to the API server, not to a cache, where a stale pod could look ready.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::PassError;
use super::names::{CLUSTER_LABEL, ClusterNames, broker_of};
use super::observed::BrokerObjects;
use super::spec::BrokerId;
use crate::context::{Context, FIELD_MANAGER, Namespaced};

pub struct ClusterApi<'a> {
    pub context: &'a Context,
    pub names: &'a ClusterNames,
}

impl ClusterApi<'_> {
    pub fn api<K: Namespaced>(&self) -> Api<K> {
        self.context.api(&self.names.namespace)
    }

    pub async fn list<K: Namespaced>(&self) -> kube::Result<Vec<K>> {
        let labels =
            format!("app.kubernetes.io/managed-by={FIELD_MANAGER},{CLUSTER_LABEL}={}", self.names.cluster);
        Ok(self.api().list(&ListParams::default().labels(&labels)).await?.items)
    }

    /// Returns the Kubernetes objects of brokers 1 to `replicas`, and of any other broker that still has objects.
    pub async fn brokers(
        &self,
        replicas: i32,
        has_disks: bool,
    ) -> kube::Result<BTreeMap<BrokerId, BrokerObjects>> {
        let (sets, pods, claims) = tokio::try_join!(
            self.list::<StatefulSet>(),
            self.list::<Pod>(),
            self.list::<PersistentVolumeClaim>()
        )?;
        let mut brokers: BTreeMap<_, _> = (1..=replicas).map(|id| (id, BrokerObjects::default())).collect();
        for (id, set) in by_broker(sets, |id| self.names.stateful_set(id)) {
            brokers.entry(id).or_default().set = Some(set);
        }
        for (id, pod) in by_broker(pods, |id| self.names.pod(id)) {
            brokers.entry(id).or_default().pod = Some(pod);
        }
        if has_disks {
            for (id, claim) in by_broker(claims, |id| self.names.volume_claim_name(id)) {
                brokers.entry(id).or_default().claim = Some(claim);
            }
            // Also look up claims by name. A restored or foreign claim may lack the labels, and must not be treated as lost.
            for (id, broker) in brokers.iter_mut().filter(|(_, broker)| broker.claim.is_none()) {
                broker.claim = self.api().get_opt(&self.names.volume_claim_name(*id)).await?;
            }
        }
        Ok(brokers)
    }

    /// Creates or updates an object by server-side apply. Fails if an object of that name exists and does not belong to the cluster.
    pub async fn apply<K: Namespaced>(&self, object: &Value) -> Result<K, PassError> {
        let (api, name) = (self.api::<K>(), object["metadata"]["name"].as_str().expect("objects have names"));
        if let Some(found) = api.get_opt(name).await?
            && found.labels().get(CLUSTER_LABEL) != Some(&self.names.cluster)
        {
            let message = format!(
                "the {} {name} belongs to something else; delete it, or give the cluster another name",
                K::kind(&())
            );
            return Err(PassError::Stalled("NameTaken", message));
        }
        Ok(api.patch(name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(object)).await?)
    }

    /// Applies a merge patch to `object`. The patch includes the UID, so it can't affect a recreated object of the same name.
    pub async fn merge<K: Namespaced>(&self, object: &K, mut patch: Value) -> kube::Result<()> {
        patch["metadata"]["uid"] = json!(object.uid());
        self.api::<K>()
            .patch(&object.name_any(), &PatchParams::default(), &Patch::Merge(patch))
            .await
            .map(drop)
    }

    /// Deletes `object`, if any. A UID precondition protects a recreated object of the same name.
    pub async fn delete<K: Namespaced>(&self, object: Option<&K>) -> kube::Result<()> {
        let Some(object) = object else { return Ok(()) };
        let preconditions = Preconditions { uid: object.uid(), resource_version: None };
        self.api::<K>()
            .delete(&object.name_any(), &DeleteParams::background().preconditions(preconditions))
            .await
            .map(drop)
    }

    /// Evicts `pod`, if the PodDisruptionBudget allows it. A UID precondition protects a recreated pod of the same name.
    pub async fn evict(&self, pod: &Pod) -> kube::Result<()> {
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": pod.name_any() },
            "deleteOptions": { "preconditions": { "uid": pod.uid() } },
        });
        let api = self.api::<Pod>();
        api.create_subresource::<_, Value>("eviction", &pod.name_any(), &PostParams::default(), &eviction)
            .await
            .map(drop)
    }
}

/// Pairs each object with its broker id. Skips copies that have a broker's labels but another name, such as a `kubectl debug` pod or a
/// cloned claim.
fn by_broker<K: Namespaced>(
    objects: Vec<K>,
    name: impl Fn(BrokerId) -> String,
) -> impl Iterator<Item = (BrokerId, K)> {
    objects.into_iter().filter_map(move |object| {
        Some((broker_of(&object).filter(|id| name(*id) == object.name_any())?, object))
    })
}
