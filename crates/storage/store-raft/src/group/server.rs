//! The server side of the calls about one group: Raft's RPCs, forwarded proposals and reads, and the values of snapshots.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use klamm_machine::PayloadReader;
use klamm_store::flatten;

use super::Group;
use crate::{
    command::{Command, ValueName},
    error::ReplicaError,
    placement::NodeInfo,
    rpc::{
        APPEND, AWAIT_REPLICAS, GET, LIST, MEMBERS, PART_BYTES, PRE_VOTE, PROPOSE, READ, REQUEST_LEADERSHIP,
        Routed, SET_NODE, SNAPSHOT, TRANSFER, VALUE, VALUES, VOTE, redirect, write_names, write_routed,
    },
    wire::{self, bytes},
};

impl Group {
    /// Answers another replica, or somebody who looks for the leader.
    pub(crate) async fn handle_call(
        self: &Arc<Self>,
        kind: u16,
        input: &mut PayloadReader,
    ) -> Result<Bytes, ReplicaError> {
        // It goes on if the connection breaks off: Raft may have a snapshot already. And a call that is dropped while it waits for a Raft that
        // stops leaves openraft in a state in which the next such call panics.
        let (group, mut input) = (Arc::clone(self), input.clone());
        let task = tokio::spawn(async move { group.dispatch(kind, &mut input).await });
        task.await?
    }

    async fn dispatch(self: &Arc<Self>, kind: u16, input: &mut PayloadReader) -> Result<Bytes, ReplicaError> {
        if matches!(kind, VOTE | TRANSFER) {
            self.resume_ticks();
        }
        match kind {
            SNAPSHOT => self.install(input).await,
            APPEND => self.append(wire::read_append(input)?).await,
            VOTE | PRE_VOTE if self.machine.log.index.lock().is_blank => Err(ReplicaError::BlankReplica),
            VOTE | PRE_VOTE => {
                let request = wire::read_vote_request(input)?;
                if request.last_log_id < self.machine.log.index.lock().forgotten_end {
                    return Err(ReplicaError::BlankReplica);
                }
                let response = match kind {
                    VOTE => self.raft.vote(request).await,
                    _ => self.raft.pre_vote(request).await,
                };
                let mut response = response.map_err(ReplicaError::raft)?;
                response.vote_granted &= kind == VOTE || self.machine.log.index.lock().pace.may_grant();
                Ok(bytes(|out| wire::write_voted(out, &response)))
            }
            TRANSFER => {
                let request = wire::read_transfer(input)?;
                let response = self.raft.handle_transfer_leader(request).await;
                response.map_err(ReplicaError::raft)?.map_err(ReplicaError::raft)?;
                Ok(Bytes::new())
            }
            PROPOSE => {
                let command = input.take(input.remaining()).and_then(Command::decode)?;
                let routed = self.write(command).await?;
                Ok(write_routed(routed, |out, outcome| out.u8(outcome.code())))
            }
            READ => Ok(write_routed(self.read_index().await?, |out, index| out.u64(index))),
            REQUEST_LEADERSHIP => {
                let to = input.u64()?;
                // A group takes no writes until the new leader has caught up.
                if !self
                    .voters()
                    .into_iter()
                    .flatten()
                    .any(|(disk, replica)| disk == to && !replica.is_in_sync)
                {
                    self.raft.trigger().transfer_leader(to).await.map_err(ReplicaError::raft)?;
                }
                Ok(Bytes::new())
            }
            VALUE => {
                let name = ValueName::decode(input)?;
                let (at, bytes) = (input.u64()?, input.u64()?);
                let range = at..at + bytes.min(PART_BYTES);
                if let Some(value) = self.read(&name, range.clone()).await? {
                    return Ok(flatten(value));
                }
                // It was removed since the snapshot.
                let saved = self.machine.log.index.lock().saved.clone();
                let stored = saved.and_then(|saved| saved.state.values.get(&name).cloned());
                let stored = stored.ok_or(ReplicaError::ValueGone)?.slice(range);
                self.machine.disk.read(&stored).await.map(flatten).map_err(ReplicaError::Io)
            }
            VALUES => {
                let names = (0..input.count(5)?).map(|_| ValueName::decode(input));
                let names = names.collect::<Result<Vec<_>, _>>()?;
                let saved = self.machine.log.index.lock().saved.clone();
                let (mut out, mut payloads) = (klamm_machine::PayloadWriter::default(), BTreeMap::new());
                for name in names {
                    let saved = || saved.as_ref().and_then(|saved| saved.state.values.get(&name).cloned());
                    let value = match self.find(&name).or_else(saved) {
                        Some(stored) => self.machine.disk.read_with(&stored, &mut payloads).await,
                        None => return Err(ReplicaError::BatchValueGone),
                    };
                    // It may have got another place meanwhile.
                    let value = match value {
                        Ok(value) => Some(value),
                        Err(_) => self.read(&name, 0..u64::MAX).await?,
                    };
                    out.bytes(&flatten(value.ok_or(ReplicaError::BatchValueGone)?));
                    // Neighbours are in the same payload, or in the next one.
                    while payloads.len() > 2 {
                        payloads.pop_first();
                    }
                }
                Ok(flatten(out.finish()))
            }
            SET_NODE => {
                if !self.is_leader() {
                    return Ok(redirect(self.raft.current_leader().await));
                }
                let (disk, info) = (input.u64()?, NodeInfo::decode(input)?);
                // A change that is broken off half-way would be finished later only.
                let group = Arc::clone(self);
                let result = tokio::spawn(async move { group.set_node(disk, info).await }).await;
                // Only a refusal is final. After any other error, such as a lost lease, the caller tries again.
                let refusal = match result? {
                    Ok(()) => String::new(),
                    Err(ReplicaError::Membership(refusal)) => refusal.to_string(),
                    Err(error) => return Err(error),
                };
                Ok(write_routed(Routed::Done(refusal), |out, refusal| out.bytes(refusal.as_bytes())))
            }
            AWAIT_REPLICAS => self.handle_await_replicas(input).await,
            MEMBERS if !self.is_leader() => Ok(redirect(self.raft.current_leader().await)),
            MEMBERS => Ok(write_routed(Routed::Done(self.members()), |out, members| {
                let disks: Vec<_> = members.nodes().map(|(disk, _)| *disk).collect();
                out.u32(disks.len() as u32);
                disks.into_iter().for_each(|disk| out.u64(disk));
            })),
            GET => {
                let name = ValueName::decode(input)?;
                let (at, bytes) = (input.u64()?, input.u64()?);
                self.ensure_linearizable().await?;
                let end = at.saturating_add(bytes.min(PART_BYTES));
                let is_whole = at == 0 && self.find(&name).is_some_and(|stored| stored.bytes() <= end);
                let value = self.read_or_repair(&name, if is_whole { 0..u64::MAX } else { at..end }).await?;
                Ok(write_routed(Routed::Done(value), |out, value| {
                    out.u8(value.is_some().into());
                    value.iter().flatten().for_each(|piece| out.shared(piece));
                }))
            }
            LIST => {
                let range = ValueName::decode(input)?..ValueName::decode(input)?;
                self.ensure_linearizable().await?;
                Ok(write_routed(Routed::Done(self.list(range)), |out, names| write_names(out, &names)))
            }
            other => Err(ReplicaError::UnknownKind(other)),
        }
    }
}
