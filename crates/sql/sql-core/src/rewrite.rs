//! Helpers for the rules that rewrite plans.

use datafusion::{
    common::{
        Column, DFSchema,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    logical_expr::{
        Aggregate, Expr, LogicalPlan, Operator, expr_rewriter::NamePreserver, utils::merge_schema,
    },
};

/// Rewrites the expressions of one plan node bottom-up, and preserves the names of its output columns.
pub(crate) fn rewrite_node(
    node: LogicalPlan,
    rule: impl Fn(Expr, &DFSchema) -> Result<Transformed<Expr>>,
) -> Result<Transformed<LogicalPlan>> {
    let mut schema = merge_schema(&node.inputs());
    if let LogicalPlan::TableScan(scan) = &node {
        schema.merge(&DFSchema::try_from_qualified_schema(scan.table_name.clone(), &scan.source.schema())?);
    }
    let names = NamePreserver::new(&node);
    let rewrite_keeping_name = |expr: Expr| {
        let name = names.save(&expr);
        Ok(expr.transform_up(|expr| rule(expr, &schema))?.update_data(|expr| name.restore(expr)))
    };
    node.map_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(rewrite_keeping_name),
        _ => rewrite_keeping_name(expr),
    })
}

/// Returns the columns of a plan as expressions.
pub(crate) fn columns(plan: &LogicalPlan) -> Vec<Expr> {
    let is_visible = |column: &Column| column.name != Aggregate::INTERNAL_GROUPING_ID;
    plan.schema().columns().into_iter().filter(is_visible).map(Expr::Column).collect()
}

pub(crate) fn is_comparison(op: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}
