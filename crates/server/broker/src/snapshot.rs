//! Snapshots of a broker's metrics, and the private API through which the broker that serves a cluster overview gets its peers' snapshots.
//!
//! Contract: a snapshot is created on request. It requires Describe on the cluster, and contains only the topics and groups that the caller
//! may describe. Quotas do not apply.
//!
//! Code map: `messages` defines the snapshot, `collect` builds it, `wire` handles the frames, and `topology` describes the whole cluster
//! from the metadata that every broker has.

mod collect;
mod messages;
mod topology;
pub(crate) mod wire;

pub use self::{
    collect::{FirstListener, HostInfo, StoreCounters},
    messages::{
        BrokerUsage, DiskSpace, GroupOffsets, Position, Prices, Snapshot, StorageClassUsage,
        TopicOffsetRanges,
    },
    topology::{Member, Topology},
    wire::{API, CLIENT_ID, USAGE_REQUEST, decode},
};
