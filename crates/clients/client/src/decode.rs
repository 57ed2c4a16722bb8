//! Decodes the record batches of a response into records. It has no I/O.
//!
//! With read_committed, the records of aborted transactions are skipped, as Java's consumer does. These are
//! the batches of an aborted producer from its first offset up to its abort marker.

use std::collections::BTreeSet;

use bytes::Bytes;
use klamm_protocol::fetch::AbortedTransaction;
use klamm_records::{
    BatchError, ControlType, DecompressCap, Limits, RecordIter, batches_lenient, decompress, validate,
};

use crate::{Filter, Header, Record, filtering::WithoutRegistry};

/// The decoded records of a partition, and the offset at which to continue.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DecodedRecords {
    pub(crate) records: Vec<Record>,
    /// The offset after the last decoded batch, or the original position if there was no batch.
    pub(crate) next: i64,
    /// The offset of the first record whose schema the filter needs. Such records are included in `records`.
    pub(crate) first_unchecked: Option<i64>,
    /// The approximate memory of `records`, with the batches that they share.
    pub(crate) memory_bytes: usize,
    /// True if the first record was not decoded, because its headers alone exceed the memory limit and `bytes_max`.
    pub(crate) is_oversized: bool,
}

/// The maximum uncompressed size of a batch. It equals the largest batch that a broker accepts.
pub(crate) const UNCOMPRESSED_BATCH_BYTES_MAX: usize = i32::MAX as usize;

/// Decodes the records at or after `position` that match `filter`. Stops after the batch that brings the uncompressed total to `bytes_max`.
/// A single batch that decompresses to more than eight times `bytes_max` is an error.
pub(crate) fn records(
    bytes: &Bytes,
    position: i64,
    aborted: Option<&[AbortedTransaction]>,
    filter: Option<&Filter>,
    bytes_max: usize,
) -> Result<DecodedRecords, BatchError> {
    records_within(bytes, position, aborted, filter, bytes_max, usize::MAX)
}

/// Like [`records`], and also stops once the result takes about `memory_bytes_max`. Small records and headers take many times their
/// encoded size, so it may stop inside a batch.
pub(crate) fn records_within(
    bytes: &Bytes,
    position: i64,
    aborted: Option<&[AbortedTransaction]>,
    filter: Option<&Filter>,
    bytes_max: usize,
    memory_bytes_max: usize,
) -> Result<DecodedRecords, BatchError> {
    let mut uncompressed_bytes = 0;
    let mut decoded = DecodedRecords { next: position, ..DecodedRecords::default() };
    let mut aborted: Vec<_> =
        aborted.unwrap_or_default().iter().map(|one| (one.first_offset, one.producer_id)).collect();
    aborted.sort_unstable_by(|a, b| b.cmp(a));
    let mut aborted_producers = BTreeSet::new();
    for raw in batches_lenient(bytes) {
        if uncompressed_bytes >= bytes_max || decoded.memory_bytes >= memory_bytes_max {
            break;
        }
        let batch = validate(raw?, &Limits::broker())?;
        let header = *batch.header();
        let last = header.base_offset + i64::from(header.last_offset_delta);
        while aborted.last().is_some_and(|(first, _)| *first <= last) {
            aborted_producers.extend(aborted.pop().map(|(_, producer)| producer));
        }
        let attributes = header.attributes;
        let payload = if attributes.is_control() {
            let payload = batch.payload();
            let first = RecordIter::new(&payload, header.record_count).next();
            if let Some(Ok(record)) = first
                && record.key.is_some_and(is_abort_marker)
            {
                aborted_producers.remove(&header.producer_id);
            }
            None
        } else if attributes.is_transactional() && aborted_producers.contains(&header.producer_id) {
            None
        } else {
            Some(decompress(
                attributes.codec()?,
                &batch.payload(),
                DecompressCap {
                    bytes_max: bytes_max.saturating_mul(8).min(UNCOMPRESSED_BATCH_BYTES_MAX),
                    ratio_max: usize::MAX,
                },
            )?)
        };
        uncompressed_bytes += payload.as_ref().map_or(0, Bytes::len);
        decoded.memory_bytes += payload.as_ref().map_or(0, Bytes::len);
        for record in payload.iter().flat_map(|payload| RecordIter::new(payload, header.record_count)) {
            let record = record?;
            if record.offset(&header) < position {
                continue;
            }
            match filter.map_or(Ok(true), |filter| filter.wants_decoded(&record, &WithoutRegistry)) {
                Ok(true) => {}
                Ok(false) => continue,
                Err(_) => _ = decoded.first_unchecked.get_or_insert(record.offset(&header)),
            }
            let overhead = size_of::<Record>() + record.headers.len() * size_of::<Header>();
            let is_first = decoded.records.is_empty();
            decoded.memory_bytes += overhead;
            if decoded.memory_bytes - uncompressed_bytes > memory_bytes_max
                && (!is_first || overhead > bytes_max)
            {
                return Ok(DecodedRecords {
                    next: record.offset(&header),
                    is_oversized: is_first,
                    ..decoded
                });
            }
            let payload = payload.as_ref().expect("there is a record of it");
            let share = |bytes: &[u8]| payload.slice_ref(bytes);
            decoded.records.push(Record {
                offset: record.offset(&header),
                timestamp_ms: record.timestamp(&header),
                key: record.key.map(share),
                value: record.value.map(share),
                headers: record
                    .headers
                    .map(|(key, value)| (String::from_utf8_lossy(key).into_owned(), value.map(share)))
                    .collect(),
            });
        }
        decoded.next = decoded.next.max(last + 1);
    }
    Ok(decoded)
}

