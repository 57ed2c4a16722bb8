//! Tombstones in a view without groups, whose results have the keys of their records.
//!
//! Contract: a tombstone gives a tombstone, in its place among the results. It has no fields, so only conditions on hidden columns hold it back.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{AsArray as _, RecordBatch},
        datatypes::{Int32Type, Int64Type, SchemaRef},
    },
    common::tree_node::TreeNode as _,
    error::Result,
    execution::SessionState,
    logical_expr::{LogicalPlan, LogicalPlanBuilder, utils::split_conjunction},
    prelude::{Expr, ident},
};

use super::{
    lineage::{has_topic, lowered},
    stage::Stage,
};
use crate::topic::hidden;

/// The hidden columns that say where a result comes from, and their names at the end of a result.
pub(super) const PLACE: [(&str, &str); 2] =
    [(hidden::PARTITION, "__partition"), (hidden::OFFSET, "__offset")];

/// Gives the key and the [`PLACE`] of each tombstone that passes. None if the results have no key, or one that is made of the value or its fields.
pub(super) async fn plan(
    state: &Arc<SessionState>,
    plan: &LogicalPlan,
    topic: SchemaRef,
) -> Result<Option<Stage>> {
    let key = lowered(&ident(hidden::KEY), plan).filter(is_of_hidden_columns);
    let Some(key) = key.filter(|key| key.column_refs().iter().all(|column| column.name != hidden::VALUE))
    else {
        return Ok(None);
    };
    let (mut conditions, mut node) = (vec![ident(hidden::KEY).is_not_null()], Some(plan));
    while let Some(plan) = node {
        if let LogicalPlan::Filter(filter) = plan {
            let all = split_conjunction(&filter.predicate).into_iter();
            conditions.extend(all.filter_map(|one| lowered(one, &filter.input)).filter(is_of_hidden_columns));
        }
        node = plan.inputs().into_iter().find(|input| has_topic(input));
    }
    let over = |feed| {
        let tombstones = LogicalPlanBuilder::scan("__tombstones", feed, None)?;
        let passed = conditions.into_iter().try_fold(tombstones, LogicalPlanBuilder::filter)?;
        let place = PLACE.map(|(column, name)| ident(column).alias(name));
        passed.project([key.alias(hidden::KEY)].into_iter().chain(place))?.build()
    };
    Ok(Some(Stage::new(state, topic, over).await?))
}

/// Removes the [`PLACE`] from the rows, and returns it.
pub(super) fn take_places(rows: &mut RecordBatch) -> Vec<(i32, i64)> {
    let offsets = rows.remove_column(rows.num_columns() - 1);
    let partitions = rows.remove_column(rows.num_columns() - 1);
    let partitions = partitions.as_primitive::<Int32Type>().values().iter().copied();
    partitions.zip(offsets.as_primitive::<Int64Type>().values().iter().copied()).collect()
}

fn is_of_hidden_columns(expr: &Expr) -> bool {
    let needs_more = |expr: &Expr| {
        Ok(match expr {
            Expr::Column(column) => !hidden::ALL.contains(&&*column.name),
            Expr::ScalarSubquery(query) => !query.outer_ref_columns.is_empty(),
            Expr::InSubquery(within) => !within.subquery.outer_ref_columns.is_empty(),
            Expr::Exists(_) | Expr::SetComparison(_) => true,
            _ => false,
        })
    };
    expr.any_column_refs() && matches!(expr.exists(needs_more), Ok(false))
}
