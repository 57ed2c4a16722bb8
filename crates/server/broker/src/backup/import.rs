//! Imports the batches and the committed offsets of a backup.
//!
//! An import reuses the steps of a partition move. A partition is created with move number 0, and the import arrives with move number 1. So
//! a repeated import resumes the earlier one, and its `Forget` step is ignored as stale. Real moves have higher numbers.

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_api::backup::{self as api, Failure};
use klamm_group::{Commit, ConsumerHeartbeat, Event, GroupError, GroupResponse, NewOffset};
use klamm_model::{PartitionId, TopicId};
use klamm_partition::{Command, Move, MovePhase, MoveState, MoveStep, Reply};
use klamm_protocol::ErrorCode;
use klamm_records::{BatchError, Limits, ValidBatch, field, validate};
use klamm_shard::Ack;

use super::{Caller, not_leader_failure, partition_id, share_groups, store_full_failure};
use crate::{Operation, PartitionShard, Resource};

/// The move number of a newly created partition, before any import.
const MOVE_NUMBER_CREATED: u64 = 0;
/// The move number of an import.
const MOVE_NUMBER_IMPORT: u64 = 1;

pub(super) async fn import_batches(
    caller: &Caller,
    request: api::ImportBatches,
    payload: Bytes,
) -> Result<api::ImportProgress, Failure> {
    let (service, id) = (&caller.service, partition_id(&request.partition)?);
    caller.require(Operation::Alter, Resource::Cluster)?;
    let image = service.local_shards.image.load();
    let (topic, location) = image.topic(id.topic).zip(image.partition(id)).ok_or_else(not_leader_failure)?;
    if image.restoring_topic(id.topic) != Some(request.backup.as_str()) {
        caller.require_restoring(&request.backup)?;
    }
    caller.require(Operation::Write, Resource::Topic(topic.name.as_str()))?;
    let shard = service.local_shards.shard(location.shard).ok_or_else(not_leader_failure)?;
    let mut batches = parse_batches_with_epoch_zero(&payload)
        .map_err(|error| Failure::fatal(format!("a bad batch: {error}")))?;
    if request.start < 0 {
        return Err(Failure::fatal("a partition can't begin below offset 0"));
    }

    let stored_id = PartitionId { topic: TopicId(service.env.entropy.bytes16()), index: id.index };
    let arrive = || Move {
        partition: id,
        number: MOVE_NUMBER_IMPORT,
        step: MoveStep::Arrive { stored_id, start: request.start },
    };
    let forget = Move { partition: id, number: MOVE_NUMBER_CREATED, step: MoveStep::Forget };
    let mut standing = submit_move_steps(&shard, vec![forget, arrive()]).await?;
    if standing.partition.phase != MovePhase::Arriving || standing.partition.next_offset < request.after {
        return Ok(import_progress(&standing));
    }
    batches.retain(|batch| batch.header().base_offset >= standing.partition.next_offset);
    if !batches.is_empty() {
        let mut steps = Vec::with_capacity(batches.len() + 1);
        for batch in batches {
            steps.push(Move { partition: id, number: MOVE_NUMBER_IMPORT, step: MoveStep::Import(batch) });
        }
        // A repeated `Arrive` changes nothing, but its reply reports the partition's end offset.
        steps.push(arrive());
        standing = submit_move_steps(&shard, steps).await?;
    }

    let Some(seal) = &request.seal else { return Ok(import_progress(&standing)) };
    let offsets = standing.partition.log_start_offset..=standing.partition.next_offset;
    if seal.end != *offsets.end() || !offsets.contains(&seal.start) {
        let (name, start, end) = (&topic.name, seal.start, seal.end);
        return Err(Failure::fatal(format!(
            "{name}[{}] has offsets {offsets:?}, not {start}..={end}",
            id.index
        )));
    }
    if location.reserved_end < seal.end {
        return Err(Failure::retriable("this broker has not heard of the partition's reserved offsets yet"));
    }
    let aborted = seal
        .aborted
        .iter()
        .map(|transaction| (transaction.producer_id, transaction.first_offset, transaction.last_offset))
        .collect();
    // When a topic is restored into a running cluster, that cluster's producers continue with their old sequence numbers.
    let forgotten_below = match image.restoring_backup() {
        Some(_) => seal.next_producer_id,
        None => image.next_producer_id(),
    };
    let from = MoveState::for_restored_log(seal.start..seal.end, aborted, forgotten_below);
    let step = MoveStep::Serve { from, reserved_end: location.reserved_end };
    Ok(import_progress(
        &submit_move_steps(&shard, vec![Move { partition: id, number: MOVE_NUMBER_IMPORT, step }]).await?,
    ))
}

