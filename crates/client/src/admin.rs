//! Calls of administration: topics and their configuration, groups and their offsets, users and what they may do.

mod configs;
mod features;
mod groups;
mod lag;
mod places;
mod reassignments;
mod security;
mod topics;
mod transactions;

pub use configs::{ConfigChange, ConfigEntry, ConfigOwner};
pub use features::{BrokerFeature, FeatureLevels};
pub use groups::{GroupDescription, GroupMember, ListedGroup};
pub use lag::Lag;
pub use places::Place;
pub use security::ListedUser;
pub use topics::NewTopic;
pub use transactions::{ListedTransaction, OpenTransaction, TransactionDescription};
