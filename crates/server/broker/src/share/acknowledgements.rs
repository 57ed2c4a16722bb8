//! Parses and validates the acknowledgements for a partition, which ShareFetch and ShareAcknowledge carry in the same format.

use std::ops::Range;

use klamm_group::Acknowledgement;
use klamm_model::Offset;
use klamm_protocol::ErrorCode;

/// The maximum number of ranges that one request may acknowledge across all partitions. A range can take one byte on the wire, but 24 bytes
/// in memory.
pub(crate) const ACKNOWLEDGED_RANGES_MAX: usize = 250_000;

/// Offset ranges in ascending order, each with the member's acknowledgement type.
pub(crate) type Acknowledgements = Vec<(Range<Offset>, Acknowledgement)>;

/// The error code and optional error message for one partition of a share request.
pub(crate) type PartitionError = (ErrorCode, Option<&'static str>);

/// Whether a request may renew locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockRenewal {
    Allowed,
    /// The request did not set `IsRenewAck`.
    Unannounced,
    /// `share.renew.acknowledge.enable` is off.
    Disabled,
}

/// Validates acknowledgement batches and converts them to ranges. Each batch has its first and last offset, and either one type for all
/// offsets or one for each. Adjacent offsets of the same type are merged into one range.
pub(crate) fn read<'a>(
    batches: impl Iterator<Item = (Offset, Offset, &'a [i8])>,
    renewal: LockRenewal,
    ranges_max: usize,
) -> Result<Acknowledgements, PartitionError> {
    let invalid = |message| (ErrorCode::INVALID_REQUEST, Some(message));
    let (mut ranges, mut next, mut has_overlap) = (Acknowledgements::new(), 0, false);
    for (first, last, types) in batches {
        if first < 0 || first > last || last == Offset::MAX || first < next - 1 {
            return Err(invalid("The offsets of acknowledgements must ascend."));
        }
        if types.len() != 1 && types.len() as u64 != last.abs_diff(first) + 1 {
            return Err(invalid("An acknowledgement needs one type, or one for each offset."));
        }
        (has_overlap, next) = (has_overlap || first < next, last + 1);
        for (offset, number) in (first..).zip(types) {
            let known = usize::try_from(*number).ok().and_then(|number| Acknowledgement::ALL.get(number));
            let acknowledgement = *known.ok_or(invalid("An acknowledgement has an unknown type."))?;
            if acknowledgement == Acknowledgement::Renew && renewal == LockRenewal::Unannounced {
                return Err(invalid("A request that renews locks must set IsRenewAck."));
            }
            let end = if types.len() == 1 { next } else { offset + 1 };
            match ranges.last_mut() {
                Some((previous, previous_type))
                    if (previous.end, *previous_type) == (offset, acknowledgement) =>
                {
                    previous.end = end
                }
                _ => ranges.push((offset..end, acknowledgement)),
            }
            if ranges.len() > ranges_max {
                return Err(invalid("The request acknowledges too many ranges. Acknowledge more often."));
            }
        }
    }
    if renewal == LockRenewal::Disabled
        && ranges.iter().any(|(_, acknowledgement)| *acknowledgement == Acknowledgement::Renew)
    {
        return Err((
            ErrorCode::INVALID_RECORD_STATE,
            Some("Renewing acquisition locks is not enabled for the group."),
        ));
    }
    match has_overlap {
        true => Err((ErrorCode::INVALID_RECORD_STATE, Some("An offset is acknowledged twice."))),
        false => Ok(ranges),
    }
}
