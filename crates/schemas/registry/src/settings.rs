//! Compatibility levels and modes.

use klamm_machine::{Corrupt, codec};

use crate::codec::RegistryFormat;

/// The compatibility level, which selects the earlier versions that a new schema is checked against, and the direction of the check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Level {
    /// Compatibility is not checked.
    None,
    /// The new schema can read data written with the latest version.
    #[default]
    Backward,
    /// The new schema can read data written with any earlier version.
    BackwardTransitive,
    /// The latest version can read data written with the new schema.
    Forward,
    /// Every earlier version can read data written with the new schema.
    ForwardTransitive,
    /// The new schema is backward and forward compatible with the latest version.
    Full,
    /// The new schema is backward and forward compatible with every earlier version.
    FullTransitive,
}

codec! {
    in RegistryFormat;
    enum Level {
        0 => None,
        1 => Backward,
        2 => BackwardTransitive,
        3 => Forward,
        4 => ForwardTransitive,
        5 => Full,
        6 => FullTransitive,
    } else Corrupt::Unknown("an unknown compatibility level");
}

impl Level {
    /// All levels.
    pub const ALL: [Self; 7] = [
        Self::None,
        Self::Backward,
        Self::BackwardTransitive,
        Self::Forward,
        Self::ForwardTransitive,
        Self::Full,
        Self::FullTransitive,
    ];

    /// Returns the level's name in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Backward => "BACKWARD",
            Self::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Self::Forward => "FORWARD",
            Self::ForwardTransitive => "FORWARD_TRANSITIVE",
            Self::Full => "FULL",
            Self::FullTransitive => "FULL_TRANSITIVE",
        }
    }

    /// Returns whether the new schema must be able to read data written with earlier versions.
    pub fn is_backward(self) -> bool {
        !matches!(self, Self::None | Self::Forward | Self::ForwardTransitive)
    }

    /// Returns whether earlier versions must be able to read data written with the new schema.
    pub fn is_forward(self) -> bool {
        !matches!(self, Self::None | Self::Backward | Self::BackwardTransitive)
    }

    /// Returns whether the new schema is checked against all earlier versions, and not only the latest.
    pub fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

/// The mode of a subject or a context, which determines the changes that it accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// Accepts registrations, and the registry assigns their ids.
    #[default]
    ReadWrite,
    /// Rejects all changes except a change of the mode.
    ReadOnly,
    /// Like `ReadOnly`, but also overrides the modes of narrower scopes.
    ReadOnlyOverride,
    /// Accepts only registrations that supply their own ids, and skips the compatibility check.
    Import,
}

codec! {
    in RegistryFormat;
    enum Mode {
        0 => ReadWrite,
        1 => ReadOnly,
        2 => ReadOnlyOverride,
        3 => Import,
    } else Corrupt::Unknown("an unknown mode of the schema registry");
}

impl Mode {
    /// All modes.
    pub const ALL: [Self; 4] = [Self::ReadWrite, Self::ReadOnly, Self::ReadOnlyOverride, Self::Import];

    /// Returns the mode's name in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::ReadOnlyOverride => "READONLY_OVERRIDE",
            Self::Import => "IMPORT",
        }
    }

    /// Returns whether the mode rejects changes.
    pub fn is_read_only(self) -> bool {
        matches!(self, Self::ReadOnly | Self::ReadOnlyOverride)
    }
}

/// The settings of a subject or a context. A setting that is `None` is inherited from the enclosing scope.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Settings {
    /// The compatibility level.
    pub level: Option<Level>,
    /// Whether schemas are normalized even if the request does not ask for it.
    pub normalize: Option<bool>,
    /// The mode: read-write, read-only or import.
    pub mode: Option<Mode>,
    /// Whether the compatibility policy is `LENIENT`, and not `STRICT`.
    pub lenient: Option<bool>,
}

codec! { in RegistryFormat; struct Settings { level, normalize, mode, lenient } }
