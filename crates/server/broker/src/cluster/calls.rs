//! The calls that a broker serves for other brokers. The member crate has those about membership, on the same port.
//!
//! The numbers and encodings are released, and never change. This module has the table and the message types, and `encoding` has their
//! bytes. `peer_rpc` sends and dispatches the calls.

mod encoding;

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use klamm_cluster::{Effect, SecurityChange};
use klamm_group::{Delivered, Delivery};
use klamm_model::{BrokerId, Offset, PartitionId, ProducerId, ShardId, Slot};
use klamm_partition::{TransactionEnd, Move, MoveState};
use klamm_peer::{Raw, Repeated};
use klamm_protocol::ErrorCode;
use klamm_registry::Outcome;
use klamm_transaction::{Participants, Producer};

use crate::{Answer, Principal};

/// The lowest number of a call that [`Broker::answer_peer`](crate::Broker::answer_peer) serves. Lower ones belong to the member crate.
pub const KINDS_FROM: u16 = 16;

const _: () = assert!(Kind::is_within(KINDS_FROM, u16::MAX));

klamm_peer::calls! {
    /// The calls of the broker crate.
    pub(crate) enum Kind {
        /// To the controller: handle a client's request that only the controller can.
        ForwardToController = 16: Forwarded => Answer,
        /// To a shard's owner: apply an effect. The request has the effect's number, and the first producer id that is not forgotten.
        ApplyEffect = 17: (u64, ProducerId, Effect) => (),
        /// To the controller: reserve a block of producer ids. The response is its first id.
        ReserveProducerIds = 18: () => ProducerId,
        /// To a shard's owner: take steps of a partition's move. The response is the result of the last one.
        TakeMoveSteps = 19: (ShardId, Repeated<Move>) => Option<MoveState>,
        /// To a shard's owner: read a partition that moves. The response has its log start, its high watermark and the batches.
        ReadBatches = 20: BatchesRequest => (Offset, Offset, Bytes),
        /// To a leader: find the offset at which a fork diverges. The response also has the first part of a batch that is split there.
        FindForkCut = 21: (PartitionId, Until) => (Offset, Bytes),
        /// To a leader: append a batch that no producer sent.
        AppendBatch = 22: (PartitionId, Bytes) => (),
        /// To the controller: reserve more offsets for a partition in memory. The response is their end.
        ReserveOffsets = 23: PartitionId => Offset,
        /// To the coordinator of a transactional id: add or verify participants. The response is the transaction's number.
        JoinTransaction = 24: (String, Joining) => Result<u64, ErrorCode>,
        /// To a shard's owner: end a transaction in its participants.
        EndTransaction = 25: Endings => (),
        /// To any broker: pass a call, given by its number and body, to a broker that the caller can't reach.
        Relay = 26: (BrokerId, u32, Bytes) => Raw,
        /// To any broker: handle a client's request.
        ForwardToBroker = 27: Forwarded => Answer,
        /// To the target shard's owner: copy the next batches from the source shard, which is the second one. The response has the next
        /// offset and the bytes copied, or None if the source is unreachable. Since format level 2.
        PullBatches = 32: (ShardId, ShardId, Cursor) => Option<(Offset, usize)>,
        /// To the source shard's owner: the first offset to copy, and the high watermark. Since format level 2.
        GetOffsetRange = 33: (ShardId, PartitionId) => (Offset, Offset),
        /// To a broker in a consumer's rack: start a read replica.
        StartReadReplica = 48: Follow => (),
        /// To a shard's owner, from a read replica: how far the journal is durable.
        PollDurable = 49: Poll => Durable,
        /// To the coordinator of a share group: acquire and acknowledge records. Since format level 2.
        DeliverShares = 50: Delivery => Vec<Delivered>,
        /// To a leader: the log start and high watermark of its partitions. Since format level 2.
        GetLogRanges = 51: Repeated<PartitionId> => Repeated<(PartitionId, Offset, Offset)>,
        /// To the controller: decide a command of the schema registry. Since format level 2.
        SubmitToRegistry = 52: klamm_registry::Command => Decided,
        /// To the controller: a revision of the schema registry that has all acknowledged changes. Since format level 2.
        GetRegistryRevision = 53: () => u64,
        /// To the controller: end a console session. Since format level 3.
        EndSession = 54: SecurityChange => (),
    }
}

/// A client's request on its way to another broker.
pub(crate) struct Forwarded {
    pub(crate) principal: Principal,
    /// The name of the listener that received it.
    pub(crate) listener: String,
    pub(crate) local: SocketAddr,
    pub(crate) peer: SocketAddr,
    pub(crate) frame: Bytes,
}

/// The batches to read from a partition that moves.
pub(crate) struct BatchesRequest {
    pub(crate) shard: ShardId,
    pub(crate) id: PartitionId,
    /// None for the log's start.
    pub(crate) from: Option<Offset>,
    pub(crate) bytes_max: usize,
}

/// The position from which a partition that moves is copied next.
#[derive(Clone, Copy)]
pub(crate) struct Cursor {
    pub(crate) id: PartitionId,
    /// The number of the move's attempt.
    pub(crate) number: u64,
    pub(crate) offset: Offset,
}

/// The point up to which a fork has its source's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    Now,
    Offset(Offset),
    Time(i64),
}

/// The partitions or groups that are to take part in a transaction.
pub(crate) struct Joining {
    pub(crate) producer: Producer,
    pub(crate) participants: Participants,
    /// True to add them. False to verify that the client has added them before, as older clients do.
    pub(crate) adds: bool,
}

/// The end of a transaction, for its participants in one shard.
pub(crate) struct Endings {
    pub(crate) shard: ShardId,
    pub(crate) ending: TransactionEnd,
    pub(crate) partitions: Vec<PartitionId>,
    pub(crate) groups: Vec<Arc<str>>,
}

impl Endings {
    pub(crate) fn new(shard: ShardId, ending: TransactionEnd) -> Self {
        Self { shard, ending, partitions: Vec::new(), groups: Vec::new() }
    }
}

/// The shard of which a read replica is to start.
pub(crate) struct Follow(pub(crate) ShardId);

/// A read replica asks the owner how far the journal is durable.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Poll {
    pub(crate) shard: ShardId,
    pub(crate) follower: BrokerId,
    /// The replica has all entries below this slot.
    pub(crate) next: Slot,
    /// Whether consumers may be sent to the replica. If not, the owner responds at once.
    pub(crate) is_serving: bool,
}

/// The response to a [`Poll`]: all slots below this one are durable.
pub(crate) struct Durable(pub(crate) Slot);

/// The controller's decision about a command of the schema registry.
pub(crate) enum Decided {
    /// The command's outcome, and the registry's revision after it.
    Applied { outcome: Outcome, revision: u64 },
    /// The message for the client, which travels as text.
    Refused(String),
}
