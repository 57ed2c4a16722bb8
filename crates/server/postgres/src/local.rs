//! Classifies statements, and recognizes those that concern only the connection, such as `BEGIN` and `SET`. No I/O.

use std::time::Duration;

use klamm_sql::{Statement, TransactionControl, quoted};
use pgwire::error::PgWireResult;

use crate::{
    access_mode::{MODE_SETTINGS, ModeChange},
    copy::CopyStatement,
    settings::{self, REPORTED_SETTINGS, unapplied_warning},
    wire::{sql_to_wire_error, user_error},
};

/// The action that the server takes for a statement.
#[derive(Debug, Clone)]
pub(crate) enum Command {
    /// A statement that is passed on to the SQL engine.
    Sql(Statement),
    Copy(Box<CopyStatement>),
    Empty,
    Control(TransactionControl),
    /// `SHOW` of one of [`MODE_SETTINGS`].
    ShowMode(&'static str),
    SetMode(ModeChange),
    /// `RESET ALL`, or `DISCARD ALL`, which also drops the prepared statements.
    Reset {
        discards: bool,
    },
    /// Drops the named prepared statement, or all of them for `None`.
    Deallocate(Option<String>),
    /// Closes the named portal, or all of them for `None`.
    Close(Option<String>),
    /// A `SET` that would change results in PostgreSQL but has no effect here. Holds the warning for the client.
    UnappliedSet(String),
    /// Any other `SET`, which succeeds without effect. Holds the command tag. Drivers send many of these, and could not
    /// connect if they failed.
    Ignored(String),
}

impl Command {
    pub(crate) fn from_statement(statement: Statement) -> PgWireResult<Self> {
        if let Some(copy) = CopyStatement::parse(&statement)? {
            return Ok(Self::Copy(Box::new(copy)));
        }
        if let Some(control) = TransactionControl::parse(&statement).map_err(sql_to_wire_error)? {
            return Ok(Self::Control(control));
        }
        if let ["set" | "reset", ..] = statement.words()[..]
            && let Some(change) = ModeChange::parse(&statement.words(), &statement.to_string())?
        {
            return Ok(Self::SetMode(change));
        }
        let setting =
            |name: &str| REPORTED_SETTINGS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        Ok(match &statement.words()[..] {
            ["set", "statement_timeout", ..] | ["set", "session" | "local", "statement_timeout", ..] => {
                let is_local = statement.words()[1] == "local";
                Self::SetMode(ModeChange::Timeout {
                    time_max: parse_timeout(&statement.to_string())?,
                    is_local,
                })
            }
            ["reset", "statement_timeout"] => {
                Self::SetMode(ModeChange::Timeout { time_max: None, is_local: false })
            }
            [verb @ ("reset" | "discard"), "all"] => Self::Reset { discards: *verb == "discard" },
            ["deallocate", .., "all"] => Self::Deallocate(None),
            ["deallocate", .., name] => Self::Deallocate(Some((*name).to_owned())),
            ["set", "role", ..] | ["set", _, "role" | "authorization", ..] => {
                return Err(user_error("0A000", "the user of a connection can't be changed"));
            }
            ["close", "all"] => Self::Close(None),
            ["close", name] => Self::Close(Some((*name).to_owned())),
            ["set", ..] if let Some((name, value)) = assignment(&statement.to_string()) => {
                settings::check(&name, &value)?;
                unapplied_warning(&name, &value)
                    .map_or_else(|| Self::Ignored("SET".to_owned()), Self::UnappliedSet)
            }
            ["set" | "reset" | "unlisten", ..] => Self::Ignored(command_tag(&statement, 0)),
            ["show", words @ ..]
                if let Some(name) = MODE_SETTINGS
                    .into_iter()
                    .find(|name| *name == words.join("_").trim_end_matches("_level")) =>
            {
                Self::ShowMode(name)
            }
            ["show", words @ ..]
                if let Some((name, value)) = setting(words.join("_").trim_end_matches("_level")) =>
            {
                Self::Sql(shown_setting(name, value)?)
            }
            _ => Self::Sql(statement),
        })
    }
}

/// Returns the query that answers a `SHOW`.
pub(crate) fn shown_setting(name: &str, value: &str) -> PgWireResult<Statement> {
    Statement::one(&format!("SELECT '{value}' AS {}", quoted(name))).map_err(sql_to_wire_error)
}

/// Returns the name and the value in a `SET`.
fn assignment(text: &str) -> Option<(String, String)> {
    let is = |word: &str, known: &str| word.eq_ignore_ascii_case(known);
    let words = text
        .split(|character: char| character.is_whitespace() || character == '=')
        .filter(|word| !word.is_empty())
        .skip(1);
    match &words
        .skip_while(|word| is(word, "session") || is(word, "local"))
        .filter(|word| !is(word, "to"))
        .collect::<Vec<_>>()[..]
    {
        [time, zone, value @ ..] if is(time, "time") && is(zone, "zone") => {
            Some(("TimeZone".to_owned(), value.join(" ")))
        }
        [name, value @ ..] => Some((name.trim_matches('"').to_owned(), value.join(" "))),
        [] => None,
    }
}

/// Parses the value of a `SET statement_timeout`: milliseconds, or a number with a unit. Zero and `DEFAULT` mean no limit.
fn parse_timeout(statement: &str) -> PgWireResult<Option<Duration>> {
    let invalid = || user_error("22023", "statement_timeout is a whole number of ms, s, min or h");
    let statement = statement.to_ascii_lowercase();
    let assignment = statement.rsplit("statement_timeout").next().unwrap_or_default();
    let (_, value) =
        assignment.split_once('=').or_else(|| assignment.split_once("to")).ok_or_else(invalid)?;
    let value = value.trim_matches(|character: char| character.is_whitespace() || ";'\"".contains(character));
    if value == "default" {
        return Ok(None);
    }
    let (number, unit) =
        value.split_at(value.find(|character: char| !character.is_ascii_digit()).unwrap_or(value.len()));
    let unit_ms = match unit.trim() {
        "" | "ms" => 1,
        "s" => 1000,
        "min" => 60_000,
        "h" => 3_600_000,
        _ => return Err(invalid()),
    };
    let number = number.parse::<u64>().map_err(|_| invalid())?;
    Ok((number > 0).then(|| Duration::from_millis(number.saturating_mul(unit_ms))))
}

/// Returns PostgreSQL's command tag, such as `INSERT 0 3`, for a statement that changes something.
pub(crate) fn command_tag(statement: &Statement, count: u64) -> String {
    let words = statement.words();
    let is_write = |word: &&str| ["insert", "update", "delete"].contains(word);
    let verb = match words[..] {
        ["with", ..] => words.iter().copied().find(is_write),
        _ => words.first().copied(),
    };
    match verb.unwrap_or_default() {
        "insert" | "replace" => format!("INSERT 0 {count}"),
        "truncate" => "truncate table".to_owned(),
        verb @ ("update" | "delete" | "copy") => format!("{verb} {count}"),
        verb @ ("create" | "drop" | "alter") => {
            format!(
                "{verb} {}",
                words.iter().find(|word| ["table", "view", "index", "schema"].contains(word)).unwrap_or(&"")
            )
        }
        verb => verb.to_owned(),
    }
    .to_uppercase()
}

#[test]
fn statement_timeout_refuses_invalid_values() {
    let parse = |value: &str| parse_timeout(&format!("SET statement_timeout {value}")).ok();
    assert_eq!(parse("= 250"), Some(Some(Duration::from_millis(250))));
    assert_eq!(parse("TO '2 min'"), Some(Some(Duration::from_secs(120))));
    assert_eq!([parse("= 0"), parse("= DEFAULT")], [Some(None); 2]);
    assert_eq!([parse("= -5"), parse("= 'abc'"), parse("= 's'"), parse("= ''")], [None; 4]);
}
