//! The ACLs and quotas in the specs of KlammUser and KlammRole. The doc comments here become descriptions in the CRDs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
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
]))]
pub struct Acl {
    pub resource: ResourceType,
    /// The resource's name, or * for all.
    #[schemars(length(min = 1, max = 255))]
    pub name: Option<String>,
    #[serde(default)]
    pub pattern_type: PatternType,
    #[schemars(length(min = 1, max = 14))]
    pub operations: Vec<Operation>,
    #[serde(default)]
    pub permission: Permission,
    /// The address from which the user connects.
    #[serde(default = "any_host")]
    #[schemars(length(max = 45))]
    pub host: String,
}

fn any_host() -> String {
    "*".to_owned()
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
pub enum ResourceType {
    Topic,
    Group,
    TransactionalId,
    Cluster,
    DelegationToken,
    User,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
pub enum PatternType {
    #[default]
    Literal,
    Prefixed,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, JsonSchema)]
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

#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, JsonSchema)]
pub enum Permission {
    #[default]
    Allow,
    Deny,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Quotas {
    /// Bytes a second that are produced.
    #[schemars(range(min = 1, max = 1_000_000_000_000_i64))]
    pub producer_byte_rate: Option<i64>,
    /// Bytes a second that are fetched.
    #[schemars(range(min = 1, max = 1_000_000_000_000_i64))]
    pub consumer_byte_rate: Option<i64>,
    /// Work, in percent of a processor.
    #[schemars(range(min = 0.001))]
    pub request_percentage: Option<f64>,
    /// Partitions a second that are created or deleted.
    #[schemars(range(min = 0.001))]
    pub controller_mutation_rate: Option<f64>,
}
