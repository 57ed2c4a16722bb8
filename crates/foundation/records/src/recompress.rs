//! Compresses a batch with another codec, for topics whose `compression.type` is not `producer`.
//!
//! Contract: the records stay the same. Of the header, only the codec, the length and the CRC change.

use crate::{
    BatchError, Codec, Compression, Limits, ValidBatch, builder::assemble_batch, compress, single, validate,
};

/// Returns the batch compressed with another codec. If it already has that codec, it is returned unchanged. `plain` is the batch's
/// decompressed payload.
///
/// Errors: the errors of [`compress`]; `TooLarge` if the result exceeds `limits`.
pub fn recompress(
    batch: &ValidBatch,
    plain: &[u8],
    compression: Compression,
    limits: &Limits,
) -> Result<ValidBatch, BatchError> {
    if batch.codec() == compression.codec() {
        return Ok(batch.clone());
    }
    let mut header = *batch.header();
    header.attributes = header.attributes.with_codec(compression.codec());
    let bytes = match compression.codec() {
        Codec::None => assemble_batch(header, plain)?,
        _ => assemble_batch(header, &compress(compression, plain)?)?,
    };
    validate(single(&bytes)?, limits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, DecompressCap, decompress, validate_records};

    #[test]
    fn recompression_preserves_records_in_every_codec() {
        let mut builder = BatchBuilder::new(Compression::default()).producer(1, 0, 0);
        builder.push(1, Some(b"k"), Some(&[7; 1000]), &[]);
        let limits = Limits::client(1 << 20);
        let first = validate(single(&builder.build().unwrap()).unwrap(), &limits).unwrap();
        let cap = DecompressCap::default();
        let payload = first.payload();
        let mut batch = first.clone();
        for codec in Codec::ALL {
            batch = recompress(&batch, &payload, Compression::of(codec), &limits).unwrap();
            assert_eq!(batch.codec(), codec);
            assert_eq!(decompress(codec, &batch.payload(), cap).unwrap(), payload);
            assert_eq!(validate_records(&batch, true, cap), validate_records(&first, true, cap));
        }
        assert_eq!(recompress(&batch, &payload, Compression::default(), &limits).unwrap(), first);
    }
}
