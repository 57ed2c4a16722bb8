//! The GetMetrics call: message counts and lag for the topics and groups that the caller may describe.

use std::collections::BTreeMap;

use klamm_client::{At, Client, TopicPartition};
use tonic::Status;

use crate::{status::status, v1};

pub(crate) async fn get(client: &Client) -> Result<v1::GetMetricsResponse, Status> {
    let mut topics = client.topics().await.map_err(status)?;
    topics.retain(|topic| !topic.internal);
    let metadata = client.known();
    let partitions = |topic: &klamm_client::Topic| -> Vec<_> {
        topic.partitions.iter().map(|one| TopicPartition::new(&topic.name, one.index)).collect()
    };
    let all: Vec<_> = topics.iter().flat_map(partitions).collect();
    let starts = client.offsets(&all, At::Earliest, false).await.map_err(status)?;
    let ends = client.offsets(&all, At::Latest, false).await.map_err(status)?;
    let mut messages = BTreeMap::<&str, i64>::new();
    for (of, end) in &ends {
        *messages.entry(&of.topic).or_default() += (end - starts.get(of).unwrap_or(end)).max(0);
    }
    let topic = |topic: &klamm_client::Topic| v1::TopicMetrics {
        name: topic.name.clone(),
        partitions: topic.partitions.len() as i32,
        messages: messages.get(&*topic.name).copied().unwrap_or_default(),
    };
    let mut groups = Vec::new();
    for group in client.groups().await.map_err(status)? {
        // Skip groups that the caller may not describe.
        let Ok(lag) = client.group_offsets(&group.id, true).await else { continue };
        let lag = lag.iter().filter_map(|one| one.lag).sum();
        groups.push(v1::GroupMetrics { name: group.id, state: group.state, lag });
    }
    Ok(v1::GetMetricsResponse {
        brokers: metadata.brokers.len() as i32,
        controller: metadata.controller,
        topics: topics.iter().map(topic).collect(),
        groups,
    })
}
