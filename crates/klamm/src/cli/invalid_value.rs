//! The errors of the value parsers of command-line arguments. clap prints them after the argument's name and value.

/// The value of an argument can't be parsed. Each message describes the expected form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidValue {
    #[error("expected KEY=VALUE, such as num.partitions=6")]
    Assignment,
    #[error("expected a whole number, with one of the units ms, s, min, h and d or none, such as {key}=7d")]
    ConfigDuration { key: String },
    #[error(
        "expected a whole number, with one of the units KiB, MiB, GiB, TiB, kB, MB, GB and TB or none, such as {key}=1GiB"
    )]
    ConfigSize { key: String },
    #[error("expected a number of partitions after the name, such as {topic}:3")]
    PartitionCount { topic: String },
    #[error("expected classic, consumer, share or streams")]
    GroupType,

    #[error("expected bytes per second, such as 500kB/s or 10MB/s")]
    Rate,
    #[error("expected a whole number with one of the units ms, s, min, h and d, such as 30s; at most 30d")]
    Duration,

    #[error("expected none, gzip, snappy, lz4 or zstd")]
    Codec,
    #[error("expected at least one character, such as ';' or '\\t'")]
    EmptyDelimiter,
    #[error("expected one ASCII character other than a quote, such as ';' or '\\t'")]
    Separator,
    #[error("expected binary, or a name such as utf-8, utf-16le, windows-1252 or shift_jis")]
    Encoding,
    #[error("expected beginning, end, stored, an offset, -N for the last N, or s@TIME")]
    StartOffset,
    #[error("-o sets the start offset; --json writes records as JSON")]
    JsonAsStartOffset,
    #[error("expected s@ and milliseconds since 1970, or a time such as s@2026-11-21T10:00")]
    StartTime,
    #[error(
        "expected an age such as 30min, 2h or 7d, a time such as 2026-11-21T10:00, or milliseconds (not seconds) since 1970"
    )]
    Moment,
    #[error("expected PARTITION:OFFSET, such as 0:17")]
    Letter,

    #[error("expected NAME=SUBJECT:VERSION, such as shop.Address=address:1")]
    SchemaReference,
    #[error("expected a number or a GUID")]
    SchemaId,

    #[error("expected a whole number with one of the units ms, s, min, h and d, such as 30d")]
    BackupAge,
    #[error("expected the name of a topic, or NAME=NEW")]
    RestoreTopic,
    #[error("expected a time such as 2026-11-21T10:00 or 2026-11-21T10:00:30.250+02:00")]
    RestoreTime,

    #[error("expected a topic's name, in which * stands for any characters; it is no regular expression")]
    TopicPattern,
    #[error("expected bytes per second, such as 50MiB or 10MB/s; at least 1KiB")]
    MirrorThrottle,
    #[error("expected a duration from 100ms to 1h, such as 5s")]
    MirrorSyncInterval,

    #[error("expected a time from 1s to 1d, such as 30s")]
    LoadDuration,
    #[error("expected bytes up to 500000")]
    RecordSize,
}
