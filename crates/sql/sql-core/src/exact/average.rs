//! An `avg` of 64-bit integers or of decimals that computes their sum exactly. DataFusion's adds integers as doubles, which loses the last
//! digits of each, and cuts the average of decimals off.
//!
//! Its accumulator state differs from DataFusion's, so materialized views of earlier releases use it only for decimals.

use std::{collections::HashSet, sync::Arc};

use datafusion::{
    arrow::{
        array::{
            Array as _, ArrayRef, AsArray as _, BooleanArray, Decimal128Array, Float64Array, Int64Array,
        },
        datatypes::{DataType, Decimal128Type, Field, FieldRef, Int64Type},
        error::ArrowError,
    },
    common::{ScalarValue, utils::SingleRowListArrayBuilder},
    error::Result,
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, ReversedUDAF, Signature,
        Volatility,
        function::{AccumulatorArgs, StateFieldsArgs},
        utils::{AggregateOrderSensitivity, format_state_name},
    },
};

use super::{
    numeric::divide,
    overflow::{PrecisionLossReporter, is_within_precision, overflow, sql_name},
    quotient::double_quotient,
};

const SUM_TYPE: DataType = DataType::Decimal128(38, 0);

#[derive(Debug, PartialEq, Eq, Hash)]
struct ExactAverage(Signature, Option<Arc<DecimalInput>>);

/// The argument and the result of an average that is a decimal, or is of decimals.
#[derive(Debug, PartialEq, Eq, Hash)]
struct DecimalInput {
    scale: u32,
    to: DataType,
    /// The names of the argument's columns, formatted for messages.
    columns: String,
    reporter: PrecisionLossReporter,
}

pub(super) fn exact_average_udaf() -> Arc<AggregateUDF> {
    Arc::new(ExactAverage(Signature::exact(vec![DataType::Int64], Volatility::Immutable), None).into())
}

/// Creates the average of an `Int64`, or of a `Decimal128` with this scale. `to` is a decimal, or a double in a view of an earlier release.
pub(super) fn decimal_average_udaf(
    scale: u32,
    to: DataType,
    columns: String,
    reporter: &PrecisionLossReporter,
) -> Arc<AggregateUDF> {
    let input = DecimalInput { scale, to, columns, reporter: reporter.clone() };
    Arc::new(ExactAverage(Signature::any(1, Volatility::Immutable), Some(Arc::new(input))).into())
}

pub(super) fn is_decimal_average(function: &AggregateUDF) -> bool {
    matches!(function.inner().downcast_ref(), Some(ExactAverage(_, Some(_))))
}

impl AggregateUDFImpl for ExactAverage {
    fn name(&self) -> &str {
        "avg"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.1.as_ref().map_or(DataType::Float64, |input| input.to.clone()))
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        let field =
            |part, data_type| Arc::new(Field::new(format_state_name(args.name, part), data_type, true));
        if args.is_distinct {
            return Ok(vec![field("values", DataType::new_list(SUM_TYPE, true))]);
        }
        Ok(vec![field("count", DataType::Int64), field("sum", sum_type(self.1.as_deref()))])
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(match args.is_distinct {
            true => Box::new(DistinctMean(HashSet::new(), self.1.clone())),
            false => Box::new(SingleMean(MeanAccumulator::default(), self.1.clone())),
        })
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        !args.is_distinct
    }

    fn create_groups_accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(GroupedMeans(Vec::new(), self.1.clone())))
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::Identical
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

/// The count and the unscaled sum of one average.
#[derive(Debug, Clone, Copy, Default)]
struct MeanAccumulator {
    count: i64,
    sum: i128,
}

impl MeanAccumulator {
    fn add(&mut self, other: Self) -> Result<()> {
        self.count += other.count;
        self.sum = self.sum.checked_add(other.sum).ok_or_else(|| {
            overflow("the sum of an average is out of range; CAST its argument to a DECIMAL of more than 38 digits".to_owned())
        })?;
        Ok(())
    }

    fn to_double(self, decimals: Option<&DecimalInput>) -> Option<f64> {
        let Some(DecimalInput { scale, columns, reporter, .. }) = decimals.filter(|_| self.count > 0) else {
            return (self.count > 0).then(|| self.sum as f64 / self.count as f64);
        };
        let (mean, has_lost_digits) = double_quotient(self.sum, self.count.into(), -scale.cast_signed());
        if has_lost_digits {
            reporter.warnings.note(&format!(
                "averages{columns} lose digits as DOUBLE; CAST the argument to a DECIMAL of more than 38 digits"
            ));
        }
        Some(mean)
    }
}

fn evaluate(means: &[MeanAccumulator], input: Option<&DecimalInput>) -> Result<ArrayRef> {
    let Some(DecimalInput { scale, to, columns, reporter }) = input.filter(|input| input.to.is_decimal())
    else {
        return Ok(Arc::new(means.iter().map(|mean| mean.to_double(input)).collect::<Float64Array>()));
    };
    let sums = Decimal128Array::from_iter_values(means.iter().map(|mean| mean.sum));
    let sums: ArrayRef = Arc::new(sums.with_precision_and_scale(38, *scale as i8)?);
    let counts: Int64Array = means.iter().map(|mean| (mean.count > 0).then_some(mean.count)).collect();
    let name = sql_name(to);
    match divide(&sums, &(Arc::new(counts) as ArrayRef), to) {
        Ok((values, has_lost_digits)) if is_within_precision(&values) => {
            if has_lost_digits {
                reporter.report_lost_digits(format!(
                    "averages{columns} lose digits as {name}; CAST the argument to DOUBLE"
                ))?;
            }
            Ok(values)
        }
        Ok(_) | Err(ArrowError::ArithmeticOverflow(_)) => Err(overflow(format!(
            "an average{columns} is out of range for {name}; CAST its argument to DOUBLE"
        ))),
        Err(other) => Err(other.into()),
    }
}

