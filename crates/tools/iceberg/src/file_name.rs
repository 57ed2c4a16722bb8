//! The names of a table's data files, delete files, manifests and manifest lists.

use std::fmt;

/// A random number that identifies a file.
pub(crate) type FileId = u64;

/// The id of no file. The key index has it for rows that still lack some values.
pub(crate) const PARTIAL_FILE: FileId = 0;

/// The position of a row in a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RowId {
    pub(crate) file: FileId,
    pub(crate) position: u32,
}

/// A file's name without its extension. A sweep decides by it whether the file can still be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileName {
    /// The sequence number of the only snapshot that may add the file.
    pub(crate) sequence: i64,
    /// The epoch of the file's writer.
    pub(crate) epoch: u64,
    /// When the file was written. A merged delete file keeps the time of its oldest input.
    pub(crate) time_ms: i64,
    pub(crate) id: FileId,
}

impl FileName {
    /// Parses the last part of a path. Returns None for a file that Klamm did not name.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let (stem, _) = path.rsplit('/').next()?.split_once('.')?;
        let mut parts = stem.split('-');
        let name = Self {
            sequence: parts.next()?.parse().ok()?,
            epoch: parts.next()?.parse().ok()?,
            time_ms: parts.next()?.parse().ok()?,
            id: FileId::from_str_radix(parts.next()?, 16).ok()?,
        };
        (name.to_string() == stem).then_some(name)
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}-{}-{}-{:016x}", self.sequence, self.epoch, self.time_ms, self.id)
    }
}
