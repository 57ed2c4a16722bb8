//! Reads and checks the acknowledgements of a partition, which ShareFetch and ShareAcknowledge carry in the same form.

use std::ops::Range;

use klamm_group::Acknowledgement;
use klamm_model::Offset;
use klamm_protocol::ErrorCode;

/// How many ranges a request may acknowledge in all its partitions. A type takes one byte on the wire, and its range 24 in memory.
pub(crate) const RANGES_MAX: usize = 250_000;

/// Ascending ranges, and what the member says of each.
pub(crate) type Acknowledgements = Vec<(Range<Offset>, Acknowledgement)>;

/// An error, and what a person needs to know beside it.
pub(crate) type Refusal = (ErrorCode, Option<&'static str>);

/// Whether a request may renew locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Renewal {
    Allowed,
    /// The request does not say that it renews.
    Unannounced,
    /// `share.renew.acknowledge.enable` is off.
    Disabled,
}

/// Each batch is its first and last offset, and one type for all or one for each. Neighbours of the same type become one range.
pub(crate) fn read<'a>(
    batches: impl Iterator<Item = (Offset, Offset, &'a [i8])>,
    renewal: Renewal,
    ranges_max: usize,
) -> Result<Acknowledgements, Refusal> {
    let invalid = |why| (ErrorCode::INVALID_REQUEST, Some(why));
    let (mut all, mut next, mut touches) = (Acknowledgements::new(), 0, false);
    for (first, last, types) in batches {
        if first < 0 || first > last || last == Offset::MAX || first < next - 1 {
            return Err(invalid("The offsets of acknowledgements must ascend."));
        }
        if types.len() != 1 && types.len() as u64 != last.abs_diff(first) + 1 {
            return Err(invalid("An acknowledgement needs one type, or one for each offset."));
        }
        (touches, next) = (touches || first < next, last + 1);
        for (offset, number) in (first..).zip(types) {
            let known = usize::try_from(*number).ok().and_then(|number| Acknowledgement::ALL.get(number));
            let said = *known.ok_or(invalid("An acknowledgement has an unknown type."))?;
            if said == Acknowledgement::Renew && renewal == Renewal::Unannounced {
                return Err(invalid("A request that renews locks must set IsRenewAck."));
            }
            let end = if types.len() == 1 { next } else { offset + 1 };
            match all.last_mut() {
                Some((before, same)) if (before.end, *same) == (offset, said) => before.end = end,
                _ => all.push((offset..end, said)),
            }
            if all.len() > ranges_max {
                return Err(invalid("The request acknowledges too many ranges. Acknowledge more often."));
            }
        }
    }
    if renewal == Renewal::Disabled && all.iter().any(|(_, said)| *said == Acknowledgement::Renew) {
        return Err((
            ErrorCode::INVALID_RECORD_STATE,
            Some("Renewing acquisition locks is not enabled for the group."),
        ));
    }
    match touches {
        true => Err((ErrorCode::INVALID_RECORD_STATE, Some("An offset is acknowledged twice."))),
        false => Ok(all),
    }
}
