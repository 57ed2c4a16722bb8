//! The modes of a connection's transactions: `READ ONLY`, the isolation level, the time limit, and the settings that stand for them. No I/O.

use std::{collections::BTreeMap, time::Duration};

use klamm_sql::TransactionModes;
use pgwire::error::PgWireResult;

use crate::{settings, wire::user_error};

const SESSION_SETTING: &str = "default_transaction_read_only";
const TRANSACTION_SETTING: &str = "transaction_read_only";
const SESSION_ISOLATION: &str = "default_transaction_isolation";
const TRANSACTION_ISOLATION: &str = "transaction_isolation";

/// The settings that [`AccessMode::show`] knows.
pub(crate) const MODE_SETTINGS: [&str; 4] =
    [SESSION_SETTING, TRANSACTION_SETTING, SESSION_ISOLATION, TRANSACTION_ISOLATION];

/// A statement's change of the modes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ModeChange {
    /// For the open transaction.
    Transaction(TransactionModes),
    /// For later transactions.
    Session(TransactionModes),
    /// Returns these modes of the session to those of the login.
    Reset { access: bool, isolation: bool },
    /// Sets `statement_timeout`, with `is_local` only for the open transaction. `None` removes the limit.
    Timeout { time_max: Option<Duration>, is_local: bool },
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

#[derive(Debug, Clone, Copy)]
struct Settings {
    modes: TransactionModes,
    time_max: Option<Duration>,
}

#[derive(Debug, Clone, Copy)]
struct Block {
    own: Settings,
    /// The session's settings at `BEGIN`.
    before: Settings,
}

/// The modes of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AccessMode {
    login: TransactionModes,
    session: Settings,
    /// `None` outside a transaction block.
    block: Option<Block>,
}

impl AccessMode {
    /// Takes the mode from the parameters of a login, and refuses the settings that can't be ignored.
    pub(crate) fn of_login(parameters: &BTreeMap<String, String>) -> PgWireResult<Self> {
        let mut login = TransactionModes { is_read_only: Some(false), is_serializable: Some(false) };
        for (name, value) in settings::of_login(parameters) {
            // JDBC sends its machine's zone, whatever the user wants.
            if name != "TimeZone" || !parameters.contains_key(name) {
                settings::check(name, value)?;
            }
            match &*name.replace('-', "_").to_lowercase() {
                SESSION_SETTING => login = read_only_mode(value)?.or(login),
                SESSION_ISOLATION => login = isolation_mode(value).or(login),
                _ => {}
            }
        }
        Ok(Self { login, session: Settings { modes: login, time_max: None }, block: None })
    }

    fn in_effect(self) -> Settings {
        self.block.map_or(self.session, |block| block.own)
    }

    pub(crate) fn current(self) -> TransactionModes {
        self.in_effect().modes
    }

    pub(crate) fn time_max(self) -> Option<Duration> {
        self.in_effect().time_max
    }

    /// Returns the value of one of [`MODE_SETTINGS`].
    pub(crate) fn show(self, name: &str) -> &'static str {
        let modes = if matches!(name, SESSION_SETTING | SESSION_ISOLATION) {
            self.session.modes
        } else {
            self.current()
        };
        match name {
            SESSION_SETTING | TRANSACTION_SETTING if modes.is_read_only == Some(true) => "on",
            SESSION_SETTING | TRANSACTION_SETTING => "off",
            _ if modes.is_serializable == Some(true) => "serializable",
            _ => "read committed",
        }
    }

    pub(crate) fn begin(&mut self, declared: TransactionModes) {
        let block = self.block.get_or_insert(Block { own: self.session, before: self.session });
        block.own.modes = declared.or(block.own.modes);
    }

    pub(crate) fn end(&mut self, commits: bool) {
        if let Some(block) = self.block.take().filter(|_| !commits) {
            self.session = block.before;
        }
    }

    pub(crate) fn change(&mut self, change: ModeChange) {
        let own = self.block.as_mut().map(|block| &mut block.own);
        match change {
            ModeChange::Transaction(modes) => own.into_iter().for_each(|own| own.modes = modes.or(own.modes)),
            ModeChange::Session(modes) => self.session.modes = modes.or(self.session.modes),
            ModeChange::Reset { access, isolation } => {
                let reset = TransactionModes {
                    is_read_only: self.login.is_read_only.filter(|_| access),
                    is_serializable: self.login.is_serializable.filter(|_| isolation),
                };
                self.session.modes = reset.or(self.session.modes);
            }
            ModeChange::Timeout { time_max, is_local } => {
                let session = (!is_local).then_some(&mut self.session);
                own.into_iter().chain(session).for_each(|settings| settings.time_max = time_max);
            }
        }
    }
}
