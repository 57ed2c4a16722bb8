//! The ACLs and quotas in the specs of KlammUser and KlammRole. The doc comments here become descriptions in the CRDs.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "kubernetes", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "kubernetes"), serde(deny_unknown_fields))]
#[cfg_attr(feature = "kubernetes", schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "self.resource == 'Cluster' ? !has(self.name) && self.patternType == 'Literal' : has(self.name)",
        "message": "a rule needs a name, except for the resource Cluster, which takes neither name nor patternType",
    },
    {
        "rule": "!has(self.name) || !self.name.endsWith('*') || self.name == '*' && self.patternType == 'Literal'",
        "message": "for a prefix, leave out the * and set patternType: Prefixed",
    },
    { "rule": "self.host == '*' || isIP(self.host)", "message": "host is one IP address, or *" },
    {
        "rule": "self.resource != 'Topic' || self.operations.all(o, o in ['All', 'Read', 'Write', 'Create', 'Delete', 'Alter', 'Describe', 'DescribeConfigs', 'AlterConfigs'])",
        "message": "the operations on a Topic are All, Read, Write, Create, Delete, Alter, Describe, DescribeConfigs and AlterConfigs",
    },
    {
        "rule": "self.resource != 'Group' || self.operations.all(o, o in ['All', 'Read', 'Delete', 'Describe', 'DescribeConfigs', 'AlterConfigs'])",
        "message": "the operations on a Group are All, Read, Delete, Describe, DescribeConfigs and AlterConfigs",
    },
    {
        "rule": "self.resource != 'TransactionalId' || self.operations.all(o, o in ['All', 'Write', 'Describe', 'TwoPhaseCommit'])",
        "message": "the operations on a TransactionalId are All, Write, Describe and TwoPhaseCommit",
    },
])))]
pub struct Acl {
    pub resource: ResourceType,
    /// The resource's name, or * for all.
    #[cfg_attr(feature = "kubernetes", schemars(length(min = 1, max = 255)))]
    #[cfg_attr(not(feature = "kubernetes"), serde(skip_serializing_if = "Option::is_none"))]
    pub name: Option<String>,
    #[serde(default)]
    #[cfg_attr(not(feature = "kubernetes"), serde(skip_serializing_if = "is_default"))]
    pub pattern_type: PatternType,
    #[cfg_attr(feature = "kubernetes", schemars(length(min = 1, max = 14)))]
    pub operations: Vec<Operation>,
    #[serde(default)]
    #[cfg_attr(not(feature = "kubernetes"), serde(skip_serializing_if = "is_default"))]
    pub permission: Permission,
    /// The address from which the user connects.
    #[serde(default = "any_host")]
    #[cfg_attr(feature = "kubernetes", schemars(length(max = 45)))]
    #[cfg_attr(not(feature = "kubernetes"), serde(skip_serializing_if = "is_any_host"))]
    pub host: String,
}

/// Returns whether a field can be left out of a file.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(not(feature = "kubernetes"))]
fn is_any_host(host: &str) -> bool {
    host == any_host()
}

fn any_host() -> String {
    "*".to_owned()
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "kubernetes", derive(schemars::JsonSchema))]
pub enum ResourceType {
    Topic,
    Group,
    TransactionalId,
    Cluster,
    DelegationToken,
    User,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "kubernetes", derive(schemars::JsonSchema))]
pub enum PatternType {
    #[default]
    Literal,
    Prefixed,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "kubernetes", derive(schemars::JsonSchema))]
pub enum Operation {
    All,
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
    CreateTokens,
    DescribeTokens,
    TwoPhaseCommit,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "kubernetes", derive(schemars::JsonSchema))]
pub enum Permission {
    #[default]
    Allow,
    Deny,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "kubernetes", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "kubernetes"), serde(deny_unknown_fields))]
pub struct Quotas {
    /// Bytes a second that are produced.
    #[cfg_attr(feature = "kubernetes", schemars(range(min = 1, max = 1_000_000_000_000_i64)))]
    #[cfg_attr(not(feature = "kubernetes"), serde(skip_serializing_if = "Option::is_none"))]
    pub producer_byte_rate: Option<i64>,
    /// Bytes a second that are fetched.
    #[cfg_attr(feature = "kubernetes", schemars(range(min = 1, max = 1_000_000_000_000_i64)))]
    #[cfg_attr(not(feature = "kubernetes"), serde(skip_serializing_if = "Option::is_none"))]
    pub consumer_byte_rate: Option<i64>,
    /// Work, in percent of a processor.
    #[cfg_attr(feature = "kubernetes", schemars(range(min = 0.001)))]
    #[cfg_attr(not(feature = "kubernetes"), serde(skip_serializing_if = "Option::is_none"))]
    pub request_percentage: Option<f64>,
    /// Partitions a second that are created or deleted.
    #[cfg_attr(feature = "kubernetes", schemars(range(min = 0.001)))]
    #[cfg_attr(not(feature = "kubernetes"), serde(skip_serializing_if = "Option::is_none"))]
    pub controller_mutation_rate: Option<f64>,
}
