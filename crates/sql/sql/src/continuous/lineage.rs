//! Column lineage: traces the columns of a plan down to its topics, and passes topic columns up through a plan. No I/O.
//!
//! Contract: the plan processes each record independently, which `pipeline` has checked.

use std::sync::Arc;

use datafusion::{
    common::{
        Column, internal_datafusion_err,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    datasource::source_as_provider,
    error::Result,
    logical_expr::{LogicalPlan, LogicalPlanBuilder, TableScan},
    prelude::{Expr, ident},
};

use crate::topic::TopicTable;

pub(super) fn scans(plan: &LogicalPlan) -> Result<Vec<TableScan>> {
    let mut scans = Vec::new();
    plan.apply_with_subqueries(|node| {
        if let LogicalPlan::TableScan(scan) = node {
            scans.push(scan.clone());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(scans)
}

pub(super) fn is_topic(scan: &TableScan) -> bool {
    source_as_provider(&scan.source).is_ok_and(|table| table.is::<TopicTable>())
}

pub(super) fn has_topic(plan: &LogicalPlan) -> bool {
    scans(plan).is_ok_and(|scans| scans.iter().any(is_topic))
}

pub(super) fn joins_topics(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Join(join) if has_topic(&join.left) && has_topic(&join.right))
}

/// Rewrites an expression over the plan's output in terms of the topic's columns. Returns `None` if it depends on more than the record.
/// Above a join of two topics, each column is qualified with the number of its side.
pub(super) fn rewrite_to_topic_columns(expr: &Expr, plan: &LogicalPlan) -> Option<Expr> {
    replace_columns(expr.clone().unalias(), |column| {
        column_origin(plan, plan.schema().maybe_index_of_column(&column)?)
    })
}

/// Replaces each column in `expr` with the result of `replace`. Returns `None` if any column has no replacement.
pub(super) fn replace_columns(expr: Expr, replace: impl Fn(Column) -> Option<Expr>) -> Option<Expr> {
    let replaced = expr.transform_up(|expr| match expr {
        Expr::Column(column) => {
            replace(column).map(Transformed::yes).ok_or_else(|| internal_datafusion_err!("no replacement"))
        }
        other => Ok(Transformed::no(other)),
    });
    Some(replaced.ok()?.data)
}

fn column_origin(plan: &LogicalPlan, index: usize) -> Option<Expr> {
    match plan {
        LogicalPlan::TableScan(scan) if is_topic(scan) => Some(ident(plan.schema().field(index).name())),
        LogicalPlan::Projection(projection) => {
            rewrite_to_topic_columns(&projection.expr[index], &projection.input)
        }
        LogicalPlan::Filter(_) | LogicalPlan::SubqueryAlias(_) => column_origin(plan.inputs()[0], index),
        LogicalPlan::Unnest(unnest) => {
            let below = unnest.dependency_indices[index];
            let is_unchanged =
                unnest.input.schema().field(below).data_type() == plan.schema().field(index).data_type();
            column_origin(&unnest.input, below).filter(|_| is_unchanged)
        }
        LogicalPlan::Join(join) => {
            let (side, found) = match index.checked_sub(join.left.schema().fields().len()) {
                None => ("0", column_origin(&join.left, index)?),
                Some(index) => ("1", column_origin(&join.right, index)?),
            };
            match joins_topics(plan) {
                true => replace_columns(found, |column| Some(Column::new(Some(side), column.name).into())),
                false => Some(found),
            }
        }
        _ => None,
    }
}

/// Extends a plan over one topic so that its output ends with the given topic columns. Each pair is a column name and its alias.
pub(super) fn append_topic_columns(plan: LogicalPlan, columns: &[(&str, &str)]) -> Result<LogicalPlan> {
    if let LogicalPlan::TableScan(_) = plan {
        let all = plan.schema().columns().into_iter().map(Expr::from);
        let all = all.chain(columns.iter().map(|(column, name)| ident(*column).alias(*name)));
        return LogicalPlanBuilder::from(plan).project(all)?.build();
    }
    let below = |input: LogicalPlan| match has_topic(&input) {
        true => append_topic_columns(input, columns).map(Transformed::yes),
        false => Ok(Transformed::no(input)),
    };
    match plan.map_children(below)?.data {
        LogicalPlan::Projection(projection) => {
            let all = projection.expr.into_iter().chain(columns.iter().map(|(_, name)| ident(*name)));
            LogicalPlanBuilder::from(Arc::unwrap_or_clone(projection.input)).project(all)?.build()
        }
        other => other.recompute_schema(),
    }
}
