//! Folds rows into aggregate states with DataFusion's accumulators, so views support the same aggregate functions as queries.
//!
//! Invariant: between steps, a group's state is stored only as bytes. A step restores accumulators only for the groups that it touches, so
//! its cost does not depend on the total number of groups.

use std::{fmt, sync::Arc};

use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, BooleanArray, RecordBatch, TimestampNanosecondArray, UInt32Array},
        compute::{cast, take_record_batch},
        datatypes::{DataType, Float32Type, Float64Type, TimeUnit, TimestampNanosecondType},
        row::{RowConverter, Rows, SortField},
    },
    common::{DFSchema, plan_err},
    error::Result,
    execution::SessionState,
    logical_expr::{EmitTo, Expr, GroupsAccumulator},
    physical_expr::{
        GroupsAccumulatorAdapter, PhysicalExpr,
        aggregate::{LoweredAggregate, LoweredAggregateBuilder},
    },
};
use klamm_sql_core::windows::WindowShape;

use super::{
    drift,
    grouping::{GroupId, GroupState, OpenGroups},
};

/// The number of rows that are passed to the accumulators at a time. This bounds memory, since hopping windows duplicate rows.
const CHUNK_ROWS: usize = 8192;

/// The type of the window columns if the windows lie on a zone's clock.
pub(super) const LOCAL_TIME_TYPE: DataType = DataType::Timestamp(TimeUnit::Nanosecond, None);

/// The role of a `GROUP BY` expression: window start, window end, or ordinary key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupByRole {
    Start,
    End,
    Key,
}

/// Evaluates a `GROUP BY` incrementally. Its input rows start with the values of the `GROUP BY` expressions.
pub(super) struct Aggregator {
    pub(super) roles: Vec<GroupByRole>,
    shape: Option<WindowShape>,
    /// True if the times of the rows and the bounds of the windows are local times.
    pub(super) has_local_windows: bool,
    /// Each aggregate, with the number of columns in its state.
    aggregates: Vec<(LoweredAggregate, usize)>,
    keys: RowCodec,
    states: RowCodec,
}

/// The groups that a batch of rows has changed.
#[derive(Default)]
pub(super) struct GroupChanges {
    pub(super) changed: Vec<(GroupId, GroupState)>,
    /// The groups that must be removed: sessions that were merged into one with a different start, and groups that have lost all rows.
    pub(super) removed: Vec<(GroupId, GroupState)>,
}

impl Aggregator {
    pub(super) fn new(
        state: &SessionState,
        input: &DFSchema,
        roles: Vec<GroupByRole>,
        shape: Option<WindowShape>,
        exprs: &[Expr],
    ) -> Result<Self> {
        let (mut aggregates, mut states) = (Vec::new(), Vec::new());
        for expr in exprs {
            let lowered = LoweredAggregateBuilder::new(
                expr,
                input,
                input.as_arrow(),
                state.execution_props(),
                &Default::default(),
            )
            .build()?;
            if lowered.aggregate.order_sensitivity().hard_requires() {
                return plan_err!(
                    "{} needs all rows in order, which a materialized view does not have",
                    lowered.aggregate.fun().name()
                );
            }
            let fields = lowered.aggregate.state_fields()?;
            states.extend(fields.iter().map(|field| field.data_type().clone()));
            aggregates.push((lowered, fields.len()));
        }
        let keys = roles.iter().zip(input.fields()).filter(|(role, _)| **role == GroupByRole::Key);
        let keys = RowCodec::new(keys.map(|(_, field)| field.data_type().clone()).collect())?;
        let has_local_windows = (roles.iter().zip(input.fields()))
            .any(|(role, field)| *role != GroupByRole::Key && *field.data_type() == LOCAL_TIME_TYPE);
        Ok(Self { roles, shape, has_local_windows, aggregates, keys, states: RowCodec::new(states)? })
    }

    /// Returns an identifier of the state encoding, which differs if stored groups cannot be read. The leading version must change whenever
    /// Arrow's row format does; a test checks the format.
    pub(super) fn encoding(&self) -> String {
        format!("1; {}; {}", self.keys, self.states)
    }

    /// Returns true if [`Self::convert_groups`] can convert the groups of `old`.
    pub(super) fn can_convert_from(&self, old: &Self) -> bool {
        let (from, to) = (&old.states.types, &self.states.types);
        self.keys.types == old.keys.types
            && from.len() == to.len()
            && from.iter().zip(to).all(|(from, to)| drift::can_convert_state(from, to))
    }

    /// Converts the groups of `old` to this aggregator's state types. Returns an empty list if the types are equal, and `None` if an
    /// integer would lose precision.
    pub(super) fn convert_groups(
        &self,
        old: &Self,
        groups: &OpenGroups,
    ) -> Result<Option<Vec<(GroupId, GroupState)>>> {
        if self.states.types == old.states.types {
            return Ok(Some(Vec::new()));
        }
        let mut columns = old.states.decode(groups.iter().map(|(_, group)| &*group.state))?;
        for (column, to) in columns.iter_mut().zip(&self.states.types) {
            if column.data_type() != to && !drift::fits_in_doubles(column) {
                return Ok(None);
            }
            *column = cast(column, to)?;
        }
        let states = self.states.encode(columns, groups.len())?;
        let converted = groups.iter().zip(&states).map(|((group_id, group), state)| {
            (group_id.clone(), GroupState { state: state.data().into(), ..*group })
        });
        Ok(Some(converted.collect()))
    }

