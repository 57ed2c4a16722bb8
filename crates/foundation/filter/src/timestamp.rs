//! Dates and timestamps in the form of RFC 3339. Their texts do not sort by time, because fractions and UTC offsets vary.

use chrono::{DateTime, FixedOffset};

/// An instant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Timestamp(DateTime<FixedOffset>);

const DATE_BYTES: usize = "2026-01-31".len();

impl Timestamp {
    /// Reads `2026-01-31`, optionally followed by `T` or a space and `23:59`, `:59`, `.5`, and `Z`, `+01:00`, `+0100` or `+01`. A missing
    /// time is midnight, and a missing offset is UTC.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok().filter(|text| text.as_bytes().get(4) == Some(&b'-'))?;
        let offset_at = text.get(DATE_BYTES..)?.find(['Z', 'z', '+', '-']);
        let (local, offset) = text.split_at(offset_at.map_or(text.len(), |at| DATE_BYTES + at));
        let time_suffix = match local.len() - DATE_BYTES {
            0 if offset.is_empty() => "T00:00:00",
            6 => ":00",
            // With seconds, and up to nine digits of their fraction.
            9..=19 => "",
            _ => return None,
        };
        let parsed = match offset.len() {
            1 | 6 if time_suffix.is_empty() => DateTime::parse_from_rfc3339(text),
            0 => DateTime::parse_from_rfc3339(&[local, time_suffix, "Z"].concat()),
            3 => DateTime::parse_from_rfc3339(&[local, time_suffix, offset, ":00"].concat()),
            5 => DateTime::parse_from_rfc3339(
                &[local, time_suffix, offset.get(..3)?, ":", offset.get(3..)?].concat(),
            ),
            _ => DateTime::parse_from_rfc3339(&[local, time_suffix, offset].concat()),
        };
        parsed.ok().map(Self)
    }
}

#[cfg(test)]
#[test]
fn timestamps_are_ordered_by_time() {
    let parse = |text: &str| Timestamp::parse(text.as_bytes());
    let ascending = [
        &["0000-01-01"][..],
        &["2024-02-29T23:00Z", "2024-03-01T00:00:00+01:00", "2024-03-01 04:30+0530"],
        &["2025-12-31T23:59:59Z"],
        &["2025-12-31T23:59:59.000000001"],
        &["2025-12-31T23:59:59.5Z", "2025-12-31 23:59:59.500"],
        &["2026-01-01", "2026-01-01T00:00:00Z", "2025-12-31T19:00:00-05"],
    ];
    let instants = ascending.map(|equal| {
        assert!(equal.iter().all(|text| parse(text) == parse(equal[0])), "{equal:?}");
        parse(equal[0]).unwrap()
    });
    assert!(instants.is_sorted_by(|earlier, later| earlier < later));
    for text in
        ["2026", "2026-02-29", "2026-00-01", "2026-01-31-7", "2026-01-31T24:00", "2026-01-31T10:00:00."]
    {
        assert_eq!(parse(text), None, "{text}");
    }
}
