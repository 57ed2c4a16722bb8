//! ConsumerGroupHeartbeat v0-1 (KIP-848). v1: regular expressions, and the client generates its member id (KIP-1082). The API requires
//! the feature `group.version`.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use klamm_group::{
    Assignor, ConsumerConfig, ConsumerHeartbeat, Event, GroupResponse, LEAVE_EPOCH, Partitions,
    STATIC_LEAVE_EPOCH, TOPICS_MAX,
};
use klamm_model::{PartitionId, TopicId};
use klamm_protocol::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ErrorCode, Str, Uuid,
    consumer_group_heartbeat::{Assignment, RequestTopicPartitions, ResponseTopicPartitions},
};

use crate::{
    CoordinatorService, GroupShard,
    auth::authorizer::{Operation, Resource},
    config::group_keys::CONSUMER_ASSIGNMENT_INTERVAL,
    groups::{self, errors::InvalidHeartbeat},
    request::context::{NoResponse, Routed},
};

/// The maximum number of partitions that a member may report as owned.
const OWNED_PARTITIONS_MAX: usize = 1_000_000;

/// An error code, with an optional message for the user.
type Refusal = (ErrorCode, Option<String>);

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: ConsumerGroupHeartbeatRequest<'a>,
) -> Result<ConsumerGroupHeartbeatResponse<'a>, NoResponse> {
    Ok(heartbeat(incoming, &request).await.unwrap_or_else(|(error_code, message)| {
        ConsumerGroupHeartbeatResponse {
            error_code,
            error_message: message.map(Into::into),
            ..Default::default()
        }
    }))
}

async fn heartbeat<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: &ConsumerGroupHeartbeatRequest<'_>,
) -> Result<ConsumerGroupHeartbeatResponse<'a>, Refusal> {
    let service = &incoming.service;
    check_consumer_protocol_enabled(incoming)?;
    authorize(incoming, request)?;
    validate(request, incoming.version)
        .map_err(|error| (ErrorCode::INVALID_REQUEST, Some(error.to_string())))?;
    let groups = service.coordinator_shard(&request.group_id).map_err(|code| (code, None))?;
    let config = &groups.consumer_config;
    let assignor = request.server_assignor.as_deref().map(|name| find_assignor(config, name)).transpose()?;
    let (session_timeout_ms, interval_ms) =
        session_timeout_and_heartbeat(config, service.configs.group_session_overrides(&request.group_id));
    let member = match &*request.member_id {
        "" => URL_SAFE_NO_PAD.encode(service.env.entropy.bytes16()),
        id => id.to_owned(),
    };
    let names = |names: &Vec<Str<'_>>| Arc::new(names.iter().map(|name| Arc::from(&**name)).collect());
    let mut heartbeat = ConsumerHeartbeat {
        group: (&*request.group_id).into(),
        member: member.as_str().into(),
        epoch: request.member_epoch,
        instance: request.instance_id.as_deref().map(Into::into),
        rack: request.rack_id.as_deref().map(Into::into),
        client_id: incoming.client.name.clone(),
        client_host: format!("/{}", incoming.peer.ip().to_canonical()).into(),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
        topics: request.subscribed_topic_names.as_ref().map(names),
        pattern: None,
        matches: None,
        assignor,
        owned: request.topic_partitions.as_deref().map(owned_partitions),
        session_timeout_ms,
        assignment_interval_ms: service.configs.assignment_interval_ms(
            service.configs.group_config_values(&request.group_id).number(&CONSUMER_ASSIGNMENT_INTERVAL),
        ),
    };
    let is_leaving = request.member_epoch < 0;
    if !is_leaving {
        resolve_subscribed_regex(
            incoming,
            &groups,
            request.subscribed_topic_regex.as_deref(),
            &mut heartbeat,
        )
        .await?;
    }
    match service
        .ask_coordinator(&request.group_id, move |token| Event::ConsumerHeartbeat(token, heartbeat))
        .await?
    {
        GroupResponse::ConsumerHeartbeat(Ok(progress)) => Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(member.into()),
            member_epoch: progress.epoch,
            heartbeat_interval_ms: if is_leaving { 0 } else { interval_ms },
            assignment: progress.assigned.as_ref().map(assignment),
            ..Default::default()
        }),
        GroupResponse::ConsumerHeartbeat(Err(refusal)) => {
            Err((groups::wire_code(refusal.error), refusal.message))
        }
        _ => Err((ErrorCode::UNKNOWN_SERVER_ERROR, None)),
    }
}

/// Fails with UNSUPPORTED_VERSION if the cluster has not enabled the consumer group protocol.
pub(crate) fn check_consumer_protocol_enabled(
    incoming: &Routed<'_, CoordinatorService>,
) -> Result<(), Refusal> {
    if incoming.service.configs.group_version() == 0 {
        let message = "group.protocol=consumer needs group.version 1".to_owned();
        return Err((ErrorCode::UNSUPPORTED_VERSION, Some(message)));
    }
    Ok(())
}

fn authorize(
    incoming: &Routed<'_, CoordinatorService>,
    request: &ConsumerGroupHeartbeatRequest<'_>,
) -> Result<(), Refusal> {
    if !incoming.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        return Err((ErrorCode::GROUP_AUTHORIZATION_FAILED, None));
    }
    let mut names = request.subscribed_topic_names.iter().flatten();
    match names.all(|name| incoming.authorize(Operation::Describe, Resource::Topic(name))) {
        true => Ok(()),
        false => Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, None)),
    }
}

