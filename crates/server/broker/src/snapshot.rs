//! Snapshots of a broker's metrics, and the private API by which the broker that serves an overview gets those of the others.
//!
//! Contract: a snapshot is made when somebody asks. It needs Describe on the cluster, and has only the topics and groups that the
//! caller may describe. Quotas do not apply.
//!
//! Code map: `messages` has what is sent, `collect` makes it, `wire` has the frames, and `topology` what every broker knows of all.

mod collect;
mod messages;
mod topology;
pub(crate) mod wire;

pub use self::{
    collect::{FirstListener, Host},
    messages::{ClassUsage, DiskSpace, GroupOffsets, Position, Snapshot, TopicRanges},
    topology::{Member, Topology},
    wire::{API, CLIENT_ID, decode},
};
