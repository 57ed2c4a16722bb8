//! Pure checks for the ways of using a column in which an inferred type can change a plan's result.

use datafusion::{
    arrow::datatypes::DataType,
    common::{
        DFSchema,
        tree_node::{TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{Cast, Expr, ExprSchemable as _, LogicalPlan, TryCast, utils::merge_schema},
};
use klamm_sql_core::windows::{WINDOW_END_COLUMN, WINDOW_START_COLUMN};

use crate::topic::hidden;

/// Returns whether the plan returns, compares or counts entire structs or lists. If so, a nested field that was not inferred changes the
/// result.
pub(crate) fn uses_whole_structs_or_lists(plan: &LogicalPlan) -> Result<bool> {
    any_expr(plan, |expr, schema| {
        is_table_field(expr)
            .then(|| matches!(expr.get_type(schema), Ok(DataType::Struct(_) | DataType::List(_))))
    })
}

/// Returns whether the analyzed plan converts a timestamp column to text where PostgreSQL would refuse. Such a statement means the text in
/// the records.
pub(crate) fn uses_timestamps_as_text(plan: &LogicalPlan) -> Result<bool> {
    any_expr(plan, |expr, schema| {
        let is_time = |expr: &Expr| {
            is_table_field(expr) && matches!(expr.get_type(schema), Ok(DataType::Timestamp(..)))
        };
        let found = match expr {
            Expr::Cast(Cast { expr: inner, .. }) | Expr::TryCast(TryCast { expr: inner, .. }) => {
                is_time(inner) && expr.get_type(schema).is_ok_and(|to| to.is_string())
            }
            Expr::ScalarFunction(call) => {
                ["concat", "concat_ws"].contains(&call.name()) && call.args.iter().any(is_time)
            }
            _ => false,
        };
        found.then_some(true)
    })
}

/// Returns whether the expression is a table's column or a nested field of one, rather than a computed value.
fn is_table_field(expr: &Expr) -> bool {
    match expr {
        Expr::Column(column) => {
            !column.name.contains('(')
                && ![hidden::TIMESTAMP, WINDOW_START_COLUMN, WINDOW_END_COLUMN].contains(&&*column.name)
        }
        Expr::ScalarFunction(call) => {
            call.name() == "get_field" && call.args.first().is_some_and(is_table_field)
        }
        _ => false,
    }
}

/// Returns whether `predicate` is `Some(true)` for any expression of the plan. It visits them top-down, and `Some(false)` skips the
/// subexpressions.
fn any_expr(plan: &LogicalPlan, predicate: impl Fn(&Expr, &DFSchema) -> Option<bool>) -> Result<bool> {
    let recursion = plan.apply_with_subqueries(|node| {
        let schema = merge_schema(&node.inputs());
        node.apply_expressions(|expr| {
            expr.apply(|expr| {
                Ok(match predicate(expr, &schema) {
                    Some(true) => TreeNodeRecursion::Stop,
                    Some(false) => TreeNodeRecursion::Jump,
                    None => TreeNodeRecursion::Continue,
                })
            })
        })
    });
    Ok(recursion? == TreeNodeRecursion::Stop)
}
