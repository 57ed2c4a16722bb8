//! The encoding of share groups in records and snapshots (format level 2).

use std::{ops::Range, sync::Arc};

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{FormatLevel, Offset, PartitionId, TopicId, record_format_level_use};

use super::{
    DeadLetterCause, DeliveryWindow, ShareChange, ShareMember,
    window::{AcquisitionLock, RecordSpan, RecordState, WindowChange},
};
use crate::{
    codec::{Decoded, flag, list, option, put_list, put_option, put_text, text},
    consumer::codec::{names, partitions, put_names, put_partitions},
};

const AVAILABLE_STATE_TAG: u8 = 0;
const ACQUIRED_STATE_TAG: u8 = 1;
const ARCHIVING_STATE_TAG: u8 = 2;
const DONE_STATE_TAG: u8 = 3;

pub(super) fn put_range(out: &mut PayloadWriter, offsets: &Range<Offset>) {
    out.i64(offsets.start);
    out.i64(offsets.end);
}

pub(super) fn range(input: &mut PayloadReader) -> Decoded<Range<Offset>> {
    let offsets = input.i64()?..input.i64()?;
    if offsets.start < 0 || offsets.is_empty() {
        Err(Corrupt::Malformed("a range of offsets"))
    } else {
        Ok(offsets)
    }
}

pub(super) fn deliveries(input: &mut PayloadReader) -> Decoded<i16> {
    i16::try_from(input.i32()?).map_err(|_| Corrupt::Malformed("a delivery count"))
}

pub(super) fn put_cause(out: &mut PayloadWriter, cause: DeadLetterCause) {
    out.u8(u8::from(cause == DeadLetterCause::Rejected));
}

pub(super) fn cause(input: &mut PayloadReader) -> Decoded<DeadLetterCause> {
    Ok(if flag(input)? { DeadLetterCause::Rejected } else { DeadLetterCause::DeliveryLimit })
}

fn put_span(out: &mut PayloadWriter, span: &RecordSpan) {
    put_range(out, &span.offsets);
    out.i32(span.deliveries.into());
    match &span.state {
        RecordState::Available => out.u8(AVAILABLE_STATE_TAG),
        RecordState::Acquired(lock) => {
            out.u8(ACQUIRED_STATE_TAG);
            put_text(out, lock.member.as_str());
            out.u64(lock.session);
            out.i32(lock.leader_epoch);
            out.u64(lock.offer);
            out.i64(lock.since_ms);
            out.i32(lock.duration_ms);
        }
        RecordState::Archiving(cause) => {
            out.u8(ARCHIVING_STATE_TAG);
            put_cause(out, *cause);
        }
        RecordState::Done => out.u8(DONE_STATE_TAG),
    }
}

fn span(input: &mut PayloadReader) -> Decoded<RecordSpan> {
    let (offsets, deliveries) = (range(input)?, deliveries(input)?);
    let state = match input.u8()? {
        AVAILABLE_STATE_TAG => RecordState::Available,
        ACQUIRED_STATE_TAG => RecordState::Acquired(AcquisitionLock {
            member: text(input)?,
            session: input.u64()?,
            leader_epoch: input.i32()?,
            offer: input.u64()?,
            since_ms: input.i64()?,
            duration_ms: input.i32()?,
        }),
        ARCHIVING_STATE_TAG => RecordState::Archiving(cause(input)?),
        DONE_STATE_TAG => RecordState::Done,
        _ => return Err(Corrupt::Unknown("an unknown state of a share group's records")),
    };
    Ok(RecordSpan { offsets, state, deliveries })
}

pub(crate) fn put_window(out: &mut PayloadWriter, window: &DeliveryWindow) {
    out.i64(window.start);
    out.u64(window.version);
    put_list(out, &window.spans, put_span);
}

pub(crate) fn window(input: &mut PayloadReader) -> Decoded<DeliveryWindow> {
    let window = DeliveryWindow { start: input.i64()?, version: input.u64()?, spans: list(input, 21, span)? };
    let follows = |at: Offset, span: &RecordSpan| (span.offsets.start == at).then_some(span.offsets.end);
    window
        .spans
        .iter()
        .try_fold(window.start, follows)
        .ok_or(Corrupt::Malformed("a gap in a share group's records"))?;
    Ok(window)
}

pub(crate) fn put_member(out: &mut PayloadWriter, member: &ShareMember) {
    out.i32(member.epoch);
    out.i32(member.previous_epoch);
    put_option(out, member.rack.as_deref(), put_text);
    put_text(out, &member.client_id);
    put_text(out, &member.client_host);
    out.i32(member.session_timeout_ms);
    put_names(out, &member.topics);
    out.u64(member.topics_hash);
    put_partitions(out, &member.assigned);
}

pub(crate) fn member(input: &mut PayloadReader) -> Decoded<Arc<ShareMember>> {
    Ok(Arc::new(ShareMember {
        epoch: input.i32()?,
        previous_epoch: input.i32()?,
        rack: option(input, text)?,
        client_id: text(input)?,
        client_host: text(input)?,
        session_timeout_ms: input.i32()?,
        topics: names(input)?,
        topics_hash: input.u64()?,
        assigned: partitions(input)?,
    }))
}

pub(crate) fn put_change(out: &mut PayloadWriter, change: &ShareChange) {
    record_format_level_use(FormatLevel::SHARE_GROUPS);
    out.i32(change.epoch);
    put_list(out, &change.members, |out, (id, member)| {
        put_text(out, id.as_str());
        put_option(out, member.as_deref(), put_member);
    });
    put_list(out, &change.topics, |out, (id, count)| {
        out.raw(&id.0);
        put_option(out, *count, PayloadWriter::i32);
    });
    put_list(out, &change.windows, |out, (id, change)| {
        out.raw(&id.to_bytes());
        out.u8(change.is_reset.into());
        out.i64(change.start);
        put_list(out, &change.spans, put_span);
    });
}

pub(crate) fn change(input: &mut PayloadReader) -> Decoded<ShareChange> {
    let window = |input: &mut PayloadReader| {
        let id = PartitionId::from_bytes(input.array()?);
        Ok((id, WindowChange { is_reset: flag(input)?, start: input.i64()?, spans: list(input, 21, span)? }))
    };
    Ok(ShareChange {
        epoch: input.i32()?,
        members: list(input, 5, |input| Ok((text(input)?, option(input, member)?)))?,
        topics: list(input, 17, |input| Ok((TopicId(input.array()?), option(input, PayloadReader::i32)?)))?,
        windows: list(input, 33, window)?,
    })
}