fn import_progress(standing: &MoveState) -> api::ImportProgress {
    let partition = &standing.partition;
    api::ImportProgress {
        next_offset: partition.next_offset,
        is_sealed: partition.phase != MovePhase::Arriving,
    }
}

/// Parses and validates the batches, with their leader epoch set to 0 (see `MoveState::for_restored_log`). The CRC does not cover that field.
fn parse_batches_with_epoch_zero(payload: &Bytes) -> Result<Vec<ValidBatch>, BatchError> {
    let (mut copy, mut at) = (payload.to_vec(), 0);
    for batch in klamm_records::batches(payload) {
        let bytes = batch?.bytes().len();
        copy[at + field::PARTITION_LEADER_EPOCH..at + field::MAGIC].fill(0);
        at += bytes;
    }
    klamm_records::batches(&Bytes::from(copy)).map(|batch| validate(batch?, &Limits::broker())).collect()
}

/// Submits move steps to the shard, and returns the partition's state after the last one.
async fn submit_move_steps(shard: &PartitionShard, steps: Vec<Move>) -> Result<MoveState, Failure> {
    let bytes = steps.iter().map(Move::bytes).sum();
    let commands = steps.into_iter().map(Command::Move).collect();
    let mut last = None;
    for reply in shard.shard.submit_shared(commands, Ack::Durable, bytes).await.map_err(Failure::retriable)? {
        last = match reply {
            Reply::MoveState(standing) => standing,
            Reply::Imported => None,
            Reply::Full => return Err(store_full_failure()),
            _ => return Err(Failure::fatal("a batch or a partition's state is too large for the journal")),
        };
    }
    last.ok_or_else(|| Failure::retriable("the partition changed during its import"))
}

/// Fails unless the cluster, or each topic in which the groups have offsets, is closed for this restore.
fn require_restoring_topics(caller: &Caller, request: &api::CommitGroups) -> Result<(), Failure> {
    let image = caller.service.local_shards.image.load();
    let is_closed =
        |id: Option<TopicId>| id.and_then(|id| image.restoring_topic(id)) == Some(request.backup.as_str());
    let has_closed_topics = |group: &api::Group| {
        group.offsets.iter().all(|offset| is_closed(image.topic_named(&offset.topic).map(|topic| topic.id)))
            && group.share_topics.iter().all(|topic| is_closed(super::topic_id(&topic.topic_id).ok()))
    };
    match image.restoring_backup().is_none() && request.groups.iter().all(has_closed_topics) {
        true => caller.require(Operation::Alter, Resource::Cluster),
        false => caller.require_restoring(&request.backup),
    }
}

pub(super) async fn restore_groups(
    caller: &Caller,
    request: api::CommitGroups,
) -> Result<api::CommittedGroups, Failure> {
    require_restoring_topics(caller, &request)?;
    let mut commits = Vec::new();
    for group in request.groups {
        if caller.service.coordinators.coordinator_shard(&group.name).is_ok() {
            commits.push(restore_group_offsets(caller, group));
        }
    }
    let groups: Result<Vec<String>, Failure> = join_all(commits).await.into_iter().collect();
    let groups = groups?;
    groups.iter().for_each(|group| caller.audit("group offsets restored", group));
    Ok(api::CommittedGroups { groups })
}

