//! The binary encoding of Raft's entries, votes and messages. It is used both on the network and on disk.

use std::collections::BTreeSet;

use bytes::Bytes;
use klamm_machine::{Codec, Corrupt, Format as _, PayloadReader, PayloadWriter, codec};
use openraft::{
    EntryPayload,
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        VoteRequest, VoteResponse,
    },
};

use crate::{
    codec::RaftFormat,
    command::{Command, ValueName},
    placement::{Membership, Nodes},
    types::{Entry, LogId, SnapshotMeta, StoredMembership, Types, Vote},
};

/// The initial capacity of a message or a log record. It holds an entry with one small batch.
pub(crate) const SMALL_MESSAGE_BYTES: usize = 1024;

/// The name and size in bytes of each value in a snapshot.
pub(crate) type Manifest = Vec<(ValueName, u64)>;

/// The response to AppendEntries. It omits the log ids that the leader knows from its request.
#[derive(Debug)]
pub(crate) enum AppendResponse {
    Success,
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for AppendResponse {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// A request for a vote or a pre-vote.
#[derive(Debug)]
pub(crate) struct Candidacy {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    /// Whether the leader of the previous term has transferred its leadership to the candidate.
    pub(crate) is_transfer: bool,
}

impl From<VoteRequest<Types>> for Candidacy {
    fn from(request: VoteRequest<Types>) -> Self {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Self { vote, last_log_id, is_transfer: leadership_transfer_from.is_some() }
    }
}

impl Candidacy {
    /// Restores the request for a voter whose vote is `own`. A term has one leader, so the term identifies the leader that has transferred.
    pub(crate) fn into_request(self, own: Vote) -> VoteRequest<Types> {
        let follows_that_leader = own.committed && own.leader_id.term + 1 == self.vote.leader_id.term;
        let leadership_transfer_from = (self.is_transfer && follows_that_leader).then_some(own);
        VoteRequest { vote: self.vote, last_log_id: self.last_log_id, leadership_transfer_from }
    }
}

codec! {
    in RaftFormat;
    convert LogId => (u64, u64) {
        put: |id| (**id.committed_leader_id(), id.index()),
        get: |(term, index)| Ok(Self::new_term_index(term, index)),
    }
    convert Vote => (u64, u64, bool) {
        put: |vote| (vote.leader_id.term, vote.leader_id.voted_for, vote.committed),
        get: |(term, node, is_committed)| Ok(if is_committed { Self::new_committed(term, node) } else { Self::new(term, node) }),
    }
    convert Membership => (Vec<BTreeSet<u64>>, Nodes) {
        put: |membership| {
            let nodes = membership.nodes().map(|(disk, info)| (*disk, info.clone()));
            (membership.get_joint_config().clone(), nodes.collect())
        },
        get: |(configs, nodes)| {
            if configs.is_empty() && nodes.is_empty() {
                return Ok(Self::default());
            }
            Self::new(configs, nodes).map_err(|_| Corrupt::Malformed("members that make no sense"))
        },
    }
    convert StoredMembership => (Option<LogId>, Membership) {
        put: |stored| (*stored.log_id(), stored.membership().clone()),
        get: |(log_id, membership)| Ok(Self::new(log_id, membership)),
    }
    struct SnapshotMeta { last_log_id, last_membership }

    struct AppendEntriesRequest<Types> { vote, prev_log_id, leader_commit, entries }
    enum AppendResponse {
        0 => Success,
        2 => Conflict,
        3 => HigherVote(vote),
    } else Corrupt::Unknown("an unknown answer to an append");
    struct Candidacy { vote, last_log_id, is_transfer }
    struct VoteResponse<Types> { vote, last_log_id, vote_granted }
    struct SnapshotResponse<Types> { vote }
    convert TransferLeaderRequest<Types> => (Vote, u64, Option<LogId>) {
        put: |request| (*request.from_leader(), *request.to_node_id(), request.last_log_id().copied()),
        get: |(vote, to, last_log_id)| Ok(Self::new(vote, to, last_log_id)),
    }
}

/// The payload has a length, and the value of a put comes last.
impl Codec<RaftFormat> for Entry {
    const BYTES_MIN: usize = 21;

    fn put(&self, out: &mut PayloadWriter) {
        RaftFormat::put(out, &self.log_id);
        match &self.payload {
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
                out.u8(2);
                out.bytes(&RaftFormat::to_bytes(membership));
            }
        }
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let (log_id, kind, body): (LogId, u8, Bytes) = RaftFormat::get(input)?;
        let payload = match kind {
            0 => EntryPayload::Blank,
            1 => EntryPayload::Normal(Command::decode(body)?),
            2 => EntryPayload::Membership(RaftFormat::get(&mut PayloadReader::new(body))?),
            _ => return Err(Corrupt::Unknown("an unknown kind of entry")),
        };
        Ok(Self { log_id, payload })
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;
    use crate::placement::NodeInfo;

    /// Checks that a value survives a round trip, and that a truncated encoding is rejected.
    fn check<T: Codec<RaftFormat> + Debug>(value: &T) {
        let written = Bytes::from(RaftFormat::to_bytes(value));
        assert_eq!(
            format!("{:?}", RaftFormat::from_bytes::<T>(written.clone()).unwrap()),
            format!("{value:?}")
        );
        assert!(RaftFormat::from_bytes::<T>(written.slice(..written.len() - 1)).is_err());
    }

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_previous_term() {
        let overrides = |is_transfer, own| {
            let candidacy = Candidacy { vote: Vote::new(7, 1), last_log_id: None, is_transfer };
            candidacy.into_request(own).leadership_transfer_from == Some(own)
        };
        assert!(overrides(true, Vote::new_committed(6, 2)));
        assert!(!overrides(false, Vote::new_committed(6, 2)));
        for own in [Vote::new_committed(5, 2), Vote::new_committed(7, 2), Vote::new(6, 2)] {
            assert!(!overrides(true, own), "{own}");
        }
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
        check(&append);
        for response in [AppendResponse::Success, AppendResponse::Conflict, AppendResponse::HigherVote(vote)]
        {
            check(&response);
        }
        for is_transfer in [false, true] {
            check(&Candidacy { vote: Vote::new(7, 1), last_log_id: None, is_transfer });
        }
        check(&VoteResponse::new(vote, id(1, 1), true));
        check(&TransferLeaderRequest::new(vote, 3, id(1, 1)));
        let last_membership = StoredMembership::new(id(1, 0), membership);
        check(&SnapshotMeta { last_log_id: id(2, 9), last_membership });
        check(&vec![(ValueName::Blob("b".into()), 3_u64)]);
    }
}
