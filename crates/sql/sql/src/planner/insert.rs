//! Decides which columns an `INSERT … SELECT` without a list of columns fills. No I/O.
//!
//! Contract: as in PostgreSQL, results fill columns by position. But nobody chose the order of a topic's inferred columns, and the order of a
//! file's columns is easily overlooked. With those, results fill the columns of their names.

use datafusion::{arrow::datatypes::Fields, common::plan_err, error::Result, sql::sqlparser::ast::Ident};

/// The origin of the order of the columns on one side of the statement.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    Declared,
    /// That of a file, or of a topic's inferred columns.
    Incidental,
}

/// Returns the list of columns that the statement needs, or `None` if it fills them by position.
pub(super) fn columns_by_name(results: &Fields, target: &Fields, order: Order) -> Result<Option<Vec<Ident>>> {
    let position = |name: &str| {
        let alike = || target.iter().position(|column| column.name().to_lowercase() == name.to_lowercase());
        target.find(name).map(|(at, _)| at).or_else(alike)
    };
    let positions: Vec<_> = results.iter().map(|result| position(result.name())).collect();
    let is_in_place = positions.iter().enumerate().all(|(at, found)| found.is_none_or(|found| found == at));
    if order == Order::Declared || is_in_place {
        return Ok(None);
    }
    match positions.into_iter().collect::<Option<Vec<_>>>() {
        Some(positions) => {
            Ok(Some(positions.into_iter().map(|at| Ident::with_quote('"', target[at].name())).collect()))
        }
        None => {
            let names =
                |fields: &Fields| Vec::from_iter(fields.iter().map(|field| &**field.name())).join(", ");
            plan_err!(
                "the results ({}) match the columns ({}) neither by position nor by name; name the columns, as in INSERT INTO t (a, b) SELECT …",
                names(results),
                names(target)
            )
        }
    }
}
