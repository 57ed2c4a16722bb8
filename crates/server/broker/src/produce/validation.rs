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
    BatchError, BatchHeader, Codec, DecompressCap, HEAD_BYTES, Limits, NO_TIMESTAMP, PatchedHead, RecordIter,
    RecordsInfo, TimestampType, ValidBatch, recompress, single, validate, walk, walk_records_with,
};

use crate::{
    LogConfig, SchemaValidation,
    produce::{
        inflate_budget::{DecompressionBudget, SerialValidationQueue},
        refusal::BatchRejection,
        schemas::{BatchSchemaCheck, RegistryView},
    },
};

/// The maximum number of invalid records of one batch that are reported individually. Kafka reports all of them.
const RECORD_ERRORS_MAX: usize = 1000;
/// The number of invalid records that the batch's error message lists, as in Kafka.
const RECORD_ERRORS_LISTED_MAX: usize = 3;

/// Validates batches for one partition.
pub(crate) struct LogValidator<'a> {
    pub(crate) log: &'a LogConfig,
    pub(crate) topic: &'a str,
    pub(crate) index: i32,
    pub(crate) now_ms: i64,
    /// The schema registry; None unless the topic validates schemas.
    pub(crate) registry: Option<RegistryView<'a>>,
    pub(crate) serial_lane: &'a SerialValidationQueue,
}

