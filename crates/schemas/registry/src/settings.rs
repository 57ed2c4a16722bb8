//! Compatibility levels and modes.

use crate::codec::{coded_enum, coded_struct};

/// What a new version must be compatible with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Level {
    /// Nothing.
    None,
    /// It reads what the latest version wrote.
    #[default]
    Backward,
    /// It reads what any version wrote.
    BackwardTransitive,
    /// The latest version reads what it writes.
    Forward,
    /// Every version reads what it writes.
    ForwardTransitive,
    /// Backward and forward.
    Full,
    /// Backward and forward, with every version.
    FullTransitive,
}

coded_enum!(
    Level, "an unknown compatibility level",
    0 => None, 1 => Backward, 2 => BackwardTransitive, 3 => Forward, 4 => ForwardTransitive, 5 => Full, 6 => FullTransitive,
);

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

    /// Its name in the REST API.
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

    /// Whether the new version must read what earlier ones wrote.
    pub fn is_backward(self) -> bool {
        !matches!(self, Self::None | Self::Forward | Self::ForwardTransitive)
    }

    /// Whether earlier versions must read what the new one writes.
    pub fn is_forward(self) -> bool {
        !matches!(self, Self::None | Self::Backward | Self::BackwardTransitive)
    }

    /// Whether all earlier versions count, and not only the latest.
    pub fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

/// Which changes a scope accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// Registrations, to which the registry gives ids.
    #[default]
    ReadWrite,
    /// None but of the mode.
    ReadOnly,
    /// Likewise, whatever the modes of narrower scopes are.
    ReadOnlyOverride,
    /// Registrations that bring their ids, without a check of compatibility.
    Import,
}

coded_enum!(Mode, "an unknown mode of the schema registry", 0 => ReadWrite, 1 => ReadOnly, 2 => ReadOnlyOverride, 3 => Import);

impl Mode {
    /// All modes.
    pub const ALL: [Self; 4] = [Self::ReadWrite, Self::ReadOnly, Self::ReadOnlyOverride, Self::Import];

    /// Its name in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::ReadOnlyOverride => "READONLY_OVERRIDE",
            Self::Import => "IMPORT",
        }
    }

    /// Whether it refuses changes.
    pub fn is_read_only(self) -> bool {
        matches!(self, Self::ReadOnly | Self::ReadOnlyOverride)
    }
}

/// The settings of a subject or a context. None stands for what is inherited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Settings {
    /// The compatibility level.
    pub level: Option<Level>,
    /// Whether schemas are normalized, also if a request does not ask for it.
    pub normalize: Option<bool>,
    /// The mode.
    pub mode: Option<Mode>,
    /// Whether the compatibility policy is `LENIENT`, and not `STRICT`.
    pub lenient: Option<bool>,
}

coded_struct!(Settings { level, normalize, mode, lenient });
