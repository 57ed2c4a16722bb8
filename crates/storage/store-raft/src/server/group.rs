//! The server side of the calls about one group: Raft's RPCs, forwarded proposals and reads, and the values of snapshots.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use klamm_machine::PayloadReader;
use klamm_peer::{Call as _, Raw, Repeated, UnknownKind, serve};
use klamm_store::flatten;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};

use crate::{
    command::ValueName,
    error::{ReplicaError, SnapshotError, closed},
    group::Group,
    node::Node,
    placement::NodeInfo,
    rpc::{
        AppendEntries, AwaitReplicas, DoneOrRedirect, Expel, FetchValue, FetchValues, Get, InstallSnapshot,
        Kind, List, Members, PreVote, Propose, ReadIndex, RequestLeadership, RequestVote, SetNode,
        TransferLeader, VALUE_TRANSFER_PART_BYTES, ValuePart, ValueRange,
    },
    types::Types,
    wire::{Candidacy, Manifest},
};

type HandlerResult<T> = Result<T, ReplicaError>;

/// Handles a call to a group, after its group header has been read.
pub(super) async fn dispatch(
    node: Weak<Node>,
    group: Arc<Group>,
    number: u16,
    input: PayloadReader,
) -> HandlerResult<Bytes> {
    let (node, group) = (&node, &group);
    let kind = Kind::from_number(number).ok_or(UnknownKind(number))?;
    match kind {
        Kind::AppendEntries => serve(AppendEntries, input, |request| group.append(request)).await,
        Kind::RequestVote => serve(RequestVote, input, |request| vote(group, request)).await,
        Kind::PreVote => serve(PreVote, input, |request| pre_vote(group, request)).await,
        Kind::TransferLeader => serve(TransferLeader, input, |request| transfer_leader(group, request)).await,
        Kind::InstallSnapshot => install_snapshot(node, group, input).await,
        Kind::FetchValue => serve(FetchValue, input, |range| serve_value_range(group, range)).await,
        Kind::FetchValues => serve(FetchValues, input, |names| serve_value_batch(group, names)).await,
        Kind::Propose => serve(Propose, input, |command| group.commit_if_leader(command)).await,
        Kind::ReadIndex => serve(ReadIndex, input, |()| group.read_index_for_replica()).await,
        Kind::RequestLeadership => {
            serve(RequestLeadership, input, |disk| transfer_if_caught_up(group, disk)).await
        }
        Kind::SetNode => serve(SetNode, input, |(disk, info)| update_member_info(group, disk, info)).await,
        Kind::Get => serve(Get, input, |range| linearizable_get(node, group, range)).await,
        Kind::List => serve(List, input, |(start, end)| list_values(group, start, end)).await,
        Kind::Members => serve(Members, input, |()| list_member_disks(group)).await,
        Kind::AwaitReplicas => {
            serve(AwaitReplicas, input, |(index, count)| group.handle_await_replicas(index, count)).await
        }
        Kind::Expel => serve(Expel, input, |lost| group.expel(lost)).await,
        _ => Err(UnknownKind(number).into()),
    }
}

async fn vote(group: &Group, request: Candidacy) -> HandlerResult<VoteResponse<Types>> {
    let own = group.current_vote().await?;
    check_may_vote(group, &request)?;
    let request = request.into_request(own);
    group.raft.vote(request).await.map_err(ReplicaError::raft)
}

async fn pre_vote(group: &Group, request: Candidacy) -> HandlerResult<VoteResponse<Types>> {
    check_may_vote(group, &request)?;
    let request = VoteRequest::new(request.vote, request.last_log_id);
    let mut response = group.raft.pre_vote(request).await.map_err(ReplicaError::raft)?;
    response.vote_granted &= group.machine.log.index.lock().pace.may_grant_pre_vote();
    Ok(response)
}

/// Checks that this replica may vote. A replica that was deleted votes only after it has received entries again.
fn check_may_vote(group: &Group, request: &Candidacy) -> HandlerResult<()> {
    group.check_not_given_up(request.vote)?;
    if group.is_barred(request.vote.leader_id.voted_for) {
        return Err(ReplicaError::Barred);
    }
    let index = group.machine.log.index.lock();
    if index.is_blank {
        return Err(ReplicaError::BlankReplica);
    }
    if !index.may_elect(request.last_log_id) {
        return Err(ReplicaError::CandidateBehind);
    }
    Ok(())
}

async fn transfer_leader(group: &Group, request: TransferLeaderRequest<Types>) -> HandlerResult<()> {
    let response = group.raft.handle_transfer_leader(request).await;
    response.map_err(ReplicaError::raft)?.map_err(ReplicaError::raft)
}

