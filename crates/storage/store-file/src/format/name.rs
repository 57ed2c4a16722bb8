//! File names in a journal's directory: `<first slot>.log` for journal files (sealed or not), `<first slot>-<generation>.seg` for
//! merged segments, and `<first slot>-<generation>-<number>.part` for their parts.

use klamm_model::Slot;
use klamm_store::SegmentId;

const SLOT_DIGITS: usize = 20;

/// A part of multipart segments. It is named after the segment that wrote it, and later generations may have it too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartId {
    pub(crate) first: Slot,
    pub(crate) generation: u32,
    pub(crate) number: u32,
}

impl PartId {
    pub(crate) fn file_name(self) -> String {
        format!("{:020}-{}-{}.part", self.first.0, self.generation, self.number)
    }

    /// Parses a file name; None for other files.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_suffix(".part")?.split('-');
        let first = Slot(fields.next()?.parse().ok()?);
        let id =
            Self { first, generation: fields.next()?.parse().ok()?, number: fields.next()?.parse().ok()? };
        (id.file_name() == name).then_some(id)
    }
}

/// A file in a journal's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileId {
    /// A journal file, or a merged segment.
    Segment(SegmentId),
    Part(PartId),
}

impl FileId {
    pub(crate) fn file_name(self) -> String {
        match self {
            Self::Segment(id) => file_name(id),
            Self::Part(id) => id.file_name(),
        }
    }

    pub(crate) fn is_journal_file(self) -> bool {
        matches!(self, Self::Segment(SegmentId { generation: 0, .. }))
    }
}

/// Returns the file name of a segment. A journal file has the same name before and after it is sealed.
pub(crate) fn file_name(id: SegmentId) -> String {
    match id.generation {
        0 => format!("{:020}.log", id.first.0),
        generation => format!("{:020}-{generation}.seg", id.first.0),
    }
}

/// Parses a file name into a segment id; None for other files.
pub(crate) fn segment_id(name: &str) -> Option<SegmentId> {
    let (first, rest) = name.split_at_checked(SLOT_DIGITS)?;
    let generation = match rest {
        ".log" => 0,
        _ => rest.strip_prefix('-')?.strip_suffix(".seg")?.parse().ok()?,
    };
    let id = SegmentId { first: Slot(first.parse().ok()?), generation };
    // Accept only the canonical spelling, which `file_name` produces.
    (file_name(id) == name).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_other_names_are_rejected() {
        for (first, generation) in [(0, 0), (7, 1), (u64::MAX, u32::MAX)] {
            let id = SegmentId { first: Slot(first), generation };
            assert_eq!(segment_id(&file_name(id)), Some(id));
        }
        let zeros = "0".repeat(20);
        let bad = ["-0.seg", "-01.seg", "-1.log", "-.seg", "-4294967296.seg", ".seg", "", "x.log"];
        for name in bad.map(|rest| format!("{zeros}{rest}")) {
            assert_eq!(segment_id(&name), None, "{name}");
        }
        assert_eq!(segment_id("0000000000000000000.log"), None);
        assert_eq!(segment_id("+0000000000000000001.log"), None);
    }
}
