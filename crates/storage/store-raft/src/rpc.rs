//! The calls between brokers' replicas, and the encodings of their requests and responses.
//!
//! Calls below 16 and from 64 on are about the cluster. Each other call is about one group, and its body starts with a [`GroupHeader`].

use std::collections::BTreeSet;

use bytes::Bytes;
use klamm_machine::{Codec, Corrupt, Format as _, PayloadReader, PayloadWriter, codec};
use klamm_model::{Reconciled, Reconciliation};
use klamm_peer::{Call, Limits, Member, PeerAddress, Raw, Repeated, Secret, UNASSIGNED_ID};
use klamm_store::{SpacePressure, Value};
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, VoteResponse};

use crate::{
    advisor::ShardFacts,
    cluster::{Introduction, PeerStatus},
    codec::RaftFormat,
    command::{Command, Outcome, ValueName},
    election_floor::LogEnd,
    placement::{NodeInfo, policy::DiskContents},
    stranding::{ReplicaSummary, RescueRequest},
    types::{SnapshotMeta, Types, Vote},
    verification_progress::Verification,
    wire::{self, AppendResponse, Candidacy, Manifest},
};

klamm_peer::calls! {
    /// The calls that replicas, seeds and operators send.
    pub(crate) enum Kind in RaftFormat {
        /// Introduces the caller, and returns the status of the callee.
        Introduce = 0: Introduction => PeerStatus,
        /// Requests the callee's promise to join the cluster that the given disk is founding, and no other.
        Promise = 1: u64 => (),
        /// Sets the number of brokers with which the cluster may start.
        SetExpectedBrokers = 2: u32 => (),
        /// Removes a disk from the cluster. The flag is true if the disk is lost.
        Retire = 3: (u64, bool) => (),
        /// Returns whether a disk is a member of one of the callee's groups.
        HasMember = 4: u64 => bool,
        /// Returns the groups that the callee knows, and those that it leads and whose replicas are correctly placed.
        Settled = 5: RequiredClusterVersion => [Vec<u32>; 2],
        /// Reports that a disk is short of space or, with None, no longer is.
        ReportPressure = 6: (u64, Option<SpacePressure>) => (),
        /// Verifies the next values of the groups that the callee shares with a disk. An earlier release refuses it.
        Verify = 7: u64 => Verification,
        /// Reports the ends of the callee's logs to the given disk, which has restarted.
        LogEnds = 8: u64 => Repeated<LogEnd>,
        /// Returns the free space and the replicas of the given disk, once its pending write is complete.
        DescribeDisk = 9: u64 => DiskContents,
        /// Like `ReportPressure`, with the groups whose data directories have ample space.
        ReportPartialPressure = 10: (u64, BTreeSet<u32>, Option<SpacePressure>) => (),
        /// Returns whether the given disk completes a write now. Releases up to 0.1.4 refuse it, and the next call.
        ProbeDisk = 11: u64 => bool,
        /// Like `Retire` for a disk that is not lost, but even if partitions then take no writes.
        RetireAnyway = 12: u64 => (),
        /// Fails if `Retire` would refuse a disk that is not lost, and changes nothing.
        PreviewRetire = 13: u64 => (),
        /// Lets a leaving disk stay.
        Reinstate = 14: u64 => (),
        /// Returns the replicated shards, or none while the callee has not loaded the metadata.
        DescribeShards = 15: () => Vec<ShardFacts>,
        /// Returns the replicas of the given disk.
        DescribeReplicas = 64: u64 => Vec<ReplicaSummary>,
        /// Makes the callee's replica the only one of its group.
        Rescue = 65: RescueRequest => u64,
        /// Removes lost disks from the cluster at once, although groups still name them.
        GiveUpDisks = 66: BTreeSet<u64> => (),
        /// Makes the callee's shards agree with the metadata and the coordinators.
        Reconcile = 67: Reconciliation => Reconciled,

        /// Raft's AppendEntries. Only replicas send this call and the others with numbers below `Propose`.
        AppendEntries = 16: AppendEntriesRequest<Types> => AppendResponse,
        /// Raft's RequestVote.
        RequestVote = 17: Candidacy => VoteResponse<Types>,
        /// Raft's PreVote.
        PreVote = 18: Candidacy => VoteResponse<Types>,
        /// Announces a transfer of leadership.
        TransferLeader = 19: TransferLeaderRequest<Types> => (),
        /// Raft's InstallSnapshot. The follower fetches the values that it lacks before it responds.
        InstallSnapshot = 20: SnapshotRequest => SnapshotResponse<Types>,
        /// Returns a byte range of a value that is listed in a snapshot.
        FetchValue = 21: ValueRange => Raw,
        /// Returns a batch of small values that are listed in a snapshot.
        FetchValues = 22: Vec<ValueName> => Repeated<Bytes>,

        /// Requests that the leader commit a command. Any broker may send this call and the following ones.
        Propose = 32: Command => DoneOrRedirect<Outcome>,
        /// Returns the index up to which a reader must have applied the log.
        ReadIndex = 33: () => DoneOrRedirect<u64>,
        /// Requests that the leader transfer leadership to the given disk.
        RequestLeadership = 34: u64 => (),
        /// Adds a disk to the cluster, or changes its `NodeInfo`. The response is the text of a refusal, or empty.
        SetNode = 35: (u64, NodeInfo) => DoneOrRedirect<String>,
        /// Returns part of a value, if the value exists.
        Get = 36: ValueRange => DoneOrRedirect<Option<ValuePart>>,
        /// Returns the names and sizes of the values in a half-open range of names.
        List = 37: (ValueName, ValueName) => DoneOrRedirect<Manifest>,
        /// Returns the disks of the group's voters and learners.
        Members = 38: () => DoneOrRedirect<Vec<u64>>,
        /// Waits until a number of voters have the log up to an index, where 0 means the commit index. Returns that index, and whether
        /// they have it. An earlier release refuses the call, and the caller's write times out.
        AwaitReplicas = 48: (u64, u32) => DoneOrRedirect<(u64, bool)>,
        /// The part of `GiveUpDisks` that the leader of the metadata does.
        Expel = 49: BTreeSet<u64> => DoneOrRedirect<()>,
    }
}

