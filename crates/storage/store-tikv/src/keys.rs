//! The key layout. Keys are text, so that they are readable in TiKV's own tools, and they sort in the same order as the items they
//! identify.
//!
//! ```text
//! <prefix>/check                                           written at every startup
//! <prefix>/journal/<shard>/entry/<key-epoch>-<slot>        journal entry, or a reference to its parts
//! <prefix>/journal/<shard>/head/<slot>                     head marker
//! <prefix>/journal/<shard>/part/<key-epoch>-<slot>/<hash>:<number>
//! <prefix>/value/<name>                                    the size of a blob
//! <prefix>/part/<name>:<number>                            one part of a blob
//! <prefix>/unfinished/<name>                               the start time of a blob's upload
//! ```

use std::ops::Range;

use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{Key, Name};

/// The size of every part except the last. It equals the block size of the read cache.
pub(crate) const PART_BYTES: u64 = 1 << 20;

/// Returns the range of all keys that start with `folder` followed by `/`.
pub(crate) fn prefix_range(folder: &str) -> Range<String> {
    // '0' is the character after '/'.
    format!("{folder}/")..format!("{folder}0")
}

/// Returns the key of one part. The number has a fixed width, so that the parts sort in order.
pub(crate) fn part_key(prefix: &str, number: u64) -> String {
    format!("{prefix}:{number:08x}")
}

/// Builds the keys of one shard's journal.
#[derive(Debug, Clone)]
pub(crate) struct JournalKeys(String);

impl JournalKeys {
    pub(crate) fn new(prefix: &str, shard: ShardId) -> Self {
        Self(format!("{prefix}/journal/{:08x}", shard.0))
    }

    pub(crate) fn entries(&self) -> String {
        format!("{}/entry", self.0)
    }

    pub(crate) fn heads(&self) -> String {
        format!("{}/head", self.0)
    }

    /// Returns the folder that holds the parts of all large entries.
    pub(crate) fn parts(&self) -> String {
        format!("{}/part", self.0)
    }

    pub(crate) fn key_for(&self, name: Name) -> String {
        match name {
            Name::Entry(key) => format!("{}/{}", self.entries(), format_key(key)),
            Name::Head(slot) => format!("{}/{:016x}", self.heads(), slot.0),
        }
    }

    /// Returns the common key prefix of the parts of an entry with this content hash. Retries with the same bytes reuse the same keys.
    pub(crate) fn parts_prefix(&self, key: Key, hash: u128) -> String {
        format!("{}/{}/{hash:032x}", self.parts(), format_key(key))
    }
}

fn format_key(Key { epoch, slot }: Key) -> String {
    format!("{:08x}-{:016x}", epoch.0, slot.0)
}

/// Parses the entry's epoch and slot from a key in the `entries` or `parts` folder.
pub(crate) fn parse_entry_key(key: &str, folder: &str) -> Option<Key> {
    let component = key.strip_prefix(folder)?.strip_prefix('/')?.split('/').next()?;
    let (epoch, slot) = component.split_once('-')?;
    let epoch = Epoch(u32::from_str_radix(epoch, 16).ok()?);
    Some(Key { epoch, slot: Slot(u64::from_str_radix(slot, 16).ok()?) })
}

/// Parses the slot from a key in the `heads` folder.
pub(crate) fn parse_head_key(key: &str, folder: &str) -> Option<Slot> {
    u64::from_str_radix(key.strip_prefix(folder)?.strip_prefix('/')?, 16).ok().map(Slot)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip() {
        let keys = JournalKeys::new("klamm", ShardId(10));
        let key = Key { epoch: Epoch(3), slot: Slot(0x2a) };
        let name = keys.key_for(Name::Entry(key));
        assert_eq!(name, "klamm/journal/0000000a/entry/00000003-000000000000002a");
        assert!(prefix_range(&keys.entries()).contains(&name));
        assert_eq!(parse_entry_key(&name, &keys.entries()), Some(key));
        let part = part_key(&keys.parts_prefix(key, 5), 1);
        assert!(part.ends_with("/part/00000003-000000000000002a/00000000000000000000000000000005:00000001"));
        assert_eq!(parse_entry_key(&part, &keys.parts()), Some(key));
        assert_eq!(parse_head_key(&keys.key_for(Name::Head(Slot(7))), &keys.heads()), Some(Slot(7)));
        assert_eq!(
            (parse_entry_key("klamm/x", &keys.entries()), parse_head_key("klamm/x", &keys.heads())),
            (None, None)
        );
    }
}