    pub(super) fn fold(
        &self,
        groups: &OpenGroups,
        rows: &RecordBatch,
        watermark_ms: i64,
    ) -> Result<GroupChanges> {
        let of_role = |is_key| {
            self.roles
                .iter()
                .zip(rows.columns())
                .filter(move |(role, _)| (**role == GroupByRole::Key) == is_key)
        };
        let keys = self
            .keys
            .encode(of_role(true).map(|(_, column)| normalize_zero(column)).collect(), rows.num_rows())?;
        let times = of_role(false).next().map(|(_, column)| column.as_primitive::<TimestampNanosecondType>());
        let timed: Vec<_> = keys
            .iter()
            .enumerate()
            .map(|(row, key)| (key.data(), times.map_or(0, |times| times.value(row) / 1_000_000)))
            .collect();
        let assignment = groups.assign(self.shape, &timed, watermark_ms);
        if assignment.groups.is_empty() {
            return Ok(GroupChanges::default());
        }
        // An accumulator must not learn of a group before its first row, or the group's sum would be 0 instead of NULL.
        let mut count = assignment.existing.last().map_or(0, |(number, ..)| number + 1);
        let mut accumulators = self.restore_accumulators(
            assignment.existing.iter().map(|(number, _, group)| (*number, group)),
            count,
        )?;
        for chunk in assignment.rows.chunks(CHUNK_ROWS) {
            let (picked, numbers): (Vec<_>, Vec<_>) = chunk.iter().copied().unzip();
            count = numbers.iter().fold(count, |count, number| count.max(number + 1));
            let rows = take_record_batch(rows, &UInt32Array::from(picked))?;
            for ((lowered, _), accumulator) in self.aggregates.iter().zip(&mut accumulators) {
                let column = |expr: &Arc<dyn PhysicalExpr>| expr.evaluate(&rows)?.into_array(rows.num_rows());
                let order = lowered.aggregate.order_bys().iter().map(|sort| &sort.expr);
                let values = lowered
                    .aggregate
                    .expressions()
                    .iter()
                    .chain(order)
                    .map(column)
                    .collect::<Result<Vec<_>>>()?;
                let filter = lowered.filter.as_ref().map(column).transpose()?;
                accumulator.update_batch(
                    &values,
                    &numbers,
                    filter.as_ref().map(|filter| filter.as_boolean()),
                    count,
                )?;
            }
        }
        let states = accumulators
            .iter_mut()
            .map(|accumulator| accumulator.state(EmitTo::All))
            .collect::<Result<Vec<_>>>()?;
        let states = self.states.encode(states.concat(), count)?;
        let changed = assignment.groups.into_iter().zip(&states).map(|((group_id, end_ms), state)| {
            (group_id, GroupState { end_ms, is_emitted: false, state: state.data().into() })
        });
        let mut folded = GroupChanges { changed: changed.collect(), removed: Vec::new() };
        for (number, group_id, previous) in assignment.existing {
            match &mut folded.changed[number] {
                (same, group) if *same == group_id => group.is_emitted = previous.is_emitted,
                _ => folded.removed.push((group_id, previous)),
            }
        }
        Ok(folded)
    }

    /// Returns the group of each row, in a view without a window.
    pub(super) fn group_ids(&self, rows: &RecordBatch) -> Result<Vec<GroupId>> {
        let keys = rows.columns()[..self.roles.len()].iter().map(normalize_zero).collect();
        Ok(self.keys.encode(keys, rows.num_rows())?.iter().map(|key| GroupId::new(key.data(), 0)).collect())
    }

    /// Returns one column for each aggregate, with its value for no rows.
    pub(super) fn empty_values(&self) -> Result<Vec<ArrayRef>> {
        let value = |(lowered, _): &(LoweredAggregate, usize)| {
            let value = lowered.aggregate.create_accumulator()?.evaluate()?.to_array()?;
            Ok(cast(&value, lowered.aggregate.field().data_type())?)
        };
        self.aggregates.iter().map(value).collect()
    }

    /// Returns one column for each `GROUP BY` expression, with a row for each group.
    pub(super) fn keys(&self, groups: &[(GroupId, GroupState)]) -> Result<Vec<ArrayRef>> {
        let mut keys = self.keys.decode(groups.iter().map(|(group_id, _)| group_id.parts().0))?.into_iter();
        let column = |role: &GroupByRole| match role {
            GroupByRole::Key => keys.next().expect("each key was encoded"),
            GroupByRole::Start => self.window_starts(groups),
            GroupByRole::End => self.window_bounds(groups.iter().map(|(_, group)| group.end_ms)),
        };
        Ok(self.roles.iter().map(column).collect())
    }

