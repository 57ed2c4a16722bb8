//! Validates the records of a batch while they are decompressed.
//!
//! Contract: the scan accepts the same records as [`crate::walk`], and stops at the first invalid one. It buffers no record, so only the
//! codec uses memory: a window (gzip, zstd) or a block (LZ4, snappy).

use std::mem;

use crate::{
    BatchError, BatchHeader, HEAD_BYTES, RecordFault, RecordsInfo, ValidBatch,
    codec::{self, CodecFault},
    record::{read_record, record_length},
    varint::Reader,
    walk::RecordsInfoBuilder,
};

const VARINT_BYTES_MAX: usize = 10;

/// Checks the compressed stream and the records of a batch. The uncompressed records may take up to `budget_bytes`. The number of
/// decompressed bytes is subtracted from the budget, even after an error.
///
/// Errors: `Payload`; `Record`; `Inflated` as soon as a record's length prefix exceeds the remaining budget.
pub fn scan(batch: &ValidBatch, budget_bytes: &mut usize) -> Result<RecordsInfo, BatchError> {
    let (payload, limit_bytes) = (&batch.bytes()[HEAD_BYTES..], *budget_bytes);
    let mut parser = StreamingRecordParser::new(batch.header(), limit_bytes);
    let streamed = codec::stream(batch.codec(), payload, limit_bytes, &mut |chunk| parser.feed(chunk));
    *budget_bytes = limit_bytes.saturating_sub(parser.bytes);
    let scanned = streamed.and_then(|()| parser.finish());
    scanned.map_err(|fault| codec::fault_to_batch_error(batch.codec(), fault, payload.len(), limit_bytes))
}

/// A streaming record parser. A chunk of its input may end in the middle of a record.
struct StreamingRecordParser<'a> {
    summary: RecordsInfoBuilder<'a>,
    partial: Option<PartialRecord>,
    bytes: usize,
    limit_bytes: usize,
}

impl<'a> StreamingRecordParser<'a> {
    fn new(header: &'a BatchHeader, limit_bytes: usize) -> Self {
        Self { summary: RecordsInfoBuilder::new(header), partial: None, bytes: 0, limit_bytes }
    }

    fn feed(&mut self, chunk: &[u8]) -> Result<(), CodecFault> {
        self.bytes = self.bytes.saturating_add(chunk.len());
        self.parse(chunk).map_err(|fault| CodecFault::Record(self.summary.count, fault))?;
        let announced_bytes =
            self.partial.as_ref().map_or(0, |partial| partial.remaining_bytes + partial.skip_bytes);
        if self.bytes.saturating_add(announced_bytes) > self.limit_bytes {
            Err(CodecFault::LimitExceeded)
        } else {
            Ok(())
        }
    }

    fn parse(&mut self, mut chunk: &[u8]) -> Result<(), RecordFault> {
        while !chunk.is_empty() {
            if let Some(partial) = &mut self.partial {
                if partial.advance(&mut chunk)? {
                    self.summary.add(
                        partial.length,
                        partial.offset_delta,
                        partial.timestamp_delta,
                        partial.has_key,
                    )?;
                    self.partial = None;
                }
                continue;
            }
            if self.summary.is_complete() {
                return Err(RecordFault::Trailing);
            }
            let mut rest = Reader(chunk);
            match read_record(&mut rest) {
                Ok(parsed) => {
                    let length = record_length(Reader(chunk));
                    self.summary.add(
                        length,
                        parsed.offset_delta,
                        parsed.timestamp_delta,
                        parsed.key.is_some(),
                    )?;
                    chunk = rest.0;
                }
                Err(RecordFault::Truncated) => self.partial = Some(PartialRecord::default()),
                Err(fault) => return Err(fault),
            }
        }
        Ok(())
    }

    fn finish(self) -> Result<RecordsInfo, CodecFault> {
        if !self.summary.is_complete() {
            return Err(CodecFault::Record(self.summary.count, RecordFault::Truncated));
        }
        Ok(RecordsInfo { bytes: self.bytes, ..self.summary.info })
    }
}

/// The varint fields of a record, in wire order.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum VarintField {
    #[default]
    Length,
    TimestampDelta,
    OffsetDelta,
    KeyLength,
    ValueLength,
    HeaderCount,
    HeaderKeyLength,
    HeaderValueLength,
}

