//! Forks of topics: new topics that start with the records of another topic, without copying them.

use std::collections::BTreeMap;

use klamm_machine::Decision;
use klamm_model::{Offset, PartitionId, TopicId};

use crate::{
    Cluster, ClusterRecord, CreateError, Effect, EffectKind, NewTopic, Reply, Topic, TopicPartition,
};

impl Cluster {
    /// Decides the creation of a fork, which starts in the shards of its source. If it has a different storage class, its partitions move
    /// afterwards.
    pub(crate) fn decide_fork(
        &self,
        source: TopicId,
        new: NewTopic,
        end_offsets: Vec<Offset>,
    ) -> Decision<ClusterRecord, Reply> {
        let refuse = |error| Decision::reply(Reply::Created(Err(error)));
        if let Err(error) = self.check_name(&new.name) {
            return refuse(error);
        }
        if self.first_unhomed_shard(new.class).is_none() {
            return refuse(CreateError::NoStore(new.class));
        }
        let Some(existing) =
            self.topics.get(&source).filter(|existing| existing.partitions.len() == end_offsets.len())
        else {
            return refuse(CreateError::SourceChanged);
        };
        let partitions = existing.partitions.clone();
        let topic = Topic { name: new.name, id: new.id, class: new.class, partitions, configs: new.configs };
        Decision::record(ClusterRecord::TopicForked { topic, source, end_offsets }, Reply::Created(Ok(())))
    }

    pub(crate) fn replay_fork(&mut self, topic: &Topic, source: TopicId, ends: &[Offset]) {
        let mut by_shard = BTreeMap::<_, Vec<_>>::new();
        for index in 0..topic.partitions.len() as i32 {
            let lead = self.epoch_lead(PartitionId { topic: source, index });
            self.set_epoch_lead(PartitionId { topic: topic.id, index }, lead);
        }
        for ((index, TopicPartition { shard, reserved_end }), end) in (0..).zip(&topic.partitions).zip(ends) {
            by_shard.entry(*shard).or_default().push((index, *end, *reserved_end));
        }
        for (shard, partitions) in by_shard {
            self.add_to_outbox(Effect {
                shard,
                topic: topic.id,
                kind: EffectKind::Fork { source, partitions },
            });
        }
        self.insert_topic(topic.clone());
    }
}
