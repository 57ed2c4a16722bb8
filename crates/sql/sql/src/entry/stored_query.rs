//! The persisted form of a view's query.
//!
//! A query without the prefix has the grammar and the rules of releases up to 0.1.4.

use klamm_sql_core::Statement;

const PREFIX: &str = "postgres: ";

/// Returns the stored form of a new query.
pub(crate) fn new(query: &str) -> String {
    format!("{PREFIX}{query}")
}

pub(crate) fn is_former(stored: &str) -> bool {
    !stored.starts_with(PREFIX)
}

/// Returns a stored query in today's grammar. One that can't be parsed is left for its first use to report.
pub(crate) fn read(stored: &str) -> String {
    match stored.strip_prefix(PREFIX) {
        Some(query) => query.to_owned(),
        None => Statement::one(stored)
            .and_then(Statement::migrated)
            .map_or_else(|_| stored.to_owned(), |query| query.to_string()),
    }
}

#[cfg(test)]
#[test]
fn former_queries_keep_their_meaning() {
    let migrated = read("SELECT a ^ 2, a || 1 + 2");
    assert_eq!(migrated, "SELECT (a # 2), ((a || 1) + 2)");
    assert_eq!(
        Statement::one(&read(&migrated)).unwrap().parse().unwrap().to_string().replace(['(', ')'], ""),
        "SELECT a # 2, a || 1 + 2"
    );
    assert_eq!(read("SELECT a * 2 + 1"), "SELECT a * 2 + 1");
    assert_eq!(read(&new("SELECT a ^ 2")), "SELECT a ^ 2");
}
