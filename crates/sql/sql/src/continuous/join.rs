//! An interval join: two topics, joined within a bound on their event times (`docs/adr/0042`).
//!
//! Invariant: each matching pair is emitted once, when its second row arrives. A row stays buffered until the watermark has passed the time
//! of its last possible match. Only then does an outer join emit it as unmatched.

mod bound;
mod buffers;

use std::{collections::BTreeSet, sync::Arc};

use datafusion::{
    arrow::{
        array::{Array as _, ArrayRef, AsArray as _, RecordBatch, RecordBatchOptions, new_null_array},
        buffer::NullBuffer,
        compute::filter_record_batch,
        datatypes::{Field, Schema, SchemaRef},
    },
    common::{
        DFSchema, JoinType, plan_datafusion_err, plan_err,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    execution::{SessionState, memory_pool::MemoryReservation},
    logical_expr::{self, ExprSchemable as _, LogicalPlan, LogicalPlanBuilder, utils::conjunction},
    physical_expr::PhysicalExpr,
    prelude::{Expr, ident, lit},
};
use klamm_sql_core::functions::to_event_times;

pub(super) use self::buffers::{BufferedRow, JoinBuffers, RowId};
use super::{
    folding::{RowCodec, normalize_zero},
    lineage::{joins_topics, rewrite_to_topic_columns},
    stage::PipelineStage,
};

/// The number of candidate pairs that are checked against the join condition at a time.
const CHUNK_PAIRS: usize = 8192;

pub(super) const TIME_BOUND_REQUIRED_MESSAGE: &str = "a materialized view joins two topics only within a time bound, such as \
    FROM a JOIN b ON a.k = b.k AND b._timestamp BETWEEN a._timestamp - INTERVAL '1 minute' AND a._timestamp + INTERVAL '5 minutes'; \
    write event_time(a.t) for a time that is a number or a text";

pub(super) struct IntervalJoin {
    pub(super) sides: [JoinSide; 2],
    keys: RowCodec,
    /// The schema of joined rows, which has only the used columns of both sides.
    schema: SchemaRef,
    condition: Arc<dyn PhysicalExpr>,
}

pub(super) struct JoinSide {
    /// Converts the side's records to rows that hold the event time, the join keys and the used columns, in that order.
    pub(super) stage: PipelineStage,
    /// The side's event time, as an expression over the columns of its topic (see [`rewrite_to_topic_columns`]).
    pub(super) time: Expr,
    /// The maximum time by which a matching row of the other side may be later than a row of this side.
    pub(super) match_delay_ms_max: i64,
    /// True if this is a preserved side of an outer join, whose rows are emitted even without a match.
    pub(super) is_preserved: bool,
    columns: RowCodec,
}

impl IntervalJoin {
    /// Plans the join. Also returns the stage for the part of `plan` above the join. `topics` are the schemas of the two topics.
    pub(super) async fn plan(
        state: &Arc<SessionState>,
        plan: LogicalPlan,
        join: &logical_expr::Join,
        topics: [SchemaRef; 2],
    ) -> Result<(Self, PipelineStage)> {
        let are_preserved = match join.join_type {
            JoinType::Inner => [false, false],
            JoinType::Left => [true, false],
            JoinType::Right => [false, true],
            JoinType::Full => [true, true],
            _ => {
                return plan_err!(
                    "a materialized view joins two topics by JOIN, LEFT JOIN, RIGHT JOIN or FULL JOIN"
                );
            }
        };
        let equal = join.on.iter().map(|(left, right)| left.clone().eq(right.clone()));
        let condition = conjunction(equal.chain(join.filter.clone())).unwrap_or(lit(true));
        let bound = bound::time_bound(join, &condition)
            .ok_or_else(|| plan_datafusion_err!("{TIME_BOUND_REQUIRED_MESSAGE}"))?;
        let keys = bound::equality_keys(join, &condition);

        let fields = join.schema.fields().iter().enumerate();
        let all_columns = Schema::new(Vec::from_iter(
            fields.map(|(index, field)| Field::clone(field).with_name(column_name(index))),
        ));
        let build_plan = |feed| {
            let named = join.schema.iter().enumerate();
            let named = named.map(|(index, (table, field))| {
                ident(column_name(index)).alias_qualified(table.cloned(), field.name())
            });
            let joined = LogicalPlanBuilder::scan("__joined", feed, None)?.project(named)?.build()?;
            let replace = |node: LogicalPlan| {
                Ok(if joins_topics(&node) { Transformed::yes(joined.clone()) } else { Transformed::no(node) })
            };
            Ok(plan.transform_down(replace)?.data)
        };
        let above = PipelineStage::new(state, Arc::new(all_columns.clone()), build_plan).await?;
        let mut used = BTreeSet::from_iter(above.columns_read.iter().copied());
        for column in condition.column_refs() {
            used.insert(join.schema.index_of_column(column)?);
        }
        let used = Vec::from_iter(used);
        let (left, right) =
            used.split_at(used.partition_point(|index| *index < join.left.schema().fields().len()));

        let mut sides = Vec::new();
        for (side, (input, used)) in [(&join.left, left), (&join.right, right)].into_iter().enumerate() {
            let Some(time) = rewrite_to_topic_columns(&bound.times[side], &LogicalPlan::Join(join.clone()))
            else {
                return plan_err!("the time {} must come from a topic", bound.times[side].human_display());
            };
            let columns = used.iter().map(|index| Expr::from(join.schema.qualified_field(*index)));
            let exprs = [&bound.times].into_iter().chain(&keys).map(|pair| pair[side].clone()).chain(columns);
            let exprs = exprs.enumerate().map(|(index, expr)| expr.alias(column_name(index)));
            let rows = LogicalPlanBuilder::from(Arc::clone(input)).project(exprs)?.build()?;
            sides.push(JoinSide {
                stage: PipelineStage::over_topic(state, Arc::clone(&topics[side]), rows).await?,
                time,
                match_delay_ms_max: bound.match_delay_ms_max[side],
                is_preserved: are_preserved[side],
                columns: RowCodec::new(
                    used.iter().map(|index| all_columns.field(*index).data_type().clone()).collect(),
                )?,
            });
        }
        let named = used.iter().map(|index| join.schema.qualified_field(*index));
        let named = named.map(|(table, field)| (table.cloned(), Arc::clone(field))).collect();
        let join = Self {
            sides: sides.try_into().ok().expect("a join has two sides"),
            keys: RowCodec::new(
                keys.iter().map(|[key, _]| key.get_type(&join.schema)).collect::<Result<_>>()?,
            )?,
            schema: Arc::new(all_columns.project(&used)?),
            condition: state
                .create_physical_expr(condition, &DFSchema::new_with_metadata(named, Default::default())?)?,
        };
        Ok((join, above))
    }

    /// Returns an identifier of the state encoding, which differs if stored rows cannot be read.
    pub(super) fn encoding(&self) -> String {
        format!("join 1; {}; {}; {}", self.keys, self.sides[0].columns, self.sides[1].columns)
    }

    /// Joins the new records of each side, none of which may be late. Returns the matches, and the unmatched outer-join rows that expire at
    /// this watermark.
    pub(super) async fn step(
        &self,
        buffers: &mut JoinBuffers,
        inputs: Vec<Vec<RecordBatch>>,
        watermark_ms: Option<i64>,
        memory: MemoryReservation,
    ) -> Result<Vec<RecordBatch>> {
        let mut joined = Vec::new();
        let mut emit = |rows: RecordBatch| {
            memory.try_grow(rows.get_array_memory_size())?;
            joined.extend((rows.num_rows() > 0).then_some(rows));
            Ok(())
        };
        for (side, input) in (0..2).zip(inputs).filter(|(_, input)| !input.is_empty()) {
            let rows = self.sides[usize::from(side)].stage.run(input).await?;
            self.join_and_buffer(buffers, side, &rows, &mut emit)?;
        }
        for (side_index, side) in (0..2).zip(&self.sides) {
            let expired = watermark_ms
                .map(|ms| buffers.expire(side_index, ms - side.match_delay_ms_max))
                .unwrap_or_default();
            let unmatched: Vec<_> =
                expired.iter().filter(|row| side.is_preserved && !row.is_matched).collect();
            if !unmatched.is_empty() {
                let mut both = self.sides.each_ref().map(|side| side.nulls(unmatched.len()));
                both[usize::from(side_index)] =
                    side.columns.decode(unmatched.iter().map(|row| &*row.columns))?;
                emit(self.joined_batch(both, unmatched.len())?)?;
            }
        }
        Ok(joined)
    }

    /// Joins new rows of one side with the buffered rows of the other, and then buffers them.
    fn join_and_buffer(
        &self,
        buffers: &mut JoinBuffers,
        side_index: u8,
        rows: &RecordBatch,
        emit: &mut impl FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let (side, other) = (&self.sides[usize::from(side_index)], &self.sides[usize::from(1 - side_index)]);
        let (keys, columns) = rows.columns()[1..].split_at(self.keys.types.len());
        let nulls =
            keys.iter().fold(None, |all, key| NullBuffer::union(all.as_ref(), key.logical_nulls().as_ref()));
        let keys = self.keys.encode(keys.iter().map(normalize_zero).collect(), rows.num_rows())?;
        let columns = side.columns.encode(columns.to_vec(), rows.num_rows())?;
        let mut pairs = Vec::new();
        for (row, nanos) in to_event_times(rows.column(0))?.values().iter().enumerate() {
            let has_key = nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
            if !has_key && !side.is_preserved {
                continue;
            }
            let (key, time_ms) = (Arc::from(keys.row(row).data()), nanos / 1_000_000);
            let new = BufferedRow {
                key: Arc::clone(&key),
                columns: columns.row(row).data().into(),
                is_matched: false,
            };
            let id = buffers.add(side_index, time_ms, new);
            if has_key {
                let partners = buffers.find(
                    1 - side_index,
                    &key,
                    time_ms - other.match_delay_ms_max..=time_ms + side.match_delay_ms_max,
                );
                pairs.extend(partners.map(|partner| [id.min(partner), id.max(partner)]));
            }
            if pairs.len() >= CHUNK_PAIRS {
                emit(self.filter_pairs(buffers, &std::mem::take(&mut pairs))?)?;
            }
        }
        if pairs.is_empty() { Ok(()) } else { emit(self.filter_pairs(buffers, &pairs)?) }
    }

    /// Returns the joined rows for the candidate pairs that satisfy the full join condition, and marks their preserved rows as matched.
    fn filter_pairs(&self, buffers: &mut JoinBuffers, pairs: &[[RowId; 2]]) -> Result<RecordBatch> {
        let decode_side = |side: usize| {
            self.sides[side].columns.decode(pairs.iter().map(|pair| buffers.columns(pair[side])))
        };
        let rows = self.joined_batch([decode_side(0)?, decode_side(1)?], pairs.len())?;
        let is_match = self.condition.evaluate(&rows)?.into_array(pairs.len())?;
        for (pair, _) in
            pairs.iter().zip(is_match.as_boolean()).filter(|(_, is_match)| *is_match == Some(true))
        {
            let preserved = pair.iter().zip(&self.sides).filter(|(_, side)| side.is_preserved);
            preserved.for_each(|(id, _)| buffers.mark_matched(*id));
        }
        Ok(filter_record_batch(&rows, is_match.as_boolean())?)
    }

    fn joined_batch(&self, sides: [Vec<ArrayRef>; 2], count: usize) -> Result<RecordBatch> {
        let options = RecordBatchOptions::new().with_row_count(Some(count));
        Ok(RecordBatch::try_new_with_options(Arc::clone(&self.schema), sides.concat(), &options)?)
    }
}

impl JoinSide {
    fn nulls(&self, count: usize) -> Vec<ArrayRef> {
        self.columns.types.iter().map(|data_type| new_null_array(data_type, count)).collect()
    }
}

fn column_name(index: usize) -> String {
    format!("__{index}")
}
