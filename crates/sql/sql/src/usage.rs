//! How a plan uses its columns, as far as that matters to inferred ones. Pure.

use datafusion::{
    arrow::datatypes::DataType,
    common::{
        DFSchema,
        tree_node::{TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{Cast, Expr, ExprSchemable as _, LogicalPlan, TryCast, utils::merge_schema},
};
use klamm_sql_core::windows::{END, START};

use crate::topic::hidden;

/// Whether it gives, compares or counts whole objects or lists. Then a field that they lack changes the result.
pub(crate) fn takes_objects(plan: &LogicalPlan) -> Result<bool> {
    any(plan, |expr, schema| {
        is_read(expr).then(|| matches!(expr.get_type(schema), Ok(DataType::Struct(_) | DataType::List(_))))
    })
}

/// Whether the analysed plan makes text of a column with timestamps. That text is in UTC, and not what the records have.
pub(crate) fn takes_times_as_text(plan: &LogicalPlan) -> Result<bool> {
    any(plan, |expr, schema| {
        let is_time =
            |expr: &Expr| is_read(expr) && matches!(expr.get_type(schema), Ok(DataType::Timestamp(..)));
        let found = match expr {
            Expr::Cast(Cast { expr: inner, .. }) | Expr::TryCast(TryCast { expr: inner, .. }) => {
                is_time(inner) && expr.get_type(schema).is_ok_and(|to| to.is_string())
            }
            Expr::ScalarFunction(call) => call.name().starts_with("concat") && call.args.iter().any(is_time),
            _ => false,
        };
        found.then_some(true)
    })
}

/// Whether it is a field of a table's rows, nested or not, and nothing computed.
fn is_read(expr: &Expr) -> bool {
    match expr {
        Expr::Column(column) => {
            !column.name.contains('(') && ![hidden::TIMESTAMP, START, END].contains(&&*column.name)
        }
        Expr::ScalarFunction(call) => call.name() == "get_field" && call.args.first().is_some_and(is_read),
        _ => false,
    }
}

/// Asks of each expression from the top down. An answer other than None holds for all that is below it.
fn any(plan: &LogicalPlan, ask: impl Fn(&Expr, &DFSchema) -> Option<bool>) -> Result<bool> {
    let ended = plan.apply_with_subqueries(|node| {
        let schema = merge_schema(&node.inputs());
        node.apply_expressions(|expr| {
            expr.apply(|expr| {
                Ok(match ask(expr, &schema) {
                    Some(true) => TreeNodeRecursion::Stop,
                    Some(false) => TreeNodeRecursion::Jump,
                    None => TreeNodeRecursion::Continue,
                })
            })
        })
    });
    Ok(ended? == TreeNodeRecursion::Stop)
}
