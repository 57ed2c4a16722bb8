//! Gives all statements of a transaction the same current time.

use datafusion::{
    common::tree_node::Transformed,
    error::Result,
    logical_expr::{
        Expr, LogicalPlan,
        simplify::{ExprSimplifyResult, SimplifyContext},
    },
    optimizer::OptimizerConfig,
};

use crate::rewrite::rewrite_node;

/// Replaces `now()` and its relatives by their values at `start_ns`, in nanoseconds since 1970. If that is `None`, it becomes the start of
/// this statement.
///
/// # Errors
/// If the plan is invalid.
pub fn fix_time(
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
    start_ns: &mut Option<i64>,
) -> Result<Transformed<LogicalPlan>> {
    *start_ns = start_ns.or_else(|| config.query_execution_start_time()?.timestamp_nanos_opt());
    let start = start_ns.map(chrono::DateTime::from_timestamp_nanos);
    let context = SimplifyContext::builder()
        .with_config_options(config.options())
        .with_query_execution_start_time(start)
        .build();
    plan.transform_up_with_subqueries(|node| {
        rewrite_node(node, |expr, _| match &expr {
            Expr::ScalarFunction(call) if matches!(call.name(), "now" | "current_date" | "current_time") => {
                Ok(match call.func.simplify(call.args.clone(), &context)? {
                    ExprSimplifyResult::Simplified(value) => Transformed::yes(value),
                    ExprSimplifyResult::Original(_) => Transformed::no(expr),
                })
            }
            _ => Ok(Transformed::no(expr)),
        })
    })
}
