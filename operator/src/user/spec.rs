//! The KlammUser resource, with the validation rules that the API server enforces. Doc comments become descriptions in the CRD.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, CustomResourceExt, ResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::{Acl, Quotas};
use crate::cluster::connection::ADMIN_USER;
use crate::managed::ManagedResource;
use crate::validation::with_validation_rules;

const SECRET_NAME_PATTERN: &str = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$";

/// A user of a KlammCluster.
#[derive(CustomResource, Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[kube(group = "klamm.io", version = "v1alpha1", kind = "KlammUser", namespaced, status = "UserStatus")]
#[kube(doc = "A user of a KlammCluster, with its password, ACLs and quotas.", category = "klamm")]
#[kube(printcolumn = r#"{"name":"Cluster","type":"string","jsonPath":".spec.cluster"}"#)]
#[kube(printcolumn = r#"{"name":"Secret","type":"string","jsonPath":".status.secretName"}"#)]
#[kube(
    printcolumn = r#"{"name":"Ready","type":"string","jsonPath":".status.conditions[?(@.type=='Ready')].status"}"#
)]
#[kube(
    printcolumn = r#"{"name":"Reason","type":"string","jsonPath":".status.conditions[?(@.type=='Ready')].reason"}"#
)]
#[kube(printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    { "rule": "self.cluster == oldSelf.cluster", "message": "cluster can't change; create another KlammUser" },
    {
        "rule": "has(self.userName) ? has(oldSelf.userName) && self.userName == oldSelf.userName : !has(oldSelf.userName)",
        "message": "a user can't be renamed; create another KlammUser",
    },
    {
        "rule": "self.authentication != 'External' || !has(self.password)",
        "message": "a user with authentication: External has no password",
    },
]))]
pub struct UserSpec {
    /// The KlammCluster in this namespace.
    #[schemars(length(max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub cluster: String,
    /// The user's name, if it is not that of this resource. Without the prefix User:.
    #[schemars(length(max = 255), regex(pattern = r"^[^\x00-\x1f\x7f]+$"))]
    pub user_name: Option<String>,
    /// Password is for SCRAM and PLAIN. External is for a user with a certificate or a token, who only gets ACLs and quotas.
    #[serde(default)]
    pub authentication: Authentication,
    /// Where the password is. By default it is generated into a Secret with this resource's name.
    pub password: Option<Password>,
    /// All rules for this user. Others that name it are removed.
    #[serde(default)]
    #[schemars(length(max = 500))]
    pub acls: Vec<Acl>,
    /// Limits on each broker. What is left out is not limited.
    pub quotas: Option<Quotas>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
pub enum Authentication {
    #[default]
    Password,
    External,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "!has(self.secretKeyRef) || !(has(self.secretName) || has(self.rotation))",
    "message": "secretName and rotation are for a generated password; with secretKeyRef, change your own Secret",
}]))]
pub struct Password {
    /// Your own Secret, which the operator only reads.
    pub secret_key_ref: Option<SecretKey>,
    /// The Secret for a generated password.
    #[schemars(length(max = 253), regex(pattern = SECRET_NAME_PATTERN))]
    pub secret_name: Option<String>,
    /// Any text, such as a date. Each new value generates a new password.
    #[schemars(length(min = 1, max = 100))]
    pub rotation: Option<String>,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
pub struct SecretKey {
    #[schemars(length(max = 253), regex(pattern = SECRET_NAME_PATTERN))]
    pub name: String,
    #[schemars(length(max = 253), regex(pattern = r"^[-._a-zA-Z0-9]+$"))]
    pub key: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserStatus {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The user that this resource manages. Set once it has been ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_name: Option<String>,
    /// The Secret whose password the cluster has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
    /// The resourceVersion of that Secret, and the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_version: Option<String>,
}

impl KlammUser {
    /// Returns the name of the Secret that holds the user's password, generated or not. `None` with External authentication.
    pub fn secret_name(&self) -> Option<String> {
        let Password { secret_key_ref, secret_name, .. } = self.spec.password.clone().unwrap_or_default();
        let name = secret_key_ref.map(|own| own.name).or(secret_name).unwrap_or_else(|| self.name_any());
        (self.spec.authentication == Authentication::Password).then_some(name)
    }
}

impl ManagedResource for KlammUser {
    fn cluster(&self) -> &str {
        &self.spec.cluster
    }

    fn claimed_name(&self) -> &str {
        self.spec.user_name.as_deref().or(self.metadata.name.as_deref()).unwrap_or_default()
    }

    fn has_been_ready(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.user_name.is_some())
    }

    fn conditions(&self) -> &[Condition] {
        self.status.as_ref().map_or(&[], |status| &status.conditions)
    }
}

/// Returns the CustomResourceDefinition of KlammUser, with the validation rules that need `metadata.name`.
pub fn definition() -> CustomResourceDefinition {
    let name = "(has(self.spec.userName) ? self.spec.userName : self.metadata.name)";
    let rules = [
        (
            format!("{name} != '{ADMIN_USER}'"),
            format!("{ADMIN_USER} is the operator's own user; choose another name"),
        ),
        (
            format!("!({name} in ['*', '.', '..']) && !{name}.startsWith('User:')"),
            "userName is one user's name, without the prefix User:".to_owned(),
        ),
    ];
    with_validation_rules(KlammUser::crd(), rules)
}
