//! The conditions whose subqueries DataFusion rightly turns into one join, without reading the outer rows twice.

use std::collections::BTreeSet;

use datafusion::{
    common::tree_node::TreeNode as _,
    logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, Projection, utils::split_conjunction},
};

use super::references::{free, subquery_of};

/// Returns whether one of the conditions of a `WHERE` is such a condition.
pub(super) fn is_simple_condition(condition: &Expr) -> bool {
    match condition {
        Expr::Exists(test) => {
            !is_uncorrelated(&test.subquery.subquery) && filters_rows(&test.subquery.subquery)
        }
        Expr::InSubquery(test) => {
            let query = &test.subquery.subquery;
            !test.negated && is_plain(&test.expr) && test.expr.any_column_refs() && is_uncorrelated(query)
        }
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Eq | Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq,
            right,
        }) => {
            matches!(&**right, Expr::ScalarSubquery(query) if is_plain(left) && aggregates_by_keys(&query.subquery))
        }
        _ => false,
    }
}

fn is_uncorrelated(plan: &LogicalPlan) -> bool {
    free(plan).is_ok_and(|free| free.is_empty())
}

fn is_plain(expr: &Expr) -> bool {
    !expr.is_volatile() && !expr.exists(|expr| Ok(subquery_of(expr).is_some())).unwrap_or(true)
}

/// Returns the conditions that refer to the outer query, if they are all in this filter, and its input has names of its own.
fn correlations(plan: &LogicalPlan) -> Option<Vec<&Expr>> {
    let LogicalPlan::Filter(filter) = plan else { return None };
    let is_named_apart = free(plan).ok()?.iter().all(|outer| {
        outer.relation.is_some() && plan.schema().iter().all(|(table, _)| table != outer.relation.as_ref())
    });
    let conditions =
        split_conjunction(&filter.predicate).into_iter().filter(|condition| condition.contains_outer());
    (is_named_apart && is_plain(&filter.predicate) && is_uncorrelated(&filter.input))
        .then(|| conditions.collect())
}

fn filters_rows(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Projection(projection) = plan else { return false };
    projection.expr.iter().all(|expr| is_plain(expr) && !expr.contains_outer())
        && correlations(&projection.input)
            .is_some_and(|conditions| have_distinct_names(&conditions, projection))
}

/// DataFusion's join finds the results of a subquery, and the columns of its conditions, by their names alone.
fn have_distinct_names(conditions: &[&Expr], projection: &Projection) -> bool {
    let used = conditions.iter().flat_map(|condition| condition.column_refs()).cloned();
    let columns: BTreeSet<_> = used.chain(projection.schema.columns()).collect();
    columns.iter().map(|column| &column.name).collect::<BTreeSet<_>>().len() == columns.len()
}

/// Returns whether a query is arithmetic on aggregates that are NULL without rows, over the rows with the keys of the outer row.
fn aggregates_by_keys(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Projection(projection) = plan else { return false };
    let LogicalPlan::Aggregate(aggregate) = &*projection.input else { return false };
    let is_other = |expr: &Expr| match expr {
        Expr::BinaryExpr(pair) => !pair.op.is_numerical_operators(),
        other => !matches!(other, Expr::Alias(_) | Expr::Cast(_) | Expr::Column(_) | Expr::Literal(..)),
    };
    let is_null_without_rows = |expr: &Expr| match expr.clone().unalias() {
        Expr::AggregateFunction(call) => {
            ["avg", "max", "min", "sum"].contains(&call.func.name())
                && is_plain(expr)
                && !expr.contains_outer()
        }
        _ => false,
    };
    let is_key = |condition: &Expr| match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => match (&**left, &**right) {
            (Expr::Column(inner), Expr::OuterReferenceColumn(outer, _))
            | (Expr::OuterReferenceColumn(outer, _), Expr::Column(inner)) => {
                // With a cast between them, several groups could match one outer row.
                aggregate.input.schema().qualified_field_from_column(inner).is_ok_and(|(_, inner)| {
                    inner.data_type() == outer.data_type() && !outer.data_type().is_temporal()
                })
            }
            _ => false,
        },
        _ => false,
    };
    projection
        .expr
        .iter()
        .all(|expr| expr.any_column_refs() && !expr.exists(|expr| Ok(is_other(expr))).unwrap_or(true))
        && aggregate.group_expr.is_empty()
        && aggregate.aggr_expr.iter().all(is_null_without_rows)
        && correlations(&aggregate.input).is_some_and(|conditions| {
            conditions.iter().copied().all(is_key) && have_distinct_names(&conditions, projection)
        })
}
