//! How short of space a store's disk is (`docs/adr/0050`).

/// The state of a disk with little free space. Shards then free space eagerly, and in small steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpacePressure {
    /// Whether new records are refused. The space that is left is for everything else.
    pub is_full: bool,
    /// The free bytes, with those that the broker has reserved.
    pub available_bytes: u64,
}

impl SpacePressure {
    /// A pressure with these fields.
    pub fn new(is_full: bool, available_bytes: u64) -> Self {
        Self { is_full, available_bytes }
    }

    /// The most that one merge may write. Several brokers may merge onto the same disk at a time.
    pub fn rewrite_bytes_max(&self) -> u64 {
        self.available_bytes / 4
    }
}
