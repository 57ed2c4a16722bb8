//! The calls that a broker serves for other brokers. The member crate serves the membership calls on the same port.
//!
//! The call numbers and encodings are released, and never change. This module has the table of calls and the message types, and `encoding`
//! has their wire format. `peer_rpc` sends and dispatches the calls.

mod encoding;

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use klamm_cluster::{Effect, SecurityChange};
use klamm_group::{Delivered, DeliveryRequest, RetryBackoff};
use klamm_model::{BrokerId, Offset, PartitionId, ProducerId, ShardId, Slot};
use klamm_partition::{Move, MoveState, TransactionEnd};
use klamm_peer::{Raw, Repeated};
use klamm_protocol::ErrorCode;
use klamm_registry::Outcome;
use klamm_shard::StagedLocation;
use klamm_transaction::{Participants, Producer};

use self::encoding::CallFormat;
use crate::{Principal, ResponseAction};

/// The lowest call number that [`Broker::handle_peer_call`](crate::Broker::handle_peer_call) serves. Lower numbers belong to the member crate.
pub const CALL_KIND_MIN: u16 = 16;

const _: () = assert!(Kind::is_within(CALL_KIND_MIN, u16::MAX));

klamm_peer::calls! {
    /// The calls of the broker crate.
    pub(crate) enum Kind in CallFormat {
        /// To the controller: handle a forwarded client request that only the controller can serve.
        ForwardToController = 16: ForwardedRequest => ResponseAction,
        /// To a shard's owner: apply an effect. The request also has the effect's sequence number, and the producer id below which
        /// producers may have written to an earlier topic of the same name.
        ApplyEffect = 17: (u64, ProducerId, Effect) => (),
        /// To the controller: reserve a block of producer ids. The response is its first id.
        ReserveProducerIds = 18: () => ProducerId,
        /// To a shard's owner: apply steps of a partition move. The response is the partition's state after the last step.
        TakeMoveSteps = 19: (ShardId, Repeated<Move>) => Option<MoveState>,
        /// To a shard's owner: read from a partition that is being moved. The response has its log start, its high watermark and the
        /// batches.
        ReadBatches = 20: MoveBatchesRequest => (Offset, Offset, Bytes),
        /// To a leader: find the offset at which a fork diverges from its source. If the fork point is inside a batch, the response also
        /// has the part of that batch before it.
        FindForkCut = 21: (PartitionId, ForkPoint) => (Offset, Bytes),
        /// To a leader: append a batch that a broker built, not a producer.
        AppendBatch = 22: (PartitionId, Bytes) => (),
        /// To the controller: reserve more offsets for an in-memory partition. The response is the new end of the reserved offsets.
        ReserveOffsets = 23: PartitionId => Offset,
        /// To the coordinator of a transactional id: add or verify participants. The response is the transaction's number.
        JoinTransaction = 24: (String, JoinTransactionRequest) => Result<u64, ErrorCode>,
        /// To a shard's owner: end a transaction in its participants.
        EndTransaction = 25: EndTransactionRequest => (),
        /// To any broker: relay a call, given by its number and body, to a broker that the caller can't reach.
        Relay = 26: (BrokerId, u32, Bytes) => Raw,
        /// To any broker: handle a client's request.
        ForwardToBroker = 27: ForwardedRequest => ResponseAction,
        /// To the target shard's owner: copy the next batches from the source shard, which is the second one. The response has the next
        /// offset and the bytes copied, or None if the source is unreachable.
        PullBatches = 32: (ShardId, ShardId, MoveCopyCursor) => Option<(Offset, usize)>,
        /// To the source shard's owner: return the first offset to copy, and the high watermark.
        GetOffsetRange = 33: (ShardId, PartitionId) => (Offset, Offset),
        /// To a broker in a consumer's rack: start a read replica.
        StartReadReplica = 48: StartReadReplicaRequest => (),
        /// To a shard's owner, from a read replica: return the slot up to which the journal is durable.
        PollDurable = 49: ReplicaPollRequest => DurableSlot,
        /// To the coordinator of a share group: acquire and acknowledge records.
        DeliverShares = 50: DeliveryRequest => Vec<Delivered>,
        /// To a leader: return the log start and high watermark of the given partitions.
        GetLogRanges = 51: Repeated<PartitionId> => Repeated<(PartitionId, Offset, Offset)>,
        /// To the controller: decide a command of the schema registry.
        SubmitToRegistry = 52: klamm_registry::Command => RegistryDecision,
        /// To the controller: return a revision of the schema registry that includes all acknowledged changes.
        GetRegistryRevision = 53: () => u64,
        /// To the controller: end a console session.
        EndSession = 54: SecurityChange => (),
        /// To any broker, from the controller: return a `Reading` of the history, in Protobuf.
        ReadCounters = 55: () => Bytes,
        /// To any broker: return the history's points that are younger than so many milliseconds, each in Protobuf.
        CopyHistory = 56: u64 => Repeated<Bytes>,
        /// To a shard's owner, from a proxy: append staged batches. The response has the outcome of each, and the milliseconds within which
        /// the next call reaches the owner's next bundle.
        AppendStaged = 57: StagedReference => (Bytes, u32),
        /// To a shard's owner, from a proxy: copy a share group's dead letters of a partition.
        CopyDeadLetters = 58: (String, PartitionId) => (),
        /// To a shard's owner, from a proxy without a read replica: return a share group's readable offsets in these partitions, and its
        /// reset offset in those that are flagged.
        DescribeShareLogs = 59: (String, Repeated<(PartitionId, bool)>) => Raw,
        /// Likewise: read the records of a partition that the proxy can offer to a share group.
        ReadShareOffer = 60: (PartitionId, Raw) => Raw,
        /// To any broker: return the bytes, or the number of groups or producers, that it holds for each of these names.
        MeasureNames = 61: Repeated<NameSelector> => Repeated<u64>,
        /// Like `AppendStaged`, from a proxy whose put budget is yielding to a client.
        AppendStagedForHeld = 62: StagedReference => (Bytes, u32),
        /// Like `DeliverShares`, for a group with a retry backoff.
        DeliverSharesWithBackoff = 63: (DeliveryRequest, RetryBackoff) => Vec<Delivered>,
        /// To the controller: move these forks out of a shard. It needs no format level: a controller that lacks it refuses, and is asked again.
        SeparateForks = 64: (ShardId, Repeated<PartitionId>) => (),
    }
}

