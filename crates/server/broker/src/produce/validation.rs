//! Checks a batch against its topic's configuration before it is appended, and converts it where necessary. This is
//! Kafka's `LogValidator`.
//!
//! All records are validated, those of a compressed batch as a stream. A batch is decompressed into memory only to change
//! its codec, to check its schemas, or to report bad records one by one.
//! With `klamm.validate.compressed=false`, the header of a compressed
//! batch is trusted, unless its timestamps are out of bounds or implausible, or the topic's configuration depends on
//! the records (a different `compression.type`, `cleanup.policy=compact`, `message.timestamp.before.max.ms`,
//! `max.decompressed.message.bytes`, `klamm.*.schema.validation`).

use bytes::Bytes;
use klamm_env::busy;
use klamm_protocol::ErrorCode;
use klamm_records::{
    BatchError, BatchHeader, Codec, Compression, DecompressCap, HEAD_BYTES, Limits, NO_TIMESTAMP,
    PatchedHead, RecordIter, RecordsInfo, TimestampType, ValidBatch, recompress, single, validate, walk,
    walk_with,
};

use crate::{
    LogConfig, SchemaValidation,
    produce::{
        inflate_budget::{InflateBudget, SerialLane},
        refusal::Refused,
        schemas::{RegistryView, SchemaCheck},
    },
};

/// The bad records of a batch that are reported one by one. Kafka reports all.
const RECORD_ERRORS_MAX: usize = 1000;
/// Bad records in the text for a person, as in Kafka.
const RECORDS_IN_TEXT: usize = 3;

/// Validates batches for one partition.
pub(crate) struct LogValidator<'a> {
    pub(crate) log: &'a LogConfig,
    pub(crate) topic: &'a str,
    pub(crate) index: i32,
    pub(crate) now_ms: i64,
    /// Set if the topic validates schemas.
    pub(crate) registry: Option<RegistryView<'a>>,
    pub(crate) serial_lane: &'a SerialLane,
}

