//! The persisted records of the group state machine. A record's tag byte also identifies its version. The encodings of shared fields are in
//! `codec`.

use klamm_machine::{Corrupt, Format as _, PayloadReader, PayloadWriter, Record, codec};
use klamm_model::{ProducerId, TopicId, TopicName};

use crate::{
    CommittedOffset, ConsumerChange, Generation, GroupId, ShareChange, StreamsChange, Transaction,
    codec::GroupFormat,
};

/// A change to the state of the groups, as stored in the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupRecord {
    /// A classic group completed a generation.
    Completed {
        /// The group id.
        group: GroupId,
        /// The completed generation.
        generation: Generation,
    },
    /// A consumer group was created or changed. It replaces a classic group with the same id, and keeps that group's offsets.
    ConsumerChanged {
        /// The group id.
        group: GroupId,
        /// The change to apply to the consumer group.
        change: ConsumerChange,
    },
    /// A share group was created or changed.
    ShareChanged {
        /// The group id.
        group: GroupId,
        /// The change to apply to the share group.
        change: ShareChange,
    },
    /// A streams group was created or changed. It replaces a classic group with the same id, and keeps that group's offsets.
    StreamsChanged {
        /// The group id.
        group: GroupId,
        /// The change to apply to the streams group.
        change: StreamsChange,
    },
    /// A consumer group or an empty streams group was downgraded to a classic group.
    Downgraded {
        /// The group id.
        group: GroupId,
        /// The classic group's first generation.
        generation: Generation,
    },
    /// Offsets were committed.
    Committed {
        /// The group id.
        group: GroupId,
        /// The committed offsets, each with its topic and partition.
        offsets: Vec<(TopicName, i32, CommittedOffset)>,
    },
    /// Offsets were committed in an open transaction.
    CommittedInTransaction {
        /// The group id.
        group: GroupId,
        /// The producer that owns the transaction.
        producer: ProducerId,
        /// The pending offsets, each with its topic and partition.
        offsets: Vec<(TopicName, i32, CommittedOffset)>,
        /// True if the commit of this transaction supersedes the offsets that other transactions now have pending for these partitions.
        is_ordered: bool,
    },
    /// A transaction was committed or aborted.
    TransactionEnded {
        /// The group id.
        group: GroupId,
        /// The transaction that ended.
        transaction: Transaction,
        /// True if the transaction was committed, so that its offsets take effect.
        commit: bool,
    },
    /// Offsets were deleted.
    OffsetsDeleted {
        /// The group id.
        group: GroupId,
        /// The partitions whose offsets were deleted.
        partitions: Vec<(TopicName, i32)>,
    },
    /// A group was deleted, together with its offsets.
    GroupDeleted {
        /// The group id.
        group: GroupId,
    },
    /// A topic was deleted, so all groups' offsets for it are removed.
    TopicForgotten {
        /// The topic's name.
        topic: TopicName,
        /// The topic's id.
        id: TopicId,
    },
    /// A topic was deleted, so the pending offsets of open transactions for it are removed.
    PendingOffsetsForgotten {
        /// The topic's name.
        topic: TopicName,
        /// The topic's id.
        id: TopicId,
    },
    /// Offsets expired, and empty groups without remaining offsets were removed.
    Expired {
        /// The expired offsets of the groups that remain.
        offsets: Vec<(GroupId, Vec<(TopicName, i32)>)>,
        /// The groups that are removed entirely.
        groups: Vec<GroupId>,
    },
}

codec! {
    in GroupFormat;
    enum GroupRecord {
        1 => Completed { group, generation },
        2 => Committed { group, offsets },
        3 => OffsetsDeleted { group, partitions },
        4 => GroupDeleted { group },
        5 => TopicForgotten { topic, id },
        6 => Expired { offsets, groups },
        7 => CommittedInTransaction { group, producer, offsets; is_ordered = false } if !is_ordered,
        8 => TransactionEnded { group, transaction, commit },
        9 => PendingOffsetsForgotten { topic, id },
        10 => ConsumerChanged { group, change },
        11 => Downgraded { group, generation },
        12 => ShareChanged { group, change },
        13 => CommittedInTransaction { group, producer, offsets; is_ordered = true },
        14 => StreamsChanged { group, change },
    } else Corrupt::Unknown("an unknown kind of group record");
}

impl Record for GroupRecord {
    fn encode(&self, out: &mut PayloadWriter) {
        GroupFormat::put(out, self);
    }

    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        GroupFormat::get(input)
    }
}
