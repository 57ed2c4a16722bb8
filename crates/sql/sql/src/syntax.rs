//! Extracts and checks the names in a parsed statement, without any catalog lookup.

use std::ops::ControlFlow;

use datafusion::{
    arrow::datatypes::Schema,
    common::plan_err,
    error::Result,
    sql::{
        parser::{CopyToSource, CopyToStatement, Statement as Parsed},
        planner::object_name_to_table_reference,
        sqlparser::ast::{Expr, Ident, ObjectName, Select, SelectItem, VisitorMut},
    },
};
use klamm_sql_core::{normalized_name, operators, quoted, visit};

use crate::{scope::unqualified_name, store::is_valid_name};

/// The maximum length of a table or view name. It leaves space for the id and a view's state topic name, which are derived from it and
/// longer.
const NAME_LENGTH_MAX: usize = 200;

pub(crate) fn check_name(name: &str) -> Result<()> {
    if is_valid_name(name) && name.len() <= NAME_LENGTH_MAX {
        return Ok(());
    }
    plan_err!(
        "{name:?} can't be a name: use up to {NAME_LENGTH_MAX} letters, digits, dots, dashes and underscores"
    )
}

pub(crate) fn unqualified_table_name(name: &ObjectName) -> Result<String> {
    unqualified_name(&object_name_to_table_reference(name.clone(), true)?).map(str::to_owned)
}

/// Returns the index of a column. As in queries, an unquoted name also matches a column that differs only in case, if there is exactly one.
pub(crate) fn find_column(table: &str, schema: &Schema, name: &Ident) -> Result<usize> {
    let spelling = normalized_name(name);
    let alike =
        (0..schema.fields().len()).filter(|index| schema.field(*index).name().to_lowercase() == spelling);
    match (schema.fields().find(&spelling), &alike.collect::<Vec<_>>()[..]) {
        (Some((index, _)), _) => Ok(index),
        (None, [only]) if name.quote_style.is_none() => Ok(*only),
        _ => {
            let all: Vec<_> = schema.fields().iter().map(|field| quoted(field.name())).collect();
            plan_err!("{table} has no column {name}; it has {}", all.join(", "))
        }
    }
}

/// A visitor that breaks at the first `*` or JSON operator, either of which may read any field.
struct WildcardFinder;

impl VisitorMut for WildcardFinder {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if operators::is_json_call(expr) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let is_star =
            |item: &SelectItem| matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..));
        if select.projection.iter().any(is_star) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

pub(crate) fn has_wildcard(statement: &mut Parsed) -> bool {
    matches!(statement, Parsed::CopyTo(CopyToStatement { source: CopyToSource::Relation(_), .. }))
        || visit(statement, &mut WildcardFinder).is_break()
}
