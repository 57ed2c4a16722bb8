//! Builds a batch record by record, for tests, the simulator, tools, compaction and transaction markers.
//!
//! Contract: the batch that `build` returns passes `validate` and contains exactly the pushed records. If clients may not send such a
//! batch, it passes with `Limits::broker`. Offset deltas count up from 0 unless the caller sets them.

use bytes::Bytes;

use crate::{
    Attributes, BatchError, BatchHeader, Codec, Compression, HEAD_BYTES, LENGTH_PREFIX_BYTES, Record,
    TimestampType, compress, crc32c,
    header::field,
    varint::{put, size_bytes},
};

/// A header's key and value.
pub type HeaderRef<'a> = (&'a [u8], Option<&'a [u8]>);

/// A builder for one record batch.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    compression: Compression,
    header: BatchHeader,
    base_timestamp: Option<i64>,
    append_time_ms: Option<i64>,
    last_offset_delta: Option<i32>,
    payload: Vec<u8>,
}

impl BatchBuilder {
    /// Creates a builder for an empty batch at offset 0, without a producer id.
    pub fn new(compression: Compression) -> BatchBuilder {
        let header = BatchHeader {
            base_offset: 0,
            batch_length: 0,
            partition_leader_epoch: -1,
            crc: 0,
            attributes: Attributes::default().with_codec(compression.codec()),
            last_offset_delta: -1,
            base_timestamp: -1,
            max_timestamp: -1,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: 0,
        };
        BatchBuilder {
            compression,
            header,
            base_timestamp: None,
            append_time_ms: None,
            last_offset_delta: None,
            payload: Vec::new(),
        }
    }

    /// Sets the base offset.
    pub fn base_offset(mut self, base_offset: i64) -> BatchBuilder {
        self.header.base_offset = base_offset;
        self
    }

    /// Sets the partition leader epoch.
    pub fn leader_epoch(mut self, partition_leader_epoch: i32) -> BatchBuilder {
        self.header.partition_leader_epoch = partition_leader_epoch;
        self
    }

    /// Sets producer id, epoch and the first sequence.
    pub fn producer(mut self, id: i64, epoch: i16, base_sequence: i32) -> BatchBuilder {
        (self.header.producer_id, self.header.producer_epoch, self.header.base_sequence) =
            (id, epoch, base_sequence);
        self
    }

    /// Marks the batch as transactional.
    pub fn transactional(mut self) -> BatchBuilder {
        self.header.attributes = self.header.attributes.with_transactional(true);
        self
    }

    /// Marks the batch as a control batch.
    pub fn control(mut self) -> BatchBuilder {
        self.header.attributes = self.header.attributes.with_control(true);
        self
    }

    /// Sets the timestamp type to `LogAppendTime`, so that all records have the broker's time `now_ms`.
    pub fn append_time(mut self, now_ms: i64) -> BatchBuilder {
        self.append_time_ms = Some(now_ms);
        self.header.attributes = self.header.attributes.with_timestamp_type(TimestampType::LogAppendTime);
        self
    }

    /// Sets the delete horizon in milliseconds (KIP-534), which replaces the base timestamp. It must be called before the first record is
    /// pushed.
    pub fn delete_horizon(mut self, horizon_ms: i64) -> BatchBuilder {
        assert!(self.header.record_count == 0, "deltas count from the horizon");
        self.base_timestamp = Some(horizon_ms);
        self.header.attributes = self.header.attributes.with_delete_horizon(true);
        self
    }

    /// Sets the last offset delta explicitly, so that a compacted batch keeps its original offset range. The batch may then have no
    /// records.
    pub fn last_offset_delta(mut self, last_offset_delta: i32) -> BatchBuilder {
        self.last_offset_delta = Some(last_offset_delta);
        self
    }

