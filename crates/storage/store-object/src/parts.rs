//! Splits large values into parts of equal size for multipart uploads. Nothing is copied.

use bytes::Bytes;
use klamm_store::Value;
use object_store::PutPayload;

/// A value up to this size is put with one request. Parts are faster, but each of them costs as much as a whole value, and so do
/// their begin and their end.
pub(crate) const WHOLE_BYTES_MAX: usize = 96 << 20;

/// The bytes of a part. S3 and GCS take no smaller ones than 5 MiB, but for the last, and no more than 10,000.
pub(crate) const PART_BYTES: usize = 32 << 20;

/// The parts of a value, in order.
pub(crate) fn parts(value: Value) -> Vec<PutPayload> {
    let (mut parts, mut part, mut room) = (Vec::new(), Vec::<Bytes>::new(), PART_BYTES);
    for mut piece in value {
        while piece.len() >= room {
            part.push(piece.split_to(room));
            parts.push(PutPayload::from_iter(part.drain(..)));
            room = PART_BYTES;
        }
        room -= piece.len();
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
    fn parts_are_the_value() {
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
