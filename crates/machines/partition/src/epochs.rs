//! A partition's leader epoch cache (KIP-101, KIP-279): the first offset of each epoch. Invariant: the list is sorted by both epoch and
//! offset.

use klamm_model::{Epoch, Offset};

/// A leader epoch and its first offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochStart {
    /// The leader epoch.
    pub epoch: Epoch,
    /// The first offset that was written in this epoch.
    pub start_offset: Offset,
}

/// Removes the epochs that ended before `log_start`, and advances the start of the first remaining epoch to `log_start`.
pub fn trim(epochs: &mut Vec<EpochStart>, log_start: Offset) {
    let after = epochs.partition_point(|epoch| epoch.start_offset <= log_start);
    epochs.drain(..after.saturating_sub(1));
    if let Some(first) = epochs.first_mut() {
        first.start_offset = first.start_offset.max(log_start);
    }
}

/// Records that a batch of leader epoch `epoch` starts at `offset`. The list grows only if the epoch is new.
pub fn record_batch(epochs: &mut Vec<EpochStart>, epoch: Epoch, offset: Offset) {
    match epochs.last() {
        Some(last) if last.epoch == epoch => {}
        Some(last) => {
            assert!(last.epoch < epoch && last.start_offset <= offset, "leader epochs rise with offsets");
            epochs.push(EpochStart { epoch, start_offset: offset });
        }
        None => epochs.push(EpochStart { epoch, start_offset: offset }),
    }
}

/// Looks up the end offset of leader epoch `requested` by Kafka's rules, for a leader in epoch `current` whose log ends at `end`. Returns
/// the latest epoch up to `requested` that has records, and the offset after its last record. Returns None if `requested` is above
/// `current`.
pub fn end_offset_for(
    epochs: &[EpochStart],
    requested: Epoch,
    current: Epoch,
    end: Offset,
) -> Option<(Epoch, Offset)> {
    if requested == current {
        return Some((requested, end));
    }
    if requested > current {
        return None;
    }
    let after = epochs.partition_point(|epoch| epoch.epoch <= requested);
    // A leader's epoch starts at the log end offset at the time of the takeover, even if the leader has not written yet.
    let next = epochs.get(after).map_or(end, |epoch| epoch.start_offset);
    let floor = after.checked_sub(1).map_or(requested, |at| epochs[at].epoch);
    Some((floor, next))
}
