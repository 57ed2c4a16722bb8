//! StreamsGroupHeartbeat v0-1 (KIP-1071). v1: the acceptable recovery lag, and the status for missing client tags. The API requires
//! the feature `streams.version`. Left out, as in Kafka 4.4: regular expressions for source topics, updates of the topology,
//! and warm-up tasks.

use std::time::Duration;

use klamm_group::{Event, GroupResponse, StreamsConfig, StreamsResponse, StreamsStatus, Tasks, TopicProblem};
use klamm_protocol::{
    ErrorCode, Str, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    streams_group_heartbeat::{Status, TaskIds},
};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    groups::{
        self,
        streams::{
            self, by_subtopology, endpoints::partitions_by_endpoint, owned_text,
            request::InvalidStreamsHeartbeat,
        },
    },
    request::context::{NoResponse, Routed},
};

const STATUS_STALE_TOPOLOGY: i8 = 0;
const STATUS_MISSING_SOURCE_TOPICS: i8 = 1;
const STATUS_INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
const STATUS_MISSING_INTERNAL_TOPICS: i8 = 3;
const STATUS_SHUTDOWN_APPLICATION: i8 = 4;
const STATUS_ASSIGNMENT_DELAYED: i8 = 5;
const STATUS_MISSING_CLIENT_TAGS: i8 = 6;

/// Longer messages are cut. They can list any number of topics, but clients refuse strings above 32 KiB.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

/// An error code, with an optional message for the user.
type Refusal = (ErrorCode, Option<String>);

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: StreamsGroupHeartbeatRequest<'a>,
) -> Result<StreamsGroupHeartbeatResponse<'a>, NoResponse> {
    Ok(heartbeat(incoming, &request).await.unwrap_or_else(|(error_code, message)| {
        StreamsGroupHeartbeatResponse {
            error_code,
            error_message: message.map(shortened),
            ..Default::default()
        }
    }))
}

/// Returns the response to a heartbeat that exceeds the decoder's memory budget. After a closed connection, the client would retry forever.
pub(crate) fn oversized_response() -> StreamsGroupHeartbeatResponse<'static> {
    StreamsGroupHeartbeatResponse {
        error_code: ErrorCode::STREAMS_INVALID_TOPOLOGY,
        error_message: Some("The topology has too many subtopologies or topics.".into()),
        ..Default::default()
    }
}

async fn heartbeat(
    incoming: &Routed<'_, CoordinatorService>,
    request: &StreamsGroupHeartbeatRequest<'_>,
) -> Result<StreamsGroupHeartbeatResponse<'static>, Refusal> {
    let invalid = |error: InvalidStreamsHeartbeat| (error.wire_code(), Some(error.to_string()));
    check_streams_protocol_enabled(incoming)?;
    if !incoming.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        return Err((ErrorCode::GROUP_AUTHORIZATION_FAILED, None));
    }
    if let Some(topology) = &request.topology {
        let names = streams::topology::check_topic_names(topology, incoming.frame.len())
            .map_err(|error| invalid(error.into()))?;
        if !names.iter().all(|name| incoming.authorize(Operation::Describe, Resource::Topic(name))) {
            return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, None));
        }
    }
    let heartbeat = Box::new(streams::request::convert(incoming, request).map_err(invalid)?);
    let config = heartbeat.config.clone();
    match incoming
        .service
        .ask_coordinator(&request.group_id, move |token| Event::StreamsHeartbeat(token, heartbeat))
        .await?
    {
        GroupResponse::StreamsHeartbeat(Ok(response)) => Ok(success(incoming, request, &config, response)),
        GroupResponse::StreamsHeartbeat(Err(refusal)) => {
            Err((groups::wire_code(refusal.error), refusal.message))
        }
        _ => Err((ErrorCode::UNKNOWN_SERVER_ERROR, None)),
    }
}

/// Fails with UNSUPPORTED_VERSION if the cluster has not enabled streams groups.
pub(crate) fn check_streams_protocol_enabled(
    incoming: &Routed<'_, CoordinatorService>,
) -> Result<(), Refusal> {
    if incoming.service.configs.streams_version() == 0 {
        let message = "group.protocol=streams needs streams.version 1, and streams in group.coordinator.rebalance.protocols";
        return Err((ErrorCode::UNSUPPORTED_VERSION, Some(message.to_owned())));
    }
    Ok(())
}

