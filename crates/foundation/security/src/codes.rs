//! Kafka's words for resources and operations, with their numbers in the protocol and their names in its tools.

macro_rules! codes {
    ($(#[doc = $of:literal] $type:ident { $($(#[doc = $doc:literal])+ $name:ident = $code:literal $text:literal,)* })*) => {$(
        #[doc = $of]
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $type {
            $($(#[doc = $doc])+ $name,)*
        }

        impl $type {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The number in the protocol.
            pub fn code(self) -> i8 {
                match self {
                    $(Self::$name => $code,)*
                }
            }

            /// The name in the tools.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            /// What has this number.
            pub fn of(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.code() == code)
            }

            /// What has this name.
            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.name().eq_ignore_ascii_case(name))
            }
        }
    )*};
}

codes! {
    /// What is done to a resource.
    Operation {
        /// Everything.
        All = 2 "All",
        /// Fetch records, or be a member of a group.
        Read = 3 "Read",
        /// Produce records.
        Write = 4 "Write",
        /// Make topics.
        Create = 5 "Create",
        /// Delete something.
        Delete = 6 "Delete",
        /// Change something.
        Alter = 7 "Alter",
        /// See that something is there.
        Describe = 8 "Describe",
        /// What brokers do among themselves.
        ClusterAction = 9 "ClusterAction",
        /// See a configuration.
        DescribeConfigs = 10 "DescribeConfigs",
        /// Change a configuration.
        AlterConfigs = 11 "AlterConfigs",
        /// Get a producer id.
        IdempotentWrite = 12 "IdempotentWrite",
        /// Make delegation tokens for others.
        CreateTokens = 13 "CreateTokens",
        /// See the delegation tokens of others.
        DescribeTokens = 14 "DescribeTokens",
        /// Take part in two-phase commits (KIP-939).
        TwoPhaseCommit = 15 "TwoPhaseCommit",
    }
    /// What has access control lists.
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
        /// A user, in the name of whom others make tokens.
        User = 7 "User",
    }
    /// Which names are meant.
    Pattern {
        /// This name, or all if it is `*`.
        Literal = 3 "Literal",
        /// Names that begin so (KIP-290).
        Prefixed = 4 "Prefixed",
    }
    /// What follows.
    Permission {
        /// It is not allowed, whatever else is.
        Deny = 2 "Deny",
        /// It is allowed.
        Allow = 3 "Allow",
    }
}

impl Operation {
    /// Whether whoever may do this may do the other, too.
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
