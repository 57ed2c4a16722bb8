//! Administrative calls: topics and their configurations, groups and their offsets, users and their permissions.

mod batches;
mod configs;
mod features;
mod group_details;
mod groups;
mod lag;
mod places;
mod reassignments;
mod security;
mod share_offsets;
mod streams;
mod topics;
mod transactions;

pub use batches::Effect;
pub use configs::{ConfigChange, ConfigEntry, ConfigOwner};
pub use features::{BrokerFeature, FeatureLevels};
pub use group_details::{GroupDetails, MemberDetails};
pub use groups::{GroupType, ListedGroup};
pub use lag::{GroupOffset, Lag, OffsetReset};
pub use places::Place;
pub use security::ListedUser;
pub use share_offsets::ShareOffset;
pub use streams::{StreamsMember, StreamsTask, StreamsTopology, Subtopology};
pub use topics::NewTopic;
pub use transactions::{ListedTransaction, OpenTransaction, TransactionDescription};