impl LogValidator<'_> {
    /// Returns the batch to append. A converted batch is charged to the budget.
    pub(crate) fn validate(
        &self,
        records: &Bytes,
        budget: &mut InflateBudget,
    ) -> Result<ValidBatch, Refused> {
        let batch = self.check(records, budget)?;
        if batch.bytes().as_ptr() != records.as_ptr() {
            budget.hold(batch.bytes().len());
        }
        Ok(batch)
    }

    fn check(&self, records: &Bytes, budget: &mut InflateBudget) -> Result<ValidBatch, Refused> {
        let batch = validate(single(records)?, &Limits::client(self.log.message_bytes_max))?;
        let to = self.log.compression.unwrap_or(batch.codec());
        if self.registry.is_some() {
            let is_light = to == batch.codec() && !self.log.validates(SchemaValidation::Payload);
            return match is_light.then(|| budget.decompress_inline(to, &batch.payload())).flatten() {
                Some(plain) => self.check_plain(batch, &plain, to, budget),
                None => busy(|| self.decompress_and_check(batch, to, budget)),
            };
        }
        if (batch.codec(), to) == (Codec::None, Codec::None) {
            return self.decompress_and_check(batch, to, budget);
        }
        if to == batch.codec() {
            let must_validate = self.log.validate_compressed
                || self.log.cleanup_compact
                || self.checks_early_times()
                || self.log.record_bytes_max.is_some();
            if !must_validate && self.has_plausible_timestamps(&batch) {
                return Ok(batch);
            }
            let info = budget.streaming.scan(&batch, self.serial_lane)?;
            self.check_record_sizes(&batch, &info)?;
            // Compaction decompresses batches into memory.
            let bytes = batch.bytes().len() - HEAD_BYTES;
            let bytes_max = DecompressCap::default().limit_bytes(bytes);
            if self.log.cleanup_compact && info.bytes > bytes_max {
                return Err(BatchError::Inflated { codec: to, bytes, bytes_max }.into());
            }
            if !self.may_be_bad(&info) {
                return self.correct_max_timestamp(batch, &info);
            }
        }
        busy(|| self.decompress_and_check(batch, to, budget))
    }

    fn decompress_and_check(
        &self,
        batch: ValidBatch,
        to: Codec,
        budget: &mut InflateBudget,
    ) -> Result<ValidBatch, Refused> {
        let plain = budget.decompress(batch.codec(), &batch.payload())?;
        self.check_plain(batch, &plain, to, budget)
    }

    fn check_plain(
        &self,
        batch: ValidBatch,
        plain: &Bytes,
        to: Codec,
        budget: &mut InflateBudget,
    ) -> Result<ValidBatch, Refused> {
        let mut schemas = self.registry.map(|view| SchemaCheck::new(view, self.topic, self.log));
        let info = match &mut schemas {
            Some(schemas) => walk_with(batch.header(), plain, |record| schemas.add(record))?,
            None => walk(batch.header(), plain)?,
        };
        self.check_record_sizes(&batch, &info)?;
        if self.may_be_bad(&info) {
            self.check_each_record(batch.header(), plain, budget)?;
        }
        schemas.map_or(Ok(()), |schemas| schemas.finish(budget))?;
        let limits = Limits::client(self.log.message_bytes_max);
        let batch = recompress(&batch, plain, self.compression(to)?, &limits)?;
        self.correct_max_timestamp(batch, &info)
    }

    /// As in Kafka, the limit is for compressed batches only: `max.message.bytes` bounds the records of the others.
    fn check_record_sizes(&self, batch: &ValidBatch, info: &RecordsInfo) -> Result<(), Refused> {
        match self.log.record_bytes_max {
            Some(bytes_max) if batch.codec() != Codec::None && info.record_bytes_max > bytes_max => {
                let why = format!(
                    "a record has {} bytes after decompression, and max.decompressed.message.bytes allows {bytes_max}",
                    info.record_bytes_max
                );
                Err(Refused::new(ErrorCode::INVALID_RECORD, why))
            }
            _ => Ok(()),
        }
    }

    fn correct_max_timestamp(&self, batch: ValidBatch, info: &RecordsInfo) -> Result<ValidBatch, Refused> {
        // The append time takes the place of a producer's; else the head tells what is true.
        let is_true = info.max_timestamp == batch.header().max_timestamp;
        if is_true || self.log.timestamp_type == TimestampType::LogAppendTime {
            return Ok(batch);
        }
        let limits = Limits::client(self.log.message_bytes_max);
        let (head, rest) = PatchedHead::split(&batch);
        Ok(validate(single(&head.with_max_timestamp(info.max_timestamp).join(&rest))?, &limits)?)
    }

    fn compression(&self, to: Codec) -> Result<Compression, BatchError> {
        match to {
            Codec::None | Codec::Snappy => Ok(Compression::of(to)),
            Codec::Gzip => Compression::with_level(to, self.log.gzip_level),
            Codec::Lz4 => Compression::with_level(to, self.log.lz4_level),
            Codec::Zstd => Compression::with_level(to, self.log.zstd_level),
        }
    }

    fn checks_time(&self) -> bool {
        self.log.timestamp_type == TimestampType::CreateTime
    }

    fn checks_early_times(&self) -> bool {
        self.checks_time() && self.log.timestamp_before_max_ms < i64::MAX
    }

    /// Whether the header's timestamps are plausible and within the topic's bounds.
    fn has_plausible_timestamps(&self, batch: &ValidBatch) -> bool {
        let BatchHeader { base_timestamp, max_timestamp, .. } = *batch.header();
        let is_bad = |time| self.is_out_of_bounds(time);
        !self.checks_time()
            || (batch.max_timestamp_is_plausible() && !is_bad(base_timestamp) && !is_bad(max_timestamp))
    }

    /// The difference wraps, as in Kafka: a time of very long ago counts as one in the future.
    fn is_out_of_bounds(&self, timestamp: i64) -> bool {
        let age = self.now_ms.wrapping_sub(timestamp);
        timestamp != NO_TIMESTAMP
            && (age > self.log.timestamp_before_max_ms
                || age.wrapping_neg() > self.log.timestamp_after_max_ms)
    }

    fn may_be_bad(&self, info: &RecordsInfo) -> bool {
        let times = [info.min_timestamp, info.max_timestamp];
        // The earliest hides the others if it is no time, or if it may count as one in the future.
        let hidden = match info.min_timestamp {
            NO_TIMESTAMP => self.checks_early_times(),
            earliest => earliest < NO_TIMESTAMP,
        };
        let late_or_early = times.into_iter().any(|time| self.is_out_of_bounds(time));
        (self.log.cleanup_compact && info.has_keyless) || (self.checks_time() && (hidden || late_or_early))
    }

    /// Checks each record's key and timestamp, and refuses the batch if any is bad.
    fn check_each_record(
        &self,
        header: &BatchHeader,
        plain: &Bytes,
        budget: &mut InflateBudget,
    ) -> Result<(), Refused> {
        let (mut records, mut first, mut count, mut bad_time) = (Vec::new(), Vec::new(), 0usize, false);
        for (index, record) in (0..).zip(RecordIter::new(plain, header.record_count)) {
            let record = record?;
            let timestamp = record.timestamp(header);
            let why = if self.log.cleanup_compact && record.key.is_none() {
                let (topic, partition) = (self.topic, self.index);
                format!(
                    "Compacted topic cannot accept message without key in topic partition {topic}-{partition}"
                )
            } else if self.checks_time() && self.is_out_of_bounds(timestamp) {
                bad_time = true;
                let (least, most) = (
                    self.now_ms.saturating_sub(self.log.timestamp_before_max_ms),
                    self.now_ms.saturating_add(self.log.timestamp_after_max_ms),
                );
                format!(
                    "Timestamp {timestamp} of message with offset {} is out of range. The timestamp should be within \
                     [{least}, {most}]",
                    record.offset(header)
                )
            } else {
                continue;
            };
            count += 1;
            if first.len() < RECORDS_IN_TEXT {
                first.push(format!("RecordError(batchIndex={index}, message='{why}')"));
            }
            if records.len() < RECORD_ERRORS_MAX && budget.reports() {
                records.push((index, why));
            }
        }
        if count == 0 {
            return Ok(());
        }
        let (code, why) = if bad_time {
            let why = "One or more records have been rejected due to invalid timestamp".to_owned();
            (ErrorCode::INVALID_TIMESTAMP, why)
        } else {
            let why = format!(
                "One or more records have been rejected due to {count} record errors in total, and only showing the first \
                 three errors at most: [{}]",
                first.join(", ")
            );
            (ErrorCode::INVALID_RECORD, why)
        };
        Err(Refused { records, ..Refused::new(code, why) })
    }
}

