//! Folds rows into the states of aggregates, with DataFusion's accumulators. So a view has all aggregate functions that a query has.
//!
//! Invariant: between steps a state is only bytes. A step revives the groups that it touches, so its cost does not grow with the others.

use std::{fmt, sync::Arc};

use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, BooleanArray, RecordBatch, TimestampNanosecondArray, UInt32Array},
        compute::{cast, take_record_batch},
        datatypes::{DataType, Float32Type, Float64Type, TimestampNanosecondType},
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
use klamm_sql_core::windows::Shape;

use super::{
    drift,
    grouping::{Group, Groups, Slot},
};

/// Hopping windows multiply rows. So many are made at a time.
const CHUNK_ROWS: usize = 8192;

/// What an expression of `GROUP BY` is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Start,
    End,
    Key,
}

/// A `GROUP BY` over rows that begin with its expressions.
pub(super) struct Folding {
    pub(super) roles: Vec<Role>,
    shape: Option<Shape>,
    /// Each with the number of its state's columns.
    aggregates: Vec<(LoweredAggregate, usize)>,
    keys: Codec,
    states: Codec,
}

/// What rows have changed.
#[derive(Default)]
pub(super) struct Folded {
    pub(super) changed: Vec<(Slot, Group)>,
    /// Sessions that have become part of one with another start.
    pub(super) merged: Vec<(Slot, Group)>,
}

impl Folding {
    pub(super) fn new(
        state: &SessionState,
        input: &DFSchema,
        roles: Vec<Role>,
        shape: Option<Shape>,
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
        let keys = roles.iter().zip(input.fields()).filter(|(role, _)| **role == Role::Key);
        let keys = Codec::new(keys.map(|(_, field)| field.data_type().clone()).collect())?;
        Ok(Self { roles, shape, aggregates, keys, states: Codec::new(states)? })
    }

    /// Differs if stored groups can't be read. The number must change with Arrow's row format; a test watches that.
    pub(super) fn encoding(&self) -> String {
        format!("1; {}; {}", self.keys, self.states)
    }

    /// Whether [`Self::converted`] can take the groups of `old`.
    pub(super) fn can_continue(&self, old: &Self) -> bool {
        let (from, to) = (&old.states.types, &self.states.types);
        self.keys.types == old.keys.types
            && from.len() == to.len()
            && from.iter().zip(to).all(|(from, to)| drift::can_convert(from, to))
    }

    /// The groups of `old` that need other states, with these. None if a number would change.
    pub(super) fn converted(&self, old: &Self, groups: &Groups) -> Result<Option<Vec<(Slot, Group)>>> {
        if self.states.types == old.states.types {
            return Ok(Some(Vec::new()));
        }
        let mut columns = old.states.decode(groups.iter().map(|(_, group)| &*group.state))?;
        for (column, to) in columns.iter_mut().zip(&self.states.types) {
            if column.data_type() != to && !drift::is_exact(column) {
                return Ok(None);
            }
            *column = cast(column, to)?;
        }
        let states = self.states.encode(columns, groups.len())?;
        let converted = groups
            .iter()
            .zip(&states)
            .map(|((slot, group), state)| (slot.clone(), Group { state: state.data().into(), ..*group }));
        Ok(Some(converted.collect()))
    }

    pub(super) fn fold(&self, groups: &Groups, rows: &RecordBatch, watermark_ms: i64) -> Result<Folded> {
        let of_role = |is_key| {
            self.roles.iter().zip(rows.columns()).filter(move |(role, _)| (**role == Role::Key) == is_key)
        };
        let keys = self
            .keys
            .encode(of_role(true).map(|(_, column)| with_one_zero(column)).collect(), rows.num_rows())?;
        let times = of_role(false).next().map(|(_, column)| column.as_primitive::<TimestampNanosecondType>());
        let timed: Vec<_> = keys
            .iter()
            .enumerate()
            .map(|(row, key)| (key.data(), times.map_or(0, |times| times.value(row) / 1_000_000)))
            .collect();
        let assignment = groups.assign(self.shape, &timed, watermark_ms);
        if assignment.groups.is_empty() {
            return Ok(Folded::default());
        }
        // An accumulator must not know of a group before its first row: it would give it a sum of 0 in place of NULL.
        let mut count = assignment.earlier.last().map_or(0, |(number, ..)| number + 1);
        let mut accumulators =
            self.revive(assignment.earlier.iter().map(|(number, _, group)| (*number, group)), count)?;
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
        let changed = assignment.groups.into_iter().zip(&states).map(|((slot, end_ms), state)| {
            (slot, Group { end_ms, is_shown: false, state: state.data().into() })
        });
        let mut folded = Folded { changed: changed.collect(), merged: Vec::new() };
        for (number, slot, earlier) in assignment.earlier {
            match &mut folded.changed[number] {
                (same, group) if *same == slot => group.is_shown = earlier.is_shown,
                _ => folded.merged.push((slot, earlier)),
            }
        }
        Ok(folded)
    }

