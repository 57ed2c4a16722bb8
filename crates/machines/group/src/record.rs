//! The persisted records of the group state machine. A record's tag byte also identifies its version. The encodings of shared fields are in
//! `codec`.

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter, Record};
use klamm_model::{FormatLevel, ProducerId, TopicId, TopicName, record_format_level_use};

use crate::{
    CommittedOffset, ConsumerChange, Generation, GroupId, ShareChange, StreamsChange, Transaction, codec,
    consumer, share, streams,
};

const GENERATION_COMPLETED_TAG: u8 = 1;
const OFFSETS_COMMITTED_TAG: u8 = 2;
const OFFSETS_DELETED_TAG: u8 = 3;
const GROUP_DELETED_TAG: u8 = 4;
const TOPIC_FORGOTTEN_TAG: u8 = 5;
const OFFSETS_EXPIRED_TAG: u8 = 6;
const COMMITTED_IN_TRANSACTION_TAG: u8 = 7;
const TRANSACTION_ENDED_TAG: u8 = 8;
/// This tag and the following ones require format level 2.
const PENDING_OFFSETS_FORGOTTEN_TAG: u8 = 9;
const CONSUMER_GROUP_CHANGED_TAG: u8 = 10;
const GROUP_DOWNGRADED_TAG: u8 = 11;
const SHARE_GROUP_CHANGED_TAG: u8 = 12;
/// This tag and the following one require format level 3.
const ORDERED_IN_TRANSACTION_TAG: u8 = 13;
const STREAMS_GROUP_CHANGED_TAG: u8 = 14;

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

fn put_offsets(out: &mut PayloadWriter, offsets: &[(TopicName, i32, CommittedOffset)]) {
    codec::put_count(out, offsets.len());
    for (topic, partition, offset) in offsets {
        codec::put_text(out, topic.as_str());
        out.i32(*partition);
        codec::put_offset(out, offset);
    }
}

fn offsets(input: &mut PayloadReader) -> Result<Vec<(TopicName, i32, CommittedOffset)>, Corrupt> {
    let count = input.count(45)?;
    (0..count).map(|_| Ok((codec::topic(input)?, input.i32()?, codec::offset(input)?))).collect()
}