fn validate(request: &ConsumerGroupHeartbeatRequest<'_>, version: i16) -> Result<(), InvalidHeartbeat> {
    let epoch = request.member_epoch;
    let needs_id = version >= 1 || epoch > 0 || epoch == LEAVE_EPOCH;
    InvalidHeartbeat::check_not_blank([
        ("MemberId", needs_id.then_some(&*request.member_id)),
        ("GroupId", Some(&*request.group_id)),
        ("InstanceId", request.instance_id.as_deref()),
        ("RackId", request.rack_id.as_deref()),
    ])?;
    let (names, owned) = (&request.subscribed_topic_names, &request.topic_partitions);
    if names.as_ref().is_some_and(|names| names.len() > TOPICS_MAX) {
        return Err(InvalidHeartbeat::TooManyTopics(TOPICS_MAX));
    }
    if owned.iter().flatten().map(|topic| topic.partitions.len()).sum::<usize>() > OWNED_PARTITIONS_MAX {
        return Err(InvalidHeartbeat::TooManyPartitions(OWNED_PARTITIONS_MAX));
    }
    match epoch {
        0 if request.rebalance_timeout_ms == -1 => Err(InvalidHeartbeat::NoRebalanceTimeout),
        0 if !owned.as_ref().is_some_and(Vec::is_empty) => Err(InvalidHeartbeat::OwnsPartitionsAtJoin),
        0 if names.is_none() && request.subscribed_topic_regex.is_none() => {
            Err(InvalidHeartbeat::NoSubscription)
        }
        STATIC_LEAVE_EPOCH if request.instance_id.is_none() => Err(InvalidHeartbeat::NoInstanceId),
        ..STATIC_LEAVE_EPOCH => Err(InvalidHeartbeat::MemberEpoch),
        _ => Ok(()),
    }
}

fn find_assignor(config: &ConsumerConfig, name: &str) -> Result<Assignor, Refusal> {
    config.assignors.iter().copied().find(|assignor| assignor.name() == name).ok_or_else(|| {
        let names: Vec<_> = config.assignors.iter().map(|assignor| assignor.name()).collect();
        let message =
            format!("ServerAssignor {name} is not supported. Supported assignors: {}.", names.join(", "));
        (ErrorCode::UNSUPPORTED_ASSIGNOR, Some(message))
    })
}

/// Returns a group's session timeout and heartbeat interval. The group's `overrides` are capped, because they may predate a change of the
/// broker's limits.
fn session_timeout_and_heartbeat(
    config: &ConsumerConfig,
    overrides: (Option<i32>, Option<i32>),
) -> (i32, i32) {
    let session_ms = overrides.0.unwrap_or(config.session_timeout_ms).min(config.session_timeout_max_ms);
    let interval_ms = overrides.1.unwrap_or(config.heartbeat_interval_ms);
    (session_ms, if interval_ms < session_ms { interval_ms } else { session_ms / 3 })
}

/// Adds the member's pattern to the heartbeat, with the topics that it matches now. A client sends the expression only when it has changed,
/// and an empty one removes the pattern.
async fn resolve_subscribed_regex(
    incoming: &Routed<'_, CoordinatorService>,
    groups: &GroupShard,
    sent: Option<&str>,
    heartbeat: &mut ConsumerHeartbeat,
) -> Result<(), Refusal> {
    let stored = || {
        let image = groups.image();
        let member =
            image.groups.get(heartbeat.group.as_str())?.consumer()?.member(heartbeat.member.as_str())?;
        member.profile.pattern.clone()
    };
    let stored = if heartbeat.epoch > 0 { stored() } else { None };
    let regex = sent.map(Arc::from).or_else(|| stored.as_ref().map(|pattern| Arc::clone(&pattern.regex)));
    if let Some(regex) = regex.filter(|regex| !regex.is_empty()) {
        let resolved = incoming.service.patterns.resolve(incoming, &regex).await.map_err(|error| {
            let error = error.to_string();
            let reason =
                error.lines().last().unwrap_or_default().trim_start_matches("error: ").trim_end_matches('.');
            let message =
                format!("SubscribedTopicRegex `{regex:.200}` is not a valid regular expression: {reason}.");
            (ErrorCode::INVALID_REGULAR_EXPRESSION, Some(message))
        })?;
        heartbeat.matches = Some(resolved);
    }
    let pattern = heartbeat.matches.as_ref().map(|(pattern, _)| pattern.clone());
    heartbeat.pattern = (sent.is_some() || pattern != stored).then_some(pattern);
    Ok(())
}

fn owned_partitions(topics: &[RequestTopicPartitions]) -> Partitions {
    let partitions = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|index| PartitionId { topic: TopicId(topic.topic_id.0), index: *index })
    });
    partitions.collect()
}

fn assignment(partitions: &Partitions) -> Assignment {
    let partitions: Vec<_> = partitions.iter().collect();
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic).map(|topic| ResponseTopicPartitions {
        topic_id: Uuid(topic[0].topic.0),
        partitions: topic.iter().map(|partition| partition.index).collect(),
    });
    Assignment { topic_partitions: topics.collect() }
}
