//! Decides whether a statement may write, which a read-only console must refuse.
//!
//! Contract: no statement is executed. In case of doubt, a statement counts as a write.

use klamm_sql::{Error, Session, Statement, arrow::datatypes::DataType};

/// An `EXPLAIN ANALYZE` with more words counts as a write, because [`Statement::words`] may be truncated.
const EXPLAIN_WORDS_MAX: usize = 2000;

/// Returns whether a statement may write. `types` are the types of its parameters.
pub(super) async fn may_write(
    session: &Session,
    statement: &Statement,
    types: Vec<Option<DataType>>,
) -> Result<bool, Error> {
    Ok(is_explain_analyze_of_write(&statement.words())
        || session.describe(statement.clone(), types).await?.columns.is_none())
}

/// Returns whether this is an `EXPLAIN ANALYZE` of a possible write. It has result columns like a query, but executes its statement.
fn is_explain_analyze_of_write(words: &[&str]) -> bool {
    let is_in = |word: &str, list: &[&str]| list.iter().any(|known| word.eq_ignore_ascii_case(known));
    let has = |list: &[&str]| words.iter().any(|word| is_in(word, list));
    words.first().is_some_and(|verb| is_in(verb, &["explain", "describe", "desc"]))
        && has(&["analyze", "analyse"])
        && (words.len() > EXPLAIN_WORDS_MAX
            || !has(&["select", "values", "from"])
            || has(&["copy", "create", "delete", "insert", "into", "merge", "update"]))
}
