//! Metadata v0-13. Topics by name or id (KIP-516). If auto-creation is enabled, missing topics are created before the response is sent. A
//! single broker advertises its configured address, or else the address that the client connected to.

use std::{collections::BTreeSet, sync::Arc};

use klamm_cluster::{Topic, topic_config::Configs};
use klamm_model::PartitionId;
use klamm_protocol::{
    ErrorCode, MetadataRequest, MetadataResponse, Str, Uuid,
    metadata::{
        MetadataRequestTopic, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    },
};
use klamm_security::Quota;

use crate::{
    AdminService,
    auth::authorizer::{Operation, Resource},
    cluster::nodes::Node,
    concurrent::Concurrent,
    observability::audit,
    offsets_topic,
    request::context::{NoResponse, Routed},
};

/// The first version that may request topics by id. Versions 10 and 11 have an id field, but their responses must contain a name.
const TOPIC_IDS_SINCE: i16 = 12;
/// The value of an authorized-operations field if the client did not request the operations, as in Kafka.
pub(crate) const AUTHORIZED_OPERATIONS_OMITTED: i32 = i32::MIN;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AdminService>,
    request: MetadataRequest<'a>,
) -> Result<MetadataResponse<'a>, NoResponse> {
    let service = &incoming.service;
    let operations = |name: &str| match request.include_topic_authorized_operations {
        true => incoming.authorized_operations(Resource::Topic(name)),
        false => AUTHORIZED_OPERATIONS_OMITTED,
    };
    let describe = |topic: &Arc<Topic>| describe(incoming, topic, operations(topic.name.as_str()));
    let requested = request.topics.filter(|topics| incoming.version > 0 || !topics.is_empty());
    let topics = match requested {
        None => {
            let image = service.local_shards.image.load();
            let may_describe =
                |topic: &&Arc<Topic>| incoming.may(Operation::Describe, Resource::Topic(topic.name.as_str()));
            let derived = offsets_topic::derived(&image);
            image.topics().chain(&derived).filter(may_describe).map(describe).collect()
        }
        Some(mut requested) => {
            // As in Kafka, a topic appears once in the response, however often the request lists it.
            let mut seen = BTreeSet::new();
            requested.retain(|topic| seen.insert((topic.name.clone(), topic.topic_id)));
            let found = find_or_create_topics(incoming, &requested, request.allow_auto_topic_creation).await;
            let to_response =
                |(topic, found): (MetadataRequestTopic<'a>, Result<Arc<Topic>, ErrorCode>)| match found {
                    Ok(topic) => describe(&topic),
                    Err(error_code) => MetadataResponseTopic {
                        error_code,
                        topic_authorized_operations: match topic.name.as_deref() {
                            Some(name) if error_code != ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                                operations(name)
                            }
                            _ => AUTHORIZED_OPERATIONS_OMITTED,
                        },
                        name: topic.name.or_else(|| (incoming.version < TOPIC_IDS_SINCE).then(Str::default)),
                        topic_id: topic.topic_id,
                        ..Default::default()
                    },
                };
            requested.into_iter().zip(found).map(to_response).collect()
        }
    };
    let node = |node: Node| MetadataResponseBroker {
        node_id: node.id,
        host: node.host.into(),
        port: node.port,
        rack: node.rack.map(Into::into),
    };
    let brokers = service.metadata.recent_nodes(&incoming.endpoint);
    let cluster_id = service.local_shards.image.load().id().map(|id| Uuid(id).to_string().into());
    Ok(MetadataResponse {
        brokers: brokers.into_iter().map(node).collect(),
        cluster_id,
        controller_id: service.metadata.advertised_controller(&incoming.client),
        topics,
        cluster_authorized_operations: match request.include_cluster_authorized_operations {
            true => incoming.authorized_operations(Resource::Cluster),
            false => AUTHORIZED_OPERATIONS_OMITTED,
        },
        ..Default::default()
    })
}

