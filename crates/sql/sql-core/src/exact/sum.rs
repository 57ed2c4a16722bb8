//! A `sum` of integers and decimals that fails on overflow instead of wrapping.
//!
//! Invariant: its types and accumulator states are those of DataFusion's `sum`, since materialized views have stored them.

use std::{collections::HashMap, hash::Hash, sync::Arc};

use datafusion::{
    arrow::{
        array::{
            Array as _, ArrayRef, ArrowNativeTypeOp, ArrowNumericType, AsArray as _, BooleanArray,
            PrimitiveArray,
        },
        compute::{not, nullif, prep_null_mask_filter, sum_checked},
        datatypes::{
            DataType, Decimal32Type, Decimal64Type, Decimal128Type, Decimal256Type, FieldRef, Int64Type,
            UInt64Type,
        },
    },
    common::{ScalarValue, internal_err, utils::SingleRowListArrayBuilder},
    error::{DataFusionError, Result},
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, ReversedUDAF,
        SetMonotonicity, Signature,
        function::{AccumulatorArgs, StateFieldsArgs},
        utils::AggregateOrderSensitivity,
    },
    physical_expr::NullState,
};

use super::overflow::{is_within_precision, overflow, sql_name, wider_type_name};

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct CheckedSum {
    pub(super) unchecked: Arc<AggregateUDF>,
    /// The names of the argument's columns, formatted for error messages.
    pub(super) columns: String,
}

/// Creates an accumulator for the sum's result type.
macro_rules! for_type {
    ($accumulator:ident, $sum:expr, $args:expr) => {{
        let output = SumOutput {
            data_type: $args.return_type().clone(),
            columns: $sum.columns.clone(),
            is_distinct: $args.is_distinct,
        };
        match $args.return_type() {
            DataType::Int64 => Ok(Box::new($accumulator::<Int64Type>::new(output))),
            DataType::UInt64 => Ok(Box::new($accumulator::<UInt64Type>::new(output))),
            DataType::Decimal32(..) => Ok(Box::new($accumulator::<Decimal32Type>::new(output))),
            DataType::Decimal64(..) => Ok(Box::new($accumulator::<Decimal64Type>::new(output))),
            DataType::Decimal128(..) => Ok(Box::new($accumulator::<Decimal128Type>::new(output))),
            DataType::Decimal256(..) => Ok(Box::new($accumulator::<Decimal256Type>::new(output))),
            other => internal_err!("there is no checked sum of {other}"),
        }
    }};
}

impl AggregateUDFImpl for CheckedSum {
    fn name(&self) -> &str {
        self.unchecked.name()
    }

    fn signature(&self) -> &Signature {
        self.unchecked.signature()
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        self.unchecked.return_type(arguments)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.unchecked.state_fields(args)
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        for_type!(SumAccumulator, self, args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        !args.is_distinct
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn GroupsAccumulator>> {
        for_type!(GroupedSumAccumulator, self, args)
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::Identical
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }

    fn set_monotonicity(&self, data_type: &DataType) -> SetMonotonicity {
        self.unchecked.inner().set_monotonicity(data_type)
    }
}

#[derive(Debug)]
struct SumOutput {
    data_type: DataType,
    columns: String,
    is_distinct: bool,
}

impl SumOutput {
    fn overflow(&self) -> DataFusionError {
        let (name, wider) = (sql_name(&self.data_type), wider_type_name(&self.data_type));
        overflow(format!("the sum{} is out of range for {name}; CAST its argument to {wider}", self.columns))
    }

    fn checked<T: ArrowNumericType>(&self, sums: PrimitiveArray<T>) -> Result<ArrayRef> {
        let sums = sums.with_data_type(self.data_type.clone());
        if is_within_precision(&sums) { Ok(Arc::new(sums)) } else { Err(self.overflow()) }
    }
}

/// The accumulator for the sum of one group, or of one window frame.
struct SumAccumulator<T: ArrowNumericType> {
    output: SumOutput,
    sum: T::Native,
    count: usize,
    /// For `DISTINCT`: the number of occurrences of each value.
    occurrences: HashMap<T::Native, usize>,
}

impl<T: ArrowNumericType> std::fmt::Debug for SumAccumulator<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.output.fmt(f)
    }
}

