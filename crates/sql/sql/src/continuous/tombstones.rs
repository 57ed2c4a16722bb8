//! Forwards tombstones in a view without `GROUP BY` whose results have the keys of their source records.
//!
//! Contract: an input tombstone produces an output tombstone, in source order among the results. A tombstone has no fields, so only
//! conditions on hidden columns can filter it out.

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
    lineage::{has_topic, rewrite_to_topic_columns},
    stage::PipelineStage,
};
use crate::topic::hidden;

/// The hidden columns that identify a result's source record, each with the alias under which it is appended to the result.
pub(super) const SOURCE_POSITION_COLUMNS: [(&str, &str); 2] =
    [(hidden::PARTITION, "__partition"), (hidden::OFFSET, "__offset")];

/// Plans the stage that returns the key and the [`SOURCE_POSITION_COLUMNS`] of each tombstone that passes the filters. Returns `None` if the results have no
/// key, or if the key depends on the value or its fields.
pub(super) async fn plan_tombstone_stage(
    state: &Arc<SessionState>,
    plan: &LogicalPlan,
    topic: SchemaRef,
) -> Result<Option<PipelineStage>> {
    let key = rewrite_to_topic_columns(&ident(hidden::KEY), plan).filter(uses_only_hidden_columns);
    let Some(key) = key.filter(|key| key.column_refs().iter().all(|column| column.name != hidden::VALUE))
    else {
        return Ok(None);
    };
    let (mut conditions, mut node) = (vec![ident(hidden::KEY).is_not_null()], Some(plan));
    while let Some(plan) = node {
        if let LogicalPlan::Filter(filter) = plan {
            let all = split_conjunction(&filter.predicate).into_iter();
            conditions.extend(
                all.filter_map(|one| rewrite_to_topic_columns(one, &filter.input))
                    .filter(uses_only_hidden_columns),
            );
        }
        node = plan.inputs().into_iter().find(|input| has_topic(input));
    }
    let build_plan = |feed| {
        let tombstones = LogicalPlanBuilder::scan("__tombstones", feed, None)?;
        let passed = conditions.into_iter().try_fold(tombstones, LogicalPlanBuilder::filter)?;
        let position = SOURCE_POSITION_COLUMNS.map(|(column, name)| ident(column).alias(name));
        passed.project([key.alias(hidden::KEY)].into_iter().chain(position))?.build()
    };
    Ok(Some(PipelineStage::new(state, topic, build_plan).await?))
}

/// Removes the trailing [`SOURCE_POSITION_COLUMNS`] from the rows, and returns each row's partition and offset.
pub(super) fn take_source_positions(rows: &mut RecordBatch) -> Vec<(i32, i64)> {
    let offsets = rows.remove_column(rows.num_columns() - 1);
    let partitions = rows.remove_column(rows.num_columns() - 1);
    let partitions = partitions.as_primitive::<Int32Type>().values().iter().copied();
    partitions.zip(offsets.as_primitive::<Int64Type>().values().iter().copied()).collect()
}

fn uses_only_hidden_columns(expr: &Expr) -> bool {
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
