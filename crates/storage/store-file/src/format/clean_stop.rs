//! The mark of a clean stop, version 1: magic number, version, the active file's first slot, its end and its number of gaps, CRC32C.

use klamm_model::Slot;

use super::{append_frame_checksum, begin_frame, validated_frame_body};

const VERSION: u8 = 1;
const MAGIC: u32 = 0x4b4c_4353; // "KLCS"

/// The durable part of the active file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CleanStop {
    pub(crate) first: Slot,
    /// The position after the last entry.
    pub(crate) end: u64,
    /// The number of invalid ranges before `end`, which earlier crashes have left.
    pub(crate) gaps: u64,
}

impl CleanStop {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut out = begin_frame(MAGIC, VERSION, 33);
        out.extend([self.first.0, self.end, self.gaps].into_iter().flat_map(u64::to_be_bytes));
        append_frame_checksum(&mut out);
        out
    }

    /// Returns None if the file is torn, or has a later version.
    pub(crate) fn decode(file: &[u8]) -> Option<Self> {
        let (&[first, end, gaps], _) = validated_frame_body(file, MAGIC, VERSION).ok()?.as_chunks() else {
            return None;
        };
        let [first, end, gaps] = [first, end, gaps].map(u64::from_be_bytes);
        Some(Self { first: Slot(first), end, gaps })
    }
}

#[test]
fn round_trip_and_torn_files() {
    let mark = CleanStop { first: Slot(7), end: 1 << 40, gaps: 2 };
    let file = mark.encode();
    assert_eq!(CleanStop::decode(&file), Some(mark));
    assert!((0..file.len()).all(|length| CleanStop::decode(&file[..length]).is_none()));
}
