//! The time of a batch, and its persisted form: one number, so that a batch without timestamps takes no more of an index.

/// The time that a batch is found by, and that its age counts from: in milliseconds since 1970, never negative.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchTime {
    /// The largest timestamp of its records.
    Timestamp(i64),
    /// When it was appended, by the broker's clock: its records have no timestamps.
    Appended(i64),
    /// Its records have no timestamps, and its segment is of an older format, which did not say when it was appended.
    Unknown,
}

impl BatchTime {
    /// The time of a batch with this largest timestamp in its head. As in Kafka, a negative one counts as none.
    pub fn of(max_timestamp: i64, appended_ms: i64) -> Self {
        match max_timestamp {
            0.. => Self::Timestamp(max_timestamp),
            // The persisted form has no room for the last millisecond.
            _ => Self::Appended(appended_ms.clamp(0, i64::MAX - 1)),
        }
    }

    /// The largest timestamp, by which records are found; -1 if there is none.
    pub fn max_timestamp(self) -> i64 {
        match self {
            Self::Timestamp(timestamp) => timestamp,
            Self::Appended(_) | Self::Unknown => -1,
        }
    }

    /// What the age of the batch counts from.
    pub fn age_from_ms(self) -> Option<i64> {
        match self {
            Self::Timestamp(time) | Self::Appended(time) => Some(time),
            Self::Unknown => None,
        }
    }

    /// The persisted form. Earlier formats have the largest timestamp here, and -1 where there is none.
    pub fn to_i64(self) -> i64 {
        match self {
            Self::Timestamp(timestamp) => timestamp,
            Self::Unknown => -1,
            Self::Appended(time) => -2 - time,
        }
    }

    /// Reads the persisted form: every number is one.
    pub fn from_i64(number: i64) -> Self {
        match number {
            0.. => Self::Timestamp(number),
            -1 => Self::Unknown,
            _ => Self::Appended(-2 - number),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip() {
        for number in [0, 1, i64::MAX, -1, -2, -3, i64::MIN] {
            assert_eq!(BatchTime::from_i64(number).to_i64(), number);
        }
        for time in [0, 1_790_000_000_000, i64::MAX] {
            for batch in [BatchTime::of(time, 5), BatchTime::of(-1, time)] {
                assert_eq!(BatchTime::from_i64(batch.to_i64()), batch);
            }
        }
    }

    #[test]
    fn a_batch_without_timestamps_has_the_time_of_its_append() {
        assert_eq!(BatchTime::of(0, 7), BatchTime::Timestamp(0));
        assert_eq!(BatchTime::of(-1, 7), BatchTime::Appended(7));
        assert_eq!(BatchTime::of(-5, -3), BatchTime::Appended(0));
    }
}
