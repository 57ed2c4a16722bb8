//! The names of all keys. They are text, so that people can read them with TiKV's own tools, and sort as what they name does.
//!
//! ```text
//! <prefix>/check                                           put by every start
//! <prefix>/journal/<shard>/entry/<key-epoch>-<slot>        journal entry, or where its parts are
//! <prefix>/journal/<shard>/head/<slot>                     head marker
//! <prefix>/journal/<shard>/part/<key-epoch>-<slot>/<hash>:<number>
//! <prefix>/value/<name>                                    the size of a named value
//! <prefix>/part/<name>:<number>                            its bytes
//! <prefix>/unfinished/<name>                               when its parts began to be written
//! ```

use std::ops::Range;

use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{Key, Name};

/// The size of each part but the last. Blocks of the cache have the same.
pub(crate) const PART_BYTES: u64 = 1 << 20;

/// The keys that begin with a folder and `/`.
pub(crate) fn below(folder: &str) -> Range<String> {
    // '0' is the character after '/'.
    format!("{folder}/")..format!("{folder}0")
}

/// The number of a part, so that they sort.
pub(crate) fn part(of: &str, number: u64) -> String {
    format!("{of}:{number:08x}")
}

/// The keys of a journal.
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

    /// Where the parts of all large entries are.
    pub(crate) fn parts(&self) -> String {
        format!("{}/part", self.0)
    }

    pub(crate) fn of(&self, name: Name) -> String {
        match name {
            Name::Entry(key) => format!("{}/{}", self.entries(), word(key)),
            Name::Head(slot) => format!("{}/{:016x}", self.heads(), slot.0),
        }
    }

    /// The parts of a value with this hash that was put as an entry, without their numbers. Tries with the same bytes share them.
    pub(crate) fn parts_of(&self, key: Key, hash: u128) -> String {
        format!("{}/{}/{hash:032x}", self.parts(), word(key))
    }
}

fn word(Key { epoch, slot }: Key) -> String {
    format!("{:08x}-{:016x}", epoch.0, slot.0)
}

/// The entry in a key of `entries` or of `parts`.
pub(crate) fn entry(key: &str, folder: &str) -> Option<Key> {
    let word = key.strip_prefix(folder)?.strip_prefix('/')?.split('/').next()?;
    let (epoch, slot) = word.split_once('-')?;
    let epoch = Epoch(u32::from_str_radix(epoch, 16).ok()?);
    Some(Key { epoch, slot: Slot(u64::from_str_radix(slot, 16).ok()?) })
}

/// The head marker in a key of `heads`.
pub(crate) fn head(key: &str, folder: &str) -> Option<Slot> {
    u64::from_str_radix(key.strip_prefix(folder)?.strip_prefix('/')?, 16).ok().map(Slot)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_back() {
        let keys = JournalKeys::new("klamm", ShardId(10));
        let key = Key { epoch: Epoch(3), slot: Slot(0x2a) };
        let name = keys.of(Name::Entry(key));
        assert_eq!(name, "klamm/journal/0000000a/entry/00000003-000000000000002a");
        assert!(below(&keys.entries()).contains(&name));
        assert_eq!(entry(&name, &keys.entries()), Some(key));
        let part = part(&keys.parts_of(key, 5), 1);
        assert!(part.ends_with("/part/00000003-000000000000002a/00000000000000000000000000000005:00000001"));
        assert_eq!(entry(&part, &keys.parts()), Some(key));
        assert_eq!(head(&keys.of(Name::Head(Slot(7))), &keys.heads()), Some(Slot(7)));
        assert_eq!((entry("klamm/x", &keys.entries()), head("klamm/x", &keys.heads())), (None, None));
    }
}
