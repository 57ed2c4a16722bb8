//! Validates a StreamsGroupHeartbeat request, and converts it for the group coordinator.

use std::{collections::BTreeMap, sync::Arc};

use klamm_group::{
    STATIC_LEAVE_EPOCH, StreamsHeartbeat, TOPOLOGY_PARTITIONS_MAX, TaskAssignment, TaskId, TaskOffsets,
    Tasks, UserEndpoint,
};
use klamm_protocol::{
    ErrorCode, StreamsGroupHeartbeatRequest,
    streams_group_heartbeat::{KeyValue, TaskIds, TaskOffset},
};

use super::topology::{self, MalformedTopology, SUBTOPOLOGY_ID_BYTES_MAX};
use crate::{CoordinatorService, groups::errors::InvalidHeartbeat, request::context::Routed};

/// The maximum size of a heartbeat. Its record, with the assignments that it causes, must fit into one journal entry.
const HEARTBEAT_BYTES_MAX: usize = 8 << 20;
/// The maximum number of client tags. Kafka Streams allows five.
const CLIENT_TAGS_MAX: usize = 100;

/// The reason why a streams group's heartbeat is invalid. Where Kafka has the same rule, the message is Kafka's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidStreamsHeartbeat {
    #[error(transparent)]
    Membership(#[from] InvalidHeartbeat),
    #[error(transparent)]
    Topology(#[from] MalformedTopology),
    #[error("Regular expressions for source topics are not supported yet.")]
    SourceRegex,
    #[error("{0} must be empty when (re-)joining.")]
    OwnsTasksAtJoin(&'static str),
    #[error("Topology must be non-null when (re-)joining.")]
    NoTopology,
    #[error("Topology can only be provided when (re-)joining.")]
    LateTopology,
    #[error("MemberEpoch is {0}, but must be greater than or equal to -2.")]
    MemberEpoch(i32),
    #[error("If one task-type is non-null, all must be non-null.")]
    PartialTasks,
    #[error("Task offsets contain a duplicate entry for subtopology {} and partition {}.", .0.subtopology, .0.partition)]
    DuplicateOffset(TaskId),
    #[error("Client tags contain a duplicate key.")]
    DuplicateTag,
    #[error("A heartbeat can have {0} {1} at most.")]
    TooLarge(usize, &'static str),
}

impl InvalidStreamsHeartbeat {
    pub(crate) fn wire_code(&self) -> ErrorCode {
        match self {
            Self::Topology(_) => ErrorCode::STREAMS_INVALID_TOPOLOGY,
            _ => ErrorCode::INVALID_REQUEST,
        }
    }
}

type Result<T> = std::result::Result<T, InvalidStreamsHeartbeat>;

/// Converts a heartbeat whose topology, if it has one, has passed [`topology::check_topic_names`].
pub(crate) fn convert(
    incoming: &Routed<'_, CoordinatorService>,
    request: &StreamsGroupHeartbeatRequest<'_>,
) -> Result<StreamsHeartbeat> {
    check_limit(incoming.frame.len(), HEARTBEAT_BYTES_MAX, "bytes")?;
    check_required_fields(request)?;
    let owned = match (&request.active_tasks, &request.standby_tasks, &request.warmup_tasks) {
        (None, None, None) => None,
        // The assignor gives no warm-up tasks. A member that reports one replicates the task's state, as for a standby task.
        (Some(active), Some(standby), Some(warmup)) => {
            Some(TaskAssignment { active: tasks(active)?, standby: &tasks(standby)? | &tasks(warmup)? })
        }
        _ => return Err(InvalidStreamsHeartbeat::PartialTasks),
    };
    if request.topology.is_some() && request.member_epoch != 0 {
        return Err(InvalidStreamsHeartbeat::LateTopology);
    }
    let endpoint = request.user_endpoint.as_ref();
    Ok(StreamsHeartbeat {
        group: (&*request.group_id).into(),
        member: (&*request.member_id).into(),
        epoch: request.member_epoch,
        instance: request.instance_id.as_deref().map(Into::into),
        rack: request.rack_id.as_deref().map(Into::into),
        client_id: Arc::clone(&incoming.client.name),
        client_host: format!("/{}", incoming.peer.ip().to_canonical()).into(),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
        topology: request.topology.as_ref().map(topology::convert).transpose()?.map(Arc::new),
        owned,
        process: request.process_id.as_deref().map(Into::into),
        endpoint: endpoint
            .map(|endpoint| UserEndpoint { host: (&*endpoint.host).into(), port: endpoint.port }),
        tags: request.client_tags.as_deref().map(tags).transpose()?,
        offsets: request.task_offsets.as_deref().map(task_offsets).transpose()?,
        end_offsets: request.task_end_offsets.as_deref().map(task_offsets).transpose()?,
        requests_shutdown: request.shutdown_application,
        config: incoming.service.configs.streams_config(&request.group_id),
    })
}

fn check_limit(count: usize, limit: usize, unit: &'static str) -> Result<()> {
    if count <= limit { Ok(()) } else { Err(InvalidStreamsHeartbeat::TooLarge(limit, unit)) }
}

fn check_required_fields(request: &StreamsGroupHeartbeatRequest<'_>) -> Result<()> {
    let mut subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    if subtopologies.any(|subtopology| !subtopology.source_topic_regex.is_empty()) {
        return Err(InvalidStreamsHeartbeat::SourceRegex);
    }
    InvalidHeartbeat::check_not_blank([
        ("MemberId", Some(&*request.member_id)),
        ("GroupId", Some(&*request.group_id)),
        ("InstanceId", request.instance_id.as_deref()),
        ("RackId", request.rack_id.as_deref()),
    ])?;
    let task_lists = [
        ("ActiveTasks", &request.active_tasks),
        ("StandbyTasks", &request.standby_tasks),
        ("WarmupTasks", &request.warmup_tasks),
    ];
    let not_empty = task_lists.into_iter().find(|(_, tasks)| !tasks.as_ref().is_some_and(Vec::is_empty));
    match request.member_epoch {
        0 if request.rebalance_timeout_ms == -1 => Err(InvalidHeartbeat::NoRebalanceTimeout.into()),
        0 if let Some((field, _)) = not_empty => Err(InvalidStreamsHeartbeat::OwnsTasksAtJoin(field)),
        0 if request.topology.is_none() => Err(InvalidStreamsHeartbeat::NoTopology),
        STATIC_LEAVE_EPOCH if request.instance_id.is_none() => Err(InvalidHeartbeat::NoInstanceId.into()),
        epoch @ ..STATIC_LEAVE_EPOCH => Err(InvalidStreamsHeartbeat::MemberEpoch(epoch)),
        _ => Ok(()),
    }
}

fn subtopology_id(id: &str) -> Result<Arc<str>> {
    check_limit(id.len(), SUBTOPOLOGY_ID_BYTES_MAX, "bytes in a subtopology's id").map(|()| id.into())
}

fn tasks(lists: &[TaskIds<'_>]) -> Result<Tasks> {
    check_limit(
        lists.iter().map(|list| list.partitions.len().max(1)).sum(),
        TOPOLOGY_PARTITIONS_MAX,
        "tasks",
    )?;
    let mut tasks = Tasks::new();
    for list in lists {
        let id = subtopology_id(&list.subtopology_id)?;
        tasks.extend(
            list.partitions.iter().map(|&partition| TaskId { subtopology: Arc::clone(&id), partition }),
        );
    }
    Ok(tasks)
}

fn task_offsets(list: &[TaskOffset<'_>]) -> Result<TaskOffsets> {
    check_limit(list.len(), TOPOLOGY_PARTITIONS_MAX, "task offsets")?;
    let mut offsets = BTreeMap::new();
    for entry in list {
        let task = TaskId { subtopology: subtopology_id(&entry.subtopology_id)?, partition: entry.partition };
        if offsets.insert(task.clone(), entry.offset).is_some() {
            return Err(InvalidStreamsHeartbeat::DuplicateOffset(task));
        }
    }
    Ok(Arc::new(offsets))
}

fn tags(list: &[KeyValue<'_>]) -> Result<BTreeMap<Arc<str>, Arc<str>>> {
    check_limit(list.len(), CLIENT_TAGS_MAX, "client tags")?;
    let tags: BTreeMap<_, _> =
        list.iter().map(|tag| (Arc::from(&*tag.key), Arc::from(&*tag.value))).collect();
    if tags.len() == list.len() { Ok(tags) } else { Err(InvalidStreamsHeartbeat::DuplicateTag) }
}
