//! The classes of storage errors, by which callers decide whether to retry, repair or halt.

/// The class of a storage error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The store itself reports that a value does not exist, although other data refers to it.
    Absent,
    /// The store gave no usable response, or another writer interfered. Nothing is known about the value.
    Unavailable,
    /// The value is corrupt, or contradicts other data.
    Damaged,
    /// The store has no space.
    Full,
    /// A later release wrote the value. It is intact, so nothing may repair or delete it.
    TooNew,
}

impl Fault {
    /// Returns true if a retry can succeed without a repair.
    pub fn is_transient(self) -> bool {
        matches!(self, Self::Unavailable | Self::Full)
    }

    /// Classifies a value that can't be decoded.
    pub fn undecodable(is_newer: bool) -> Self {
        if is_newer { Self::TooNew } else { Self::Damaged }
    }
}