/// Returns a one-value accumulator for each row. It is empty for NULL, and for a row that the filter rejects.
fn means_from_rows<'a>(
    values: &'a ArrayRef,
    filter: Option<&'a BooleanArray>,
) -> impl Iterator<Item = MeanAccumulator> + 'a {
    let is_selected = move |row| filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row));
    // The values have one of the two types.
    let integers = values.as_primitive_opt::<Int64Type>().map_or(&[][..], |integers| integers.values());
    let decimals = values.as_primitive_opt::<Decimal128Type>().map_or(&[][..], |decimals| decimals.values());
    let nulls = values.nulls();
    (0..values.len()).map(move |row| {
        match nulls.is_none_or(|nulls| nulls.is_valid(row)) && is_selected(row) {
            true => MeanAccumulator {
                count: 1,
                sum: integers.get(row).map_or_else(|| decimals[row], |integer| (*integer).into()),
            },
            false => MeanAccumulator::default(),
        }
    })
}

fn means_from_states(states: &[ArrayRef]) -> impl Iterator<Item = MeanAccumulator> + '_ {
    let (counts, sums) = (states[0].as_primitive::<Int64Type>(), states[1].as_primitive::<Decimal128Type>());
    counts
        .iter()
        .zip(sums)
        .map(|(count, sum)| MeanAccumulator { count: count.unwrap_or(0), sum: sum.unwrap_or(0) })
}

/// The sum of a decimal average has its true scale, so that a view can convert it if its argument becomes a double.
fn sum_type(input: Option<&DecimalInput>) -> DataType {
    input
        .filter(|input| input.to.is_decimal())
        .map_or(SUM_TYPE, |input| DataType::Decimal128(38, input.scale as i8))
}

fn to_states(means: impl Iterator<Item = MeanAccumulator>, input: Option<&DecimalInput>) -> Vec<ArrayRef> {
    let (counts, sums): (Vec<_>, Vec<_>) = means.map(|mean| (mean.count, mean.sum)).unzip();
    vec![
        Arc::new(Int64Array::from(counts)),
        Arc::new(Decimal128Array::from(sums).with_data_type(sum_type(input))),
    ]
}

/// The accumulator of an average without groups.
#[derive(Debug)]
struct SingleMean(MeanAccumulator, Option<Arc<DecimalInput>>);

impl Accumulator for SingleMean {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        means_from_rows(&values[0], None).try_for_each(|row| self.0.add(row))
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        means_from_rows(&values[0], None)
            .try_for_each(|row| self.0.add(MeanAccumulator { count: -row.count, sum: -row.sum }))
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        means_from_states(states).try_for_each(|state| self.0.add(state))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        to_states([self.0].into_iter(), self.1.as_deref())
            .iter()
            .map(|part| ScalarValue::try_from_array(part, 0))
            .collect()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        ScalarValue::try_from_array(&evaluate(&[self.0], self.1.as_deref())?, 0)
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}

/// The accumulator of `avg(DISTINCT …)`, with the unscaled values.
#[derive(Debug)]
struct DistinctMean(HashSet<i128>, Option<Arc<DecimalInput>>);

impl Accumulator for DistinctMean {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.extend(means_from_rows(&values[0], None).filter(|row| row.count > 0).map(|row| row.sum));
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        states[0].as_list::<i32>().iter().flatten().try_for_each(|values| self.update_batch(&[values]))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let values = Decimal128Array::from_iter_values(self.0.iter().copied()).with_data_type(SUM_TYPE);
        Ok(vec![SingleRowListArrayBuilder::new(Arc::new(values)).build_list_scalar()])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut total = MeanAccumulator::default();
        self.0.iter().try_for_each(|value| total.add(MeanAccumulator { count: 1, sum: *value }))?;
        ScalarValue::try_from_array(&evaluate(&[total], self.1.as_deref())?, 0)
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.0.capacity() * size_of::<i128>()
    }
}

/// The accumulators of a grouped average, by group index.
struct GroupedMeans(Vec<MeanAccumulator>, Option<Arc<DecimalInput>>);

impl GroupedMeans {
    fn add(
        &mut self,
        means: impl Iterator<Item = MeanAccumulator>,
        groups: &[usize],
        count: usize,
    ) -> Result<()> {
        self.0.resize(count, MeanAccumulator::default());
        means.zip(groups).try_for_each(|(mean, group)| self.0[*group].add(mean))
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
        evaluate(&emit.take_needed(&mut self.0), self.1.as_deref())
    }

    fn state(&mut self, emit: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(to_states(emit.take_needed(&mut self.0).into_iter(), self.1.as_deref()))
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        Ok(to_states(means_from_rows(&values[0], filter), self.1.as_deref()))
    }

    fn size(&self) -> usize {
        self.0.capacity() * size_of::<MeanAccumulator>()
    }
}