fn is_abort_marker(key: &[u8]) -> bool {
    ControlType::read(key) == Some(ControlType::Abort)
}

#[cfg(test)]
mod tests {
    use klamm_records::{BatchBuilder, Compression, EndTxnMarker};

    use super::*;

    fn batch(base: i64, producer: Option<i64>, values: &[&str]) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::default()).base_offset(base);
        if let Some(producer) = producer {
            builder = builder.producer(producer, 0, 0).transactional();
        }
        values
            .iter()
            .for_each(|value| builder.push(5, None, Some(value.as_bytes()), &[("h".as_bytes(), None)]));
        builder.build().unwrap()
    }

    #[test]
    fn memory_limit_stops_inside_a_batch_but_not_before_its_first_record() {
        let bytes = batch(10, None, &["a", "b", "c"]);
        let read = |position, memory_bytes_max| {
            let decoded = records_within(&bytes, position, None, None, 1 << 20, memory_bytes_max).unwrap();
            (decoded.records.len(), decoded.next)
        };
        assert_eq!(
            [read(10, 0), read(10, 1), read(11, 1), read(11, 1000)],
            [(0, 10), (1, 11), (1, 12), (2, 13)]
        );
    }

    fn marker(base: i64, producer: i64, commit: bool) -> Vec<u8> {
        let marker = EndTxnMarker { commit, coordinator_epoch: 0 }.batch(producer, 0, 1).unwrap();
        let mut bytes = marker.bytes().to_vec();
        bytes[..8].copy_from_slice(&base.to_be_bytes());
        bytes
    }

    fn check(bytes: &[u8], position: i64, aborted: &[(i64, i64)], expected: &str, next: i64) {
        let aborted: Vec<_> = aborted
            .iter()
            .map(|&(producer_id, first_offset)| AbortedTransaction { producer_id, first_offset })
            .collect();
        let decoded = records(
            &Bytes::copy_from_slice(bytes),
            position,
            Some(&aborted),
            None,
            UNCOMPRESSED_BATCH_BYTES_MAX,
        )
        .unwrap();
        let show =
            |r: &Record| format!("{}={}", r.offset, String::from_utf8_lossy(r.value.as_deref().unwrap()));
        let got: Vec<_> = decoded.records.iter().map(show).collect();
        assert_eq!((got.join(" ").as_str(), decoded.next), (expected, next));
    }

    #[test]
    fn stops_after_the_batch_that_reaches_the_byte_limit() {
        let all: Bytes = [batch(0, None, &["a", "b"]), batch(2, None, &["c"])].concat().into();
        let read = |position, bytes_max| records(&all, position, None, None, bytes_max).unwrap();
        assert_eq!((read(0, 5).records.len(), read(0, 5).next), (2, 2));
        assert_eq!((read(2, 50).records.len(), read(2, 50).next), (1, 3));
    }

    #[test]
    fn skips_earlier_offsets_and_aborted_transactions() {
        let plain = batch(10, None, &["a", "b", "c"]);
        check(&plain, 11, &[], "11=b 12=c", 13);
        check(&plain[..plain.len() - 1], 10, &[], "", 10);
        let all = [
            &batch(0, Some(7), &["x"])[..],
            &batch(1, Some(8), &["y"]),
            &marker(2, 7, false),
            &batch(3, Some(7), &["z"]),
            &marker(4, 7, true),
        ]
        .concat();
        check(&all, 0, &[(7, 0)], "1=y 3=z", 5);
        check(&all, 0, &[], "0=x 1=y 3=z", 5);
        check(&all, 0, &[(8, 1), (7, 0)], "3=z", 5);
    }

    #[test]
    fn reports_checksum_mismatch() {
        let mut bytes = batch(0, None, &["a"]).to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        assert!(matches!(
            records(&bytes.into(), 0, None, None, UNCOMPRESSED_BATCH_BYTES_MAX),
            Err(BatchError::Crc { .. })
        ));
    }
}