/// Creates an empty consumer group (KIP-848), by letting a member join without a subscription and then leave.
async fn create_consumer_group(caller: &Caller, name: &str) -> Result<(), Failure> {
    let failed = |code: ErrorCode| Failure::retriable(format!("group {name}: {code}"));
    let groups = caller.service.coordinators.coordinator_shard(name).map_err(failed)?;
    for epoch in [0, -1] {
        let heartbeat = ConsumerHeartbeat {
            group: name.into(),
            member: api::CLIENT_ID.into(),
            epoch,
            instance: None,
            rack: None,
            client_id: api::CLIENT_ID.into(),
            client_host: format!("/{}", caller.peer.ip().to_canonical()).into(),
            rebalance_timeout_ms: Some(groups.consumer_config.session_timeout_ms),
            topics: Some(Default::default()),
            pattern: None,
            matches: None,
            assignor: None,
            owned: Some(Default::default()),
            session_timeout_ms: groups.consumer_config.session_timeout_ms,
            assignment_interval_ms: 0,
        };
        let response = caller
            .service
            .coordinators
            .send_group_event(name, move |token| Event::ConsumerHeartbeat(token, heartbeat))
            .await;
        if let GroupResponse::ConsumerHeartbeat(Err(refusal)) = response.map_err(failed)? {
            return Err(failed(crate::groups::wire_code(refusal.error)));
        }
    }
    Ok(())
}

/// Restores the offsets of one consumer group or share group, and returns the group's name.
async fn restore_group_offsets(caller: &Caller, group: api::Group) -> Result<String, Failure> {
    let api::Group { name, offsets: backed_up, share_topics, is_consumer } = group;
    caller.require(Operation::Read, Resource::Group(&name))?;
    if !share_topics.is_empty() {
        share_groups::import(&caller.service, &name, &share_topics).await?;
        return Ok(name);
    }
    let (image, mut offsets) = (caller.service.local_shards.image.load(), Vec::new());
    for entry in backed_up {
        let topic = image.topic_named(&entry.topic).filter(|topic| topic.has_partition(entry.partition));
        let topic =
            topic.ok_or_else(|| Failure::retriable(format!("this broker lacks topic {}", entry.topic)))?;
        offsets.push(NewOffset {
            topic: topic.name.clone(),
            topic_id: topic.id,
            partition: entry.partition,
            offset: entry.offset,
            // A leader epoch from the source cluster would make consumers detect a log truncation.
            leader_epoch: -1,
            metadata: entry.metadata.into(),
        });
    }
    if is_consumer && caller.service.configs.group_version() > 0 {
        create_consumer_group(caller, &name).await?;
    }
    let commit = Commit {
        group: name.as_str().into(),
        member: "".into(),
        instance: None,
        generation: -1,
        retention_ms: None,
        supports_member_epochs: false,
        transaction: None,
        offsets,
    };
    let error = match caller
        .service
        .coordinators
        .send_group_event(&name, move |token| Event::Commit(token, commit))
        .await
    {
        Ok(GroupResponse::Offsets(Ok(results))) => results.into_iter().find_map(Result::err),
        Ok(GroupResponse::Offsets(Err(error))) => Some(error),
        Ok(_) | Err(_) => Some(GroupError::NotCoordinator),
    };
    let Some(error) = error else { return Ok(name) };
    if error == GroupError::OffsetMetadataTooLarge {
        return Err(Failure::fatal(format!(
            "group {name} has longer metadata than offset.metadata.max.bytes allows here; raise that key on all brokers, and run \
             the restore again"
        )));
    }
    // A member that joined just before the restore is removed once its session expires, so a retry can succeed.
    let is_retriable = matches!(
        error,
        GroupError::NotCoordinator | GroupError::CoordinatorNotAvailable | GroupError::UnknownMemberId
    );
    Err(Failure { message: format!("group {name}: {}", crate::groups::wire_code(error)), is_retriable })
}
