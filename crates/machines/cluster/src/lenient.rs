//! Replays a journal from which records were lost (`docs/adr/0027`). Without a loss, the result is that of `replay`.

use klamm_machine::{At, Machine as _};
use klamm_model::{PartitionId, StorageClass};

use crate::{Cluster, ClusterRecord, Shard, ShardRole, Topic, TopicPartition};

impl Cluster {
    /// Replays a record, after making up for what it presupposes. A record about something that is unknown here is skipped.
    ///
    /// The caller may begin with a stand-in cluster, in case the real beginning is lost; the real one replaces it.
    pub fn replay_after_loss(&mut self, record: &ClusterRecord, at: At) {
        let fits = match record {
            ClusterRecord::Begun { .. } if self.topics.is_empty() => {
                self.id = None;
                true
            }
            ClusterRecord::Begun { .. } => false,
            ClusterRecord::ShardAdded(id, _) => !self.shards.contains_key(id),
            ClusterRecord::TopicCreated(topic) | ClusterRecord::TopicForked { topic, .. } => {
                self.make_room_for(topic, at)
            }
            ClusterRecord::PartitionsAdded { topic, partitions } => {
                let class = self.topic(*topic).map(|known| known.class);
                if let Some(class) = class {
                    self.add_missing_shards(partitions, class);
                }
                class.is_some()
            }
            ClusterRecord::TopicDeleted(topic) | ClusterRecord::ConfigsSet { topic, .. } => {
                self.topics.contains_key(topic)
            }
            ClusterRecord::Placed { topic, places } => places.iter().all(|(index, to)| {
                let id = PartitionId { topic: *topic, index: *index };
                self.partition(id).is_some() && self.shards.contains_key(to)
            }),
            ClusterRecord::Moved { partition, .. } => self.moves.contains_key(partition),
            ClusterRecord::ProducerIdsReserved(end) => *end > self.next_producer_id,
            _ => true,
        };
        if fits {
            self.replay(record, at);
        }
    }

    /// False if the topic exists already.
    fn make_room_for(&mut self, topic: &Topic, at: At) -> bool {
        if self.topics.contains_key(&topic.id) {
            return false;
        }
        // The name was free, so the deletion of this one was lost.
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
