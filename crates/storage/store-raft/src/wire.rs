//! The binary encoding of Raft's entries, votes and messages. It is used both on the network and on disk.

use std::collections::BTreeSet;

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use openraft::{
    EntryPayload,
    raft::{AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse},
};

use crate::{
    command::{Command, ValueName},
    placement::{Membership, decode_nodes, encode_nodes},
    types::{Entry, LogId, SnapshotMeta, StoredMembership, Types, Vote},
};

/// The initial capacity of a message or a log record. It holds an entry with one small batch.
pub(crate) const SMALL_MESSAGE_BYTES: usize = 1024;

/// The smallest encoded size of an entry.
const ENTRY_BYTES_MIN: usize = 21;

type DecodeResult<T> = Result<T, Corrupt>;

pub(crate) fn write_log_id(out: &mut PayloadWriter, id: Option<&LogId>) {
    out.u8(id.is_some().into());
    if let Some(id) = id {
        out.u64(**id.committed_leader_id());
        out.u64(id.index());
    }
}

pub(crate) fn read_log_id(input: &mut PayloadReader) -> DecodeResult<Option<LogId>> {
    match input.u8()? {
        0 => Ok(None),
        _ => Ok(Some(LogId::new_term_index(input.u64()?, input.u64()?))),
    }
}

pub(crate) fn write_vote(out: &mut PayloadWriter, vote: &Vote) {
    out.u64(vote.leader_id.term);
    out.u64(vote.leader_id.voted_for);
    out.u8(vote.committed.into());
}

pub(crate) fn read_vote(input: &mut PayloadReader) -> DecodeResult<Vote> {
    let (term, node) = (input.u64()?, input.u64()?);
    Ok(if input.u8()? == 0 { Vote::new(term, node) } else { Vote::new_committed(term, node) })
}

fn write_membership(out: &mut PayloadWriter, membership: &Membership) {
    let configs = membership.get_joint_config();
    out.u32(configs.len() as u32);
    for config in configs {
        out.u32(config.len() as u32);
        config.iter().for_each(|node| out.u64(*node));
    }
    encode_nodes(out, &membership.nodes().map(|(disk, info)| (*disk, info.clone())).collect());
}

fn read_membership(input: &mut PayloadReader) -> DecodeResult<Membership> {
    let mut configs = Vec::new();
    for _ in 0..input.count(4)? {
        configs.push((0..input.count(8)?).map(|_| input.u64()).collect::<DecodeResult<BTreeSet<_>>>()?);
    }
    let nodes = decode_nodes(input)?;
    if configs.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(configs, nodes).map_err(|_| Corrupt::Malformed("members that make no sense"))
}

/// Encodes an entry. The value of a put comes last.
pub(crate) fn write_entry(out: &mut PayloadWriter, entry: &Entry) {
    out.u64(**entry.log_id.committed_leader_id());
    out.u64(entry.log_id.index());
    match &entry.payload {
        EntryPayload::Blank => {
            out.u8(0);
            out.u32(0);
        }
        EntryPayload::Normal(command) => {
            let head = command.encode_header();
            let bytes = head.len() + command.value().iter().map(Bytes::len).sum::<usize>();
            out.u8(1);
            out.u32(u32::try_from(bytes).expect("commands are below 4 GiB"));
            out.raw(&head);
            command.value().iter().for_each(|piece| out.shared(piece));
        }
        EntryPayload::Membership(membership) => {
            let mut body = PayloadWriter::default();
            write_membership(&mut body, membership);
            out.u8(2);
            out.bytes(&body.finish().concat());
        }
    }
}

pub(crate) fn read_entry(input: &mut PayloadReader) -> DecodeResult<Entry> {
    let log_id = LogId::new_term_index(input.u64()?, input.u64()?);
    let kind = input.u8()?;
    let body = input.bytes()?;
    let payload = match kind {
        0 => EntryPayload::Blank,
        1 => EntryPayload::Normal(Command::decode(body)?),
        2 => EntryPayload::Membership(read_membership(&mut PayloadReader::new(body))?),
        _ => return Err(Corrupt::Unknown("an unknown kind of entry")),
    };
    Ok(Entry { log_id, payload })
}