/// Builds the response to an accepted heartbeat, and starts the creation of missing internal topics.
fn success(
    incoming: &Routed<'_, CoordinatorService>,
    request: &StreamsGroupHeartbeatRequest<'_>,
    config: &StreamsConfig,
    StreamsResponse { epoch, assigned, statuses, group }: StreamsResponse,
) -> StreamsGroupHeartbeatResponse<'static> {
    let response = StreamsGroupHeartbeatResponse {
        member_id: owned_text(&request.member_id),
        member_epoch: epoch,
        ..Default::default()
    };
    if request.member_epoch < 0 {
        return response;
    }
    // A member with a stale topology has never seen the group's, so its rights must not create that topology's topics.
    let is_stale = statuses.iter().any(|status| matches!(status, StreamsStatus::StaleTopology { .. }));
    let interval = Duration::from_millis(config.heartbeat_interval_ms.unsigned_abs().into());
    let statuses = statuses.into_iter().map(|status| {
        let (status_code, mut detail) = (status_code(&status), status.to_string());
        if let StreamsStatus::NotReady(TopicProblem::MissingInternalTopics(topics)) = status
            && !is_stale
            && let Some(error) =
                incoming.service.internal_topics.start(incoming, &request.group_id, topics, interval)
        {
            detail = format!("{detail}; {error}");
        }
        Status { status_code, status_detail: shortened(detail) }
    });
    let is_supported =
        |status: &Status<'_>| incoming.version >= 1 || status.status_code != STATUS_MISSING_CLIENT_TAGS;
    let task_ids = |tasks: &Tasks| {
        by_subtopology(tasks, |subtopology_id, partitions| TaskIds { subtopology_id, partitions })
    };
    // The endpoint epoch of a joining member may be from a deleted group with the same id.
    let known_endpoint_epoch = match request.member_epoch {
        0 => request.endpoint_information_epoch.min(0),
        _ => request.endpoint_information_epoch,
    };
    StreamsGroupHeartbeatResponse {
        heartbeat_interval_ms: config.heartbeat_interval_ms,
        task_offset_interval_ms: config.task_offset_interval_ms,
        acceptable_recovery_lag_v1: config.acceptable_recovery_lag,
        status: Some(statuses.filter(is_supported).collect()),
        active_tasks: assigned.as_ref().map(|assigned| task_ids(&assigned.active)),
        standby_tasks: assigned.as_ref().map(|assigned| task_ids(&assigned.standby)),
        warmup_tasks: assigned.map(|_| Vec::new()),
        endpoint_information_epoch: group.endpoint_epoch(),
        partitions_by_user_endpoint: (known_endpoint_epoch != group.endpoint_epoch())
            .then(|| partitions_by_endpoint(&group, &incoming.service.local_shards.image.load())),
        ..response
    }
}

fn status_code(status: &StreamsStatus) -> i8 {
    match status {
        StreamsStatus::NotReady(TopicProblem::MissingInternalTopics(_)) => STATUS_MISSING_INTERNAL_TOPICS,
        StreamsStatus::NotReady(TopicProblem::MissingSources(_)) => STATUS_MISSING_SOURCE_TOPICS,
        StreamsStatus::NotReady(_) => STATUS_INCORRECTLY_PARTITIONED_TOPICS,
        StreamsStatus::StaleTopology { .. } => STATUS_STALE_TOPOLOGY,
        StreamsStatus::Shutdown(_) => STATUS_SHUTDOWN_APPLICATION,
        StreamsStatus::InitialDelay | StreamsStatus::AssignmentInterval => STATUS_ASSIGNMENT_DELAYED,
        StreamsStatus::MissingTags(_) => STATUS_MISSING_CLIENT_TAGS,
    }
}

fn shortened(mut message: String) -> Str<'static> {
    if message.len() > MESSAGE_BYTES_MAX {
        message.replace_range(message.floor_char_boundary(MESSAGE_BYTES_MAX).., "...");
    }
    message.into()
}