impl LogValidator<'_> {
    /// Validates a batch, and returns the batch to append. If it was converted, the copy's memory is charged to the budget.
    pub(crate) fn validate(
        &self,
        records: &Bytes,
        budget: &mut DecompressionBudget,
    ) -> Result<ValidBatch, BatchRejection> {
        let batch = self.check(records, budget)?;
        if batch.bytes().as_ptr() != records.as_ptr() {
            budget.charge_memory(batch.bytes().len());
        }
        Ok(batch)
    }

    fn check(&self, records: &Bytes, budget: &mut DecompressionBudget) -> Result<ValidBatch, BatchRejection> {
        let batch = validate(single(records)?, &Limits::client(self.log.message_bytes_max))?;
        let target_codec = self.log.compression.unwrap_or(batch.codec());
        if self.registry.is_some() {
            let is_light = target_codec == batch.codec() && !self.log.validates(SchemaValidation::Payload);
            return match is_light.then(|| budget.decompress_inline(target_codec, &batch.payload())).flatten()
            {
                Some(plain) => self.check_decompressed(batch, &plain, target_codec, budget),
                None => busy(|| self.decompress_and_check(batch, target_codec, budget)),
            };
        }
        if (batch.codec(), target_codec) == (Codec::None, Codec::None) {
            return self.decompress_and_check(batch, target_codec, budget);
        }
        if target_codec == batch.codec() {
            let must_validate = self.log.validate_compressed
                || self.log.cleanup_compact
                || self.checks_old_timestamps()
                || self.log.record_bytes_max.is_some();
            if !must_validate && self.has_plausible_timestamps(&batch) {
                return Ok(batch);
            }
            let info = budget.streaming.scan(&batch, self.serial_lane)?;
            self.check_record_sizes(&batch, &info)?;
            // Compaction decompresses batches into memory, so a compacted topic must refuse a batch that would exceed that limit.
            let bytes = batch.bytes().len() - HEAD_BYTES;
            let bytes_max = DecompressCap::default().limit_bytes(bytes);
            if self.log.cleanup_compact && info.bytes > bytes_max {
                return Err(BatchError::Inflated { codec: target_codec, bytes, bytes_max }.into());
            }
            if !self.may_have_invalid_records(&info) {
                return self.correct_max_timestamp(batch, &info);
            }
        }
        busy(|| self.decompress_and_check(batch, target_codec, budget))
    }

    fn decompress_and_check(
        &self,
        batch: ValidBatch,
        target_codec: Codec,
        budget: &mut DecompressionBudget,
    ) -> Result<ValidBatch, BatchRejection> {
        let plain = budget.decompress(batch.codec(), &batch.payload())?;
        self.check_decompressed(batch, &plain, target_codec, budget)
    }

    fn check_decompressed(
        &self,
        batch: ValidBatch,
        plain: &Bytes,
        target_codec: Codec,
        budget: &mut DecompressionBudget,
    ) -> Result<ValidBatch, BatchRejection> {
        let mut schemas = self.registry.map(|view| BatchSchemaCheck::new(view, self.topic, self.log));
        let info = match &mut schemas {
            Some(schemas) => walk_records_with(batch.header(), plain, |record| schemas.add(record))?,
            None => walk(batch.header(), plain)?,
        };
        self.check_record_sizes(&batch, &info)?;
        if self.may_have_invalid_records(&info) {
            self.check_each_record(batch.header(), plain, budget)?;
        }
        schemas.map_or(Ok(()), |schemas| schemas.finish(budget))?;
        let limits = Limits::client(self.log.message_bytes_max);
        let batch = recompress(&batch, plain, self.log.compression_for(target_codec)?, &limits)?;
        self.correct_max_timestamp(batch, &info)
    }

    /// Applies `max.decompressed.message.bytes`. As in Kafka, it limits only compressed batches: `max.message.bytes` bounds the others.
    fn check_record_sizes(&self, batch: &ValidBatch, info: &RecordsInfo) -> Result<(), BatchRejection> {
        match self.log.record_bytes_max {
            Some(bytes_max) if batch.codec() != Codec::None && info.record_bytes_max > bytes_max => {
                let message = format!(
                    "a record has {} bytes after decompression, and max.decompressed.message.bytes allows {bytes_max}",
                    info.record_bytes_max
                );
                Err(BatchRejection::new(ErrorCode::INVALID_RECORD, message))
            }
            _ => Ok(()),
        }
    }

    fn correct_max_timestamp(
        &self,
        batch: ValidBatch,
        info: &RecordsInfo,
    ) -> Result<ValidBatch, BatchRejection> {
        // With LogAppendTime, the broker overwrites the timestamp anyway. Otherwise the header must have the records' true maximum.
        let is_correct = info.max_timestamp == batch.header().max_timestamp;
        if is_correct || self.log.timestamp_type == TimestampType::LogAppendTime {
            return Ok(batch);
        }
        let limits = Limits::client(self.log.message_bytes_max);
        let (head, rest) = PatchedHead::split(&batch);
        Ok(validate(single(&head.with_max_timestamp(info.max_timestamp).join(&rest))?, &limits)?)
    }

    fn checks_timestamps(&self) -> bool {
        self.log.timestamp_type == TimestampType::CreateTime
    }

    fn checks_old_timestamps(&self) -> bool {
        self.checks_timestamps() && self.log.timestamp_before_max_ms < i64::MAX
    }

    /// Whether the header's timestamps are plausible and within the topic's bounds.
    fn has_plausible_timestamps(&self, batch: &ValidBatch) -> bool {
        let BatchHeader { base_timestamp, max_timestamp, .. } = *batch.header();
        let is_bad = |time| self.is_timestamp_out_of_bounds(time);
        !self.checks_timestamps()
            || (batch.max_timestamp_is_plausible() && !is_bad(base_timestamp) && !is_bad(max_timestamp))
    }

    /// Returns true if a timestamp is outside the topic's bounds. As in Kafka, the difference wraps, so an extremely old time counts as a
    /// future one.
    fn is_timestamp_out_of_bounds(&self, timestamp: i64) -> bool {
        let age = self.now_ms.wrapping_sub(timestamp);
        timestamp != NO_TIMESTAMP
            && (age > self.log.timestamp_before_max_ms
                || age.wrapping_neg() > self.log.timestamp_after_max_ms)
    }

    fn may_have_invalid_records(&self, info: &RecordsInfo) -> bool {
        let times = [info.min_timestamp, info.max_timestamp];
        // The minimum says nothing about the other records if it is `NO_TIMESTAMP`, or if it is negative and may wrap into the future.
        let is_inconclusive = match info.min_timestamp {
            NO_TIMESTAMP => self.checks_old_timestamps(),
            earliest => earliest < NO_TIMESTAMP,
        };
        let late_or_early = times.into_iter().any(|time| self.is_timestamp_out_of_bounds(time));
        (self.log.cleanup_compact && info.has_keyless)
            || (self.checks_timestamps() && (is_inconclusive || late_or_early))
    }

    /// Checks each record's key and timestamp, and refuses the batch if any is bad.
    fn check_each_record(
        &self,
        header: &BatchHeader,
        plain: &Bytes,
        budget: &mut DecompressionBudget,
    ) -> Result<(), BatchRejection> {
        let (mut records, mut first_errors, mut count, mut bad_time) =
            (Vec::new(), Vec::new(), 0usize, false);
        for (index, record) in (0..).zip(RecordIter::new(plain, header.record_count)) {
            let record = record?;
            let timestamp = record.timestamp(header);
            let message = if self.log.cleanup_compact && record.key.is_none() {
                let (topic, partition) = (self.topic, self.index);
                format!(
                    "Compacted topic cannot accept message without key in topic partition {topic}-{partition}"
                )
            } else if self.checks_timestamps() && self.is_timestamp_out_of_bounds(timestamp) {
                bad_time = true;
                let (earliest, latest) = (
                    self.now_ms.saturating_sub(self.log.timestamp_before_max_ms),
                    self.now_ms.saturating_add(self.log.timestamp_after_max_ms),
                );
                format!(
                    "Timestamp {timestamp} of message with offset {} is out of range. The timestamp should be within \
                     [{earliest}, {latest}]",
                    record.offset(header)
                )
            } else {
                continue;
            };
            count += 1;
            if first_errors.len() < RECORD_ERRORS_LISTED_MAX {
                first_errors.push(format!("RecordError(batchIndex={index}, message='{message}')"));
            }
            if records.len() < RECORD_ERRORS_MAX && budget.take_record_error() {
                records.push((index, message));
            }
        }
        if count == 0 {
            return Ok(());
        }
        let (code, message) = if bad_time {
            let message = "One or more records have been rejected due to invalid timestamp".to_owned();
            (ErrorCode::INVALID_TIMESTAMP, message)
        } else {
            let message = format!(
                "One or more records have been rejected due to {count} record errors in total, and only showing the first \
                 three errors at most: [{}]",
                first_errors.join(", ")
            );
            (ErrorCode::INVALID_RECORD, message)
        };
        Err(BatchRejection { records, ..BatchRejection::new(code, message) })
    }
}

