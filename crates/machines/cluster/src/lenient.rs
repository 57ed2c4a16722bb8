//! Replays a journal from which records were lost (`docs/adr/0027`). If none were lost, the result is the same as with `replay`.

use klamm_machine::{Machine as _, ReplayContext};
use klamm_model::{PartitionId, StorageClass};

use crate::{Cluster, ClusterRecord, Shard, ShardRole, Topic, TopicPartition};

impl Cluster {
    /// Replays a record, after reconstructing the state that it depends on. Skips a record that refers to an unknown topic, partition or
    /// move.
    ///
    /// The caller may start with a placeholder cluster, in case the record that initialized the cluster is lost. If that record appears, it
    /// replaces the placeholder.
    pub fn replay_after_loss(&mut self, record: &ClusterRecord, at: ReplayContext) {
        let is_applicable = match record {
            ClusterRecord::Initialized { .. } if self.topics.is_empty() => {
                self.id = None;
                true
            }
            ClusterRecord::Initialized { .. } => false,
            ClusterRecord::ShardAdded(id, _) => !self.shards.contains_key(id),
            ClusterRecord::TopicCreated(topic) | ClusterRecord::TopicForked { topic, .. } => {
                self.prepare_topic_creation(topic, at)
            }
            ClusterRecord::PartitionsAdded { topic, partitions } => {
                let class = self.topic(*topic).map(|existing| existing.class);
                if let Some(class) = class {
                    self.add_missing_shards(partitions, class);
                }
                class.is_some()
            }
            ClusterRecord::TopicDeleted(topic) | ClusterRecord::ConfigsSet { topic, .. } => {
                self.topics.contains_key(topic)
            }
            ClusterRecord::PartitionsPlaced { topic, placements } => placements.iter().all(|(index, to)| {
                let id = PartitionId { topic: *topic, index: *index };
                self.partition(id).is_some() && self.shards.contains_key(to)
            }),
            ClusterRecord::Moved { partition, .. } => self.moves.contains_key(partition),
            ClusterRecord::ProducerIdsReserved(end) => *end > self.next_producer_id,
            _ => true,
        };
        if is_applicable {
            self.replay(record, at);
        }
    }

    /// Frees a topic's name and adds its missing shards, so that its creation can be replayed. Returns false if the topic already exists.
    fn prepare_topic_creation(&mut self, topic: &Topic, at: ReplayContext) -> bool {
        if self.topics.contains_key(&topic.id) {
            return false;
        }
        // The name was free when the new topic was created, so the record that deleted the old topic was lost.
        if let Some(old) = self.names.get(&topic.name).copied() {
            self.replay(&ClusterRecord::TopicDeleted(old), at);
        }
        self.add_missing_shards(&topic.partitions, topic.class);
        true
    }

    fn add_missing_shards(&mut self, partitions: &[TopicPartition], class: StorageClass) {
        for partition in partitions {
            if !self.shards.contains_key(&partition.shard) {
                self.shards.insert(partition.shard, Shard::new(ShardRole::Partitions(class)));
            }
        }
    }
}
