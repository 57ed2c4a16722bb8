//! An entry of the key index, and its encoding.

use bytes::{Buf as _, BufMut as _};

use crate::file_name::RowId;

/// An encoded entry, or [`EMPTY_SLOT`].
pub(super) type Slot = [u8; 41];

pub(super) const EMPTY_SLOT: Slot = [0; _];

const ROW_TAG: u8 = 1;
const TOMBSTONE_TAG: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyState {
    Row(RowId),
    /// The key is deleted. The tombstone expires when the index starts its next generation.
    Tombstone {
        generation: u64,
    },
}

/// The state that a record gave to its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) hash: u128,
    pub(super) partition: i32,
    pub(super) timestamp_ms: i64,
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
    pub(super) fn replaces(&self, earlier: &Self) -> bool {
        self.partition == earlier.partition || self.timestamp_ms >= earlier.timestamp_ms
    }

    pub(super) fn is_expired(&self, current_generation: u64) -> bool {
        matches!(self.state, KeyState::Tombstone { generation } if generation < current_generation)
    }

    pub(super) fn encode(&self) -> Slot {
        let mut slot = EMPTY_SLOT;
        let mut out = &mut slot[..];
        out.put_u128_le(self.hash);
        out.put_i32_le(self.partition);
        out.put_i64_le(self.timestamp_ms);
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

    /// Returns None for an empty slot.
    pub(super) fn decode(slot: &Slot) -> Option<Self> {
        let mut input = &slot[..];
        Some(Self {
            hash: input.get_u128_le(),
            partition: input.get_i32_le(),
            timestamp_ms: input.get_i64_le(),
            state: match input.get_u8() {
                ROW_TAG => KeyState::Row(RowId { file: input.get_u64_le(), position: input.get_u32_le() }),
                TOMBSTONE_TAG => KeyState::Tombstone { generation: input.get_u64_le() },
                _ => return None,
            },
        })
    }
}