/// The size limit of a call's body. It is large because an entry with one large record is sent in a single message.
const MESSAGE_BYTES_MAX: usize = 300 << 20;
/// Values are transferred between brokers in parts of at most this size.
pub(crate) const VALUE_TRANSFER_PART_BYTES: u64 = 4 << 20;

impl Kind {
    /// Returns whether the call may be large, and so must not share a connection with votes and heartbeats.
    pub(crate) fn is_bulk(self) -> bool {
        matches!(
            self,
            Self::InstallSnapshot | Self::Propose | Self::FetchValue | Self::FetchValues | Self::Get
        )
    }
}

/// Addresses a call to the replica of a group on one disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GroupHeader {
    pub(crate) group: u32,
    pub(crate) disk: u64,
}

impl GroupHeader {
    /// Encodes the body of a call about the group. Large pieces are shared, not copied.
    pub(crate) fn encode_with<C: Call<Service = Kind>>(self, _call: C, request: &C::Request) -> Value {
        let mut out = PayloadWriter::with_capacity(wire::SMALL_MESSAGE_BYTES);
        RaftFormat::put(&mut out, &self);
        C::Format::put(&mut out, request);
        out.finish()
    }
}

/// The result of a call that only some replicas can serve.
#[derive(Debug)]
pub(crate) enum DoneOrRedirect<T> {
    Done(T),
    /// The caller must retry on another disk: the given one, or any other if that is None.
    Redirect(Option<u64>),
}

/// The lowest version of the cluster that the callee must have seen.
pub(crate) struct RequiredClusterVersion(pub(crate) u64);

/// A leader's snapshot, without the bytes of its values.
pub(crate) struct SnapshotRequest {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) manifest: Manifest,
}

/// A byte range of a value. The callee returns at most [`VALUE_TRANSFER_PART_BYTES`] of it.
pub(crate) struct ValueRange {
    pub(crate) name: ValueName,
    pub(crate) start: u64,
    pub(crate) bytes: u64,
}

/// The bytes of a [`ValueRange`], which fill the rest of the body.
pub(crate) struct ValuePart(pub(crate) Value);

/// Returns the credentials and limits for calls between replicas. They have no broker id, because replicas are identified by their disks.
pub(crate) fn peer_identity(secret: &str) -> Member {
    let limits = Limits {
        body_bytes_max: MESSAGE_BYTES_MAX,
        calls_bytes_max: 2 * MESSAGE_BYTES_MAX,
        ..Limits::default()
    };
    Member { limits, ..Member::new(UNASSIGNED_ID, Secret::from_passphrase(secret)) }
}

