//! Splits large values into parts of equal size for multipart uploads. Nothing is copied.

use bytes::Bytes;
use klamm_store::Value;
use object_store::PutPayload;

/// A value up to this size is put with a single request. A multipart upload is faster, but each part is billed like a whole put, and so are
/// the requests that create and complete the upload.
pub(crate) const SINGLE_PUT_BYTES_MAX: usize = 96 << 20;

/// The size of a part. S3 and GCS require at least 5 MiB for every part except the last, and allow at most 10,000 parts.
pub(crate) const PART_BYTES: usize = 32 << 20;

/// Splits a value into parts of `PART_BYTES`, in order. The last part may be shorter.
pub(crate) fn parts(value: Value) -> Vec<PutPayload> {
    let (mut parts, mut part, mut free_bytes) = (Vec::new(), Vec::<Bytes>::new(), PART_BYTES);
    for mut piece in value {
        while piece.len() >= free_bytes {
            part.push(piece.split_to(free_bytes));
            parts.push(PutPayload::from_iter(part.drain(..)));
            free_bytes = PART_BYTES;
        }
        free_bytes -= piece.len();
        if !piece.is_empty() {
            part.push(piece);
        }
    }
    if !part.is_empty() {
        parts.push(PutPayload::from_iter(part));
    }
    parts
}

#[cfg(test)]
mod tests {
    use klamm_store::flatten;

    use super::*;

    #[test]
    fn parts_concatenate_to_the_value() {
        let value =
            |sizes: &[usize]| sizes.iter().map(|size| Bytes::from(vec![*size as u8; *size])).collect();
        for (sizes, lengths) in [
            (&[][..], &[][..]),
            (&[1, 0, 2], &[3]),
            (&[PART_BYTES], &[PART_BYTES]),
            (&[PART_BYTES + 1], &[PART_BYTES, 1]),
            (&[5, 2 * PART_BYTES, PART_BYTES - 5], &[PART_BYTES; 3]),
            (&[PART_BYTES - 1, 3], &[PART_BYTES, 2]),
        ] {
            let (value, parts): (Value, _) = (value(sizes), parts(value(sizes)));
            assert_eq!(parts.iter().map(PutPayload::content_length).collect::<Vec<_>>(), lengths);
            let joined: Vec<Bytes> = parts.into_iter().flatten().collect();
            assert!(flatten(joined) == flatten(value), "{sizes:?}");
        }
    }
}
