//! Limits DataFusion's functions whose result has any size that an argument asks for. Its memory pool does not see what they allocate.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _},
        compute::cast,
        datatypes::{DataType, FieldRef, Float64Type, IntervalMonthDayNanoType, TimeUnit},
    },
    common::resources_err,
    error::Result,
    execution::FunctionRegistry as _,
    logical_expr::{ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature},
    prelude::SessionContext,
};

/// What one call may make, for one batch of rows.
const RESULT_MIB_MAX: u32 = 64;

pub(super) fn all(context: &SessionContext) -> Vec<ScalarUDF> {
    let names = ["repeat", "array_repeat", "lpad", "rpad", "array_resize", "range", "generate_series"];
    names.into_iter().filter_map(|name| Some(Bounded(context.udf(name).ok()?).into())).collect()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Bounded(Arc<ScalarUDF>);

impl Bounded {
    /// About how many bytes the result has.
    fn bytes(&self, arguments: &[ArrayRef]) -> Result<f64> {
        let rows = arguments[0].len();
        let total =
            |column| numbers(column).map(|numbers| numbers.iter().map(|number| number.max(0.0)).sum::<f64>());
        match (self.name(), arguments) {
            ("repeat", [text, count]) => {
                let texts = cast(text, &DataType::Utf8View)?;
                Ok(texts
                    .as_string_view()
                    .lengths()
                    .zip(numbers(count)?)
                    .map(|(length, count)| f64::from(length) * count.max(0.0))
                    .sum())
            }
            ("array_repeat", [value, count]) | ("array_resize", [_, count, value]) => {
                Ok(total(count)? * (value.to_data().get_slice_memory_size()? / rows.max(1)).max(1) as f64)
            }
            ("lpad" | "rpad", [_, count, ..]) => total(count),
            ("array_resize", [_, count]) | (_, [count]) => Ok(total(count)? * 8.0),
            (_, [from, to, step @ ..]) => {
                let (from, to, steps) =
                    (numbers(from)?, numbers(to)?, step.first().map_or(Ok(vec![1.0; rows]), numbers)?);
                let counts = (0..rows).map(|row| (to[row] - from[row]) / steps[row]);
                Ok(counts.filter(|count| count.is_finite()).map(|count| count.max(0.0) * 8.0).sum())
            }
            _ => Ok(0.0),
        }
    }
}

/// Times and intervals are milliseconds. NULL is NaN.
fn numbers(column: &ArrayRef) -> Result<Vec<f64>> {
    if let Some(intervals) = column.as_primitive_opt::<IntervalMonthDayNanoType>() {
        let all = intervals.values().iter();
        return Ok(all
            .map(|one| {
                (f64::from(one.months) * 30.0 + f64::from(one.days)) * 864e5 + one.nanoseconds as f64 / 1e6
            })
            .collect());
    }
    let numbers = match column.data_type().is_temporal() {
        true => cast(&cast(column, &DataType::Timestamp(TimeUnit::Millisecond, None))?, &DataType::Float64)?,
        false => cast(column, &DataType::Float64)?,
    };
    Ok(numbers.as_primitive::<Float64Type>().iter().map(|number| number.unwrap_or(f64::NAN)).collect())
}

impl ScalarUDFImpl for Bounded {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn aliases(&self) -> &[String] {
        self.0.aliases()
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

    fn return_field_from_args(&self, given: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        self.0.return_field_from_args(given)
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if self.bytes(&ColumnarValue::values_to_arrays(&arguments.args)?)? > f64::from(RESULT_MIB_MAX << 20) {
            return resources_err!("{} would make more than {RESULT_MIB_MAX} MiB at once", self.name());
        }
        self.0.invoke_with_args(arguments)
    }
}
