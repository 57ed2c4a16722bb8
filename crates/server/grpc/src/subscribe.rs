//! Subscriptions. A group subscribes to the topics in which it has offsets, so every broker knows them, and they outlast restarts.

use klamm_client::{At, Client};
use tonic::Status;

use crate::{status::status, v1};

pub(crate) async fn register(
    client: &Client,
    asked: v1::RegisterRequest,
) -> Result<v1::RegisterResponse, Status> {
    let group = if asked.group.is_empty() {
        format!("grpc-{:016x}", client.env().entropy.u64())
    } else {
        asked.group
    };
    Ok(v1::RegisterResponse { topics: topics(client, &group).await?, group })
}

pub(crate) async fn subscribe(
    client: &Client,
    asked: v1::SubscribeRequest,
) -> Result<v1::SubscribeResponse, Status> {
    if asked.group.is_empty() {
        return Err(Status::invalid_argument("specify the group that subscribes"));
    }
    let known = client.committed(&asked.group, None).await.map_err(status)?;
    let mut new = client.partitions(&asked.topic, None).await.map_err(status)?;
    new.retain(|of| !known.contains_key(of));
    if !new.is_empty() {
        let offsets = client
            .offsets(&new, if asked.earliest { At::Earliest } else { At::Latest }, true)
            .await
            .map_err(status)?;
        client.check_is_empty(&asked.group).await.map_err(status)?;
        client.set_offsets(&asked.group, &offsets).await.map_err(status)?;
    }
    Ok(v1::SubscribeResponse {})
}

pub(crate) async fn topics(client: &Client, group: &str) -> Result<Vec<String>, Status> {
    let mut topics: Vec<_> =
        client.committed(group, None).await.map_err(status)?.into_keys().map(|of| of.topic).collect();
    topics.dedup();
    Ok(topics)
}
