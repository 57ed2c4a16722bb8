//! An interval join: two topics, joined within a bound on their times (`docs/adr/0042`).
//!
//! Invariant: each pair goes out once, when its second row comes. A row stays until the watermark has passed the time of its last possible
//! partner. Only then does an outer join give it out alone.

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
use klamm_sql_core::functions::event_times;

pub(super) use self::buffers::{Buffers, Row, RowId};
use super::{
    folding::{Codec, with_one_zero},
    lineage::{joins_topics, lowered},
    stage::Stage,
};

/// So many pairs are checked against the condition at a time.
const CHUNK_PAIRS: usize = 8192;

pub(super) const BOUND_NEEDED: &str = "a materialized view joins two topics only within a time bound, such as \
    FROM a JOIN b ON a.k = b.k AND b._timestamp BETWEEN a._timestamp - INTERVAL '1 minute' AND a._timestamp + INTERVAL '5 minutes'; \
    write event_time(a.t) for a time that is a number or a text";

pub(super) struct Join {
    pub(super) sides: [Side; 2],
    keys: Codec,
    /// Of joined rows: the columns of both sides that are used.
    schema: SchemaRef,
    condition: Arc<dyn PhysicalExpr>,
}

pub(super) struct Side {
    /// Makes rows of records: the time, the keys, and the columns.
    pub(super) stage: Stage,
    /// As [`lowered`] gives it.
    pub(super) time: Expr,
    /// How much later than one of its rows a partner may be.
    pub(super) reach_ms: i64,
    /// Whether its rows go out without a partner, too.
    pub(super) is_kept: bool,
    columns: Codec,
}

