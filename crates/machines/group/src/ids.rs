//! The ids of groups and members. An id is any string, and is cheap to clone. The empty string stands for "none" where the protocol has no
//! null.

use std::{borrow::Borrow, fmt, sync::Arc};

use crate::codec::GroupFormat;

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Returns the id as a string.
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// Returns whether the id is the empty string.
            pub fn is_empty(&self) -> bool {
                self.0.is_empty()
            }
        }

        klamm_machine::codec! { in GroupFormat; struct $name { 0 } }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self(text.into())
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                Self(text.into())
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    )*};
}

ids! {
    /// A group's id (`group.id`).
    GroupId
    /// A member's id, which the coordinator assigns. It is empty in the request of a member that has none yet.
    MemberId
    /// The id that a static member keeps across restarts (`group.instance.id`, KIP-345).
    InstanceId
}
