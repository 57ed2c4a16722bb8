//! Makes `EXCEPT ALL` and `INTERSECT ALL` count duplicates. DataFusion plans them as anti and semi joins, which keep or drop all copies of
//! a row.

use std::sync::Arc;

use datafusion::{
    common::{NullEquality, tree_node::Transformed},
    error::Result,
    functions_window::expr_fn::row_number,
    logical_expr::{
        Distinct, Expr, ExprFunctionExt as _, Join, JoinType, LogicalPlan, LogicalPlanBuilder, ident,
    },
};

use crate::rewrite::columns;

const LEFT_COPY: &str = "__left_copy";
const RIGHT_COPY: &str = "__right_copy";

/// Numbers the copies of each row on both sides, and joins by that number too.
pub(super) fn count_duplicates(plan: LogicalPlan) -> Result<LogicalPlan> {
    let counted = plan.transform_up_with_subqueries(|node| match node {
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
