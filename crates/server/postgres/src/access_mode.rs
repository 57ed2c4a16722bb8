//! The modes of a connection's transactions: `READ ONLY`, the isolation level, and the settings that stand for them. No I/O.

use std::collections::BTreeMap;

use klamm_sql::TransactionModes;
use pgwire::error::PgWireResult;

use crate::{settings, wire::user_error};

const SESSION_SETTING: &str = "default_transaction_read_only";
const TRANSACTION_SETTING: &str = "transaction_read_only";
const SESSION_ISOLATION: &str = "default_transaction_isolation";
const TRANSACTION_ISOLATION: &str = "transaction_isolation";

/// A statement's change of the modes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ModeChange {
    /// For the open transaction.
    Transaction(TransactionModes),
    /// For later transactions.
    Session(TransactionModes),
    /// Returns these modes of the session to those of the login.
    Reset { access: bool, isolation: bool },
}

impl ModeChange {
    /// Recognizes a `SET` or a `RESET` of a mode. `words` are those of the statement `text`.
    pub(crate) fn parse(words: &[&str], text: &str) -> PgWireResult<Option<Self>> {
        let access = || read_only_mode(text.rsplit([' ', '\t', '\n', '=']).next().unwrap_or_default());
        let declared = |words: &[&str]| {
            TransactionModes::parse(words)
                .ok_or_else(|| user_error("0A000", format!("{text} is not supported")))
        };
        let words = Vec::from_iter(words.iter().copied().filter(|word| !["session", "local"].contains(word)));
        Ok(Some(match &words[..] {
            ["set", "characteristics", "as", "transaction", modes @ ..] => Self::Session(declared(modes)?),
            ["set", "transaction", modes @ ..] => Self::Transaction(declared(modes)?),
            ["reset", name @ (SESSION_SETTING | SESSION_ISOLATION)]
            | ["set", name @ (SESSION_SETTING | SESSION_ISOLATION), .., "default"] => {
                Self::Reset { access: *name == SESSION_SETTING, isolation: *name == SESSION_ISOLATION }
            }
            ["set", SESSION_SETTING, ..] => Self::Session(access()?),
            ["set", TRANSACTION_SETTING, ..] => Self::Transaction(access()?),
            ["set", SESSION_ISOLATION, ..] => Self::Session(isolation_mode(text)),
            ["set", TRANSACTION_ISOLATION, ..] => Self::Transaction(isolation_mode(text)),
            _ => return Ok(None),
        }))
    }
}

fn read_only_mode(value: &str) -> PgWireResult<TransactionModes> {
    Ok(TransactionModes { is_read_only: Some(parse_flag(value)?), is_serializable: None })
}

fn isolation_mode(text: &str) -> TransactionModes {
    let is_serializable =
        ["serializable", "repeatable"].iter().any(|level| text.to_lowercase().contains(level));
    TransactionModes { is_read_only: None, is_serializable: Some(is_serializable) }
}

fn parse_flag(value: &str) -> PgWireResult<bool> {
    match &*value.trim_matches(['\'', '"']).to_ascii_lowercase() {
        "on" | "true" | "t" | "yes" | "y" | "1" => Ok(true),
        "off" | "false" | "f" | "no" | "n" | "0" => Ok(false),
        _ => Err(user_error("22023", "the setting is on or off")),
    }
}

/// The modes of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AccessMode {
    login: TransactionModes,
    session: TransactionModes,
    /// `None` outside a transaction block.
    transaction: Option<TransactionModes>,
}

impl AccessMode {
    /// Takes the mode from the parameters of a login, and refuses the settings that can't be ignored.
    pub(crate) fn of_login(parameters: &BTreeMap<String, String>) -> PgWireResult<Self> {
        let mut login = TransactionModes { is_read_only: Some(false), is_serializable: Some(false) };
        for (name, value) in settings::of_login(parameters) {
            settings::check(name, value)?;
            match &*name.replace('-', "_").to_lowercase() {
                SESSION_SETTING => login = read_only_mode(value)?.or(login),
                SESSION_ISOLATION => login = isolation_mode(value).or(login),
                _ => {}
            }
        }
        Ok(Self { login, session: login, transaction: None })
    }

    pub(crate) fn current(self) -> TransactionModes {
        self.transaction.unwrap_or(self.session)
    }

    pub(crate) fn begin(&mut self, declared: TransactionModes) {
        self.transaction = Some(declared.or(self.current()));
    }

    pub(crate) fn end(&mut self) {
        self.transaction = None;
    }

    pub(crate) fn change(&mut self, change: ModeChange) {
        match change {
            ModeChange::Transaction(modes) => self.transaction = self.transaction.map(|old| modes.or(old)),
            ModeChange::Session(modes) => self.session = modes.or(self.session),
            ModeChange::Reset { access, isolation } => {
                let reset = TransactionModes {
                    is_read_only: self.login.is_read_only.filter(|_| access),
                    is_serializable: self.login.is_serializable.filter(|_| isolation),
                };
                self.session = reset.or(self.session);
            }
        }
    }
}