    /// Appends a record at the next offset. `timestamp_ms` is -1 for none.
    pub fn push(
        &mut self,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[HeaderRef<'_>],
    ) {
        self.push_at(self.header.last_offset_delta + 1, timestamp_ms, key, value, headers);
    }

    /// Appends a record at `offset_delta`, which must be greater than that of every earlier record.
    pub fn push_at(
        &mut self,
        offset_delta: i32,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[HeaderRef<'_>],
    ) {
        self.add(offset_delta, timestamp_ms, key, value, headers.len(), headers.iter().copied());
    }

    /// Appends a copy of a record of the batch with `header`, at the same offset delta.
    pub fn push_record(&mut self, header: &BatchHeader, record: &Record<'_>) {
        let timestamp_ms = header.base_timestamp.wrapping_add(record.timestamp_delta);
        let Record { offset_delta, key, value, headers, .. } = *record;
        self.add(offset_delta, timestamp_ms, key, value, headers.len(), headers);
    }

    fn add<'a>(
        &mut self,
        offset_delta: i32,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        header_count: usize,
        headers: impl Iterator<Item = HeaderRef<'a>> + Clone,
    ) {
        assert!(offset_delta > self.header.last_offset_delta, "offset deltas increase");
        let base_timestamp = *self.base_timestamp.get_or_insert(timestamp_ms);
        let timestamp_delta = timestamp_ms.wrapping_sub(base_timestamp);
        let headers_bytes: usize = headers
            .clone()
            .map(|(key, value)| nullable_field_bytes(Some(key)) + nullable_field_bytes(value))
            .sum();
        let body_bytes = 1
            + size_bytes(timestamp_delta)
            + size_bytes(i64::from(offset_delta))
            + nullable_field_bytes(key)
            + nullable_field_bytes(value)
            + size_bytes(header_count as i64)
            + headers_bytes;
        let out = &mut self.payload;
        put(out, body_bytes as i64);
        let start = out.len();
        out.push(0);
        put(out, timestamp_delta);
        put(out, i64::from(offset_delta));
        put_nullable_field(out, key);
        put_nullable_field(out, value);
        put(out, header_count as i64);
        for (key, value) in headers {
            put_nullable_field(out, Some(key));
            put_nullable_field(out, value);
        }
        assert_eq!(out.len() - start, body_bytes, "a record is as long as it says");
        self.header.last_offset_delta = offset_delta;
        self.header.record_count += 1;
        self.header.max_timestamp = self.header.max_timestamp.max(timestamp_ms);
    }

    /// Returns the number of records pushed so far.
    pub fn record_count(&self) -> i32 {
        self.header.record_count
    }

    /// Returns the batch's current uncompressed size in bytes, including the header.
    pub fn bytes(&self) -> usize {
        HEAD_BYTES + self.payload.len()
    }

    /// Compresses the payload and completes the batch.
    ///
    /// Errors: `Count` if there are no records, or if some lie beyond `last_offset_delta`; `TooLarge` above 2
    /// GiB, compressed or not; the errors of [`compress`].
    pub fn build(self) -> Result<Bytes, BatchError> {
        let mut header = self.header;
        let last_delta = self.last_offset_delta.unwrap_or(header.last_offset_delta);
        if last_delta < 0 || last_delta < header.last_offset_delta {
            let BatchHeader { record_count, .. } = header;
            return Err(BatchError::Count { record_count, last_offset_delta: last_delta });
        }
        header.last_offset_delta = last_delta;
        header.base_timestamp = self.base_timestamp.unwrap_or(-1);
        header.max_timestamp = self.append_time_ms.unwrap_or(header.max_timestamp);
        if header.record_count == 0 {
            header.attributes = header.attributes.with_codec(Codec::None);
        }
        let bytes = HEAD_BYTES + self.payload.len();
        if i32::try_from(bytes).is_err() {
            return Err(BatchError::TooLarge { bytes, bytes_max: i32::MAX as usize });
        }
        let compressed = match header.attributes.codec()? {
            Codec::None => self.payload,
            _ => compress(self.compression, &self.payload)?,
        };
        assemble_batch(header, &compressed)
    }
}

/// Joins `header` and `payload` into a batch, and fills in its length and CRC. Errors: `TooLarge` above 2 GiB.
pub(crate) fn assemble_batch(mut header: BatchHeader, payload: &[u8]) -> Result<Bytes, BatchError> {
    let bytes = HEAD_BYTES + payload.len();
    let too_large = |_| BatchError::TooLarge { bytes, bytes_max: i32::MAX as usize };
    header.batch_length = i32::try_from(bytes - LENGTH_PREFIX_BYTES).map_err(too_large)?;
    let mut out = Vec::with_capacity(bytes);
    out.extend_from_slice(&header.encode());
    out.extend_from_slice(payload);
    let crc = crc32c(&out[field::ATTRIBUTES..]);
    out[field::CRC..field::ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
    Ok(Bytes::from(out))
}

fn nullable_field_bytes(field: Option<&[u8]>) -> usize {
    field.map_or(1, |bytes| size_bytes(bytes.len() as i64) + bytes.len())
}

fn put_nullable_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    put(out, field.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(field.unwrap_or_default());
}
