//! An entry of the key index, and its encoding.

use bytes::{Buf as _, BufMut as _};

use crate::file_name::RowId;

/// An encoded entry, or [`EMPTY_SLOT`].
pub(super) type Slot = [u8; 49];

pub(super) const EMPTY_SLOT: Slot = [0; _];

/// Returns the hash of an encoded entry.
pub(super) fn hash_of(slot: &Slot) -> u128 {
    u128::from_le_bytes(*slot.first_chunk().expect("a slot starts with it"))
}

const ROW_TAG: u8 = 1;
const TOMBSTONE_TAG: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyState {
    Row(RowId),
    /// The key is deleted. The tombstone expires with its generation of the index.
    Tombstone {
        generation: u64,
    },
}

/// Where and when a record was written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp_ms: i64,
}

impl From<(i32, i64, i64)> for Place {
    fn from((partition, offset, timestamp_ms): (i32, i64, i64)) -> Self {
        Self { partition, offset, timestamp_ms }
    }
}

/// Where the changes of keys come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// They are the topic's next records.
    Topic,
    /// They are replayed, so the table may have later records.
    ErrorTable,
    /// They are deletions that the table has applied before.
    Recalled,
}

/// The size of an entry without its state, which is also that of a stored deleted key.
pub(super) const KEY_BYTES: usize = 36;

/// The state that a record gave to its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) hash: u128,
    pub(super) place: Place,
    pub(super) state: KeyState,
}

impl Entry {
    pub(super) fn row(&self) -> Option<RowId> {
        match self.state {
            KeyState::Row(row) => Some(row),
            KeyState::Tombstone { .. } => None,
        }
    }

    /// Returns true if this entry replaces one that was read earlier. Within a partition, the later offset always wins.
    pub(super) fn replaces(&self, earlier: &Self, origin: Origin) -> bool {
        match origin {
            Origin::Recalled if earlier.row().is_some() => false,
            _ if self.place.partition == earlier.place.partition => self.place.offset >= earlier.place.offset,
            Origin::ErrorTable => self.place.timestamp_ms > earlier.place.timestamp_ms,
            Origin::Topic | Origin::Recalled => self.place.timestamp_ms >= earlier.place.timestamp_ms,
        }
    }

    pub(super) fn is_expired(&self, oldest_generation: u64) -> bool {
        matches!(self.state, KeyState::Tombstone { generation } if generation < oldest_generation)
    }

    pub(super) fn encode(&self) -> Slot {
        let mut slot = EMPTY_SLOT;
        let mut out = &mut slot[..];
        out.put_u128_le(self.hash);
        out.put_i32_le(self.place.partition);
        out.put_i64_le(self.place.offset);
        out.put_i64_le(self.place.timestamp_ms);
        match self.state {
            KeyState::Row(row) => {
                out.put_u8(ROW_TAG);
                out.put_u64_le(row.file);
                out.put_u32_le(row.position);
            }
            KeyState::Tombstone { generation } => {
                out.put_u8(TOMBSTONE_TAG);
                out.put_u64_le(generation);
            }
        }
        slot
    }

    /// Decodes the first [`KEY_BYTES`] of a slot as a tombstone of the first generation.
    pub(super) fn deleted_key(bytes: &[u8; KEY_BYTES]) -> Self {
        let mut slot = EMPTY_SLOT;
        slot[..KEY_BYTES].copy_from_slice(bytes);
        slot[KEY_BYTES] = TOMBSTONE_TAG;
        Self::decode(&slot).expect("it has a tag")
    }

    /// Returns None for an empty slot.
    pub(super) fn decode(slot: &Slot) -> Option<Self> {
        let mut input = &slot[..];
        Some(Self {
            hash: input.get_u128_le(),
            place: (input.get_i32_le(), input.get_i64_le(), input.get_i64_le()).into(),
            state: match input.get_u8() {
                ROW_TAG => KeyState::Row(RowId { file: input.get_u64_le(), position: input.get_u32_le() }),
                TOMBSTONE_TAG => KeyState::Tombstone { generation: input.get_u64_le() },
                _ => return None,
            },
        })
    }
}
