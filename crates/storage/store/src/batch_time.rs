//! The time of a record batch. It is persisted as a single number, so a batch without timestamps needs no extra space in an index.

/// The time of a batch for timestamp lookups and retention, in milliseconds since the Unix epoch. Never negative.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchTime {
    /// The largest timestamp of the batch's records.
    Timestamp(i64),
    /// The broker's time at the append. Used if the batch's records have no timestamps.
    Appended(i64),
    /// The batch's records have no timestamps, and its segment has an older format that does not record the append time.
    Unknown,
}

impl BatchTime {
    /// Returns the time of a batch with `max_timestamp` in its header. As in Kafka, a negative timestamp means that there is none.
    pub fn of(max_timestamp: i64, appended_ms: i64) -> Self {
        match max_timestamp {
            0.. => Self::Timestamp(max_timestamp),
            // The persisted form can't represent an append time of `i64::MAX`.
            _ => Self::Appended(appended_ms.clamp(0, i64::MAX - 1)),
        }
    }

    /// Returns the largest record timestamp, for lookups by timestamp, or -1 if there is none.
    pub fn max_timestamp(self) -> i64 {
        match self {
            Self::Timestamp(timestamp) => timestamp,
            Self::Appended(_) | Self::Unknown => -1,
        }
    }

    /// Returns the time from which retention measures the batch's age, if it is known.
    pub fn age_from_ms(self) -> Option<i64> {
        match self {
            Self::Timestamp(time) | Self::Appended(time) => Some(time),
            Self::Unknown => None,
        }
    }

    /// Returns the persisted form. Earlier formats store the largest timestamp in the same field, or -1 if there is none.
    pub fn to_i64(self) -> i64 {
        match self {
            Self::Timestamp(timestamp) => timestamp,
            Self::Unknown => -1,
            Self::Appended(time) => -2 - time,
        }
    }

    /// Decodes the persisted form. Every number is valid.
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