impl Join {
    /// Also returns the stage for the part of `plan` that is above the join. `topics` are the columns of both topics.
    pub(super) async fn plan(
        state: &Arc<SessionState>,
        plan: LogicalPlan,
        join: &logical_expr::Join,
        topics: [SchemaRef; 2],
    ) -> Result<(Self, Stage)> {
        let are_kept = match join.join_type {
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
        let bound = bound::bound(join, &condition).ok_or_else(|| plan_datafusion_err!("{BOUND_NEEDED}"))?;
        let keys = bound::keys(join, &condition);

        let fields = join.schema.fields().iter().enumerate();
        let all =
            Schema::new(Vec::from_iter(fields.map(|(at, field)| Field::clone(field).with_name(name(at)))));
        let over = |feed| {
            let named = join.schema.iter().enumerate();
            let named = named
                .map(|(at, (table, field))| ident(name(at)).alias_qualified(table.cloned(), field.name()));
            let joined = LogicalPlanBuilder::scan("__joined", feed, None)?.project(named)?.build()?;
            let replace = |node: LogicalPlan| {
                Ok(if joins_topics(&node) { Transformed::yes(joined.clone()) } else { Transformed::no(node) })
            };
            Ok(plan.transform_down(replace)?.data)
        };
        let above = Stage::new(state, Arc::new(all.clone()), over).await?;
        let mut used = BTreeSet::from_iter(above.reads.iter().copied());
        for column in condition.column_refs() {
            used.insert(join.schema.index_of_column(column)?);
        }
        let used = Vec::from_iter(used);
        let (left, right) = used.split_at(used.partition_point(|at| *at < join.left.schema().fields().len()));

        let mut sides = Vec::new();
        for (side, (input, used)) in [(&join.left, left), (&join.right, right)].into_iter().enumerate() {
            let Some(time) = lowered(&bound.times[side], &LogicalPlan::Join(join.clone())) else {
                return plan_err!("the time {} must come from a topic", bound.times[side].human_display());
            };
            let columns = used.iter().map(|at| Expr::from(join.schema.qualified_field(*at)));
            let exprs = [&bound.times].into_iter().chain(&keys).map(|pair| pair[side].clone()).chain(columns);
            let exprs = exprs.enumerate().map(|(at, expr)| expr.alias(name(at)));
            let rows = LogicalPlanBuilder::from(Arc::clone(input)).project(exprs)?.build()?;
            sides.push(Side {
                stage: Stage::over_topic(state, Arc::clone(&topics[side]), rows).await?,
                time,
                reach_ms: bound.reach_ms[side],
                is_kept: are_kept[side],
                columns: Codec::new(used.iter().map(|at| all.field(*at).data_type().clone()).collect())?,
            });
        }
        let named = used.iter().map(|at| join.schema.qualified_field(*at));
        let named = named.map(|(table, field)| (table.cloned(), Arc::clone(field))).collect();
        let join = Self {
            sides: sides.try_into().ok().expect("a join has two sides"),
            keys: Codec::new(keys.iter().map(|[key, _]| key.get_type(&join.schema)).collect::<Result<_>>()?)?,
            schema: Arc::new(all.project(&used)?),
            condition: state
                .create_physical_expr(condition, &DFSchema::new_with_metadata(named, Default::default())?)?,
        };
        Ok((join, above))
    }

    /// Differs if stored rows can't be read.
    pub(super) fn encoding(&self) -> String {
        format!("join 1; {}; {}; {}", self.keys, self.sides[0].columns, self.sides[1].columns)
    }

    /// The joined rows that the records of each side give, and those that go out alone at this watermark. No record is late.
    pub(super) async fn step(
        &self,
        buffers: &mut Buffers,
        inputs: Vec<Vec<RecordBatch>>,
        watermark_ms: Option<i64>,
        memory: MemoryReservation,
    ) -> Result<Vec<RecordBatch>> {
        let mut joined = Vec::new();
        let mut keep = |rows: RecordBatch| {
            memory.try_grow(rows.get_array_memory_size())?;
            joined.extend((rows.num_rows() > 0).then_some(rows));
            Ok(())
        };
        for (side, input) in (0..2).zip(inputs).filter(|(_, input)| !input.is_empty()) {
            let rows = self.sides[usize::from(side)].stage.run(input).await?;
            self.add(buffers, side, &rows, &mut keep)?;
        }
        for (number, side) in (0..2).zip(&self.sides) {
            let expired =
                watermark_ms.map(|ms| buffers.expire(number, ms - side.reach_ms)).unwrap_or_default();
            let alone: Vec<_> = expired.iter().filter(|row| side.is_kept && !row.is_matched).collect();
            if !alone.is_empty() {
                let mut both = self.sides.each_ref().map(|side| side.nulls(alone.len()));
                both[usize::from(number)] = side.columns.decode(alone.iter().map(|row| &*row.columns))?;
                keep(self.rows(both, alone.len())?)?;
            }
        }
        Ok(joined)
    }

    /// Joins new rows of one side to those of the other, and buffers them.
    fn add(
        &self,
        buffers: &mut Buffers,
        number: u8,
        rows: &RecordBatch,
        keep: &mut impl FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let (side, other) = (&self.sides[usize::from(number)], &self.sides[usize::from(1 - number)]);
        let (keys, columns) = rows.columns()[1..].split_at(self.keys.types.len());
        let nulls =
            keys.iter().fold(None, |all, key| NullBuffer::union(all.as_ref(), key.logical_nulls().as_ref()));
        let keys = self.keys.encode(keys.iter().map(with_one_zero).collect(), rows.num_rows())?;
        let columns = side.columns.encode(columns.to_vec(), rows.num_rows())?;
        let mut pairs = Vec::new();
        for (row, nanos) in event_times(rows.column(0))?.values().iter().enumerate() {
            let has_key = nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
            if !has_key && !side.is_kept {
                continue;
            }
            let (key, time_ms) = (Arc::from(keys.row(row).data()), nanos / 1_000_000);
            let new =
                Row { key: Arc::clone(&key), columns: columns.row(row).data().into(), is_matched: false };
            let id = buffers.add(number, time_ms, new);
            if has_key {
                let partners =
                    buffers.find(1 - number, &key, time_ms - other.reach_ms..=time_ms + side.reach_ms);
                pairs.extend(partners.map(|partner| [id.min(partner), id.max(partner)]));
            }
            if pairs.len() >= CHUNK_PAIRS {
                keep(self.matches(buffers, &std::mem::take(&mut pairs))?)?;
            }
        }
        if pairs.is_empty() { Ok(()) } else { keep(self.matches(buffers, &pairs)?) }
    }

    /// The pairs that the whole condition holds for.
    fn matches(&self, buffers: &mut Buffers, pairs: &[[RowId; 2]]) -> Result<RecordBatch> {
        let of = |side: usize| {
            self.sides[side].columns.decode(pairs.iter().map(|pair| buffers.columns(pair[side])))
        };
        let rows = self.rows([of(0)?, of(1)?], pairs.len())?;
        let holds = self.condition.evaluate(&rows)?.into_array(pairs.len())?;
        for (pair, _) in pairs.iter().zip(holds.as_boolean()).filter(|(_, holds)| *holds == Some(true)) {
            let kept = pair.iter().zip(&self.sides).filter(|(_, side)| side.is_kept);
            kept.for_each(|(id, _)| buffers.mark_matched(*id));
        }
        Ok(filter_record_batch(&rows, holds.as_boolean())?)
    }

    fn rows(&self, sides: [Vec<ArrayRef>; 2], count: usize) -> Result<RecordBatch> {
        let options = RecordBatchOptions::new().with_row_count(Some(count));
        Ok(RecordBatch::try_new_with_options(Arc::clone(&self.schema), sides.concat(), &options)?)
    }
}

impl Side {
    fn nulls(&self, count: usize) -> Vec<ArrayRef> {
        self.columns.types.iter().map(|data_type| new_null_array(data_type, count)).collect()
    }
}

fn name(index: usize) -> String {
    format!("__{index}")
}
