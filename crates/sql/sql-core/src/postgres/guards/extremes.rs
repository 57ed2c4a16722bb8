//! Grouped `min` and `max` of floats. DataFusion's start at the largest finite number, and skip NaN, which is above all numbers.

use std::sync::Arc;

use datafusion::{
    arrow::datatypes::{DataType, Float32Type, Float64Type},
    error::Result,
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator, Signature, function::AccumulatorArgs,
        utils::AggregateOrderSensitivity,
    },
};
use datafusion_functions_aggregate_common::aggregate::groups_accumulator::prim_op::PrimitiveGroupsAccumulator;

/// Replaces DataFusion's function if it is one of the two, and returns whether it is.
pub(super) fn replace(function: &mut Arc<AggregateUDF>) -> bool {
    let is_replaced = ["min", "max"].contains(&function.name()) && !function.inner().is::<FloatExtreme>();
    if is_replaced {
        *function = Arc::new(FloatExtreme(Arc::clone(function)).into());
    }
    is_replaced
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct FloatExtreme(Arc<AggregateUDF>);

macro_rules! accumulator {
    ($type:ty, $native:ty, $data_type:expr, $is_max:expr) => {{
        let is_max = $is_max;
        let keep = move |extreme: &mut $native, new: $native| {
            if if is_max { new > *extreme || new.is_nan() } else { new < *extreme || extreme.is_nan() } {
                *extreme = new;
            }
        };
        let start = if is_max { <$native>::NEG_INFINITY } else { <$native>::NAN };
        Box::new(PrimitiveGroupsAccumulator::<$type, _>::new($data_type, keep).with_starting_value(start))
    }};
}

impl AggregateUDFImpl for FloatExtreme {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        self.0.coerce_types(given)
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        self.0.return_type(given)
    }

    fn accumulator(&self, arguments: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        self.0.accumulator(arguments)
    }

    fn groups_accumulator_supported(&self, arguments: AccumulatorArgs<'_>) -> bool {
        matches!(arguments.return_type(), DataType::Float32 | DataType::Float64)
    }

    fn create_groups_accumulator(
        &self,
        arguments: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(match arguments.return_type() {
            real @ DataType::Float32 => accumulator!(Float32Type, f32, real, self.name() == "max"),
            double => accumulator!(Float64Type, f64, double, self.name() == "max"),
        })
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}