#[cfg(test)]
mod tests {
    use klamm_records::BatchBuilder;

    use super::*;
    use crate::produce::inflate_budget::ExtraMemory;

    const NOW_MS: i64 = 1_000_000_000;

    fn built(codec: Codec, records: &[(i64, Option<&str>)]) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::of(codec));
        for (timestamp, key) in records {
            builder.push(*timestamp, key.map(str::as_bytes), Some(b"value"), &[]);
        }
        builder.build().unwrap()
    }

    fn validator<'a>(log: &'a LogConfig, serial_lane: &'a SerialLane) -> LogValidator<'a> {
        LogValidator { log, topic: "t", index: 7, now_ms: NOW_MS, registry: None, serial_lane }
    }

    fn admit(log: &LogConfig, batch: &Bytes) -> Result<ValidBatch, Refused> {
        let mut budget = ExtraMemory::default().budget(100 << 20);
        validator(log, &SerialLane::default()).validate(batch, &mut budget)
    }

    #[test]
    fn nothing_is_copied_without_need() {
        let log = LogConfig::default();
        for codec in Codec::ALL {
            let batch = built(codec, &[(NOW_MS, None), (-1, None), (3, Some("k"))]);
            let same = LogConfig { compression: Some(codec), timestamp_before_max_ms: NOW_MS, ..log.clone() };
            for log in [&log, &same] {
                assert_eq!(admit(log, &batch).unwrap().bytes().as_ptr(), batch.as_ptr(), "{codec}");
            }
        }
    }

    #[test]
    fn compressed_batches_are_validated_unless_the_topic_opts_out() {
        let broken = |codec| {
            let good =
                validate(single(&built(codec, &[(1, Some("k"))])).unwrap(), &Limits::broker()).unwrap();
            let (head, mut rest) = PatchedHead::split(&good);
            rest = [&rest[..], b"more"].concat().into();
            let mut head = head.header();
            head.batch_length += 4;
            let mut bytes = [&head.encode()[..], &rest].concat();
            let crc = klamm_records::crc32c(&bytes[klamm_records::field::ATTRIBUTES..]);
            bytes[klamm_records::field::CRC..][..4].copy_from_slice(&crc.to_be_bytes());
            Bytes::from(bytes)
        };
        for codec in Codec::ALL {
            assert_eq!(
                admit(&LogConfig::default(), &broken(codec)).unwrap_err().code,
                ErrorCode::INVALID_RECORD
            );
        }
        let log = LogConfig { validate_compressed: false, ..LogConfig::default() };
        let compact = LogConfig { cleanup_compact: true, ..log.clone() };
        assert!(admit(&log, &broken(Codec::Snappy)).is_ok());
        assert_eq!(admit(&compact, &broken(Codec::Snappy)).unwrap_err().code, ErrorCode::INVALID_RECORD);
        assert_eq!(admit(&log, &broken(Codec::None)).unwrap_err().code, ErrorCode::INVALID_RECORD);
    }

    /// Kafka 4.4 draws the line at the same sizes: a value of 993 bytes makes a record of 1000.
    #[test]
    fn each_record_of_a_compressed_batch_is_limited() {
        let limited = LogConfig { record_bytes_max: Some(1000), ..LogConfig::default() };
        let trusting = LogConfig { validate_compressed: false, ..limited.clone() };
        let converting = LogConfig { compression: Some(Codec::Gzip), ..limited.clone() };
        for log in [&limited, &trusting, &converting] {
            for codec in Codec::ALL {
                let refusal = |sizes: &[usize]| {
                    let mut builder = BatchBuilder::new(Compression::of(codec));
                    sizes.iter().for_each(|bytes| builder.push(1, None, Some(&vec![0; *bytes]), &[]));
                    admit(log, &builder.build().unwrap()).err().map(|refused| refused.code)
                };
                let too_large = (codec != Codec::None).then_some(ErrorCode::INVALID_RECORD);
                assert_eq!(refusal(&[993, 993, 993]), None, "{codec}");
                assert_eq!(refusal(&[994]), too_large, "{codec}");
                assert_eq!(refusal(&[5, 500_000, 5]), too_large, "{codec}: a record that spans chunks");
            }
        }
    }

    #[test]
    fn very_many_bad_records_are_told_in_part() {
        let log = LogConfig { cleanup_compact: true, ..LogConfig::default() };
        let refused = admit(&log, &built(Codec::Gzip, &[(1, None); 5000])).unwrap_err();
        assert_eq!((refused.code, refused.records.len()), (ErrorCode::INVALID_RECORD, RECORD_ERRORS_MAX));
        assert!(refused.why.contains("due to 5000 record errors"), "{}", refused.why);
        // Those of a request together, too.
        let mut budget = ExtraMemory::default().budget(100 << 20);
        let serial_lane = SerialLane::default();
        let validator = validator(&log, &serial_lane);
        let batch = built(Codec::Gzip, &[(1, None); 5000]);
        let told = (0..20).map(|_| validator.validate(&batch, &mut budget).unwrap_err().records.len());
        assert_eq!(told.sum::<usize>(), 5000);
        // What is wrong is said even then.
        let refused = validator.validate(&batch, &mut budget).unwrap_err();
        assert!(refused.records.is_empty() && refused.why.matches("RecordError").count() == RECORDS_IN_TEXT);
    }

    #[test]
    fn a_bomb_is_not_recompressed() {
        let mut bomb = BatchBuilder::new(Compression::of(Codec::Zstd));
        bomb.push(1, None, Some(&vec![0; 80 << 20]), &[]);
        let bomb = bomb.build().unwrap();
        let log = LogConfig { compression: Some(Codec::None), ..LogConfig::default() };
        assert_eq!(admit(&log, &bomb).unwrap_err().code, ErrorCode::MESSAGE_TOO_LARGE);
        let compact = LogConfig { cleanup_compact: true, ..LogConfig::default() };
        assert_eq!(admit(&compact, &bomb).unwrap_err().code, ErrorCode::MESSAGE_TOO_LARGE);
        assert!(admit(&LogConfig::default(), &bomb).is_ok());
    }

    #[test]
    fn the_batches_of_a_request_inflate_within_its_budget() {
        let log = LogConfig { compression: Some(Codec::None), ..LogConfig::default() };
        let serial_lane = SerialLane::default();
        let validator = validator(&log, &serial_lane);
        let of = |bytes: usize| {
            let mut builder = BatchBuilder::new(Compression::of(Codec::Zstd));
            builder.push(1, None, Some(&vec![0; bytes]), &[]);
            builder.build().unwrap()
        };
        let memory = ExtraMemory::default();
        let mut budget = memory.budget(3_500_000);
        let mut admit =
            |batch: &Bytes| validator.validate(batch, &mut budget).map(|batch| batch.bytes().len());
        let kept: usize = (0..3).map(|_| admit(&of(1_000_000)).unwrap()).sum();
        assert_eq!(admit(&of(1_000_000)).unwrap_err().code, ErrorCode::MESSAGE_TOO_LARGE);
        assert_eq!(admit(&of(1000)).unwrap_err().code, ErrorCode::MESSAGE_TOO_LARGE, "the budget is spent");
        assert!(admit(&built(Codec::None, &[(1, None)])).is_ok(), "what is not inflated needs none");
        assert_eq!(memory.bytes(), kept);
        drop(budget);
        assert_eq!(memory.bytes(), 0);
    }

    /// A batch of records with these times, whose head claims another largest one.
    fn claiming(max_timestamp: i64, codec: Codec, times: &[i64]) -> Bytes {
        let records: Vec<_> = times.iter().map(|time| (*time, None)).collect();
        let honest = validate(single(&built(codec, &records)).unwrap(), &Limits::broker()).unwrap();
        let (head, rest) = PatchedHead::split(&honest);
        head.with_max_timestamp(max_timestamp).join(&rest)
    }

    #[test]
    fn a_lying_head_is_put_right() {
        for codec in [Codec::None, Codec::Lz4] {
            for (claim, times, max_timestamp) in [
                (NOW_MS * 2, &[5, 9][..], 9),
                (7, &[5, 9], 9),
                (-1, &[5, 9], 9),
                (-5, &[-5], -1),
                (i64::MIN, &[-1, -7], -1),
            ] {
                let admitted = admit(&LogConfig::default(), &claiming(claim, codec, times)).unwrap();
                assert_eq!(admitted.header().max_timestamp, max_timestamp, "{codec} {claim} {times:?}");
            }
        }
    }

    /// As Kafka computes it, a difference of more than 64 bits changes its sign: a time of very long ago is in the future.
    #[test]
    fn times_before_1970() {
        let log = LogConfig::default();
        let hour = LogConfig { timestamp_before_max_ms: 3_600_000, ..log.clone() };
        let ahead = LogConfig { timestamp_after_max_ms: i64::MAX, ..hour.clone() };
        for codec in [Codec::None, Codec::Lz4] {
            for (log, times, fits) in [
                (&log, &[-5][..], true),
                (&log, &[-5, NOW_MS], true),
                (&log, &[i64::MIN + NOW_MS], true),
                (&log, &[i64::MIN + NOW_MS - 1], false),
                (&log, &[i64::MIN], false),
                (&hour, &[-5], false),
                (&hour, &[NOW_MS, -5], false),
                (&hour, &[-1], true),
                (&ahead, &[i64::MIN], true),
                (&ahead, &[i64::MIN, 5, NOW_MS], false),
            ] {
                let records: Vec<_> = times.iter().map(|time| (*time, None)).collect();
                let admitted = admit(log, &built(codec, &records));
                let expected = if fits { None } else { Some(ErrorCode::INVALID_TIMESTAMP) };
                assert_eq!(admitted.err().map(|refused| refused.code), expected, "{codec} {times:?}");
            }
        }
    }
}
