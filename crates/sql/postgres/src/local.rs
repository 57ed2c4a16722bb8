//! The statements that drivers send about the connection itself. Pure.

use std::time::Duration;

use klamm_sql::{Statement, quoted};
use pgwire::error::PgWireResult;

use crate::{
    copy::Copy,
    settings::{SETTINGS, unapplied},
    wire::{of_sql, refusal},
};

/// What a statement means here.
#[derive(Debug, Clone)]
pub(crate) enum Command {
    /// The database runs it.
    Sql(Statement),
    Copy(Box<Copy>),
    Empty,
    Begin,
    Commit,
    Rollback {
        to_savepoint: bool,
    },
    /// `SET statement_timeout`.
    LimitTime(Option<Duration>),
    /// Forgets one prepared statement, or all.
    Deallocate(Option<String>),
    /// Closes one portal, or all.
    Close(Option<String>),
    /// A `SET` that would change values in PostgreSQL, with the warning that it has no effect.
    Unapplied(String),
    /// Another `SET`, or a savepoint, with its tag. Drivers send many, and would not connect if they failed.
    Ignored(String),
}

impl Command {
    pub(crate) fn of(statement: Statement) -> PgWireResult<Self> {
        if let Some(copy) = Copy::of(&statement)? {
            return Ok(Self::Copy(Box::new(copy)));
        }
        let setting = |name: &str| SETTINGS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        Ok(match &statement.words()[..] {
            ["begin", ..] | ["start", "transaction", ..] => Self::Begin,
            ["commit" | "end", ..] => Self::Commit,
            ["rollback" | "abort", rest @ ..] => Self::Rollback { to_savepoint: rest.contains(&"to") },
            ["set", "statement_timeout", ..] | ["set", "session", "statement_timeout", ..] => {
                Self::LimitTime(time(&statement.to_string())?)
            }
            ["reset", "statement_timeout" | "all"] => Self::LimitTime(None),
            ["deallocate" | "discard", .., "all"] => Self::Deallocate(None),
            ["deallocate", .., name] => Self::Deallocate(Some((*name).to_owned())),
            ["set", "role", ..] | ["set", _, "role" | "authorization", ..] => {
                return Err(refusal("0A000", "the user of a connection can't be changed"));
            }
            ["close", "all"] => Self::Close(None),
            ["close", name] => Self::Close(Some((*name).to_owned())),
            ["set", ..] if let Some(warning) = unapplied_set(&statement.to_string()) => {
                Self::Unapplied(warning)
            }
            ["set" | "reset" | "savepoint" | "release" | "unlisten", ..] => Self::Ignored(tag(&statement, 0)),
            ["show", words @ ..]
                if let Some((name, value)) = setting(words.join("_").trim_end_matches("_level")) =>
            {
                Self::Sql(Statement::one(&format!("SELECT '{value}' AS {}", quoted(name))).map_err(of_sql)?)
            }
            _ => Self::Sql(statement),
        })
    }
}

fn unapplied_set(text: &str) -> Option<String> {
    let is = |word: &str, known: &str| word.eq_ignore_ascii_case(known);
    let words =
        text.split(|sign: char| sign.is_whitespace() || sign == '=').filter(|word| !word.is_empty()).skip(1);
    match &words
        .skip_while(|word| is(word, "session") || is(word, "local"))
        .filter(|word| !is(word, "to"))
        .collect::<Vec<_>>()[..]
    {
        [time, zone, value @ ..] if is(time, "time") && is(zone, "zone") => {
            unapplied("TimeZone", &value.join(" "))
        }
        [name, value @ ..] => unapplied(name.trim_matches('"'), &value.join(" ")),
        [] => None,
    }
}

/// The value at the end of a `SET`: milliseconds, or a number with a unit. Zero is no limit.
fn time(text: &str) -> PgWireResult<Option<Duration>> {
    let value = text.trim_start_matches(|sign: char| !sign.is_ascii_digit()).trim_end_matches('\'');
    let (number, unit) =
        value.split_at(value.find(|sign: char| !sign.is_ascii_digit()).unwrap_or(value.len()));
    let unit_ms = match unit.trim() {
        "" | "ms" => 1,
        "s" => 1000,
        "min" => 60_000,
        "h" => 3_600_000,
        _ => return Err(refusal("22023", "statement_timeout is a whole number of ms, s, min or h")),
    };
    Ok(number
        .parse::<u64>()
        .ok()
        .filter(|number| *number > 0)
        .map(|number| Duration::from_millis(number.saturating_mul(unit_ms))))
}

/// What PostgreSQL answers to a statement that is no query.
pub(crate) fn tag(statement: &Statement, count: u64) -> String {
    let words = statement.words();
    match words.first().copied().unwrap_or_default() {
        "insert" | "replace" | "with" => format!("INSERT 0 {count}"),
        verb @ ("update" | "delete" | "copy") => format!("{verb} {count}"),
        verb @ ("create" | "drop" | "alter") => {
            format!(
                "{verb} {}",
                words.iter().find(|word| ["table", "view", "index"].contains(word)).unwrap_or(&"")
            )
        }
        verb => verb.to_owned(),
    }
    .to_uppercase()
}
