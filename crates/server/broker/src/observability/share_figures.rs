//! Figures about the share groups that this broker coordinates, from their durable state.

use klamm_cluster::Cluster;
use klamm_group::{GroupType, ShareGroup};
use klamm_model::{Offset, PartitionId};

use crate::Broker;

/// A share group.
#[derive(Debug, Clone)]
pub struct ShareGroupFigures {
    /// Its name.
    pub name: String,
    /// Its type, as ListGroups names it.
    pub group_type: &'static str,
    /// Its state, likewise.
    pub state: &'static str,
    /// How many members it has.
    pub members: usize,
    /// The partitions in which it has a start offset.
    pub partitions: Vec<SharePartitionFigures>,
}

/// How far a share group has come in a partition.
#[derive(Debug, Clone)]
pub struct SharePartitionFigures {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub index: i32,
    /// The start offset: all records below it are done.
    pub start: Offset,
    /// How many offsets behind it are done.
    pub done: i64,
    /// How many records members hold. A lock that has run out counts until the next request for the partition.
    pub acquired: u64,
    /// How many offsets of the log are not done, if this broker leads the partition.
    pub lag: Option<u64>,
}

impl Broker {
    /// The share groups, by shard and name.
    pub fn share_group_figures(&self) -> Vec<ShareGroupFigures> {
        let (cluster, mut all) = (self.local_shards.image.load(), Vec::new());
        for shard in self.local_shards.groups().values() {
            let image = shard.image();
            for (name, group) in image.groups.share_groups() {
                all.push(ShareGroupFigures {
                    name: name.as_str().to_owned(),
                    group_type: GroupType::Share.name(),
                    state: group.state().name(),
                    members: group.members().len(),
                    partitions: self.share_partition_figures(&cluster, group),
                });
            }
        }
        all
    }

    fn share_partition_figures(&self, cluster: &Cluster, group: &ShareGroup) -> Vec<SharePartitionFigures> {
        let mut all = Vec::new();
        for (topic_id, known) in group.topics() {
            let Some(topic) = cluster.topic(topic_id) else { continue };
            for (index, window) in known.windows() {
                let id = PartitionId { topic: topic_id, index };
                let shard = cluster.partition(id).and_then(|place| self.local_shards.shard(place.shard));
                let marks = shard.and_then(|shard| shard.view.get(id)).map(|view| view.watermarks());
                all.push(SharePartitionFigures {
                    topic: topic.name.to_string(),
                    index,
                    start: window.start(),
                    done: window.done().map(|done| done.end - done.start).sum(),
                    acquired: window.acquired(),
                    lag: marks.map(|marks| window.lag(marks.log_start..marks.high_watermark)),
                });
            }
        }
        all
    }
}
