//! Disk space pressure of a store (`docs/adr/0050`).

/// The state of a disk with little free space. Shards then free space eagerly, and in small steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpacePressure {
    /// True if new records are rejected. The remaining space is reserved for all other writes.
    pub is_full: bool,
    /// The disk's free bytes, including those that the broker has reserved.
    pub available_bytes: u64,
}

impl SpacePressure {
    /// Creates a value from its fields.
    pub fn new(is_full: bool, available_bytes: u64) -> Self {
        Self { is_full, available_bytes }
    }

    /// Returns the maximum number of bytes that one merge may write. It is a fraction of the free space, because several brokers may merge
    /// on the same disk concurrently.
    pub fn rewrite_bytes_max(&self) -> u64 {
        self.available_bytes / 4
    }
}
