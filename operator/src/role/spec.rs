//! The KlammRole resource, with the validation rules that the API server enforces. Doc comments become descriptions in the CRD.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, CustomResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::{Acl, Quotas};
use crate::managed::ManagedResource;
use crate::validation::with_validation_rules;

/// Matches a role member, `User:NAME` or `Group:NAME`, where the name is neither empty nor a lone `*`.
const MEMBER_PATTERN: &str = r"^(User|Group):([^*\x00-\x1f\x7f]|[^\x00-\x1f\x7f]{2,})$";

/// A role in a KlammCluster.
#[derive(CustomResource, Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[kube(group = "klamm.io", version = "v1alpha1", kind = "KlammRole", namespaced, status = "RoleStatus")]
#[kube(doc = "A role in a KlammCluster, with its members, ACLs and quotas.", category = "klamm")]
#[kube(printcolumn = r#"{"name":"Cluster","type":"string","jsonPath":".spec.cluster"}"#)]
#[kube(
    printcolumn = r#"{"name":"Ready","type":"string","jsonPath":".status.conditions[?(@.type=='Ready')].status"}"#
)]
#[kube(
    printcolumn = r#"{"name":"Reason","type":"string","jsonPath":".status.conditions[?(@.type=='Ready')].reason"}"#
)]
#[kube(printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    { "rule": "self.cluster == oldSelf.cluster", "message": "cluster can't change; create another KlammRole" },
    {
        "rule": "has(self.roleName) ? has(oldSelf.roleName) && self.roleName == oldSelf.roleName : !has(oldSelf.roleName)",
        "message": "a role can't be renamed; create another KlammRole",
    },
]))]
pub struct RoleSpec {
    /// The KlammCluster in this namespace.
    #[schemars(length(max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub cluster: String,
    /// The role's name, if it is not that of this resource. Without the prefix Role:.
    #[schemars(length(max = 249), regex(pattern = r"^[-._a-zA-Z0-9]+$"))]
    pub role_name: Option<String>,
    /// All members, each as User:NAME or Group:NAME. Others are removed.
    #[serde(default)]
    #[schemars(length(max = 1000), inner(length(max = 1000), regex(pattern = MEMBER_PATTERN)))]
    pub members: Vec<String>,
    /// All rules for this role. Others that name it are removed.
    #[serde(default)]
    #[schemars(length(max = 500))]
    pub acls: Vec<Acl>,
    /// Limits on each broker, shared by the members that have no quota of their own.
    pub quotas: Option<Quotas>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RoleStatus {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The role that this resource manages. Set once it has been ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role_name: Option<String>,
}

impl ManagedResource for KlammRole {
    fn cluster(&self) -> &str {
        &self.spec.cluster
    }

    fn claimed_name(&self) -> &str {
        self.spec.role_name.as_deref().or(self.metadata.name.as_deref()).unwrap_or_default()
    }

    fn has_been_ready(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.role_name.is_some())
    }

    fn conditions(&self) -> &[Condition] {
        self.status.as_ref().map_or(&[], |status| &status.conditions)
    }
}

/// Returns the CustomResourceDefinition of KlammRole, with the validation rule that needs `metadata.name`.
pub fn definition() -> CustomResourceDefinition {
    let rule =
        "has(self.spec.roleName) ? !(self.spec.roleName in ['.', '..']) : size(self.metadata.name) <= 249";
    let message = "a role's name has at most 249 characters, and is neither . nor ..";
    with_validation_rules(KlammRole::crd(), [(rule.into(), message.into())])
}
