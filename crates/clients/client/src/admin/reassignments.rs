//! Which brokers keep and lead partitions.

use std::collections::BTreeMap;

use klamm_protocol::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
    alter_partition_reassignments::{ReassignablePartition, ReassignableTopic},
};

use crate::{Client, Error, Result, TopicPartition};

impl Client {
    /// Has partitions move to other brokers, the future leader first. This returns when the moves have begun.
    pub async fn reassign(&self, replicas: &BTreeMap<TopicPartition, Vec<i32>>) -> Result<()> {
        let mut topics: Vec<ReassignableTopic<'_>> = Vec::new();
        for (of, replicas) in replicas {
            let partition =
                ReassignablePartition { partition_index: of.partition, replicas: Some(replicas.clone()) };
            match topics.last_mut().filter(|last| last.name == of.topic) {
                Some(last) => last.partitions.push(partition),
                None => {
                    let name = of.topic.clone().into();
                    topics.push(ReassignableTopic { name, partitions: vec![partition] });
                }
            }
        }
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let answer = self.ask_controller(&request, |told| told.error_code).await?;
        let told = answer.get()?;
        let what = || "can't move partitions to other brokers".to_owned();
        Error::check(told.error_code, told.error_message.as_deref(), what)?;
        for topic in told.responses {
            for one in topic.partitions {
                let what = || format!("can't move partition {} of topic {}", one.partition_index, topic.name);
                Error::check(one.error_code, one.error_message.as_deref(), what)?;
            }
        }
        Ok(())
    }

    /// How many partitions move to other brokers.
    pub async fn reassignments(&self) -> Result<usize> {
        let request = ListPartitionReassignmentsRequest::default();
        let answer = self.ask_controller(&request, |told| told.error_code).await?;
        let told = answer.get()?;
        let what = || "asking which partitions move".to_owned();
        Error::check(told.error_code, told.error_message.as_deref(), what)?;
        Ok(told.topics.iter().map(|topic| topic.partitions.len()).sum())
    }
}
