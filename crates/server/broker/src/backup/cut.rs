//! A broker's part in taking a backup's consistent cut: it holds back transaction commits, and reports its groups and the end offsets of
//! its partitions.
//!
//! Invariant: if [`hold_commits`] and [`release_commits`] report the same epoch for a shard, that shard decided no commit between the two
//! calls, and all participants of its earlier commits had their markers before [`hold_commits`] returned.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use klamm_api::backup::{self as api, Failure};
use klamm_model::{PartitionId, ShardId};
use klamm_partition::MovePhase;
use klamm_shard::{PartitionView, ShardError, ShardState};
use klamm_transaction::Stage;
use tokio::time::{sleep, timeout};

use super::{Caller, share_groups};
use crate::{BackupService, GroupShard, Operation, Resource, transactions::LEASE_DURATION};

/// How often a hold checks whether the transaction markers have been written.
const MARKER_POLL_INTERVAL: Duration = Duration::from_millis(2);

pub(super) async fn hold_commits(
    caller: &Caller,
    request: api::HoldCommits,
) -> Result<api::Coordinators, Failure> {
    let service = &caller.service;
    if !service.coordinators.commit_gate.close(request.lease, service.env.clock.monotonic()) {
        return Err(Failure::retriable("too many backups are taking their cuts"));
    }
    caller.audit("commits held", &format!("lease {:016x}", request.lease));
    let epochs = group_shard_epochs(service);
    let reason = match timeout(LEASE_DURATION, await_unfinished_commits(service, &epochs)).await {
        Ok(Ok(())) => return Ok(api::Coordinators { epochs }),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "a committed transaction can't write its markers; see `klamm txn list`".to_owned(),
    };
    service.coordinators.commit_gate.open(request.lease, service.env.clock.monotonic());
    Err(Failure::retriable(reason))
}

pub(super) async fn release_commits(
    service: &BackupService,
    request: api::ReleaseCommits,
) -> Result<api::Coordinators, Failure> {
    if !service.coordinators.commit_gate.open(request.lease, service.env.clock.monotonic()) {
        return Err(Failure::retriable(format!("the cut took longer than {} s", LEASE_DURATION.as_secs())));
    }
    // Another broker may have taken a shard over, and decided commits there.
    let (epochs, shards) = (group_shard_epochs(service), service.local_shards.groups());
    let mut proofs = Vec::new();
    for id in epochs.keys() {
        let groups = shards.get(&ShardId(*id));
        proofs
            .push(groups.ok_or_else(|| Failure::retriable(ShardError::NotServing))?.shard.prove_ownership());
    }
    let proofs: Result<Vec<()>, ShardError> = join_all(proofs).await.into_iter().collect();
    proofs.map_err(Failure::retriable)?;
    if group_shard_epochs(service) != epochs {
        return Err(Failure::retriable(ShardError::NotServing));
    }
    Ok(api::Coordinators { epochs })
}

/// Returns the epoch of each group shard that this broker serves, by shard id.
fn group_shard_epochs(service: &BackupService) -> BTreeMap<u32, u32> {
    let mut epochs = BTreeMap::new();
    for (id, groups) in service.local_shards.groups().iter() {
        if let ShardState::Serving(epoch) = groups.shard.state() {
            epochs.insert(id.0, epoch.0);
        }
    }
    epochs
}

async fn await_unfinished_commits(
    service: &BackupService,
    epochs: &BTreeMap<u32, u32>,
) -> Result<(), ShardError> {
    service.coordinators.commit_gate.wait_for_permits_returned().await;
    let shards = service.local_shards.groups();
    let mut drains = Vec::new();
    for id in epochs.keys() {
        drains.push(await_shard_commits(shards.get(&ShardId(*id)).ok_or(ShardError::NotServing)?));
    }
    join_all(drains).await.into_iter().collect()
}

