//! Rejects plans and types that are short as SQL text but huge once they are expanded.

use std::{collections::BTreeMap, ops::ControlFlow};

use datafusion::{
    arrow::datatypes::{DataType, Field, Fields},
    common::{plan_err, tree_node::TreeNodeRecursion},
    error::Result,
    logical_expr::LogicalPlan,
    sql::{
        parser::Statement,
        sqlparser::ast::{Query, VisitorMut, visit_relations},
    },
};
use klamm_sql_core::{normalized_name, visit};

const PLAN_NODES_MAX: usize = 5000;
/// The maximum nesting depth of a type. Results are encoded recursively, on threads with small stacks.
const TYPE_NESTING_MAX: usize = 32;
/// The maximum size of a `FixedSizeBinary` type. Even a NULL of such a type occupies that many bytes.
const FIXED_SIZE_BINARY_BYTES_MAX: i32 = 256;

/// Rejects a statement whose `WITH` queries expand to too many scans. A chain of them can double in size with each query, so that planning
/// would never finish.
pub(crate) fn check_cte_expansion(statement: &mut Statement) -> Result<()> {
    if visit(statement, &mut CteScanCounter::default()).is_break() { plan_too_large_error() } else { Ok(()) }
}

/// A visitor that counts the scans that each `WITH` query expands to, by query name.
#[derive(Default)]
struct CteScanCounter(BTreeMap<String, usize>);

impl VisitorMut for CteScanCounter {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        for named in query.with.iter().flat_map(|with| &with.cte_tables) {
            let mut scans = 1;
            visit_relations(&named.query, |table| {
                scans += table
                    .0
                    .last()
                    .and_then(|name| self.0.get(&normalized_name(name.as_ident()?)))
                    .unwrap_or(&1);
                if scans > PLAN_NODES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            self.0.insert(normalized_name(&named.alias.name), scans);
        }
        ControlFlow::Continue(())
    }
}

fn plan_too_large_error<T>() -> Result<T> {
    plan_err!(
        "the statement has more than {PLAN_NODES_MAX} steps once its views and WITH queries are written out"
    )
}

/// Rejects a plan with too many nodes or an oversized result type. Each use of a view counts with all of the view's nodes.
pub(crate) fn check_plan_size(plan: &LogicalPlan) -> Result<()> {
    let mut nodes = 0..PLAN_NODES_MAX;
    plan.apply_with_subqueries(|_| {
        nodes.next().map_or_else(plan_too_large_error, |_| Ok(TreeNodeRecursion::Continue))
    })?;
    check_type_sizes(plan.schema().fields())
}

pub(crate) fn check_type_sizes(fields: &Fields) -> Result<()> {
    fields.iter().try_for_each(|field| check_type_size(field, 0))
}

fn check_type_size(field: &Field, depth: usize) -> Result<()> {
    match field.data_type() {
        _ if depth > TYPE_NESTING_MAX => {
            plan_err!("a type is nested more than {TYPE_NESTING_MAX} levels deep")
        }
        DataType::FixedSizeBinary(bytes) if *bytes > FIXED_SIZE_BINARY_BYTES_MAX => {
            plan_err!("{} has a fixed size above {FIXED_SIZE_BINARY_BYTES_MAX} bytes", field.name())
        }
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::FixedSizeList(item, _)
        | DataType::Map(item, _) => check_type_size(item, depth + 1),
        DataType::Struct(fields) => fields.iter().try_for_each(|field| check_type_size(field, depth + 1)),
        DataType::Union(fields, _) => {
            fields.iter().try_for_each(|(_, field)| check_type_size(field, depth + 1))
        }
        _ => Ok(()),
    }
}
