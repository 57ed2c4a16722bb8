//! The start position of `klamm consume` (`-o`).

use std::{collections::BTreeMap, str::FromStr};

use klamm_client::{At, Client, Isolation, TopicPartition};

use crate::cli::{CliError, InvalidValue, datetime};

/// The position at which consuming starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartPosition {
    /// The earliest available record.
    Beginning,
    /// The end of the log, so that only new records are read.
    End,
    /// The group's committed offset.
    Stored,
    /// An absolute offset.
    Offset(i64),
    /// This many records before the end of each partition.
    Back(i64),
    /// The first record at or after this timestamp, in milliseconds.
    Time(i64),
}

impl FromStr for StartPosition {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "beginning" | "earliest" => return Ok(Self::Beginning),
            "end" | "latest" => return Ok(Self::End),
            "stored" => return Ok(Self::Stored),
            "json" => return Err(InvalidValue::JsonAsStartOffset),
            _ => {}
        }
        if let Some(time) = text.strip_prefix("s@") {
            let millis = time.parse().ok().or_else(|| datetime::parse(time));
            let millis = millis.filter(|millis| *millis >= 0);
            return millis.map(Self::Time).ok_or(InvalidValue::StartTime);
        }
        match text.parse::<i64>().map_err(|_| InvalidValue::StartOffset)? {
            back if text.starts_with('-') => {
                back.checked_neg().map(Self::Back).ok_or(InvalidValue::StartOffset)
            }
            offset => Ok(Self::Offset(offset)),
        }
    }
}

impl StartPosition {
    /// Resolves the position to an offset for each partition.
    pub(super) async fn positions(
        self,
        client: &Client,
        partitions: &[TopicPartition],
        isolation: Isolation,
    ) -> Result<BTreeMap<TopicPartition, i64>, CliError> {
        let committed = isolation == Isolation::ReadCommitted;
        let at = match self {
            Self::Beginning => At::Earliest,
            Self::End => At::Latest,
            Self::Time(ms) => At::Time(ms),
            Self::Stored => return Err(CliError::failed("-o stored needs a group: --group NAME")),
            Self::Back(count) => {
                return Ok(client
                    .offsets_of_last(partitions, count.unsigned_abs(), isolation, usize::MAX)
                    .await?);
            }
            Self::Offset(offset) => return positions_at_offset(client, partitions, offset).await,
        };
        Ok(client.offsets(partitions, at, committed).await?)
    }
}

async fn positions_at_offset(
    client: &Client,
    partitions: &[TopicPartition],
    offset: i64,
) -> Result<BTreeMap<TopicPartition, i64>, CliError> {
    let begins = client.offsets(partitions, At::Earliest, false).await?;
    let ends = client.offsets(partitions, At::Latest, false).await?;
    for (of, begin) in &begins {
        let end = ends[of];
        if !(*begin..=end).contains(&offset) {
            return Err(CliError::failed(format!(
                "offset {offset} is outside {of}, which goes from {begin} to {end}; -p PARTITION reads one partition"
            )));
        }
    }
    Ok(partitions.iter().map(|of| (of.clone(), offset)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_start_positions() {
        let check =
            |text: &str, expected: Option<StartPosition>| assert_eq!(text.parse().ok(), expected, "{text}");
        check("beginning", Some(StartPosition::Beginning));
        check("latest", Some(StartPosition::End));
        check("stored", Some(StartPosition::Stored));
        check("0", Some(StartPosition::Offset(0)));
        check("-0", Some(StartPosition::Back(0)));
        check("-12", Some(StartPosition::Back(12)));
        check("s@5", Some(StartPosition::Time(5)));
        check("s@1970-01-01T00:00:01", Some(StartPosition::Time(1000)));
        for bad in ["", "x", "-", "1.5", "s@", "s@-1", "-9223372036854775808"] {
            check(bad, None);
        }
    }
}
