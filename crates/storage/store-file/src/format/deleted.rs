//! The file of deleted slot ranges, version 1: magic number, version, the start and the end of each range, CRC32C.

use std::ops::Range;

use klamm_model::Slot;

use super::{append_frame_checksum, begin_frame, validated_frame_body};

const VERSION: u8 = 1;
const MAGIC: u32 = 0x4b4c_444c; // "KLDL"

pub(crate) fn encode(ranges: &[Range<Slot>]) -> Vec<u8> {
    let mut out = begin_frame(MAGIC, VERSION, ranges.len() * 16 + 9);
    out.extend(
        ranges.iter().flat_map(|range| [range.start, range.end]).flat_map(|slot| slot.0.to_be_bytes()),
    );
    append_frame_checksum(&mut out);
    out
}

/// Returns None if the file is torn, or has a later version.
pub(crate) fn decode(file: &[u8]) -> Option<Vec<Range<Slot>>> {
    let (slots, _) = validated_frame_body(file, MAGIC, VERSION).ok()?.as_chunks();
    let slot = |bytes: &[u8; 8]| Slot(u64::from_be_bytes(*bytes));
    Some(slots.as_chunks().0.iter().map(|[start, end]| slot(start)..slot(end)).collect())
}

#[test]
fn round_trip_and_torn_files() {
    let ranges = vec![Slot(0)..Slot(7), Slot(9)..Slot(1 << 40)];
    let file = encode(&ranges);
    assert_eq!(decode(&file), Some(ranges));
    assert!((0..file.len()).all(|length| decode(&file[..length]).is_none()));
}