async fn await_shard_commits(groups: &GroupShard) -> Result<(), ShardError> {
    // A request whose connection broke has released its commit permit, but its command may still be in the shard's queue.
    groups.shard.wait_until_durable().await?;
    while has_unfinished_commit(groups) {
        sleep(MARKER_POLL_INTERVAL).await;
    }
    Ok(())
}

fn has_unfinished_commit(groups: &GroupShard) -> bool {
    let image = groups.image();
    image.transactions.ending().any(|(_, transaction)| transaction.stage == Stage::PrepareCommit)
}

pub(super) fn read_groups(caller: &Caller, _: api::ReadGroups) -> Result<api::Groups, Failure> {
    let mut groups = Vec::new();
    for shard in caller.service.local_shards.groups().values() {
        if !matches!(shard.shard.state(), ShardState::Serving(_)) {
            continue;
        }
        let image = shard.image();
        for (id, group) in image.groups.iter() {
            caller.require(Operation::Describe, Resource::Group(id.as_str()))?;
            let offsets =
                image.groups.offsets(id.as_str()).map(|(topic, partition, committed)| api::GroupOffset {
                    topic: topic.as_str().to_owned(),
                    topic_id: committed.topic_id.0.to_vec(),
                    partition,
                    offset: committed.offset,
                    metadata: committed.metadata.to_string(),
                });
            let name = id.as_str().to_owned();
            let is_consumer = group.consumer().is_some();
            groups.push(api::Group {
                name,
                offsets: offsets.collect(),
                share_topics: Vec::new(),
                is_consumer,
            });
        }
        for (id, group) in image.groups.share_groups() {
            caller.require(Operation::Describe, Resource::Group(id.as_str()))?;
            let name = id.as_str().to_owned();
            groups.push(api::Group {
                name,
                share_topics: share_groups::export(group),
                ..api::Group::default()
            });
        }
    }
    Ok(api::Groups { groups })
}

/// Returns the end offsets of the partitions that this broker leads. Skips shards whose ownership can't be confirmed.
pub(super) async fn read_log_ends(service: &BackupService) -> api::LogEnds {
    let (image, mut shards) = (service.local_shards.image.load(), Vec::new());
    for (id, metadata) in image.shards() {
        shards.extend(
            service.local_shards.shard(id).filter(|_| metadata.partitions > 0).map(|shard| (id, shard)),
        );
    }
    // Confirming ownership also makes writes durable that were acknowledged with acks=1.
    let mut proofs = Vec::new();
    for (_, shard) in &shards {
        proofs.push(timeout(LEASE_DURATION, shard.shard.prove_ownership()));
    }
    let proofs = join_all(proofs).await;
    let (mut proven, mut logs) = (BTreeMap::new(), Vec::new());
    for ((id, shard), proof) in shards.iter().zip(proofs) {
        if matches!(proof, Ok(Ok(()))) {
            proven.insert(*id, shard);
        }
    }
    for topic in image.topics() {
        for (index, location) in (0..).zip(&topic.partitions) {
            let Some(shard) = proven.get(&location.shard) else { continue };
            // Get the view before checking the shard's state: a view that is taken while the shard loads is incomplete.
            let Some(view) = shard.view.get(PartitionId { topic: topic.id, index }) else { continue };
            if matches!(shard.shard.state(), ShardState::Serving(_)) && view.phase() == MovePhase::Serving {
                logs.push(log_end(&view));
            }
        }
    }
    api::LogEnds { logs }
}

fn log_end(view: &PartitionView) -> api::LogBounds {
    let (offsets, transactions) = view.offsets_and_transactions();
    let open = transactions.all_open().map(|(producer_id, open)| api::OpenTransaction {
        producer_id,
        producer_epoch: open.epoch.into(),
        first_offset: open.first_offset,
    });
    api::LogBounds {
        partition: api::PartitionKey { topic_id: view.id.topic.0.to_vec(), index: view.id.index },
        start: offsets.start,
        stable: transactions.last_stable_offset(offsets.end).max(offsets.start),
        end: offsets.end,
        open: open.collect(),
    }
}
