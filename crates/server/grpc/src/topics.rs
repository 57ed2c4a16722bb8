//! The calls that create, list and delete topics, and that set a group's offsets.

use klamm_client::{Client, NewTopic, TopicPartition};
use tonic::Status;

use crate::{status::status, v1};

pub(crate) async fn create(
    client: &Client,
    new: v1::CreateTopicRequest,
) -> Result<v1::CreateTopicResponse, Status> {
    let v1::CreateTopicRequest { name, partitions, configs } = new;
    let new = NewTopic { name, partitions, replicas: None, configs: configs.into_iter().collect() };
    client.create_topic(&new).await.map_err(status)?;
    Ok(v1::CreateTopicResponse {})
}

pub(crate) async fn list(client: &Client) -> Result<v1::ListTopicsResponse, Status> {
    let topic = |topic: klamm_client::Topic| v1::Topic {
        name: topic.name,
        partitions: topic.partitions.len() as i32,
    };
    let topics = client
        .topics()
        .await
        .map_err(status)?
        .into_iter()
        .filter(|listed| !listed.internal)
        .map(topic)
        .collect();
    Ok(v1::ListTopicsResponse { topics })
}

pub(crate) async fn delete(
    client: &Client,
    request: v1::DeleteTopicRequest,
) -> Result<v1::DeleteTopicResponse, Status> {
    for (_, deleted) in client.delete_topics(&[request.name]).await.map_err(status)? {
        deleted.map_err(status)?;
    }
    Ok(v1::DeleteTopicResponse {})
}

pub(crate) async fn update_offset(
    client: &Client,
    request: v1::UpdateOffsetRequest,
) -> Result<v1::UpdateOffsetResponse, Status> {
    for one in &request.positions {
        client.partitions(&one.topic, Some(one.partition)).await.map_err(status)?;
    }
    let position = |one: v1::Position| (TopicPartition::new(one.topic, one.partition), one.offset);
    let offsets = request.positions.into_iter().map(position).collect();
    client.set_offsets(&request.group, &offsets).await.map_err(status)?;
    Ok(v1::UpdateOffsetResponse {})
}