/// Returns the address of a peer whose broker id is not checked.
pub(crate) fn peer_at(address: &str) -> PeerAddress {
    PeerAddress { id: UNASSIGNED_ID, address: address.to_owned() }
}

/// Encodes the response of a broker that has no replica of the group. It is valid for every call with a [`DoneOrRedirect`] response.
pub(crate) fn redirect_to_any() -> Bytes {
    RaftFormat::to_bytes(&DoneOrRedirect::<()>::Redirect(None)).into()
}

impl<T: Codec<RaftFormat>> Codec<RaftFormat> for DoneOrRedirect<T> {
    fn put(&self, out: &mut PayloadWriter) {
        match self {
            Self::Done(response) => {
                out.u8(0);
                response.put(out);
            }
            Self::Redirect(leader) => {
                out.u8(1);
                out.u64(leader.unwrap_or_default());
            }
        }
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.u8()? {
            0 => T::get(input).map(Self::Done),
            _ => Ok(Self::Redirect(Some(input.u64()?).filter(|disk| *disk != 0))),
        }
    }
}

codec! {
    in RaftFormat;
    struct GroupHeader { group, disk }
    struct SnapshotRequest { vote, meta, manifest }
    struct ValueRange { name, start, bytes }
    struct Verification { bytes, pending_replicas, damaged_shards }
    struct DiskContents { free_bytes, replicas }
    convert [Vec<u32>; 2] => (Vec<u32>, Vec<u32>) { put: |lists| lists.clone().into(), get: |lists| Ok(lists.into()) }
}

/// Release d0f5763 sends no version, and ignores one.
impl Codec<RaftFormat> for RequiredClusterVersion {
    const BYTES_MIN: usize = 0;

    fn put(&self, out: &mut PayloadWriter) {
        out.u64(self.0);
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(Self(if input.remaining() == 0 { 0 } else { input.u64()? }))
    }
}

/// A command fills the rest of the body.
impl Codec<RaftFormat> for Command {
    fn put(&self, out: &mut PayloadWriter) {
        out.raw(&self.encode_header());
        self.value().iter().for_each(|piece| out.shared(piece));
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Self::decode(input.take(input.remaining())?)
    }
}

impl Codec<RaftFormat> for ValuePart {
    const BYTES_MIN: usize = 0;

    fn put(&self, out: &mut PayloadWriter) {
        self.0.iter().for_each(|piece| out.shared(piece));
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(Self(vec![input.take(input.remaining())?]))
    }
}

/// None is encoded as the end of the body.
impl Codec<RaftFormat> for Option<SpacePressure> {
    const BYTES_MIN: usize = 0;

    fn put(&self, out: &mut PayloadWriter) {
        if let Some(pressure) = self {
            out.u8(pressure.is_full.into());
            out.u64(pressure.available_bytes);
        }
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        if input.remaining() == 0 {
            return Ok(None);
        }
        Ok(Some(SpacePressure::new(input.u8()? != 0, input.u64()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_encodings_do_not_change() {
        let header = GroupHeader { group: 7, disk: 9 };
        let body = header.encode_with(AwaitReplicas, &(5, 3)).concat();
        assert_eq!(body, [0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 3]);
        assert_eq!(redirect_to_any()[..], [1, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(Propose::encode_response(&DoneOrRedirect::Done(Outcome::Exists))[..], [0, 1]);
        assert_eq!(
            Get::encode_response(&DoneOrRedirect::Done(Some(ValuePart(vec!["ab".into()]))))[..],
            *b"\0\x01ab"
        );
        assert_eq!(SetNode::encode_response(&DoneOrRedirect::Done("no".to_owned()))[..], *b"\0\0\0\0\x02no");
        assert_eq!(Settled::encode_response(&[vec![4], vec![]])[..], [0, 0, 0, 1, 0, 0, 0, 4, 0, 0, 0, 0]);
        let partial = (2, BTreeSet::from([1, 7]), Some(SpacePressure::new(true, 9)));
        let encoded = PayloadReader::new(ReportPartialPressure::encode_request(&partial));
        assert_eq!(ReportPartialPressure::decode_request(encoded), Ok(partial));
        assert_eq!(ReportPressure::encode_request(&(2, None))[..], [0, 0, 0, 0, 0, 0, 0, 2]);
    }

    #[test]
    fn settled_request_may_lack_its_version() {
        let version = Settled::decode_request(PayloadReader::new(Bytes::new()));
        assert_eq!(version.map(|version| version.0), Ok(0));
    }
}
