//! The Register and Subscribe calls. A group is subscribed to the topics in which it has committed offsets, so every broker sees the
//! subscriptions, and they survive restarts.

use klamm_client::{At, Client};
use tonic::Status;

use crate::{status::status, v1};

pub(crate) async fn register(
    client: &Client,
    request: v1::RegisterRequest,
) -> Result<v1::RegisterResponse, Status> {
    let group = if request.group.is_empty() {
        format!("grpc-{:016x}", client.env().entropy.u64())
    } else {
        request.group
    };
    Ok(v1::RegisterResponse { topics: topics(client, &group).await?, group })
}

pub(crate) async fn subscribe(
    client: &Client,
    request: v1::SubscribeRequest,
) -> Result<v1::SubscribeResponse, Status> {
    if request.group.is_empty() {
        return Err(Status::invalid_argument("specify the group that subscribes"));
    }
    let committed = client.committed(&request.group, None).await.map_err(status)?;
    let mut new = client.partitions(&request.topic, None).await.map_err(status)?;
    new.retain(|of| !committed.contains_key(of));
    if !new.is_empty() {
        let offsets = client
            .offsets(&new, if request.earliest { At::Earliest } else { At::Latest }, true)
            .await
            .map_err(status)?;
        client.check_is_empty(&request.group).await.map_err(status)?;
        client.set_offsets(&request.group, &offsets).await.map_err(status)?;
    }
    Ok(v1::SubscribeResponse {})
}

pub(crate) async fn topics(client: &Client, group: &str) -> Result<Vec<String>, Status> {
    let mut topics: Vec<_> =
        client.committed(group, None).await.map_err(status)?.into_keys().map(|of| of.topic).collect();
    topics.dedup();
    Ok(topics)
}
