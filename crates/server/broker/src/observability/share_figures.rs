//! Metrics of the share groups that this broker coordinates, computed from their durable state.

use klamm_cluster::Cluster;
use klamm_group::{GroupType, ShareGroup};
use klamm_model::{Offset, PartitionId};

use crate::MonitoringService;

/// The metrics of a share group.
#[derive(Debug, Clone)]
pub struct ShareGroupMetrics {
    /// The group id.
    pub name: String,
    /// The group's type, as ListGroups reports it.
    pub group_type: &'static str,
    /// The group's state, as ListGroups reports it.
    pub state: &'static str,
    /// The number of members in the group.
    pub members: usize,
    /// The metrics of each partition in which the group has a start offset.
    pub partitions: Vec<SharePartitionMetrics>,
}

/// A share group's progress in one partition.
#[derive(Debug, Clone)]
pub struct SharePartitionMetrics {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub index: i32,
    /// The share-partition start offset. All records below it have completed delivery.
    pub start: Offset,
    /// The number of offsets above the start offset that have completed delivery.
    pub done: i64,
    /// The number of records that members have acquired. An expired lock is still counted until the next request for the partition.
    pub acquired: u64,
    /// The number of offsets in the log that have not completed delivery. None unless this broker leads the partition.
    pub lag: Option<u64>,
}

impl MonitoringService {
    /// Returns the metrics of the share groups that this broker coordinates, ordered by shard and name.
    pub fn share_group_metrics(&self) -> Vec<ShareGroupMetrics> {
        let (cluster, mut all) = (self.local_shards.image.load(), Vec::new());
        for shard in self.local_shards.groups().values() {
            let image = shard.image();
            for (name, group) in image.groups.share_groups() {
                all.push(ShareGroupMetrics {
                    name: name.as_str().to_owned(),
                    group_type: GroupType::Share.name(),
                    state: group.state().name(),
                    members: group.members().len(),
                    partitions: self.share_partition_metrics(&cluster, group),
                });
            }
        }
        all
    }

    fn share_partition_metrics(&self, cluster: &Cluster, group: &ShareGroup) -> Vec<SharePartitionMetrics> {
        let mut all = Vec::new();
        for (topic_id, share_topic) in group.topics() {
            let Some(topic) = cluster.topic(topic_id) else { continue };
            for (index, window) in share_topic.windows() {
                let id = PartitionId { topic: topic_id, index };
                let shard =
                    cluster.partition(id).and_then(|partition| self.local_shards.shard(partition.shard));
                let marks = shard.and_then(|shard| shard.view.get(id)).map(|view| view.watermarks());
                all.push(SharePartitionMetrics {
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
