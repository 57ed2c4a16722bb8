//! Whether a connection's statements may write: `READ ONLY`, and the settings that stand for it. No I/O.

use std::collections::BTreeMap;

use pgwire::error::PgWireResult;

use crate::wire::user_error;

const SESSION_SETTING: &str = "default_transaction_read_only";
const TRANSACTION_SETTING: &str = "transaction_read_only";

/// A statement's change of the mode. True means read-only.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ModeChange {
    /// For the open transaction.
    Transaction(bool),
    /// For later transactions. `None` returns to the mode of the login.
    Session(Option<bool>),
}

impl ModeChange {
    /// Recognizes a `SET` or a `RESET` of the mode. `words` are those of the statement `text`.
    pub(crate) fn parse(words: &[&str], text: &str) -> PgWireResult<Option<Self>> {
        let value = || parse_flag(text.rsplit([' ', '\t', '\n', '=']).next().unwrap_or_default());
        let words = Vec::from_iter(words.iter().copied().filter(|word| *word != "session"));
        Ok(match &words[..] {
            ["set", "characteristics", modes @ ..] => {
                declared_mode(modes).map(|mode| Self::Session(Some(mode)))
            }
            ["set", "transaction", modes @ ..] | ["set", "local", "transaction", modes @ ..] => {
                declared_mode(modes).map(Self::Transaction)
            }
            ["reset", SESSION_SETTING] | ["set", SESSION_SETTING, .., "default"] => Some(Self::Session(None)),
            ["set", SESSION_SETTING, ..] => Some(Self::Session(Some(value()?))),
            ["set", TRANSACTION_SETTING, ..] | ["set", "local", TRANSACTION_SETTING, ..] => {
                Some(Self::Transaction(value()?))
            }
            _ => None,
        })
    }
}

/// Returns whether the last `READ ONLY` or `READ WRITE` among these words is the former.
pub(crate) fn declared_mode(words: &[&str]) -> Option<bool> {
    words.windows(2).rev().find_map(|pair| match pair {
        ["read", "only"] => Some(true),
        ["read", "write"] => Some(false),
        _ => None,
    })
}

fn parse_flag(value: &str) -> PgWireResult<bool> {
    match &*value.trim_matches(['\'', '"']).to_ascii_lowercase() {
        "on" | "true" | "t" | "yes" | "y" | "1" => Ok(true),
        "off" | "false" | "f" | "no" | "n" | "0" => Ok(false),
        _ => Err(user_error("22023", "the setting is on or off")),
    }
}

/// The modes of a connection. True means read-only.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AccessMode {
    login: bool,
    session: bool,
    /// `None` outside a transaction block.
    transaction: Option<bool>,
}

impl AccessMode {
    /// Takes the mode from the parameters of a login, or from the settings in their `options`.
    pub(crate) fn of_login(parameters: &BTreeMap<String, String>) -> PgWireResult<Self> {
        let options = parameters.get("options").into_iter().flat_map(|options| options.split_whitespace());
        let options = options
            .filter_map(|option| option.trim_start_matches("-c").trim_start_matches("--").split_once('='));
        let mut settings =
            options.chain(parameters.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let setting =
            settings.rfind(|(name, _)| name.replace('-', "_").eq_ignore_ascii_case(SESSION_SETTING));
        let login = setting.map_or(Ok(false), |(_, value)| parse_flag(value))?;
        Ok(Self { login, session: login, transaction: None })
    }

    pub(crate) fn is_read_only(self) -> bool {
        self.transaction.unwrap_or(self.session)
    }

    pub(crate) fn begin(&mut self, declared: Option<bool>) {
        self.transaction = Some(declared.unwrap_or(self.is_read_only()));
    }

    pub(crate) fn end(&mut self) {
        self.transaction = None;
    }

    pub(crate) fn change(&mut self, change: ModeChange) {
        match change {
            ModeChange::Transaction(mode) => self.transaction = self.transaction.and(Some(mode)),
            ModeChange::Session(mode) => self.session = mode.unwrap_or(self.login),
        }
    }
}