impl Record for GroupRecord {
    fn encode(&self, out: &mut PayloadWriter) {
        match self {
            Self::Completed { group, generation } => {
                out.u8(GENERATION_COMPLETED_TAG);
                codec::put_text(out, group.as_str());
                codec::put_generation(out, generation);
            }
            Self::ConsumerChanged { group, change } => {
                out.u8(CONSUMER_GROUP_CHANGED_TAG);
                codec::put_text(out, group.as_str());
                consumer::codec::put_change(out, change);
            }
            Self::ShareChanged { group, change } => {
                out.u8(SHARE_GROUP_CHANGED_TAG);
                codec::put_text(out, group.as_str());
                share::codec::put_change(out, change);
            }
            Self::StreamsChanged { group, change } => {
                out.u8(STREAMS_GROUP_CHANGED_TAG);
                codec::put_text(out, group.as_str());
                streams::codec::put_change(out, change);
            }
            Self::Downgraded { group, generation } => {
                record_format_level_use(FormatLevel::CONSUMER_GROUPS);
                out.u8(GROUP_DOWNGRADED_TAG);
                codec::put_text(out, group.as_str());
                codec::put_generation(out, generation);
            }
            Self::Committed { group, offsets } => {
                out.u8(OFFSETS_COMMITTED_TAG);
                codec::put_text(out, group.as_str());
                put_offsets(out, offsets);
            }
            Self::CommittedInTransaction { group, producer, offsets, is_ordered } => {
                if *is_ordered {
                    record_format_level_use(FormatLevel::OFFSET_ORDER);
                }
                out.u8(if *is_ordered { ORDERED_IN_TRANSACTION_TAG } else { COMMITTED_IN_TRANSACTION_TAG });
                codec::put_text(out, group.as_str());
                out.i64(*producer);
                put_offsets(out, offsets);
            }
            Self::TransactionEnded { group, transaction: Transaction { producer, number }, commit } => {
                out.u8(TRANSACTION_ENDED_TAG);
                codec::put_text(out, group.as_str());
                out.i64(*producer);
                out.u64(*number);
                out.u8((*commit).into());
            }
            Self::OffsetsDeleted { group, partitions } => {
                out.u8(OFFSETS_DELETED_TAG);
                codec::put_text(out, group.as_str());
                codec::put_partitions(out, partitions);
            }
            Self::GroupDeleted { group } => {
                out.u8(GROUP_DELETED_TAG);
                codec::put_text(out, group.as_str());
            }
            Self::TopicForgotten { topic, id } => {
                out.u8(TOPIC_FORGOTTEN_TAG);
                codec::put_text(out, topic.as_str());
                out.raw(&id.0);
            }
            Self::PendingOffsetsForgotten { topic, id } => {
                record_format_level_use(FormatLevel::FORGET_PENDING_OFFSETS);
                out.u8(PENDING_OFFSETS_FORGOTTEN_TAG);
                codec::put_text(out, topic.as_str());
                out.raw(&id.0);
            }
            Self::Expired { offsets, groups } => {
                out.u8(OFFSETS_EXPIRED_TAG);
                codec::put_count(out, offsets.len());
                for (group, partitions) in offsets {
                    codec::put_text(out, group.as_str());
                    codec::put_partitions(out, partitions);
                }
                codec::put_count(out, groups.len());
                groups.iter().for_each(|group| codec::put_text(out, group.as_str()));
            }
        }
    }

    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(match input.u8()? {
            GENERATION_COMPLETED_TAG => {
                Self::Completed { group: codec::text(input)?, generation: codec::generation(input)? }
            }
            CONSUMER_GROUP_CHANGED_TAG => {
                Self::ConsumerChanged { group: codec::text(input)?, change: consumer::codec::change(input)? }
            }
            SHARE_GROUP_CHANGED_TAG => {
                Self::ShareChanged { group: codec::text(input)?, change: share::codec::change(input)? }
            }
            STREAMS_GROUP_CHANGED_TAG => {
                Self::StreamsChanged { group: codec::text(input)?, change: streams::codec::change(input)? }
            }
            GROUP_DOWNGRADED_TAG => {
                Self::Downgraded { group: codec::text(input)?, generation: codec::generation(input)? }
            }
            OFFSETS_COMMITTED_TAG => Self::Committed { group: codec::text(input)?, offsets: offsets(input)? },
            tag @ (COMMITTED_IN_TRANSACTION_TAG | ORDERED_IN_TRANSACTION_TAG) => {
                Self::CommittedInTransaction {
                    group: codec::text(input)?,
                    producer: input.i64()?,
                    offsets: offsets(input)?,
                    is_ordered: tag == ORDERED_IN_TRANSACTION_TAG,
                }
            }
            TRANSACTION_ENDED_TAG => {
                let group = codec::text(input)?;
                let transaction = Transaction { producer: input.i64()?, number: input.u64()? };
                let commit = match input.u8()? {
                    flag @ (0 | 1) => flag == 1,
                    _ => return Err(Corrupt::Malformed("the end of a transaction")),
                };
                Self::TransactionEnded { group, transaction, commit }
            }
            OFFSETS_DELETED_TAG => {
                Self::OffsetsDeleted { group: codec::text(input)?, partitions: codec::partitions(input)? }
            }
            GROUP_DELETED_TAG => Self::GroupDeleted { group: codec::text(input)? },
            TOPIC_FORGOTTEN_TAG => {
                Self::TopicForgotten { topic: codec::topic(input)?, id: TopicId(input.array()?) }
            }
            PENDING_OFFSETS_FORGOTTEN_TAG => {
                Self::PendingOffsetsForgotten { topic: codec::topic(input)?, id: TopicId(input.array()?) }
            }
            OFFSETS_EXPIRED_TAG => {
                let count = input.count(8)?;
                let offsets = (0..count).map(|_| Ok((codec::text(input)?, codec::partitions(input)?)));
                let offsets = offsets.collect::<Result<_, Corrupt>>()?;
                let count = input.count(4)?;
                let groups = (0..count).map(|_| codec::text(input)).collect::<Result<_, Corrupt>>()?;
                Self::Expired { offsets, groups }
            }
            _ => return Err(Corrupt::Unknown("an unknown kind of group record")),
        })
    }
}
