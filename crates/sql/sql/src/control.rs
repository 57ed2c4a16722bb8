//! Recognizes the statements that control a transaction. No I/O.

use crate::{Error, ErrorKind, Statement};

/// `BEGIN`, `COMMIT`, `ROLLBACK`, or a statement about a savepoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionControl {
    /// `BEGIN` or `START TRANSACTION`.
    Begin(TransactionModes),
    /// `COMMIT` or `END`. It rolls back a transaction that has failed.
    Commit,
    /// `ROLLBACK` or `ABORT`.
    Rollback,
    /// `SAVEPOINT name`.
    Savepoint(String),
    /// `RELEASE SAVEPOINT name`.
    Release(String),
    /// `ROLLBACK TO SAVEPOINT name`.
    RollbackTo(String),
}

/// The modes of a transaction. `None` if a statement does not declare the mode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TransactionModes {
    /// Whether statements that would write fail with [`ErrorKind::ReadOnly`].
    pub is_read_only: Option<bool>,
    /// True for the isolation levels `REPEATABLE READ` and `SERIALIZABLE`.
    pub is_serializable: Option<bool>,
}

impl TransactionModes {
    /// Parses the words of a list of modes. Returns `None` if they are something else.
    pub fn parse(mut words: &[&str]) -> Option<Self> {
        let mut modes = Self::default();
        loop {
            words = match words {
                [] => return Some(modes),
                ["read", access @ ("only" | "write"), rest @ ..] => {
                    modes.is_read_only = Some(*access == "only");
                    rest
                }
                ["isolation", "level", "read", "committed" | "uncommitted", rest @ ..] => {
                    modes.is_serializable = Some(false);
                    rest
                }
                ["isolation", "level", "repeatable", "read", rest @ ..]
                | ["isolation", "level", "serializable", rest @ ..] => {
                    modes.is_serializable = Some(true);
                    rest
                }
                ["not", "deferrable", rest @ ..] | ["deferrable", rest @ ..] => rest,
                _ => return None,
            }
        }
    }

    /// Returns these modes, with those of `defaults` where they declare none.
    #[must_use]
    pub fn or(self, defaults: Self) -> Self {
        Self {
            is_read_only: self.is_read_only.or(defaults.is_read_only),
            is_serializable: self.is_serializable.or(defaults.is_serializable),
        }
    }
}

impl TransactionControl {
    /// Returns `None` if the statement is of another kind.
    ///
    /// # Errors
    /// If it is a form that is not supported, such as `COMMIT PREPARED`.
    pub fn parse(statement: &Statement) -> Result<Option<Self>, Error> {
        let words = statement.words();
        let (verb, rest) = match &words[..] {
            ["savepoint", name] => return Ok(Some(Self::Savepoint((*name).to_owned()))),
            ["release", "savepoint", name] | ["release", name] => {
                return Ok(Some(Self::Release((*name).to_owned())));
            }
            [verb, "work" | "transaction", rest @ ..] | [verb, rest @ ..] => (*verb, rest),
            [] => return Ok(None),
        };
        let control = match (verb, rest) {
            ("begin" | "start", modes) => TransactionModes::parse(modes).map(Self::Begin),
            ("commit" | "end", [] | ["and", "no", "chain"]) => Some(Self::Commit),
            ("rollback" | "abort", [] | ["and", "no", "chain"]) => Some(Self::Rollback),
            ("rollback", ["to", "savepoint", name] | ["to", name]) => {
                Some(Self::RollbackTo((*name).to_owned()))
            }
            ("commit" | "end" | "rollback" | "abort" | "savepoint" | "release", _) => None,
            _ => return Ok(None),
        };
        let unsupported =
            || Error { kind: ErrorKind::Invalid, message: format!("{statement} is not supported") };
        control.map(Some).ok_or_else(unsupported)
    }
}
