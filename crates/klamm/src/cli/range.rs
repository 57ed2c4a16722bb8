//! The flags that select a range of records, for `consume`, `topic copy` and `topic redrive`.

use std::str::FromStr;

use clap::Args;
use klamm_copy::{Moment, RecordRange, Start};
use klamm_node::config::Kind;

use super::{CliError, InvalidValue, datetime, units};

/// As milliseconds, these numbers are in the first months of 1970. As seconds, they are the years 2001 to 2286.
const PROBABLY_SECONDS: std::ops::Range<i64> = 1_000_000_000..10_000_000_000;

/// The position at which reading starts (`-o`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartPosition {
    /// The group's committed offset.
    Stored,
    /// A position in the log.
    In(Start),
}

impl FromStr for StartPosition {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "beginning" | "earliest" => return Ok(Self::In(Start::Beginning)),
            "end" | "latest" => return Ok(Self::In(Start::End)),
            "stored" => return Ok(Self::Stored),
            "json" => return Err(InvalidValue::JsonAsStartOffset),
            _ => {}
        }
        if let Some(time) = text.strip_prefix("s@") {
            let millis = time.parse().ok().or_else(|| datetime::parse(time));
            let millis = millis.filter(|millis| *millis >= 0);
            return millis.map(|millis| Self::In(Start::Time(millis))).ok_or(InvalidValue::StartTime);
        }
        match text.parse::<i64>() {
            Ok(i64::MIN) | Err(_) => Err(InvalidValue::StartOffset),
            Ok(back) if text.starts_with('-') => Ok(Self::In(Start::Last(back.unsigned_abs()))),
            Ok(offset) => Ok(Self::In(Start::Offset(offset))),
        }
    }
}

impl StartPosition {
    /// Fails for a timestamp that looks like seconds.
    pub(super) fn reject_seconds(self) -> Result<(), CliError> {
        match self {
            Self::In(Start::Time(ms)) if PROBABLY_SECONDS.contains(&ms) => Err(CliError::failed(format!(
                "s@{ms} is in milliseconds, and so in 1970; for seconds, write s@{ms}000, or else the time as a date"
            ))),
            _ => Ok(()),
        }
    }
}

/// The bounds of a range, besides its partition and its first offset.
#[derive(Debug, Clone, Args)]
pub(crate) struct BoundsArgs {
    /// Only records before this offset, in each partition
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    until_offset: Option<i64>,
    /// Only records with this timestamp or a later one: an age such as 2h, or a time such as 2026-11-21T10:00 (UTC unless it has a zone)
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    since: Option<Moment>,
    /// Only records with an earlier timestamp than this
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    until: Option<Moment>,
}

fn parse_moment(text: &str) -> Result<Moment, InvalidValue> {
    let moment = match text.trim().parse::<i64>() {
        Ok(ms) => (ms >= PROBABLY_SECONDS.end).then_some(Moment::At(ms)),
        Err(_) => {
            let age = units::number(Kind::Millis { min: 0, max: i64::MAX }, text)
                .map(|ms| Moment::Ago(ms.cast_signed()));
            age.or_else(|| datetime::parse(text).map(Moment::At))
        }
    };
    moment.ok_or(InvalidValue::Moment)
}

impl BoundsArgs {
    pub(super) fn has_end(&self) -> bool {
        self.until_offset.is_some() || self.until.is_some()
    }

    pub(super) fn range(
        &self,
        partition: Option<i32>,
        start: Option<StartPosition>,
    ) -> Result<RecordRange, CliError> {
        let start = match start {
            Some(StartPosition::Stored) => {
                return Err(CliError::failed("-o stored needs a group: klamm consume --group NAME"));
            }
            Some(StartPosition::In(start)) => start,
            None => Start::Beginning,
        };
        Ok(RecordRange {
            partition,
            start,
            until_offset: self.until_offset,
            since: self.since,
            until: self.until,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_start_positions() {
        let check = |text: &str, expected: Option<Start>| {
            assert_eq!(text.parse().ok(), expected.map(StartPosition::In), "{text}");
        };
        assert_eq!("stored".parse(), Ok(StartPosition::Stored));
        check("beginning", Some(Start::Beginning));
        check("latest", Some(Start::End));
        check("0", Some(Start::Offset(0)));
        check("-0", Some(Start::Last(0)));
        check("-12", Some(Start::Last(12)));
        check("s@5", Some(Start::Time(5)));
        check("s@1970-01-01T00:00:01", Some(Start::Time(1000)));
        for bad in ["", "x", "-", "1.5", "s@", "s@-1", "-9223372036854775808"] {
            check(bad, None);
        }
    }

    #[test]
    fn parses_ages_and_times_but_no_seconds() {
        assert_eq!(parse_moment("2h"), Ok(Moment::Ago(7_200_000)));
        assert_eq!(parse_moment("1970-01-02"), Ok(Moment::At(86_400_000)));
        assert_eq!(parse_moment("1790000000000"), Ok(Moment::At(1_790_000_000_000)));
        for bad in ["", "2", "1790000000", "-2h", "yesterday"] {
            assert_eq!(parse_moment(bad), Err(InvalidValue::Moment), "{bad}");
        }
    }
}