/// The topics or groups that one figure of [`MeasureNames`] covers.
pub(crate) enum NameSelector {
    Topic(String),
    TopicPrefix(String),
    GroupPrefix(String),
    /// The producers of the topics with this prefix.
    Producers(String),
}

/// A client's request that is forwarded to another broker, with the client's principal and addresses.
pub(crate) struct ForwardedRequest {
    pub(crate) principal: Principal,
    /// The name of the listener that received the request.
    pub(crate) listener: String,
    pub(crate) local: SocketAddr,
    pub(crate) peer: SocketAddr,
    pub(crate) frame: Bytes,
}

/// A reference to the batches that a proxy has staged in the object store.
pub(crate) struct StagedReference {
    /// The random id of the proxy's sequence of calls.
    pub(crate) lane: u64,
    pub(crate) number: u64,
    /// All of the lane's calls below this number have succeeded.
    pub(crate) completed: u64,
    pub(crate) location: StagedLocation,
    pub(crate) checksum: u32,
}

/// A request for batches of a partition that is being moved.
pub(crate) struct MoveBatchesRequest {
    pub(crate) shard: ShardId,
    pub(crate) id: PartitionId,
    /// The offset to read from, or None for the log start offset.
    pub(crate) from: Option<Offset>,
    pub(crate) bytes_max: usize,
}

/// The position at which the copy of a moving partition continues.
#[derive(Clone, Copy)]
pub(crate) struct MoveCopyCursor {
    pub(crate) id: PartitionId,
    /// The number of the move attempt.
    pub(crate) number: u64,
    pub(crate) offset: Offset,
}

/// The point in the source's log up to which a fork inherits records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ForkPoint {
    Now,
    Offset(Offset),
    Time(i64),
}

/// A request to add partitions or groups to a transaction, or to verify that they are part of it.
pub(crate) struct JoinTransactionRequest {
    pub(crate) producer: Producer,
    pub(crate) participants: Participants,
    /// True to add the participants. False to verify that the client has already added them, as older clients do.
    pub(crate) adds: bool,
}

/// A request to commit or abort a transaction in its participants in one shard.
pub(crate) struct EndTransactionRequest {
    pub(crate) shard: ShardId,
    pub(crate) ending: TransactionEnd,
    pub(crate) partitions: Vec<PartitionId>,
    pub(crate) groups: Vec<Arc<str>>,
}

impl EndTransactionRequest {
    pub(crate) fn new(shard: ShardId, ending: TransactionEnd) -> Self {
        Self { shard, ending, partitions: Vec::new(), groups: Vec::new() }
    }
}

/// A request to start a read replica of this shard.
pub(crate) struct StartReadReplicaRequest(pub(crate) ShardId);

/// A read replica's request for the slot up to which the owner's journal is durable.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ReplicaPollRequest {
    pub(crate) shard: ShardId,
    pub(crate) follower: BrokerId,
    /// The replica has all entries below this slot.
    pub(crate) next: Slot,
    /// Whether consumers may be redirected to the replica. If not, the owner responds immediately.
    pub(crate) is_serving: bool,
}

/// The response to a [`ReplicaPollRequest`]: all slots below this one are durable.
pub(crate) struct DurableSlot(pub(crate) Slot);

/// The controller's decision about a command of the schema registry.
pub(crate) enum RegistryDecision {
    /// The command's outcome, and the registry's revision after it.
    Applied { outcome: Outcome, revision: u64 },
    /// The command was rejected, with this message for the client.
    Refused(String),
}