/// The parser's state for a record that spans several chunks.
#[derive(Default)]
struct PartialRecord {
    next: VarintField,
    /// The record's length prefix, in bytes.
    length: usize,
    /// The number of bytes to skip before the next varint: the attributes, a key or a value.
    skip_bytes: usize,
    /// The number of bytes that remain in the record after `skip_bytes`.
    remaining_bytes: usize,
    varint: [u8; VARINT_BYTES_MAX],
    varint_bytes: usize,
    headers_left: u32,
    timestamp_delta: i64,
    offset_delta: i32,
    has_key: bool,
}

impl PartialRecord {
    /// Consumes the record's bytes from the front of the chunk. Returns whether the record is complete.
    fn advance(&mut self, chunk: &mut &[u8]) -> Result<bool, RecordFault> {
        loop {
            let skipped = self.skip_bytes.min(chunk.len());
            self.skip_bytes -= skipped;
            *chunk = &chunk[skipped..];
            if self.next == VarintField::HeaderKeyLength && self.headers_left == 0 {
                return if self.remaining_bytes == 0 {
                    Ok(self.skip_bytes == 0)
                } else {
                    Err(RecordFault::Length)
                };
            }
            let Some((&byte, rest)) = chunk.split_first() else { return Ok(false) };
            *chunk = rest;
            if self.next != VarintField::Length {
                self.remaining_bytes = self.remaining_bytes.checked_sub(1).ok_or(RecordFault::Length)?;
            }
            *self.varint.get_mut(self.varint_bytes).ok_or(RecordFault::Varint)? = byte;
            self.varint_bytes += 1;
            if byte < 0x80 {
                let (varint, bytes) = (self.varint, mem::take(&mut self.varint_bytes));
                self.next = self.read_field(Reader(&varint[..bytes]))?;
            }
        }
    }

    /// Interprets a complete varint as the current field, and returns the next field.
    fn read_field(&mut self, mut varint: Reader<'_>) -> Result<VarintField, RecordFault> {
        Ok(match self.next {
            VarintField::Length => {
                self.length = usize::try_from(varint.varint()?).map_err(|_| RecordFault::Length)?;
                self.remaining_bytes = self.length;
                self.skip(1, RecordFault::Length)?;
                VarintField::TimestampDelta
            }
            VarintField::TimestampDelta => {
                self.timestamp_delta = varint.varlong()?;
                VarintField::OffsetDelta
            }
            VarintField::OffsetDelta => {
                self.offset_delta = varint.varint()?;
                VarintField::KeyLength
            }
            VarintField::KeyLength => {
                self.has_key = self.skip_nullable(varint.varint()?, RecordFault::Key)?;
                VarintField::ValueLength
            }
            VarintField::ValueLength => {
                self.skip_nullable(varint.varint()?, RecordFault::Value)?;
                VarintField::HeaderCount
            }
            VarintField::HeaderCount => {
                self.headers_left = u32::try_from(varint.varint()?).map_err(|_| RecordFault::Headers)?;
                VarintField::HeaderKeyLength
            }
            VarintField::HeaderKeyLength => {
                self.skip(varint.varint()?, RecordFault::Headers)?;
                VarintField::HeaderValueLength
            }
            VarintField::HeaderValueLength => {
                self.skip_nullable(varint.varint()?, RecordFault::Headers)?;
                self.headers_left -= 1;
                VarintField::HeaderKeyLength
            }
        })
    }

    fn skip(&mut self, length: i32, fault: RecordFault) -> Result<(), RecordFault> {
        self.skip_bytes = usize::try_from(length).map_err(|_| fault)?;
        self.remaining_bytes = self.remaining_bytes.checked_sub(self.skip_bytes).ok_or(fault)?;
        Ok(())
    }

    /// Skips a nullable key or value of this length. Returns false if it is null.
    fn skip_nullable(&mut self, length: i32, fault: RecordFault) -> Result<bool, RecordFault> {
        if length == -1 { Ok(false) } else { self.skip(length, fault).map(|()| true) }
    }
}

#[cfg(test)]
mod tests;
