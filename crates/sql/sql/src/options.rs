//! The options in `WITH (name = 'value', …)`.

use std::collections::BTreeMap;

use datafusion::{
    common::plan_err,
    error::Result,
    sql::sqlparser::ast::{CreateTableOptions, Expr, SqlOption},
};
use klamm_sql_core::{normalized_name, windows::interval_ms};

pub(crate) struct Options(BTreeMap<String, String>);

impl Options {
    /// Removes the options from a statement and parses them. An option whose name is not in `known` is an error.
    pub(crate) fn take(options: &mut CreateTableOptions, known: &[&str]) -> Result<Self> {
        let given = match std::mem::take(options) {
            CreateTableOptions::None => Vec::new(),
            CreateTableOptions::With(given) => given,
            other => return plan_err!("expected WITH (name = 'value', …), and found {other}"),
        };
        let read = |option| match option {
            SqlOption::KeyValue { key, value: Expr::Value(value) }
                if known.contains(&&*normalized_name(&key)) =>
            {
                Ok((normalized_name(&key), value.clone().into_string().unwrap_or_else(|| value.to_string())))
            }
            other => plan_err!(
                "{other} is not a valid option; expected name = 'value', with one of the names {}",
                known.join(", ")
            ),
        };
        given.into_iter().map(read).collect::<Result<_>>().map(Self)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn millis(&self, name: &str, default: &str) -> Result<i64> {
        interval_ms(self.text(name).unwrap_or(default))
    }

    pub(crate) fn number(&self, name: &str) -> Result<Option<i32>> {
        self.text(name)
            .map(|text| text.parse().or_else(|_| plan_err!("{name} is '{text}'; expected a number")))
            .transpose()
    }
}
