//! Finds and replaces the references of a subquery to the queries around it.

use std::{cell::RefCell, sync::Arc};

use datafusion::{
    common::{
        Column,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{Expr, LogicalPlan, Subquery},
};

use crate::rewrite::rewrite_node;

/// Returns the replacement of a reference to a column, if it has one.
pub(super) type Replacement<'a> = &'a dyn Fn(&Column) -> Option<Expr>;

pub(super) fn subquery_of(expr: &Expr) -> Option<&Subquery> {
    match expr {
        Expr::ScalarSubquery(query) => Some(query),
        Expr::Exists(test) => Some(&test.subquery),
        Expr::InSubquery(test) => Some(&test.subquery),
        Expr::SetComparison(test) => Some(&test.subquery),
        _ => None,
    }
}

/// Returns whether the right input of a join is a subquery that may refer to the left one.
pub(super) fn is_lateral(input: &LogicalPlan) -> bool {
    match input {
        LogicalPlan::SubqueryAlias(alias) => is_lateral(&alias.input),
        LogicalPlan::Projection(renamed) => matches!(*renamed.input, LogicalPlan::Subquery(_)),
        other => matches!(other, LogicalPlan::Subquery(_)),
    }
}

/// Returns the columns of outer queries to which a plan refers, also in its own subqueries.
pub(super) fn free(plan: &LogicalPlan) -> Result<Vec<Column>> {
    let has_reference = |node: &LogicalPlan| {
        Ok(if node.contains_outer_reference() {
            TreeNodeRecursion::Stop
        } else {
            TreeNodeRecursion::Continue
        })
    };
    let found = RefCell::new(Vec::new());
    if plan.apply_with_subqueries(has_reference)? == TreeNodeRecursion::Stop {
        replace_free(plan.clone(), &|column| {
            found.borrow_mut().push(column.clone());
            None
        })?;
    }
    let mut found = found.into_inner();
    found.sort();
    found.dedup();
    Ok(found)
}

/// Replaces the free references of a plan.
pub(super) fn replace_free(plan: LogicalPlan, replacement: Replacement<'_>) -> Result<LogicalPlan> {
    let replaced = plan.transform_down(|node| match replace_in_node(node, replacement, replacement)? {
        LogicalPlan::Join(mut join) if is_lateral(&join.right) => {
            let left = Arc::clone(join.left.schema());
            join.left = Arc::new(replace_free(Arc::unwrap_or_clone(join.left), replacement)?);
            join.right = Arc::new(replace_free(
                Arc::unwrap_or_clone(join.right),
                &unless(|column| left.has_column(column), replacement),
            )?);
            Ok(Transformed::new(LogicalPlan::Join(join), true, TreeNodeRecursion::Jump))
        }
        other => Ok(Transformed::yes(other)),
    });
    Ok(replaced?.data)
}

pub(super) fn unless<'a>(
    is_bound: impl Fn(&Column) -> bool + 'a,
    replacement: Replacement<'a>,
) -> impl Fn(&Column) -> Option<Expr> + 'a {
    move |column| if is_bound(column) { None } else { replacement(column) }
}

/// Replaces the references in the expressions of one node by `direct`, and those in its subqueries that pass it by `nested`.
pub(super) fn replace_in_node(
    node: LogicalPlan,
    direct: Replacement<'_>,
    nested: Replacement<'_>,
) -> Result<LogicalPlan> {
    let inputs: Vec<_> = node.inputs().into_iter().map(|input| Arc::clone(input.schema())).collect();
    let nested = unless(|column| inputs.iter().any(|input| input.has_column(column)), nested);
    let replaced = rewrite_node(node, |mut expr, _| {
        let query = match &mut expr {
            Expr::OuterReferenceColumn(_, column) => {
                return Ok(direct(column).map_or(Transformed::no(expr), Transformed::yes));
            }
            Expr::ScalarSubquery(query) => query,
            Expr::Exists(test) => &mut test.subquery,
            Expr::InSubquery(test) => &mut test.subquery,
            Expr::SetComparison(test) => &mut test.subquery,
            _ => return Ok(Transformed::no(expr)),
        };
        query.subquery = Arc::new(replace_free(LogicalPlan::clone(&query.subquery), &nested)?);
        query.outer_ref_columns = query.subquery.all_out_ref_exprs();
        Ok(Transformed::yes(expr))
    });
    Ok(replaced?.data)
}
