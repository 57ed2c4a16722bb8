//! Writes out `EXCEPT ALL`, `INTERSECT ALL` and `DISTINCT ON` with numbered rows.
//!
//! DataFusion plans the first two as anti and semi joins, which keep or drop all copies of a row. It plans the third as an aggregate, which
//! takes no subqueries and fails for repeated keys.

use std::sync::Arc;

use datafusion::{
    common::{NullEquality, tree_node::Transformed},
    error::Result,
    functions_window::expr_fn::row_number,
    logical_expr::{
        Distinct, DistinctOn, Expr, ExprFunctionExt as _, Join, JoinType, LogicalPlan, LogicalPlanBuilder,
        ident, lit,
    },
};

use crate::rewrite::columns;

const LEFT_COPY: &str = "__left_copy";
const RIGHT_COPY: &str = "__right_copy";

pub(super) fn write_out(plan: LogicalPlan) -> Result<LogicalPlan> {
    let counted = plan.transform_up_with_subqueries(|node| match node {
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            distinct_on_as_window(distinct).map(Transformed::yes)
        }
        // The copies of each row are numbered on both sides, and joined by that number too.
        LogicalPlan::Join(join) if keeps_duplicates(&join) => {
            let number = |side: Arc<LogicalPlan>, name: &str| -> Result<Arc<LogicalPlan>> {
                let copy = row_number().partition_by(columns(&side)).build()?.alias(name);
                Ok(Arc::new(LogicalPlanBuilder::from(side).window([copy])?.build()?))
            };
            let (result, mut keys) = (columns(&join.left), join.on);
            keys.push((ident(LEFT_COPY), ident(RIGHT_COPY)));
            let (left, right) = (number(join.left, LEFT_COPY)?, number(join.right, RIGHT_COPY)?);
            let join = Join::try_new(
                left,
                right,
                keys,
                None,
                join.join_type,
                join.join_constraint,
                join.null_equality,
                false,
            )?;
            Ok(Transformed::yes(LogicalPlanBuilder::from(LogicalPlan::Join(join)).project(result)?.build()?))
        }
        other => Ok(Transformed::no(other)),
    });
    Ok(counted?.data)
}

/// Only set operations make joins in which NULL equals NULL. Those of a view have been counted when it was planned.
fn keeps_duplicates(join: &Join) -> bool {
    let is_counted = |(key, _): &(Expr, Expr)| key.try_as_col().is_some_and(|key| key.name == LEFT_COPY);
    matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti)
        && join.null_equality == NullEquality::NullEqualsNull
        && !matches!(*join.left, LogicalPlan::Distinct(Distinct::All(_)))
        && !join.on.iter().any(is_counted)
}

/// Writes `DISTINCT ON` out as a window, a filter and a sort.
fn distinct_on_as_window(distinct: DistinctOn) -> Result<LogicalPlan> {
    const NUMBER: &str = "__number_among_equals";
    let (order, mut results) = (distinct.sort_expr.unwrap_or_default(), distinct.select_expr);
    let order: Vec<_> =
        order.into_iter().map(|key| key.with_expr(key.expr.clone().unalias_nested().data)).collect();
    let mut number = row_number()
        .partition_by(distinct.on_expr.into_iter().map(|key| key.unalias_nested().data).collect());
    if !order.is_empty() {
        number = number.order_by(order.clone());
    }
    let first = LogicalPlanBuilder::from(distinct.input)
        .window([number.build()?.alias(NUMBER)])?
        .filter(ident(NUMBER).eq(lit(1_u64)))?;
    if order.is_empty() {
        return first.project(results)?.build();
    }
    // The sort comes last, because the results may have subqueries, whose joins keep no order.
    results.extend(order.iter().enumerate().map(|(at, key)| key.expr.clone().alias(format!("__order{at}"))));
    let order = order.iter().enumerate().map(|(at, key)| key.with_expr(ident(format!("__order{at}"))));
    first
        .project(results)?
        .sort(order)?
        .project(distinct.schema.columns().into_iter().map(Expr::Column))?
        .build()
}