async fn find_or_create_topics(
    incoming: &Routed<'_, AdminService>,
    requested: &[MetadataRequestTopic<'_>],
    may_create: bool,
) -> Vec<Result<Arc<Topic>, ErrorCode>> {
    let (mut found, mut creations) = (Vec::with_capacity(requested.len()), None);
    for (position, topic) in requested.iter().enumerate() {
        let existing = find_topic(incoming, topic, may_create).transpose();
        if let (None, Some(name)) = (&existing, topic.name.as_deref()) {
            let creation = Box::pin(async move { (position, create_topic(incoming, name).await) });
            creations.get_or_insert_with(Concurrent::new).add(creation).await;
        }
        found.push(existing.unwrap_or(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)));
    }
    if let Some(creations) = creations {
        creations.finish().await.into_iter().for_each(|(position, created)| found[position] = created);
    }
    found
}

/// Returns None for a topic that is to be created.
fn find_topic(
    incoming: &Routed<'_, AdminService>,
    requested: &MetadataRequestTopic<'_>,
    may_create: bool,
) -> Result<Option<Arc<Topic>>, ErrorCode> {
    let service = &incoming.service;
    if incoming.version < TOPIC_IDS_SINCE && (requested.name.is_none() || requested.topic_id != Uuid::ZERO) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let Some(name) = requested.name.as_deref().filter(|_| requested.topic_id == Uuid::ZERO) else {
        let topic = service.metadata.topic("", requested.topic_id)?;
        let is_authorized = incoming.authorize(Operation::Describe, Resource::Topic(topic.name.as_str()));
        return if is_authorized { Ok(Some(topic)) } else { Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED) };
    };
    if !incoming.authorize(Operation::Describe, Resource::Topic(name)) {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    match service.metadata.topic(name, Uuid::ZERO) {
        Ok(topic) => Ok(Some(topic)),
        Err(error) if offsets_topic::is_reserved(name) => Err(error),
        Err(_) if may_create && service.configs.tunables().auto_create_topics => Ok(None),
        // An invalid topic name gets its own error, so that clients do not wait for the topic to appear.
        Err(error) => {
            Err(klamm_model::TopicName::parse(name).map_or(ErrorCode::INVALID_TOPIC_EXCEPTION, |_| error))
        }
    }
}

async fn create_topic(incoming: &Routed<'_, AdminService>, name: &str) -> Result<Arc<Topic>, ErrorCode> {
    let service = &incoming.service;
    if !incoming.may_create(name) {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    let mut plan = service
        .controller
        .plan_topic(name, -1, Configs::new(), service.config.storage_class)
        .map_err(|(code, _)| code)?;
    service.controller.check_replication_factor(-1).map_err(|(code, _)| code)?;
    service.controller.set_replication_factor(&mut plan, None);
    let created = service.controller.create_topic(plan.clone()).await.map(|()| {
        audit::topic_created(incoming, &plan);
        incoming.charge(Quota::Mutations, plan.partitions.into());
    });
    match created {
        // If another request created the topic first, that counts as success.
        Ok(()) | Err((ErrorCode::TOPIC_ALREADY_EXISTS, _)) => service.metadata.topic(name, Uuid::ZERO),
        // The creation is still in progress. Clients retry on this error.
        Err((ErrorCode::REQUEST_TIMED_OUT, _)) => Err(ErrorCode::LEADER_NOT_AVAILABLE),
        Err((code, _)) => Err(code),
    }
}

fn describe<'a>(
    incoming: &Routed<'_, AdminService>,
    topic: &Arc<Topic>,
    operations: i32,
) -> MetadataResponseTopic<'a> {
    let partition = |(index, partition): (i32, &klamm_cluster::TopicPartition)| {
        let led = incoming.leadership(PartitionId { topic: topic.id, index }, partition);
        MetadataResponsePartition {
            error_code: led.error(),
            partition_index: index,
            leader_id: led.leader_id(),
            leader_epoch: led.leader_epoch(),
            isr_nodes: led.in_sync,
            replica_nodes: led.replicas,
            offline_replicas: led.offline,
        }
    };
    MetadataResponseTopic {
        error_code: ErrorCode::NONE,
        name: Some(topic.name.as_str().to_owned().into()),
        topic_id: Uuid(topic.id.0),
        is_internal: topic.id == offsets_topic::ID,
        partitions: (0..).zip(&topic.partitions).map(partition).collect(),
        topic_authorized_operations: operations,
    }
}
