//! The encoding of share groups in records and snapshots.

use std::ops::Range;

use klamm_machine::{Corrupt, codec};
use klamm_model::Offset;

use super::{
    DeadLetterCause, DeliveryWindow, ShareChange, ShareMember,
    window::{AcquisitionLock, RecordSpan, RecordState, WindowChange},
};
use crate::{codec::GroupFormat, consumer::codec::ByTopic};

codec! {
    in GroupFormat;
    struct ShareChange { epoch, members, topics, windows }
    struct ShareMember {
        epoch, previous_epoch, rack, client_id, client_host, session_timeout_ms, topics, topics_hash, assigned as ByTopic,
    }
    struct WindowChange { is_reset, start, spans }
    #[check(check_contiguous)]
    struct DeliveryWindow { start, version, spans }
    struct RecordSpan { offsets, deliveries, state }
    #[check(check_offsets)]
    struct Range<Offset> { start, end }
    enum RecordState {
        0 => Available,
        1 => Acquired(lock),
        2 => Archiving(cause),
        3 => Done,
        4 => Waiting { due_ms },
    } else Corrupt::Unknown("an unknown state of a share group's records");
    struct AcquisitionLock { member, session, leader_epoch, offer, since_ms, duration_ms }
    enum DeadLetterCause {
        0 => DeliveryLimit,
        1 => Rejected,
    } else Corrupt::Malformed("an invalid flag");
    convert i16 => i32 {
        put: |deliveries| i32::from(*deliveries),
        get: |deliveries| deliveries.try_into().map_err(|_| Corrupt::Malformed("a delivery count")),
    }
}

fn check_offsets(offsets: &Range<Offset>) -> Result<(), Corrupt> {
    if offsets.start < 0 || offsets.is_empty() {
        Err(Corrupt::Malformed("a range of offsets"))
    } else {
        Ok(())
    }
}

fn check_contiguous(window: &DeliveryWindow) -> Result<(), Corrupt> {
    let follows = |at: Offset, span: &RecordSpan| (span.offsets.start == at).then_some(span.offsets.end);
    let end = window.spans.iter().try_fold(window.start, follows);
    end.map(drop).ok_or(Corrupt::Malformed("a gap in a share group's records"))
}
