//! Splits the records field of a request or response into batches, without copying.
//!
//! Contract: every `RawBatch` contains exactly the bytes that its length field covers. It has magic 2 and a complete header. Nothing else
//! is checked. The iterator ends after an error. Use [`single`] or [`batches`] for requests. Use [`batches_lenient`] for fetch responses,
//! because a broker may truncate the last batch.

use bytes::Bytes;

use crate::{BatchError, BatchHeader, HEAD_BYTES, LENGTH_PREFIX_BYTES, MAGIC, header::field};

/// One batch as it was received. Its framing is checked, but its contents are not validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawBatch {
    pub(crate) header: BatchHeader,
    pub(crate) bytes: Bytes,
}

impl RawBatch {
    /// Returns the batch's header.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the encoded batch, including its header.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the encoded records, which may be compressed.
    pub fn payload(&self) -> Bytes {
        self.bytes.slice(HEAD_BYTES..)
    }
}

/// An iterator over the batches of a records field. [`batches`] and [`batches_lenient`] return it.
#[derive(Clone, Debug)]
pub struct Batches {
    rest: Bytes,
    at: usize,
    ignores_truncated_tail: bool,
}

/// Iterates over the batches in `bytes`. A truncated last batch is an error.
pub fn batches(bytes: &Bytes) -> Batches {
    Batches { rest: bytes.clone(), at: 0, ignores_truncated_tail: false }
}

/// Iterates over the batches in `bytes`. A truncated last batch ends the iteration without an error.
pub fn batches_lenient(bytes: &Bytes) -> Batches {
    Batches { rest: bytes.clone(), at: 0, ignores_truncated_tail: true }
}

/// Returns the only batch of `bytes`. Produce v3 and later require exactly one.
///
/// Errors: `NoBatch`, `SecondBatch`, and the errors of [`batches`].
pub fn single(bytes: &Bytes) -> Result<RawBatch, BatchError> {
    let mut all = batches(bytes);
    let batch = all.next().ok_or(BatchError::NoBatch)??;
    if all.rest.is_empty() { Ok(batch) } else { Err(BatchError::SecondBatch { at: all.at }) }
}

impl Iterator for Batches {
    type Item = Result<RawBatch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let header = match parse_first_batch_header(&self.rest, self.at) {
            Ok(header) => header,
            Err(error) => {
                self.rest = Bytes::new();
                let quiet = self.ignores_truncated_tail && matches!(error, BatchError::Truncated { .. });
                return if quiet { None } else { Some(Err(error)) };
            }
        };
        let bytes = self.rest.split_to(header.batch_bytes());
        self.at += bytes.len();
        Some(Ok(RawBatch { header, bytes }))
    }
}

impl std::iter::FusedIterator for Batches {}

/// Parses the header of the first batch in `bytes`, after checking that the batch is complete. `at` is its position, for errors.
fn parse_first_batch_header(bytes: &[u8], at: usize) -> Result<BatchHeader, BatchError> {
    let truncated = |need_bytes| BatchError::Truncated { at, need_bytes, have_bytes: bytes.len() };
    // Check the magic first: it has the same position in all formats, and a message in an old format may be shorter than a v2 header.
    let Some(magic) = bytes.get(field::MAGIC) else {
        return Err(truncated(HEAD_BYTES));
    };
    let magic = *magic as i8;
    if magic != MAGIC {
        return Err(BatchError::Magic { at, magic });
    }
    let mut length = [0; 4];
    length.copy_from_slice(&bytes[field::BATCH_LENGTH..LENGTH_PREFIX_BYTES]);
    let batch_length = i32::from_be_bytes(length);
    let need_bytes = match usize::try_from(batch_length) {
        Ok(length) if length >= HEAD_BYTES - LENGTH_PREFIX_BYTES => LENGTH_PREFIX_BYTES + length,
        _ => return Err(BatchError::Length { at, batch_length }),
    };
    match bytes.first_chunk::<HEAD_BYTES>() {
        Some(head) if bytes.len() >= need_bytes => BatchHeader::parse(head),
        _ => Err(truncated(need_bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Codec, Compression, ErrorClass};

    fn batch(value: &[u8]) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::of(Codec::None));
        builder.push(1, None, Some(value), &[]);
        builder.build().unwrap()
    }

    fn two_batches() -> (Bytes, usize) {
        let (a, b) = (batch(b"a"), batch(b"bb"));
        (Bytes::from([&a[..], &b[..]].concat()), a.len())
    }

    #[test]
    fn splitting_does_not_copy() {
        let (both, first_bytes) = two_batches();
        let parts: Vec<_> = batches(&both).map(Result::unwrap).collect();
        assert_eq!(parts.len(), 2);
        assert_eq!(parts[0].bytes().as_ptr(), both.as_ptr());
        assert_eq!(parts[1].bytes().as_ptr(), both[first_bytes..].as_ptr());
        assert_eq!(single(&both), Err(BatchError::SecondBatch { at: first_bytes }));
        assert_eq!(single(&Bytes::new()), Err(BatchError::NoBatch));
    }

    #[test]
    fn truncated_tail_is_an_error_unless_lenient() {
        let (both, first_bytes) = two_batches();
        for cut in first_bytes + 1..both.len() {
            let bytes = both.slice(..cut);
            let strict: Vec<_> = batches(&bytes).collect();
            assert!(
                matches!(strict[1], Err(BatchError::Truncated { at, .. }) if at == first_bytes),
                "cut {cut}"
            );
            assert_eq!(batches_lenient(&bytes).map(Result::unwrap).count(), 1, "cut {cut}");
        }
    }

    #[test]
    fn rejects_old_formats_and_invalid_lengths() {
        for magic in [0u8, 1, 3, 0xff] {
            let mut bytes = batch(b"x").to_vec();
            bytes[field::MAGIC] = magic;
            let error = single(&bytes.into()).unwrap_err();
            let class = if magic < 2 { ErrorClass::UnsupportedFormat } else { ErrorClass::Corrupt };
            assert_eq!(error.class(), class, "magic {magic}");
        }
        for length in [i32::MIN, -1, 0, 48] {
            let mut bytes = batch(b"x").to_vec();
            bytes[8..12].copy_from_slice(&length.to_be_bytes());
            assert_eq!(single(&bytes.into()), Err(BatchError::Length { at: 0, batch_length: length }));
        }
    }
}
