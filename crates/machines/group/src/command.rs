//! The commands of the group machine, and its replies.

use std::{collections::BTreeSet, sync::Arc};

use klamm_model::{Epoch, Offset, TopicId, TopicName};

use crate::{
    ConsumerCommitter, ConsumerReply, ConsumerRequest, Delivered, DeliveryRequest, Generation, GroupError,
    GroupId, ShareReply, ShareRequest, StreamsReply, StreamsRequest, Transaction,
};

/// The identity under which offsets are committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Committer {
    /// A member of a classic group, in this generation.
    Member(i32),
    /// A consumer that assigns its partitions itself, or an administrator. Allowed only in a group without members.
    Simple,
    /// A transactional producer that does not identify the member (before KIP-447).
    Producer,
    /// Any committer to a consumer group or streams group. The machine validates it, because only the machine knows their members.
    Consumer(ConsumerCommitter),
}

/// An offset to be committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewOffset {
    /// The topic's name.
    pub topic: TopicName,
    /// The topic's id, or zero if it is not known.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: i32,
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// The leader epoch of the last consumed record, or -1.
    pub leader_epoch: i32,
    /// The client's free-form metadata; empty if it sent none.
    pub metadata: Arc<str>,
}

/// Which offsets of a group may expire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpiryScope {
    /// All offsets may expire, because the group has no members.
    Empty,
    /// The members are subscribed to these topics. Only the offsets of other topics may expire.
    Subscribed(Arc<BTreeSet<String>>),
}

/// A command to the group machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// The epoch of the coordinator that submits the command. None skips the epoch check, so the request must be safe in any epoch.
    pub epoch: Option<Epoch>,
    /// The operation to perform.
    pub request: Request,
}

/// An operation on the groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Stores a classic group's generation, after its rebalance has completed or the group has become empty.
    StoreGeneration {
        /// The group.
        group: GroupId,
        /// The generation to store.
        generation: Generation,
    },
    /// A request from a member of a consumer group, or the expiry of its session.
    Consumer(Box<ConsumerRequest>),
    /// A request about a share group's members or start offsets.
    Share(Box<ShareRequest>),
    /// A request from a member of a streams group, or the expiry of its session.
    Streams(Box<StreamsRequest>),
    /// A partition leader acquires and acknowledges records of a share group.
    Deliver(Box<DeliveryRequest>),
    /// Commits offsets.
    Commit {
        /// The group.
        group: GroupId,
        /// The identity under which the offsets are committed.
        committer: Committer,
        /// How long the offsets are retained, in milliseconds, if the client specifies it.
        retention_ms: Option<i64>,
        /// The transaction whose commit makes the offsets take effect. None if they take effect immediately.
        transaction: Option<Transaction>,
        /// The offsets to commit.
        offsets: Vec<NewOffset>,
    },
    /// Ends a transaction that may have pending offsets in this group.
    EndTransaction {
        /// The group.
        group: GroupId,
        /// The transaction.
        transaction: Transaction,
        /// True to apply the pending offsets, false to discard them.
        commit: bool,
    },
    /// Deletes committed offsets. Partitions without one are ignored.
    DeleteOffsets {
        /// The group.
        group: GroupId,
        /// The partitions whose offsets are deleted.
        partitions: Vec<(TopicName, i32)>,
    },
    /// Deletes a group and its offsets.
    DeleteGroup {
        /// The group.
        group: GroupId,
    },
    /// Deletes all committed offsets of a deleted topic. The offsets of a newer topic with the same name are kept.
    DeleteTopicOffsets {
        /// The topic's name.
        topic: TopicName,
        /// The deleted topic's id.
        id: TopicId,
    },
    /// Deletes the pending offsets that open transactions have for a deleted topic.
    DeletePendingOffsets {
        /// The topic's name.
        topic: TopicName,
        /// The deleted topic's id.
        id: TopicId,
    },
    /// Deletes expired offsets, and empty groups that have no offsets left.
    Expire {
        /// The groups to check, each with the offsets that may expire.
        groups: Vec<(GroupId, ExpiryScope)>,
        /// How long offsets are retained, in milliseconds (`offsets.retention.minutes`).
        retention_ms: i64,
    },
}

impl Request {
    /// Wraps the request in a command that is valid only in this coordinator epoch.
    pub(crate) fn with_epoch(self, epoch: Epoch) -> Command {
        Command { epoch: Some(epoch), request: self }
    }
}

/// The group machine's reply to a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The command succeeded.
    Done,
    /// The request was rejected with this error, and changed nothing.
    Refused(GroupError),
    /// The reply to [`Request::Expire`]: those of the request's empty groups that no longer exist.
    Expired(Vec<GroupId>),
    /// The reply to [`Request::Consumer`].
    Consumer(Box<ConsumerReply>),
    /// The reply to [`Request::Share`].
    Share(Box<ShareReply>),
    /// The reply to [`Request::Streams`].
    Streams(Box<StreamsReply>),
    /// The reply to [`Request::Deliver`], in the order of its partitions.
    Delivered(Vec<Delivered>),
    /// The command's epoch is not the shard's current epoch, so its coordinator is fenced.
    Fenced,
    /// The disk is full, and the command needs space.
    Full,
    /// The command's record is too large for an entry.
    TooLarge,
}
