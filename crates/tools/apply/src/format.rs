//! The documents as files have them. KlammTopic, KlammUser and KlammRole are those of the operator.

use std::collections::BTreeMap;

use klamm_resources::{
    access::{Acl, Quotas, is_default},
    topic::DeletionPolicy,
};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::Value;

pub(crate) const API_VERSION: &str = "klamm.io/v1alpha1";
pub(crate) const TOPIC: &str = "KlammTopic";
pub(crate) const USER: &str = "KlammUser";
pub(crate) const ROLE: &str = "KlammRole";
pub(crate) const TEAM: &str = "KlammTeam";
pub(crate) const ACL: &str = "KlammAcl";
pub(crate) const QUOTA: &str = "KlammQuota";
pub(crate) const SCHEMA: &str = "KlammSchema";

/// The fields that every document of Kubernetes has.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Header {
    pub(crate) api_version: String,
    pub(crate) kind: String,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Manifest<S> {
    pub(crate) api_version: String,
    pub(crate) kind: String,
    pub(crate) metadata: Metadata,
    pub(crate) spec: S,
    #[serde(default, skip_serializing, rename = "status")]
    pub(crate) _status: IgnoredAny,
}

/// Its other fields, such as labels and the namespace, are for Kubernetes.
#[derive(Deserialize, Serialize)]
pub(crate) struct Metadata {
    pub(crate) name: String,
}

/// Declares a spec whose fields may all be left out. `cluster` names the operator's KlammCluster.
macro_rules! spec {
    ($(#[$attribute:meta])* $name:ident { $($field:ident: $type:ty,)* }) => {
        $(#[$attribute])*
        #[derive(Default, Deserialize, Serialize)]
        #[serde(default, rename_all = "camelCase", deny_unknown_fields)]
        pub(crate) struct $name {
            $(#[serde(skip_serializing_if = "is_default")] pub(crate) $field: $type,)*
        }
    };
}

spec!(TopicSpec {
    cluster: Option<String>,
    topic_name: Option<String>,
    partitions: Option<i32>,
    replicas: Option<i32>,
    config: BTreeMap<String, String>,
    deletion_policy: DeletionPolicy,
});

spec!(UserSpec {
    cluster: Option<String>,
    user_name: Option<String>,
    authentication: Authentication,
    password: Option<Value>,
    acls: Vec<Acl>,
    quotas: Option<Quotas>,
});

spec!(RoleSpec {
    cluster: Option<String>,
    role_name: Option<String>,
    members: Vec<String>,
    acls: Vec<Acl>,
    quotas: Option<Quotas>,
});

spec!(TeamSpec {
    cluster: Option<String>,
    team_name: Option<String>,
    prefixes: Option<Vec<String>>,
    members: Vec<String>,
    acls: Vec<Acl>,
    quotas: Option<Quotas>,
    caps: CapsSpec,
});

spec!(AclSpec {
    cluster: Option<String>,
    principal: String,
    acls: Vec<Acl>,
});

spec!(QuotaSpec {
    cluster: Option<String>,
    user: Option<String>,
    client_id: Option<String>,
    address: Option<String>,
    quotas: Quotas,
    connection_creation_rate: Option<u32>,
});

spec!(SchemaSpec {
    cluster: Option<String>,
    subject: Option<String>,
    r#type: Option<String>,
    compatibility: Option<String>,
    references: Vec<ReferenceSpec>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
    file: Option<String>,
    schema: Option<String>,
    deletion_policy: DeletionPolicy,
});

#[derive(Clone, Copy, Default, PartialEq, Deserialize, Serialize)]
pub(crate) enum Authentication {
    #[default]
    Password,
    External,
}

#[derive(Clone, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReferenceSpec {
    pub(crate) name: String,
    pub(crate) subject: String,
    /// Without it, the version with the subject's schema in the files, or else the latest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<i32>,
    /// Whether the version must exist already, and so does not mean the subject's schema in the files.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) existing: bool,
}

spec!(
    #[derive(Clone, PartialEq)]
    CapsSpec {
        partitions: Option<u64>,
        stored_bytes: Option<u64>,
        groups: Option<u64>,
        schemas: Option<u64>,
        producers: Option<u64>,
        retention_ms: Option<u64>,
        classes: Vec<String>,
    }
);

impl From<klamm_api::access::Caps> for CapsSpec {
    fn from(caps: klamm_api::access::Caps) -> Self {
        let klamm_api::access::Caps {
            partitions,
            stored_bytes,
            groups,
            schemas,
            producers,
            retention_ms,
            classes,
        } = caps;
        Self { partitions, stored_bytes, groups, schemas, producers, retention_ms, classes }
    }
}

impl From<CapsSpec> for klamm_api::access::Caps {
    fn from(
        CapsSpec { partitions, stored_bytes, groups, schemas, producers, retention_ms, classes }: CapsSpec,
    ) -> Self {
        Self { partitions, stored_bytes, groups, schemas, producers, retention_ms, classes }
    }
}
