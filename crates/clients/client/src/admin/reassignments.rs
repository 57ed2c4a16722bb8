//! Reassigns the replicas and leaders of partitions to other brokers.

use std::collections::BTreeMap;

use klamm_protocol::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
    alter_partition_reassignments::{ReassignablePartition, ReassignableTopic},
};

use crate::{Client, Error, Result, TopicPartition};

impl Client {
    /// Reassigns partitions to other brokers; the first replica in each list is the future leader. Returns once the moves have started.
    pub async fn reassign(&self, replicas: &BTreeMap<TopicPartition, Vec<i32>>) -> Result<()> {
        self.alter_reassignments(
            replicas.iter().map(|(tp, replicas)| (tp.clone(), Some(replicas.clone()))).collect(),
        )
        .await
    }

    /// Cancels all reassignments, and returns their number.
    pub async fn cancel_reassignments(&self) -> Result<usize> {
        let moving = self.moving_partitions().await?;
        let count = moving.len();
        match self.alter_reassignments(moving.into_iter().map(|tp| (tp, None)).collect()).await {
            // One of them has finished meanwhile.
            Err(_) if self.moving_partitions().await?.is_empty() => Ok(count),
            result => result.map(|()| count),
        }
    }

    async fn alter_reassignments(&self, replicas: BTreeMap<TopicPartition, Option<Vec<i32>>>) -> Result<()> {
        let mut topics: Vec<ReassignableTopic<'_>> = Vec::new();
        for (tp, replicas) in replicas {
            let partition = ReassignablePartition { partition_index: tp.partition, replicas };
            match topics.last_mut().filter(|last| last.name == tp.topic) {
                Some(last) => last.partitions.push(partition),
                None => {
                    let name = tp.topic.clone().into();
                    topics.push(ReassignableTopic { name, partitions: vec![partition] });
                }
            }
        }
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let raw_response = self.send_to_controller(&request, |response| response.error_code).await?;
        let response = raw_response.get()?;
        let what = || "can't move partitions to other brokers".to_owned();
        Error::check(response.error_code, response.error_message.as_deref(), what)?;
        for topic in response.responses {
            for one in topic.partitions {
                let what = || format!("can't move partition {} of topic {}", one.partition_index, topic.name);
                Error::check(one.error_code, one.error_message.as_deref(), what)?;
            }
        }
        Ok(())
    }

    /// Returns the number of partitions whose reassignment is in progress.
    pub async fn reassignments(&self) -> Result<usize> {
        Ok(self.moving_partitions().await?.len())
    }

    async fn moving_partitions(&self) -> Result<Vec<TopicPartition>> {
        let request = ListPartitionReassignmentsRequest::default();
        let raw_response = self.send_to_controller(&request, |response| response.error_code).await?;
        let response = raw_response.get()?;
        let what = || "listing partition reassignments".to_owned();
        Error::check(response.error_code, response.error_message.as_deref(), what)?;
        let moving = response.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|partition| TopicPartition::new(topic.name.to_string(), partition.partition_index))
        });
        Ok(moving.collect())
    }
}
