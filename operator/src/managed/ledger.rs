//! The ledger, a ConfigMap named `CLUSTER.managed` that replaces finalizers: it lists the names to clean up after their resources are
//! deleted.
//!
//! Invariant: a user or role is listed from before its first change until it is removed from the cluster. The ConfigMap has no owner
//! reference, because a cluster's data outlives its KlammCluster.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::{ObjectMeta, Patch, PatchParams, PostParams};

use crate::context::{Context, FIELD_MANAGER};

/// The status cause with which the API server rejects a new object in a namespace that is being deleted.
const NAMESPACE_TERMINATING_CAUSE: &str = "NamespaceTerminating";

pub struct ManagedNamesLedger {
    api: Api<ConfigMap>,
    name: String,
    pub users: BTreeSet<String>,
    pub roles: BTreeSet<String>,
    /// The topics with `deletionPolicy: Delete`. An entry alone never causes a deletion: it only lets the operator report a resource
    /// deletion that it missed.
    pub topics: BTreeSet<String>,
    stored: BTreeMap<String, String>,
}

impl ManagedNamesLedger {
    pub async fn load(context: &Context, namespace: &str, cluster: &str) -> kube::Result<Self> {
        let (api, name) = (context.api::<ConfigMap>(namespace), format!("{cluster}.managed"));
        let stored = api.get_opt(&name).await?.and_then(|found| found.data).unwrap_or_default();
        let names =
            |key: &str| stored.get(key).into_iter().flat_map(|text| text.lines()).map(Into::into).collect();
        Ok(Self { api, name, users: names("users"), roles: names("roles"), topics: names("topics"), stored })
    }

    pub fn is_empty(&self) -> bool {
        self.users.is_empty() && self.roles.is_empty() && self.topics.is_empty()
    }

    /// Writes the ledger to its ConfigMap, if it has changed.
    pub async fn save(&mut self) -> kube::Result<()> {
        let data: BTreeMap<String, String> =
            [("users", &self.users), ("roles", &self.roles), ("topics", &self.topics)]
                .into_iter()
                .filter(|(_, names)| !names.is_empty())
                .map(|(key, names)| {
                    (key.to_owned(), names.iter().flat_map(|name| [name.as_str(), "\n"]).collect())
                })
                .collect();
        if data == self.stored {
            return Ok(());
        }
        let labels = Some([("app.kubernetes.io/managed-by".to_owned(), FIELD_MANAGER.to_owned())].into());
        let metadata = ObjectMeta { name: Some(self.name.clone()), labels, ..ObjectMeta::default() };
        let object = ConfigMap { metadata, data: Some(data.clone()), ..ConfigMap::default() };
        self.api.patch(&self.name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(object)).await?;
        self.stored = data;
        Ok(())
    }

    /// Returns true if the namespace is being deleted. A terminating namespace rejects new objects, so a dry-run create detects it without
    /// any permission on namespaces.
    pub async fn is_namespace_terminating(&self) -> kube::Result<bool> {
        let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
        let dry_run = PostParams { dry_run: true, ..PostParams::default() };
        match self.api.create(&dry_run, &ConfigMap { metadata, ..ConfigMap::default() }).await {
            Ok(_) => Ok(false),
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
            Err(error) if is_namespace_deleted(&error) => Ok(true),
            Err(error) => Err(error),
        }
    }
}

/// Returns true if the error is consistent with a namespace deletion: an object has vanished, or a new one was rejected.
pub fn is_namespace_deleted(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    status.code == 404 || causes.any(|cause| cause.reason == NAMESPACE_TERMINATING_CAUSE)
}

#[cfg(test)]
#[test]
fn a_terminating_namespace_is_recognized_by_the_cause() {
    use serde_json::json;

    let check = |status| is_namespace_deleted(&kube::Error::Api(serde_json::from_value(status).unwrap()));
    assert!(check(json!({ "code": 403, "details": { "causes": [{ "reason": "NamespaceTerminating" }] } })));
    assert!(check(json!({ "code": 404 })));
    assert!(!check(json!({ "code": 403, "message": "a webhook says that it is being terminated" })));
}