    pub(super) fn window_starts(&self, groups: &[(GroupId, GroupState)]) -> ArrayRef {
        self.window_bounds(groups.iter().map(|(group_id, _)| group_id.parts().1))
    }

    fn window_bounds(&self, ms: impl Iterator<Item = i64>) -> ArrayRef {
        let bounds = TimestampNanosecondArray::from_iter_values(ms.map(|ms| ms * 1_000_000));
        Arc::new(if self.has_local_windows { bounds } else { bounds.with_timezone_utc() })
    }

    /// Returns one column for each aggregate, with a row for each group.
    pub(super) fn values(&self, groups: &[(GroupId, GroupState)]) -> Result<Vec<ArrayRef>> {
        let accumulators =
            self.restore_accumulators(groups.iter().map(|(_, group)| group).enumerate(), groups.len())?;
        accumulators.into_iter().map(|mut accumulator| accumulator.evaluate(EmitTo::All)).collect()
    }

    /// Creates accumulators for `count` groups, and loads the stored states of `existing` into them.
    fn restore_accumulators<'a>(
        &self,
        existing: impl Iterator<Item = (usize, &'a GroupState)>,
        count: usize,
    ) -> Result<Vec<Box<dyn GroupsAccumulator>>> {
        let (numbers, states): (Vec<_>, Vec<_>) =
            existing.map(|(number, group)| (number, &*group.state)).unzip();
        let mut columns = self.states.decode(states.into_iter())?.into_iter();
        let restore = |(lowered, width): &(LoweredAggregate, usize)| {
            let aggregate = Arc::clone(&lowered.aggregate);
            let mut accumulator = match aggregate.groups_accumulator_supported() {
                true => aggregate.create_groups_accumulator()?,
                false => Box::new(GroupsAccumulatorAdapter::new(move || aggregate.create_accumulator())),
            };
            if !numbers.is_empty() {
                accumulator.merge_batch(
                    &columns.by_ref().take(*width).collect::<Vec<_>>(),
                    &numbers,
                    count,
                )?;
            }
            Ok(accumulator)
        };
        self.aggregates.iter().map(restore).collect()
    }
}

/// Replaces `-0.0` with `0.0` in a key column. The two belong to the same group, but have different bytes.
pub(super) fn normalize_zero(key: &ArrayRef) -> ArrayRef {
    match key.data_type() {
        DataType::Float32 => {
            Arc::new(key.as_primitive::<Float32Type>().unary::<_, Float32Type>(|number| number + 0.0))
        }
        DataType::Float64 => {
            Arc::new(key.as_primitive::<Float64Type>().unary::<_, Float64Type>(|number| number + 0.0))
        }
        _ => Arc::clone(key),
    }
}

/// Converts columns to and from Arrow's row format. The format needs at least one column, so a constant is used if there is none.
pub(super) struct RowCodec {
    pub(super) types: Vec<DataType>,
    converter: RowConverter,
}

impl RowCodec {
    pub(super) fn new(types: Vec<DataType>) -> Result<Self> {
        let fields = types.iter().cloned().chain(types.is_empty().then_some(DataType::Boolean));
        Ok(Self { converter: RowConverter::new(fields.map(SortField::new).collect())?, types })
    }

    pub(super) fn encode(&self, mut columns: Vec<ArrayRef>, rows: usize) -> Result<Rows> {
        if columns.is_empty() {
            columns.push(Arc::new(BooleanArray::new_null(rows)));
        }
        Ok(self.converter.convert_columns(&columns)?)
    }

    pub(super) fn decode<'a>(&self, rows: impl Iterator<Item = &'a [u8]>) -> Result<Vec<ArrayRef>> {
        let parser = self.converter.parser();
        Ok(self.converter.convert_rows(rows.map(|row| parser.parse(row)))?)
    }
}

impl fmt::Display for RowCodec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.types.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
    }
}

/// Pins Arrow's row format. If this fails after an Arrow upgrade, the states of existing views need a migration.
#[cfg(test)]
#[test]
fn arrow_row_format_is_stable() {
    use datafusion::arrow::{
        array::{Float64Array, ListArray, StringArray},
        datatypes::Int8Type,
    };
    let list = ListArray::from_iter_primitive::<Int8Type, _, _>([Some([Some(5)])]);
    let columns: Vec<ArrayRef> =
        vec![Arc::new(StringArray::from(vec!["a"])), Arc::new(Float64Array::from(vec![1.0])), Arc::new(list)];
    let codec = RowCodec::new(columns.iter().map(|column| column.data_type().clone()).collect()).unwrap();
    let expected =
        [&b"\x02a\0\0\0\0\0\0\0\x01"[..], b"\x01\xbf\xf0\0\0\0\0\0\0", b"\x02\x01\x85\0\0\0\0\0\0\x02\x01"];
    assert_eq!(codec.encode(columns, 1).unwrap().row(0).data(), expected.concat());
}