    /// The values of the `GROUP BY` expressions.
    pub(super) fn keys(&self, groups: &[(Slot, Group)]) -> Result<Vec<ArrayRef>> {
        let mut keys = self.keys.decode(groups.iter().map(|(slot, _)| slot.parts().0))?.into_iter();
        let column = |role: &Role| match role {
            Role::Key => keys.next().expect("each key was encoded"),
            Role::Start => starts(groups),
            Role::End => times(groups.iter().map(|(_, group)| group.end_ms)),
        };
        Ok(self.roles.iter().map(column).collect())
    }

    /// The values of the aggregates.
    pub(super) fn values(&self, groups: &[(Slot, Group)]) -> Result<Vec<ArrayRef>> {
        let accumulators = self.revive(groups.iter().map(|(_, group)| group).enumerate(), groups.len())?;
        accumulators.into_iter().map(|mut accumulator| accumulator.evaluate(EmitTo::All)).collect()
    }

    /// Accumulators with the states of `count` groups.
    fn revive<'a>(
        &self,
        known: impl Iterator<Item = (usize, &'a Group)>,
        count: usize,
    ) -> Result<Vec<Box<dyn GroupsAccumulator>>> {
        let (numbers, states): (Vec<_>, Vec<_>) =
            known.map(|(number, group)| (number, &*group.state)).unzip();
        let mut columns = self.states.decode(states.into_iter())?.into_iter();
        let revive = |(lowered, width): &(LoweredAggregate, usize)| {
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
        self.aggregates.iter().map(revive).collect()
    }
}

/// `-0.0` and `0.0` are one group, and have different bytes.
pub(super) fn with_one_zero(key: &ArrayRef) -> ArrayRef {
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

pub(super) fn starts(groups: &[(Slot, Group)]) -> ArrayRef {
    times(groups.iter().map(|(slot, _)| slot.parts().1))
}

fn times(ms: impl Iterator<Item = i64>) -> ArrayRef {
    Arc::new(TimestampNanosecondArray::from_iter_values(ms.map(|ms| ms * 1_000_000)).with_timezone_utc())
}

/// Arrow's row format. It needs a column, so a constant stands in where there is none.
pub(super) struct Codec {
    pub(super) types: Vec<DataType>,
    converter: RowConverter,
}

impl Codec {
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

impl fmt::Display for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.types.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
    }
}

/// If this fails with a new Arrow, the states of running views need a conversion.
#[cfg(test)]
#[test]
fn rows_keep_their_bytes() {
    use datafusion::arrow::{
        array::{Float64Array, ListArray, StringArray},
        datatypes::Int8Type,
    };
    let list = ListArray::from_iter_primitive::<Int8Type, _, _>([Some([Some(5)])]);
    let columns: Vec<ArrayRef> =
        vec![Arc::new(StringArray::from(vec!["a"])), Arc::new(Float64Array::from(vec![1.0])), Arc::new(list)];
    let codec = Codec::new(columns.iter().map(|column| column.data_type().clone()).collect()).unwrap();
    let expected =
        [&b"\x02a\0\0\0\0\0\0\0\x01"[..], b"\x01\xbf\xf0\0\0\0\0\0\0", b"\x02\x01\x85\0\0\0\0\0\0\x02\x01"];
    assert_eq!(codec.encode(columns, 1).unwrap().row(0).data(), expected.concat());
}
