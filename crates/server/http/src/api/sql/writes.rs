//! Tells the statements that a read-only console may run from the others.
//!
//! Contract: nothing is run. In doubt, a statement counts as one that writes.

use klamm_sql::{Error, Session, Statement, arrow::datatypes::DataType};

/// A longer `EXPLAIN ANALYZE` is not judged, since [`Statement::words`] may lack its end.
const WORDS_MAX: usize = 2000;

/// `types` are those of the parameters.
pub(super) async fn may_write(
    session: &Session,
    statement: &Statement,
    types: Vec<Option<DataType>>,
) -> Result<bool, Error> {
    Ok(may_analyze_write(&statement.words())
        || session.describe(statement.clone(), types).await?.columns.is_none())
}

/// `EXPLAIN ANALYZE` has columns as a query does, but runs its statement.
fn may_analyze_write(words: &[&str]) -> bool {
    let is_in = |word: &str, list: &[&str]| list.iter().any(|known| word.eq_ignore_ascii_case(known));
    let has = |list: &[&str]| words.iter().any(|word| is_in(word, list));
    words.first().is_some_and(|verb| is_in(verb, &["explain", "describe", "desc"]))
        && has(&["analyze", "analyse"])
        && (words.len() > WORDS_MAX
            || !has(&["select", "values", "from"])
            || has(&["copy", "create", "delete", "insert", "into", "merge", "update"]))
}
