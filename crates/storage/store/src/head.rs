//! The head marker and its persisted form: version, slot, key-epoch, hash, checkpoint, and a CRC-32C of all preceding bytes. Numbers are
//! big-endian.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use klamm_model::{Epoch, Slot};

use crate::{EntryHash, entry::crc32c};

const VERSION: u8 = 1;
/// The size of the fields that precede the checkpoint's bytes.
const FIXED_FIELDS_BYTES: usize = 1 + 8 + 4 + 16 + 4;
const CRC_BYTES: usize = 4;

/// A head marker. It points to the entry at which a scan starts; a checkpoint covers all earlier entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// The entry's slot.
    pub slot: Slot,
    /// The key-epoch under which the entry is stored.
    pub key_epoch: Epoch,
    /// The entry's hash.
    pub hash: EntryHash,
    /// The payload of the Checkpoint entry whose snapshot covers all slots below `slot`.
    pub checkpoint: Bytes,
}

impl Head {
    /// Returns the marker's persisted form.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(FIXED_FIELDS_BYTES + self.checkpoint.len() + CRC_BYTES);
        out.put_u8(VERSION);
        out.put_u64(self.slot.0);
        out.put_u32(self.key_epoch.0);
        out.put_u128(self.hash.0);
        out.put_u32(u32::try_from(self.checkpoint.len()).expect("checkpoints are small"));
        out.put_slice(&self.checkpoint);
        let crc = crc32c([&out[..]]);
        out.put_u32(crc);
        out.freeze()
    }

    /// Returns true if the bytes are an intact marker that a later release wrote.
    pub(crate) fn is_newer(bytes: &[u8]) -> bool {
        let Some((body, crc)) = bytes.split_last_chunk::<CRC_BYTES>() else { return false };
        *crc == crc32c([body]).to_be_bytes() && body.first().is_some_and(|version| *version > VERSION)
    }

    /// Decodes a marker. Returns `None` if it is damaged, or if a later release wrote it.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let body = bytes.len().checked_sub(CRC_BYTES)?;
        let mut input = bytes.clone();
        let mut crc = input.split_off(body);
        if crc.get_u32() != crc32c([&input[..]])
            || input.len() < FIXED_FIELDS_BYTES
            || input.get_u8() != VERSION
        {
            return None;
        }
        let (slot, key_epoch, hash) =
            (Slot(input.get_u64()), Epoch(input.get_u32()), EntryHash(input.get_u128()));
        (input.get_u32() as usize == input.len()).then_some(Self { slot, key_epoch, hash, checkpoint: input })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_truncated_and_corrupt_markers() {
        for checkpoint in ["", "as of slot 5"] {
            let (slot, key_epoch) = (Slot(u64::MAX - 5), Epoch(7));
            let head = Head { slot, key_epoch, hash: EntryHash(1 << 100), checkpoint: checkpoint.into() };
            let bytes = head.encode();
            assert_eq!(bytes.len(), FIXED_FIELDS_BYTES + checkpoint.len() + CRC_BYTES);
            assert_eq!(Head::decode(&bytes), Some(head));
            for at in 0..bytes.len() {
                assert_eq!(Head::decode(&bytes.slice(..at)), None, "cut at {at}");
                let mut flipped = bytes.to_vec();
                flipped[at] ^= 1;
                assert!(!Head::is_newer(&flipped), "flipped at {at}");
                assert_eq!(Head::decode(&flipped.into()), None, "flipped at {at}");
            }
        }
    }
}