async fn install_snapshot(node: &Weak<Node>, group: &Group, input: PayloadReader) -> HandlerResult<Bytes> {
    let request = InstallSnapshot::decode_request(input).map_err(SnapshotError::BadRequest)?;
    let node = node.upgrade().ok_or_else(closed)?;
    Ok(InstallSnapshot::encode_response(&group.install_snapshot(&node, request).await?))
}

async fn serve_value_range(group: &Group, request: ValueRange) -> HandlerResult<Raw> {
    let ValueRange { name, start, bytes } = request;
    let range = start..start + bytes.min(VALUE_TRANSFER_PART_BYTES);
    if let Some(value) = group.read(&name, range.clone()).await? {
        return Ok(Raw(flatten(value)));
    }
    // The value was deleted after the snapshot was taken, so read it through the snapshot.
    let saved = group.machine.log.index.lock().saved_snapshot.clone();
    let stored = saved.and_then(|saved| saved.state.values.get(&name).cloned());
    let stored = stored.ok_or(ReplicaError::ValueGone)?.slice(range);
    Ok(Raw(flatten(group.machine.storage.read(&stored).await?)))
}

async fn serve_value_batch(group: &Group, names: Vec<ValueName>) -> HandlerResult<Repeated<Bytes>> {
    let saved = group.machine.log.index.lock().saved_snapshot.clone();
    let (mut values, mut payloads) = (Vec::with_capacity(names.len()), BTreeMap::new());
    for name in names {
        let in_snapshot = || saved.as_ref().and_then(|saved| saved.state.values.get(&name).cloned());
        let stored = group.find(&name).or_else(in_snapshot).ok_or(ReplicaError::BatchValueGone)?;
        let read = group.machine.storage.read_with_cache(&stored, &mut payloads).await;
        let value = match read {
            Ok(value) => value,
            // The value may have been relocated meanwhile.
            Err(_) => group.read(&name, 0..u64::MAX).await?.ok_or(ReplicaError::BatchValueGone)?,
        };
        values.push(flatten(value));
        // Cache only the last two payloads, because the next value is in the same payload or in the next one.
        while payloads.len() > 2 {
            payloads.pop_first();
        }
    }
    Ok(Repeated(values))
}

/// Transfers leadership to a disk, unless its replica lags: a group accepts no writes until its new leader has caught up.
async fn transfer_if_caught_up(group: &Group, to: u64) -> HandlerResult<()> {
    let lags = group.voters().into_iter().flatten().any(|(disk, replica)| disk == to && !replica.is_in_sync);
    if !lags && !group.is_barred(to) {
        group.raft.trigger().transfer_leader(to).await.map_err(ReplicaError::raft)?;
    }
    Ok(())
}

async fn update_member_info(
    group: &Arc<Group>,
    disk: u64,
    info: NodeInfo,
) -> HandlerResult<DoneOrRedirect<String>> {
    if !group.is_leader() {
        return Ok(DoneOrRedirect::Redirect(group.raft.current_leader().await));
    }
    // The change runs in its own task, because an interrupted one would stay half done until a later change.
    let group = Arc::clone(group);
    let result = tokio::spawn(async move { group.set_node(disk, info).await }).await?;
    // Only a refusal is final. After any other error, such as a lost lease, the caller retries.
    match result {
        Ok(()) => Ok(DoneOrRedirect::Done(String::new())),
        Err(ReplicaError::Membership(refusal)) => Ok(DoneOrRedirect::Done(refusal.to_string())),
        Err(error) => Err(error),
    }
}

async fn linearizable_get(
    node: &Weak<Node>,
    group: &Group,
    request: ValueRange,
) -> HandlerResult<DoneOrRedirect<Option<ValuePart>>> {
    let ValueRange { name, start, bytes } = request;
    group.ensure_linearizable().await?;
    let end = start.saturating_add(bytes.min(VALUE_TRANSFER_PART_BYTES));
    // Request the complete value if the range covers it, because only complete values are verified.
    let is_whole = start == 0 && group.find(&name).is_some_and(|stored| stored.bytes() <= end);
    let range = if is_whole { 0..u64::MAX } else { start..end };
    let node = node.upgrade().ok_or_else(closed)?;
    Ok(DoneOrRedirect::Done(group.read_or_repair(&node, &name, range).await?.map(ValuePart)))
}

async fn list_values(
    group: &Group,
    start: ValueName,
    end: ValueName,
) -> HandlerResult<DoneOrRedirect<Manifest>> {
    group.ensure_linearizable().await?;
    Ok(DoneOrRedirect::Done(group.list(start..end)))
}

async fn list_member_disks(group: &Group) -> HandlerResult<DoneOrRedirect<Vec<u64>>> {
    if !group.is_leader() {
        return Ok(DoneOrRedirect::Redirect(group.raft.current_leader().await));
    }
    Ok(DoneOrRedirect::Done(group.members().nodes().map(|(disk, _)| *disk).collect()))
}
