//! The persisted form of a view's query.
//!
//! A query without the prefix is in the grammar of releases up to 0.1.4. Those can't parse the prefix, so they refuse a query whose meaning
//! they would change.

use klamm_sql_core::Statement;
use serde::{Deserialize as _, Deserializer, Serializer};

pub(crate) const PREFIX: &str = "postgres: ";

/// Returns a stored query in today's grammar. One that can't be parsed is left for its first use to report.
pub(crate) fn read(stored: &str) -> String {
    match stored.strip_prefix(PREFIX) {
        Some(query) => query.to_owned(),
        None => Statement::one(stored)
            .and_then(Statement::migrated)
            .map_or_else(|_| stored.to_owned(), |query| query.to_string()),
    }
}

/// Returns true if the former grammar reads the query differently, or not at all.
pub(crate) fn needs_prefix(query: &str) -> bool {
    !Statement::one(query).and_then(Statement::migrated).is_ok_and(|former| former.to_string() == query)
}

/// Writes the query of a plain view, with the prefix only if it needs it.
pub(super) fn serialize<S: Serializer>(query: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{}{query}", if needs_prefix(query) { PREFIX } else { "" }))
}

pub(super) fn deserialize<'a, D: Deserializer<'a>>(deserializer: D) -> Result<String, D::Error> {
    Ok(read(&String::deserialize(deserializer)?))
}

#[cfg(test)]
#[test]
fn former_queries_keep_their_meaning() {
    assert_eq!(read("SELECT a ^ 2, a || 1 + 2"), "SELECT (a # 2), ((a || 1) + 2)");
    assert_eq!(read("SELECT a * 2 + 1"), "SELECT a * 2 + 1");
    assert_eq!(read("postgres: SELECT a ^ 2"), "SELECT a ^ 2");
}