pub(crate) fn write_entries(out: &mut PayloadWriter, entries: &[Entry]) {
    out.u32(entries.len() as u32);
    entries.iter().for_each(|entry| write_entry(out, entry));
}

pub(crate) fn write_snapshot_meta(out: &mut PayloadWriter, meta: &SnapshotMeta) {
    write_log_id(out, meta.last_log_id.as_ref());
    write_log_id(out, meta.last_membership.log_id().as_ref());
    write_membership(out, meta.last_membership.membership());
}

pub(crate) fn read_snapshot_meta(input: &mut PayloadReader) -> DecodeResult<SnapshotMeta> {
    let last_log_id = read_log_id(input)?;
    let last_membership = StoredMembership::new(read_log_id(input)?, read_membership(input)?);
    Ok(SnapshotMeta { last_log_id, last_membership })
}

pub(crate) fn write_append_request(out: &mut PayloadWriter, request: &AppendEntriesRequest<Types>) {
    write_vote(out, &request.vote);
    write_log_id(out, request.prev_log_id.as_ref());
    write_log_id(out, request.leader_commit.as_ref());
    write_entries(out, &request.entries);
}

pub(crate) fn read_append_request(input: &mut PayloadReader) -> DecodeResult<AppendEntriesRequest<Types>> {
    let (vote, prev_log_id, leader_commit) = (read_vote(input)?, read_log_id(input)?, read_log_id(input)?);
    let entries =
        (0..input.count(ENTRY_BYTES_MIN)?).map(|_| read_entry(input)).collect::<DecodeResult<_>>()?;
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

pub(crate) fn write_append_response(out: &mut PayloadWriter, response: &AppendEntriesResponse<Types>) {
    match response {
        AppendEntriesResponse::Success => out.u8(0),
        AppendEntriesResponse::PartialSuccess(id) => {
            out.u8(1);
            write_log_id(out, id.as_ref());
        }
        AppendEntriesResponse::Conflict => out.u8(2),
        AppendEntriesResponse::HigherVote(vote) => {
            out.u8(3);
            write_vote(out, vote);
        }
    }
}

pub(crate) fn read_append_response(input: &mut PayloadReader) -> DecodeResult<AppendEntriesResponse<Types>> {
    Ok(match input.u8()? {
        0 => AppendEntriesResponse::Success,
        1 => AppendEntriesResponse::PartialSuccess(read_log_id(input)?),
        2 => AppendEntriesResponse::Conflict,
        3 => AppendEntriesResponse::HigherVote(read_vote(input)?),
        _ => return Err(Corrupt::Unknown("an unknown answer to an append")),
    })
}

pub(crate) fn write_vote_request(out: &mut PayloadWriter, request: &VoteRequest<Types>) {
    write_vote(out, &request.vote);
    write_log_id(out, request.last_log_id.as_ref());
    out.u8(request.leadership_transfer.into());
}

pub(crate) fn read_vote_request(input: &mut PayloadReader) -> DecodeResult<VoteRequest<Types>> {
    let mut request = VoteRequest::new(read_vote(input)?, read_log_id(input)?);
    request.leadership_transfer = input.u8()? != 0;
    Ok(request)
}

pub(crate) fn write_vote_response(out: &mut PayloadWriter, response: &VoteResponse<Types>) {
    write_vote(out, &response.vote);
    write_log_id(out, response.last_log_id.as_ref());
    out.u8(response.vote_granted.into());
}

pub(crate) fn read_vote_response(input: &mut PayloadReader) -> DecodeResult<VoteResponse<Types>> {
    let (vote, last_log_id) = (read_vote(input)?, read_log_id(input)?);
    Ok(VoteResponse::new(vote, last_log_id, input.u8()? != 0))
}

pub(crate) fn write_transfer_leader_request(out: &mut PayloadWriter, request: &TransferLeaderRequest<Types>) {
    write_vote(out, request.from_leader());
    out.u64(*request.to_node_id());
    write_log_id(out, request.last_log_id());
}

pub(crate) fn read_transfer_leader_request(
    input: &mut PayloadReader,
) -> DecodeResult<TransferLeaderRequest<Types>> {
    Ok(TransferLeaderRequest::new(read_vote(input)?, input.u64()?, read_log_id(input)?))
}

/// The name and size in bytes of each value in a snapshot.
pub(crate) type Manifest = Vec<(ValueName, u64)>;

pub(crate) fn write_manifest(out: &mut PayloadWriter, manifest: &Manifest) {
    out.u32(manifest.len() as u32);
    for (name, bytes) in manifest {
        name.encode(out);
        out.u64(*bytes);
    }
}

pub(crate) fn read_manifest(input: &mut PayloadReader) -> DecodeResult<Manifest> {
    (0..input.count(13)?).map(|_| Ok((ValueName::decode(input)?, input.u64()?))).collect()
}

/// Runs `write` on an empty writer, and returns the result as contiguous bytes.
pub(crate) fn to_bytes(write: impl FnOnce(&mut PayloadWriter)) -> Bytes {
    let mut out = PayloadWriter::default();
    write(&mut out);
    klamm_store::flatten(out.finish())
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;
    use crate::placement::{NodeInfo, Nodes};

    /// Checks that a value survives a round trip, and that a truncated encoding is rejected.
    fn check<T: Debug>(
        value: &T,
        write: impl Fn(&mut PayloadWriter, &T),
        read: impl Fn(&mut PayloadReader) -> DecodeResult<T>,
    ) {
        let written = to_bytes(|out| write(out, value));
        let mut input = PayloadReader::new(written.clone());
        assert_eq!(format!("{:?}", read(&mut input).unwrap()), format!("{value:?}"));
        assert_eq!(input.remaining(), 0);
        assert!(read(&mut PayloadReader::new(written.slice(..written.len() - 1))).is_err());
    }

    #[test]
    fn raft_messages_survive_a_round_trip() {
        let id = |term, index| Some(LogId::new_term_index(term, index));
        let vote = Vote::new_committed(5, u64::MAX);
        let info = |broker| NodeInfo { broker, address: "h:1".to_owned(), ..NodeInfo::default() };
        let nodes = Nodes::from([1, 2, 3, 9].map(|disk| (disk, info(disk as i32))));
        let membership = Membership::new(vec![[1, 2].into(), [2, 3].into()], nodes).unwrap();
        let put = Command::Put { name: ValueName::Blob("a".into()), value: vec![vec![7; 5000].into()] };
        let payloads =
            [EntryPayload::Blank, EntryPayload::Normal(put), EntryPayload::Membership(membership.clone())];
        let entry = |(index, payload)| Entry { log_id: LogId::new_term_index(4, index), payload };
        let entries = (7..).zip(payloads).map(entry).collect();
        let append = AppendEntriesRequest { vote, prev_log_id: id(3, 6), entries, leader_commit: id(2, 5) };
        check(&append, write_append_request, read_append_request);
        for response in [
            AppendEntriesResponse::Success,
            AppendEntriesResponse::PartialSuccess(id(1, 2)),
            AppendEntriesResponse::PartialSuccess(None),
            AppendEntriesResponse::Conflict,
            AppendEntriesResponse::HigherVote(Vote::new(1, 2)),
        ] {
            check(&response, write_append_response, read_append_response);
        }
        let mut request = VoteRequest::new(Vote::new(7, 1), None);
        check(&request, write_vote_request, read_vote_request);
        request.leadership_transfer = true;
        check(&request, write_vote_request, read_vote_request);
        check(&VoteResponse::new(vote, id(1, 1), true), write_vote_response, read_vote_response);
        check(
            &TransferLeaderRequest::new(vote, 3, id(1, 1)),
            write_transfer_leader_request,
            read_transfer_leader_request,
        );
        let last_membership = StoredMembership::new(id(1, 0), membership);
        check(
            &SnapshotMeta { last_log_id: id(2, 9), last_membership },
            write_snapshot_meta,
            read_snapshot_meta,
        );
        check(&vec![(ValueName::Blob("b".into()), 3)], write_manifest, read_manifest);
    }
}
