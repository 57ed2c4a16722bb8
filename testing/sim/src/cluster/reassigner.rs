//! Has partitions move between brokers while clients use them.

use klamm_protocol::{
    AlterPartitionReassignmentsRequest, ErrorCode, MetadataRequest,
    alter_partition_reassignments::{ReassignablePartition, ReassignableTopic},
    metadata::MetadataRequestTopic,
};

use super::admin::passes;
use crate::{
    client::{Client, Lost},
    guide::Guide,
    model::Shared,
};

/// The longest time between two moves, in milliseconds.
const PAUSE_MS: u64 = 3000;

pub(super) struct Reassigner {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    /// Topics and how many partitions each has.
    pub(super) topics: Vec<(String, usize)>,
    /// When the last move is requested, in virtual milliseconds.
    pub(super) until_ms: u64,
}

impl Reassigner {
    pub(super) async fn run(mut self) {
        let mut last = None;
        while self.guide.log.millis() < self.until_ms {
            self.guide.pause(PAUSE_MS).await;
            // Often the same partition, which then comes back to where it was.
            let same = last.take().filter(|_| !self.guide.rng.one_in(6));
            let (name, index) = same.unwrap_or_else(|| {
                let (name, partitions) = self.guide.rng.pick(&self.topics).clone();
                (name, self.guide.rng.within(0..partitions as u64) as i32)
            });
            last = Some((name.clone(), index));
            let mut client = self.guide.any().await;
            match self.reassign(&mut client, name, index).await {
                Ok(ErrorCode::NONE) => self.guide.log.count("work: partitions reassigned", 1),
                // The broker has gone, or has no shard yet; or there is nothing to give up.
                Ok(ErrorCode::INVALID_REPLICA_ASSIGNMENT | ErrorCode::NO_REASSIGNMENT_IN_PROGRESS) => {}
                Ok(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
                // The metadata was stale, or the topic's factor is changing.
                Ok(ErrorCode::INVALID_REPLICATION_FACTOR) => {}
                Ok(error) if passes(error) => {}
                Ok(error) => {
                    self.model.borrow_mut().refuse(format!("a partition can't be reassigned: {error:?}"));
                }
                Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
            }
        }
    }

    /// To one of the first two brokers, so that it often comes back, to another one, or to where it is.
    async fn reassign(&mut self, client: &mut Client, name: String, index: i32) -> Result<ErrorCode, Lost> {
        let topics =
            Some(vec![MetadataRequestTopic { name: Some(name.clone().into()), ..Default::default() }]);
        let reply = client
            .call(12, &MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() })
            .await?;
        let metadata = reply.decode::<MetadataRequest<'_>>()?;
        let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let current = partitions.find(|partition| partition.partition_index == index);
        let current = current.map(|partition| partition.replica_nodes.clone()).unwrap_or_default();
        let brokers: Vec<i32> = metadata.brokers.iter().map(|broker| broker.node_id).collect();
        let near = if self.guide.rng.one_in(4) { &brokers } else { &brokers[..brokers.len().min(2)] };
        let replicas = (!self.guide.rng.one_in(8)).then(|| {
            let leader = *self.guide.rng.pick(near);
            let others = current.iter().copied().filter(|broker| *broker != leader);
            [leader].into_iter().chain(others).take(current.len().max(1)).collect()
        });
        let partitions = vec![ReassignablePartition { partition_index: index, replicas }];
        let topics = vec![ReassignableTopic { name: name.into(), partitions }];
        let request = AlterPartitionReassignmentsRequest {
            topics,
            allow_replication_factor_change: false,
            ..Default::default()
        };
        let reply = client.call(1, &request).await?;
        let response = reply.decode::<AlterPartitionReassignmentsRequest<'_>>()?;
        let result = response.responses.first().and_then(|topic| topic.partitions.first());
        if response.error_code.is_err() {
            return Ok(response.error_code);
        }
        result
            .map(|result| result.error_code)
            .ok_or_else(|| Lost::BadResponse("not one partition".to_owned()))
    }
}