#[cfg(test)]
mod tests {
    use klamm_records::{BatchBuilder, Compression};

    use super::*;
    use crate::produce::inflate_budget::OutOfFrameMemory;

    const NOW_MS: i64 = 1_000_000_000;

    fn build_batch(codec: Codec, records: &[(i64, Option<&str>)]) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::of(codec));
        for (timestamp, key) in records {
            builder.push(*timestamp, key.map(str::as_bytes), Some(b"value"), &[]);
        }
        builder.build().unwrap()
    }

    fn validator<'a>(log: &'a LogConfig, serial_lane: &'a SerialValidationQueue) -> LogValidator<'a> {
        LogValidator { log, topic: "t", index: 7, now_ms: NOW_MS, registry: None, serial_lane }
    }

    fn admit(log: &LogConfig, batch: &Bytes) -> Result<ValidBatch, BatchRejection> {
        let mut budget = OutOfFrameMemory::default().budget(100 << 20);
        validator(log, &SerialValidationQueue::default()).validate(batch, &mut budget)
    }

    #[test]
    fn valid_batch_is_not_copied() {
        let log = LogConfig::default();
        for codec in Codec::ALL {
            let batch = build_batch(codec, &[(NOW_MS, None), (-1, None), (3, Some("k"))]);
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
                validate(single(&build_batch(codec, &[(1, Some("k"))])).unwrap(), &Limits::broker()).unwrap();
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

    /// Kafka 4.4 has the same boundary: a value of 993 bytes makes a record of 1000 bytes.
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
    fn reported_record_errors_are_limited() {
        let log = LogConfig { cleanup_compact: true, ..LogConfig::default() };
        let refused = admit(&log, &build_batch(Codec::Gzip, &[(1, None); 5000])).unwrap_err();
        assert_eq!((refused.code, refused.records.len()), (ErrorCode::INVALID_RECORD, RECORD_ERRORS_MAX));
        assert!(refused.message.contains("due to 5000 record errors"), "{}", refused.message);
        // The record errors of all batches in a request are limited too.
        let mut budget = OutOfFrameMemory::default().budget(100 << 20);
        let serial_lane = SerialValidationQueue::default();
        let validator = validator(&log, &serial_lane);
        let batch = build_batch(Codec::Gzip, &[(1, None); 5000]);
        let reported = (0..20).map(|_| validator.validate(&batch, &mut budget).unwrap_err().records.len());
        assert_eq!(reported.sum::<usize>(), 5000);
        // Even when that limit is used up, the batch's error message lists the first errors.
        let refused = validator.validate(&batch, &mut budget).unwrap_err();
        assert!(
            refused.records.is_empty()
                && refused.message.matches("RecordError").count() == RECORD_ERRORS_LISTED_MAX
        );
    }

    #[test]
    fn decompression_bomb_is_not_recompressed() {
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
        let serial_lane = SerialValidationQueue::default();
        let validator = validator(&log, &serial_lane);
        let of = |bytes: usize| {
            let mut builder = BatchBuilder::new(Compression::of(Codec::Zstd));
            builder.push(1, None, Some(&vec![0; bytes]), &[]);
            builder.build().unwrap()
        };
        let memory = OutOfFrameMemory::default();
        let mut budget = memory.budget(3_500_000);
        let mut admit =
            |batch: &Bytes| validator.validate(batch, &mut budget).map(|batch| batch.bytes().len());
        let kept: usize = (0..3).map(|_| admit(&of(1_000_000)).unwrap()).sum();
        assert_eq!(admit(&of(1_000_000)).unwrap_err().code, ErrorCode::MESSAGE_TOO_LARGE);
        assert_eq!(admit(&of(1000)).unwrap_err().code, ErrorCode::MESSAGE_TOO_LARGE, "the budget is spent");
        assert!(
            admit(&build_batch(Codec::None, &[(1, None)])).is_ok(),
            "an uncompressed batch needs no budget"
        );
        assert_eq!(memory.bytes(), kept);
        drop(budget);
        assert_eq!(memory.bytes(), 0);
    }

    /// Builds a batch of records with the timestamps `times`, whose header claims `max_timestamp` as the maximum.
    fn batch_with_max_timestamp(max_timestamp: i64, codec: Codec, times: &[i64]) -> Bytes {
        let records: Vec<_> = times.iter().map(|time| (*time, None)).collect();
        let honest = validate(single(&build_batch(codec, &records)).unwrap(), &Limits::broker()).unwrap();
        let (head, rest) = PatchedHead::split(&honest);
        head.with_max_timestamp(max_timestamp).join(&rest)
    }

    #[test]
    fn wrong_max_timestamp_is_corrected() {
        for codec in [Codec::None, Codec::Lz4] {
            for (claim, times, max_timestamp) in [
                (NOW_MS * 2, &[5, 9][..], 9),
                (7, &[5, 9], 9),
                (-1, &[5, 9], 9),
                (-5, &[-5], -1),
                (i64::MIN, &[-1, -7], -1),
            ] {
                let admitted =
                    admit(&LogConfig::default(), &batch_with_max_timestamp(claim, codec, times)).unwrap();
                assert_eq!(admitted.header().max_timestamp, max_timestamp, "{codec} {claim} {times:?}");
            }
        }
    }

    /// As in Kafka, a difference that overflows 64 bits changes its sign, so an extremely old timestamp counts as a future one.
    #[test]
    fn negative_timestamps_are_bounded_as_in_kafka() {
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
                let admitted = admit(log, &build_batch(codec, &records));
                let expected = if fits { None } else { Some(ErrorCode::INVALID_TIMESTAMP) };
                assert_eq!(admitted.err().map(|refused| refused.code), expected, "{codec} {times:?}");
            }
        }
    }
}
