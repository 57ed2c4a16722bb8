//! An `avg` of 64-bit integers that computes their sum exactly. DataFusion's adds them as doubles, which loses the last digits of each.
//!
//! Its accumulator state differs from DataFusion's, so materialized views don't use it.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{
            Array as _, ArrayRef, AsArray as _, BooleanArray, Decimal128Array, Float64Array, Int64Array,
        },
        datatypes::{DataType, Decimal128Type, Field, FieldRef, Int64Type},
    },
    common::ScalarValue,
    error::Result,
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, ReversedUDAF, Signature,
        Volatility,
        function::{AccumulatorArgs, StateFieldsArgs},
        utils::{AggregateOrderSensitivity, format_state_name},
    },
};

const SUM_TYPE: DataType = DataType::Decimal128(38, 0);

#[derive(Debug, PartialEq, Eq, Hash)]
struct ExactAverage(Signature);

pub(super) fn exact_average_udaf() -> Arc<AggregateUDF> {
    Arc::new(ExactAverage(Signature::exact(vec![DataType::Int64], Volatility::Immutable)).into())
}

impl AggregateUDFImpl for ExactAverage {
    fn name(&self) -> &str {
        "avg"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Float64)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        let field =
            |part, data_type| Arc::new(Field::new(format_state_name(args.name, part), data_type, true));
        Ok(vec![field("count", DataType::Int64), field("sum", SUM_TYPE)])
    }

    fn accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(Box::<MeanAccumulator>::default())
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs<'_>) -> bool {
        true
    }

    fn create_groups_accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::<GroupedMeans>::default())
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::Identical
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

/// The accumulator of one average. The sum can't overflow before the count does.
#[derive(Debug, Clone, Copy, Default)]
struct MeanAccumulator {
    count: i64,
    sum: i128,
}

impl MeanAccumulator {
    fn of(value: i64) -> Self {
        Self { count: 1, sum: value.into() }
    }

    fn add(&mut self, other: Self) {
        self.count += other.count;
        self.sum += other.sum;
    }

    fn value(self) -> Option<f64> {
        (self.count > 0).then(|| self.sum as f64 / self.count as f64)
    }
}

/// Returns a one-value accumulator for each row. It is empty for NULL, and for a row that the filter rejects.
fn means_from_rows<'a>(
    values: &'a ArrayRef,
    filter: Option<&'a BooleanArray>,
) -> impl Iterator<Item = MeanAccumulator> + 'a {
    let is_selected = move |row| filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row));
    let values = values.as_primitive::<Int64Type>().iter().enumerate();
    values.map(move |(row, value)| {
        value.filter(|_| is_selected(row)).map(MeanAccumulator::of).unwrap_or_default()
    })
}

fn means_from_states(states: &[ArrayRef]) -> impl Iterator<Item = MeanAccumulator> + '_ {
    let (counts, sums) = (states[0].as_primitive::<Int64Type>(), states[1].as_primitive::<Decimal128Type>());
    counts
        .iter()
        .zip(sums)
        .map(|(count, sum)| MeanAccumulator { count: count.unwrap_or(0), sum: sum.unwrap_or(0) })
}

fn to_states(means: impl Iterator<Item = MeanAccumulator>) -> Vec<ArrayRef> {
    let (counts, sums): (Vec<_>, Vec<_>) = means.map(|mean| (mean.count, mean.sum)).unzip();
    vec![Arc::new(Int64Array::from(counts)), Arc::new(Decimal128Array::from(sums).with_data_type(SUM_TYPE))]
}

impl Accumulator for MeanAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        means_from_rows(&values[0], None).for_each(|row| self.add(row));
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        means_from_rows(&values[0], None).for_each(|row| self.add(Self { count: -row.count, sum: -row.sum }));
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        means_from_states(states).for_each(|state| self.add(state));
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        to_states([*self].into_iter()).iter().map(|part| ScalarValue::try_from_array(part, 0)).collect()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(self.value().into())
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}

/// The accumulators of a grouped average, by group index.
#[derive(Default)]
struct GroupedMeans(Vec<MeanAccumulator>);

impl GroupedMeans {
    fn add(
        &mut self,
        means: impl Iterator<Item = MeanAccumulator>,
        groups: &[usize],
        count: usize,
    ) -> Result<()> {
        self.0.resize(count, MeanAccumulator::default());
        means.zip(groups).for_each(|(mean, group)| self.0[*group].add(mean));
        Ok(())
    }
}

impl GroupsAccumulator for GroupedMeans {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        count: usize,
    ) -> Result<()> {
        self.add(means_from_rows(&values[0], filter), groups, count)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], count: usize) -> Result<()> {
        self.add(means_from_states(states), groups, count)
    }

    fn evaluate(&mut self, emit: EmitTo) -> Result<ArrayRef> {
        Ok(Arc::new(
            emit.take_needed(&mut self.0).into_iter().map(MeanAccumulator::value).collect::<Float64Array>(),
        ))
    }

    fn state(&mut self, emit: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(to_states(emit.take_needed(&mut self.0).into_iter()))
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        Ok(to_states(means_from_rows(&values[0], filter)))
    }

    fn size(&self) -> usize {
        self.0.capacity() * size_of::<MeanAccumulator>()
    }
}
