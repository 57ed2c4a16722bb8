//! The ways in which a step can break the properties that `check` lists.

use std::fmt;

/// A property that a step breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// An acknowledged entry is not on the chain.
    AckedOffChain,
    /// A broker acts as the owner, but its Takeover is not on the chain.
    OwnerOffChain,
    /// Two brokers are owners by the same Takeover.
    TwoOwners,
    /// A scan that counts read entries that are not on the chain.
    ScanOffChain,
    /// A scan that counts misses an acknowledged entry.
    ScanMissesAcked,
    /// A scan that counts has no checkpoint to load its first entries from.
    ScanWithoutSnapshot,
    /// A scan that counts reports damage but there is none.
    FalseAlarm,
    /// A new owner lacks acknowledged entries although their loss was visible.
    OwnerMissesAcked,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Violation::AckedOffChain => "an acknowledged entry is not on the chain",
            Violation::OwnerOffChain => {
                "a broker believes to be the owner but its Takeover is not on the chain"
            }
            Violation::TwoOwners => "two brokers believe to be the owner of the same epoch",
            Violation::ScanOffChain => "a scan that counts read entries that are not on the chain",
            Violation::ScanMissesAcked => "a scan that counts misses an acknowledged entry",
            Violation::ScanWithoutSnapshot => "a scan that counts has no checkpoint to load from",
            Violation::FalseAlarm => "a scan that counts reports damage but there is none",
            Violation::OwnerMissesAcked => {
                "a new owner lacks acknowledged entries although their loss was visible"
            }
        })
    }
}
