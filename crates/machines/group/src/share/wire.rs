//! The encoding of a [`DeliveryRequest`] and its reply, for calls from a partition's leader to the group's coordinator (format level 2).

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{FormatLevel, PartitionId, record_format_level_use};

use super::{
    AcknowledgeError, Acknowledgement, DeadLetterRange, Delivered, DeliveryRequest, DeliveryRules,
    PartitionAvailability, PartitionDelivery, WindowSummary,
    codec::{cause, deliveries, put_cause, put_range, range},
};
use crate::codec::{Decoded, flag, list, option, put_list, put_option, put_text, text};

const ACKNOWLEDGE_RESULTS: [Result<(), AcknowledgeError>; 3] =
    [Ok(()), Err(AcknowledgeError::NotAcquired), Err(AcknowledgeError::PastAcquired)];

const UNSUBSCRIBED_TAG: u8 = 0;
const START_UNSET_TAG: u8 = 1;
const WINDOW_KNOWN_TAG: u8 = 2;

fn put_one_of<T: PartialEq>(out: &mut PayloadWriter, choices: &[T], chosen: &T) {
    out.u8((0..)
        .zip(choices)
        .find_map(|(number, choice)| (choice == chosen).then_some(number))
        .expect("all are listed"));
}

fn one_of<T: Copy>(input: &mut PayloadReader, choices: &[T]) -> Decoded<T> {
    choices
        .get(usize::from(input.u8()?))
        .copied()
        .ok_or(Corrupt::Unknown("an unknown choice in a share group's call"))
}

fn put_partition(out: &mut PayloadWriter, request: &PartitionDelivery) {
    out.raw(&request.id.to_bytes());
    out.i32(request.leader_epoch);
    out.i64(request.log_start);
    put_option(out, request.reset_offset, PayloadWriter::i64);
    put_list(out, &request.acknowledged, |out, (offsets, acknowledgement)| {
        put_range(out, offsets);
        put_one_of(out, &Acknowledgement::ALL, acknowledgement);
    });
    put_list(out, &request.unsent, |out, offer| out.u64(*offer));
    for ranges in [&request.archived, &request.skipped, &request.offered] {
        put_list(out, ranges, put_range);
    }
}

fn partition(input: &mut PayloadReader) -> Decoded<PartitionDelivery> {
    Ok(PartitionDelivery {
        id: PartitionId::from_bytes(input.array()?),
        leader_epoch: input.i32()?,
        log_start: input.i64()?,
        reset_offset: option(input, PayloadReader::i64)?,
        acknowledged: list(input, 17, |input| Ok((range(input)?, one_of(input, &Acknowledgement::ALL)?)))?,
        unsent: list(input, 8, PayloadReader::u64)?,
        archived: list(input, 16, range)?,
        skipped: list(input, 16, range)?,
        offered: list(input, 16, range)?,
    })
}

impl DeliveryRequest {
    /// Encodes the request as the body of a peer call.
    pub fn to_bytes(&self) -> Bytes {
        record_format_level_use(FormatLevel::SHARE_GROUPS);
        let mut out = PayloadWriter::default();
        put_text(&mut out, self.group.as_str());
        put_text(&mut out, self.member.as_str());
        out.u64(self.session);
        out.u64(self.offer);
        out.i32(self.rules.lock_ms);
        out.i32(self.rules.deliveries_max.into());
        out.u32(self.rules.locks_max);
        for flag in [self.rules.has_dead_letter_topic, self.splits_batches, self.is_final] {
            out.u8(flag.into());
        }
        put_list(&mut out, &self.partitions, put_partition);
        out.finish().concat().into()
    }

    /// Decodes the output of [`Self::to_bytes`].
    pub fn from_bytes(bytes: Bytes) -> Result<Self, Corrupt> {
        let input = &mut PayloadReader::new(bytes);
        Ok(Self {
            group: text(input)?,
            member: text(input)?,
            session: input.u64()?,
            offer: input.u64()?,
            rules: DeliveryRules {
                lock_ms: input.i32()?,
                deliveries_max: deliveries(input)?,
                locks_max: input.u32()?,
                has_dead_letter_topic: flag(input)?,
            },
            splits_batches: flag(input)?,
            is_final: flag(input)?,
            partitions: list(input, 53, partition)?,
        })
    }
}

fn put_summary(out: &mut PayloadWriter, summary: &WindowSummary) {
    out.u64(summary.version);
    put_list(out, &summary.available, put_range);
    out.u32(summary.locks_free);
    put_option(out, summary.expires_in_ms, PayloadWriter::u64);
    put_list(out, &summary.dead_letters, |out, letters| {
        put_range(out, &letters.offsets);
        out.i32(letters.deliveries.into());
        put_cause(out, letters.cause);
    });
}

fn summary(input: &mut PayloadReader) -> Decoded<WindowSummary> {
    let letters = |input: &mut PayloadReader| {
        Ok(DeadLetterRange { offsets: range(input)?, deliveries: deliveries(input)?, cause: cause(input)? })
    };
    Ok(WindowSummary {
        version: input.u64()?,
        available: list(input, 16, range)?,
        locks_free: input.u32()?,
        expires_in_ms: option(input, PayloadReader::u64)?,
        dead_letters: list(input, 21, letters)?,
    })
}

impl Delivered {
    /// Encodes the replies for all partitions as the body of a peer call's response.
    pub fn to_bytes(replies: &[Self]) -> Bytes {
        let mut out = PayloadWriter::default();
        put_list(&mut out, replies, |out, reply| {
            put_one_of(out, &ACKNOWLEDGE_RESULTS, &reply.acknowledged);
            put_list(out, &reply.acquired, |out, (offsets, deliveries)| {
                put_range(out, offsets);
                out.i32((*deliveries).into());
            });
            match &reply.availability {
                PartitionAvailability::Unsubscribed => out.u8(UNSUBSCRIBED_TAG),
                PartitionAvailability::Unset => out.u8(START_UNSET_TAG),
                PartitionAvailability::Known(summary) => {
                    out.u8(WINDOW_KNOWN_TAG);
                    put_summary(out, summary);
                }
            }
        });
        out.finish().concat().into()
    }

    /// Decodes the output of [`Self::to_bytes`].
    pub fn from_bytes(bytes: Bytes) -> Result<Vec<Self>, Corrupt> {
        list(&mut PayloadReader::new(bytes), 6, |input| {
            Ok(Self {
                acknowledged: one_of(input, &ACKNOWLEDGE_RESULTS)?,
                acquired: list(input, 20, |input| Ok((range(input)?, deliveries(input)?)))?,
                availability: match input.u8()? {
                    UNSUBSCRIBED_TAG => PartitionAvailability::Unsubscribed,
                    START_UNSET_TAG => PartitionAvailability::Unset,
                    WINDOW_KNOWN_TAG => PartitionAvailability::Known(summary(input)?),
                    _ => return Err(Corrupt::Unknown("an unknown state of a share partition")),
                },
            })
        })
    }
}
