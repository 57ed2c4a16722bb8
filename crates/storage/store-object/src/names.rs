//! Converts between journal names and object paths. Invariant: the paths of one kind sort in the same order as their names, and a path in
//! any other form is ignored.

use klamm_model::{Epoch, Slot};
use klamm_store::{Key, Name};
use object_store::path::Path;

/// The folder of all entries.
pub(crate) fn entries_folder(prefix: &Path) -> Path {
    prefix.clone().join("entry")
}

/// The folder of a key-epoch's entries.
pub(crate) fn epoch(prefix: &Path, epoch: Epoch) -> Path {
    entries_folder(prefix).join(format!("{:08x}", epoch.0))
}

/// The folder of all head markers.
pub(crate) fn heads_folder(prefix: &Path) -> Path {
    prefix.clone().join("head")
}

/// Returns the path of the object for `name`.
pub(crate) fn path(prefix: &Path, name: Name) -> Path {
    match name {
        Name::Entry(key) => epoch(prefix, key.epoch).join(format!("{:016x}", key.slot.0)),
        Name::Head(slot) => heads_folder(prefix).join(format!("{:016x}", slot.0)),
    }
}

/// Parses an object's path. Returns None if it is not an entry or a head marker under `prefix`.
pub(crate) fn name(prefix: &Path, location: &Path) -> Option<Name> {
    let parts: Vec<_> = location.prefix_match(prefix)?.collect();
    let parts: Vec<&str> = parts.iter().map(AsRef::as_ref).collect();
    let name = match parts[..] {
        ["entry", epoch, slot] => {
            let epoch = Epoch(u32::from_str_radix(epoch, 16).ok()?);
            Name::Entry(Key { epoch, slot: Slot(u64::from_str_radix(slot, 16).ok()?) })
        }
        ["head", slot] => Name::Head(Slot(u64::from_str_radix(slot, 16).ok()?)),
        _ => return None,
    };
    // Accept only the canonical spelling that `path` produces.
    (path(prefix, name) == *location).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_in_order() {
        let prefix = Path::from("cluster/shard-7");
        let key = |epoch, slot| Name::Entry(Key { epoch: Epoch(epoch), slot: Slot(slot) });
        let names = [
            key(0, 0),
            key(0, 0x1f),
            key(0, 0x100),
            key(1, 2),
            key(0xffff_ffff, u64::MAX),
            Name::Head(Slot(9)),
            Name::Head(Slot(10)),
        ];
        let paths = names.map(|name| path(&prefix, name));
        assert_eq!(paths[1].as_ref(), "cluster/shard-7/entry/00000000/000000000000001f");
        assert!(paths.is_sorted());
        assert_eq!(paths.map(|path| name(&prefix, &path)), names.map(Some));
    }

    #[test]
    fn rejects_foreign_and_noncanonical_paths() {
        let prefix = Path::from("p");
        for other in [
            "p/entry/1/2",
            "p/entry/00000001/000000000000000G",
            "p/entry/00000001/000000000000000A",
            "p/entry/00000001/+00000000000000a",
            "p/head/00000000000000001",
            "p/head",
            "p/entry/00000001/0000000000000001/x",
            "q/head/0000000000000001",
        ] {
            assert_eq!(name(&prefix, &Path::from(other)), None, "{other}");
        }
    }
}
