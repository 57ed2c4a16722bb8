//! Kafka's ACL operations, resource types, pattern types and permission types, with their wire codes and their names in Kafka's tools.

macro_rules! codes {
    ($(#[doc = $of:literal] $type:ident { $($(#[doc = $doc:literal])+ $name:ident = $code:literal $text:literal,)* })*) => {$(
        #[doc = $of]
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $type {
            $($(#[doc = $doc])+ $name,)*
        }

        impl $type {
            /// All variants.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns the code in Kafka's protocol.
            pub fn code(self) -> i8 {
                match self {
                    $(Self::$name => $code,)*
                }
            }

            /// Returns the name that Kafka's tools use.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            /// Returns the variant with this protocol code.
            pub fn of(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.code() == code)
            }

            /// Returns the variant with this name, ignoring case.
            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.name().eq_ignore_ascii_case(name))
            }
        }
    )*};
}

codes! {
    /// An operation on a resource, which an ACL allows or denies.
    Operation {
        /// Every operation.
        All = 2 "All",
        /// Fetch records, or be a member of a group.
        Read = 3 "Read",
        /// Produce records.
        Write = 4 "Write",
        /// Create topics.
        Create = 5 "Create",
        /// Delete a resource or its records.
        Delete = 6 "Delete",
        /// Modify a resource.
        Alter = 7 "Alter",
        /// See a resource and its metadata.
        Describe = 8 "Describe",
        /// Send inter-broker requests.
        ClusterAction = 9 "ClusterAction",
        /// Read a resource's configuration.
        DescribeConfigs = 10 "DescribeConfigs",
        /// Change a resource's configuration.
        AlterConfigs = 11 "AlterConfigs",
        /// Get a producer id.
        IdempotentWrite = 12 "IdempotentWrite",
        /// Create delegation tokens for other users.
        CreateTokens = 13 "CreateTokens",
        /// Describe the delegation tokens of other users.
        DescribeTokens = 14 "DescribeTokens",
        /// Take part in two-phase commits (KIP-939).
        TwoPhaseCommit = 15 "TwoPhaseCommit",
    }
    /// The type of resource that an ACL applies to.
    ResourceType {
        /// A topic.
        Topic = 2 "Topic",
        /// A consumer group.
        Group = 3 "Group",
        /// The cluster.
        Cluster = 4 "Cluster",
        /// A transactional id.
        TransactionalId = 5 "TransactionalId",
        /// A delegation token.
        DelegationToken = 6 "DelegationToken",
        /// A user, on whose behalf other users create delegation tokens.
        User = 7 "User",
    }
    /// How an ACL's resource name is matched.
    Pattern {
        /// Matches exactly this name, or every name if it is `*`.
        Literal = 3 "Literal",
        /// Matches every name that starts with this prefix (KIP-290).
        Prefixed = 4 "Prefixed",
    }
    /// Whether an ACL allows or denies its operation.
    Permission {
        /// Denies the operation, even if another ACL allows it.
        Deny = 2 "Deny",
        /// Allows the operation, unless another ACL denies it.
        Allow = 3 "Allow",
    }
}

impl Operation {
    /// Returns whether permission for this operation also grants `other`.
    pub(crate) fn implies(self, other: Self) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        match other {
            _ if self == All || self == other => true,
            Describe => matches!(self, Read | Write | Delete | Alter),
            DescribeConfigs => self == AlterConfigs,
            _ => false,
        }
    }
}