impl<T: ArrowNumericType> SumAccumulator<T> {
    fn new(output: SumOutput) -> Self {
        Self { output, sum: T::Native::ZERO, count: 0, occurrences: HashMap::new() }
    }
}

impl<T: ArrowNumericType<Native: Hash + Eq>> Accumulator for SumAccumulator<T> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let values = values[0].as_primitive::<T>();
        self.count += values.len() - values.null_count();
        let sum = if self.output.is_distinct {
            let mut new = values.iter().flatten().filter(|value| {
                *self.occurrences.entry(*value).and_modify(|count| *count += 1).or_insert(1) == 1
            });
            new.try_fold(self.sum, T::Native::add_checked)
        } else {
            sum_checked(values).and_then(|sum| self.sum.add_checked(sum.unwrap_or_default()))
        };
        self.sum = sum.map_err(|_| self.output.overflow())?;
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for value in values[0].as_primitive::<T>().iter().flatten() {
            self.count -= 1;
            match self.occurrences.get_mut(&value) {
                Some(count @ 2..) => *count -= 1,
                _ => {
                    self.occurrences.remove(&value);
                    self.sum = self.sum.sub_checked(value).map_err(|_| self.output.overflow())?;
                }
            }
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        match self.output.is_distinct {
            true => states[0]
                .as_list::<i32>()
                .iter()
                .flatten()
                .try_for_each(|values| self.update_batch(&[values])),
            false => self.update_batch(states),
        }
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        if !self.output.is_distinct {
            return Ok(vec![self.evaluate()?]);
        }
        let values =
            self.output.checked(PrimitiveArray::<T>::from_iter_values(self.occurrences.keys().copied()))?;
        Ok(vec![SingleRowListArrayBuilder::new(values).build_list_scalar()])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let sum =
            ScalarValue::new_primitive::<T>((self.count > 0).then_some(self.sum), &self.output.data_type)?;
        if self.output.data_type.is_decimal() && !is_within_precision(&sum.to_array()?) {
            return Err(self.output.overflow());
        }
        Ok(sum)
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.occurrences.capacity() * size_of::<(T::Native, usize)>()
    }
}

/// The accumulator for the sums of many groups, by group index.
struct GroupedSumAccumulator<T: ArrowNumericType> {
    output: SumOutput,
    sums: Vec<T::Native>,
    nulls: NullState,
}

impl<T: ArrowNumericType> GroupedSumAccumulator<T> {
    fn new(output: SumOutput) -> Self {
        Self { output, sums: Vec::new(), nulls: NullState::new() }
    }
}

impl<T: ArrowNumericType + Send> GroupsAccumulator for GroupedSumAccumulator<T> {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        count: usize,
    ) -> Result<()> {
        self.sums.resize(count, T::Native::ZERO);
        let (sums, mut has_overflowed) = (&mut self.sums, false);
        self.nulls.accumulate(
            groups,
            values[0].as_primitive::<T>(),
            filter,
            count,
            |group, value| match sums[group].add_checked(value) {
                Ok(sum) => sums[group] = sum,
                Err(_) => has_overflowed = true,
            },
        );
        if has_overflowed { Err(self.output.overflow()) } else { Ok(()) }
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], count: usize) -> Result<()> {
        self.update_batch(states, groups, None, count)
    }

    fn evaluate(&mut self, emit: EmitTo) -> Result<ArrayRef> {
        self.output.checked(PrimitiveArray::<T>::new(
            emit.take_needed(&mut self.sums).into(),
            self.nulls.build(emit),
        ))
    }

    fn state(&mut self, emit: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(vec![self.evaluate(emit)?])
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let sums = values[0].as_primitive::<T>().clone().with_data_type(self.output.data_type.clone());
        Ok(vec![match filter {
            None => Arc::new(sums),
            Some(filter) if filter.null_count() == 0 => nullif(&sums, &not(filter)?)?,
            Some(filter) => nullif(&sums, &not(&prep_null_mask_filter(filter))?)?,
        }])
    }

    fn size(&self) -> usize {
        self.sums.capacity() * size_of::<T::Native>() + self.nulls.size()
    }
}
