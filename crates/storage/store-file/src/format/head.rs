//! The file `head`, version 1: the head markers with their exact bytes. Only the highest marker counts. A marker that
//! a higher one replaced is left out the next time the file is written.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _, Bytes};
use klamm_model::Slot;

use super::{FormatError, append_frame_checksum, begin_frame, validated_frame_body};

/// The version that this release writes.
pub(crate) const VERSION: u8 = 1;
const MAGIC: u32 = 0x4b4c_4844; // "KLHD"

/// Encoded head markers, keyed by the slot that each makes the head of the journal.
pub(crate) type Heads = BTreeMap<Slot, Bytes>;

pub(crate) fn encode(heads: &Heads) -> Vec<u8> {
    let mut out = begin_frame(MAGIC, VERSION, 256);
    out.put_u32(u32::try_from(heads.len()).expect("there are one or two"));
    for (slot, value) in heads {
        out.put_u64(slot.0);
        out.put_u32(u32::try_from(value.len()).expect("head markers are small"));
        out.put_slice(value);
    }
    append_frame_checksum(&mut out);
    out
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Heads, FormatError> {
    const TRUNCATED_ERROR: FormatError = FormatError::Damaged("it is cut short");
    let mut body = validated_frame_body(bytes, MAGIC, VERSION)?;
    let mut heads = Heads::new();
    for _ in 0..body.try_get_u32().map_err(|_| TRUNCATED_ERROR)? {
        let slot = Slot(body.try_get_u64().map_err(|_| TRUNCATED_ERROR)?);
        let length = body.try_get_u32().map_err(|_| TRUNCATED_ERROR)? as usize;
        let value = body.get(..length).ok_or(TRUNCATED_ERROR)?;
        heads.insert(slot, Bytes::copy_from_slice(value));
        body.advance(length);
    }
    if body.is_empty() { Ok(heads) } else { Err(FormatError::Damaged("its length does not fit")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_and_flipped_bits() {
        let heads = Heads::from([(Slot(77), Bytes::from_static(b"any bytes")), (Slot(5), Bytes::new())]);
        let bytes = encode(&heads);
        assert_eq!(decode(&bytes), Ok(heads));
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&bad).is_err(), "bit {bit}");
        }
        assert!((0..bytes.len()).all(|end| decode(&bytes[..end]).is_err()));
    }
}
