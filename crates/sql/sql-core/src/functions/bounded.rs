//! Limits the result size of the DataFusion functions, such as `repeat` and `range`, whose arguments can request any size. DataFusion's
//! memory pool does not track their allocations.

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

/// The maximum size of the result of one call, for one batch of rows.
const RESULT_MIB_MAX: u32 = 64;

pub(super) fn size_limited_functions(context: &SessionContext) -> Vec<ScalarUDF> {
    let names = ["repeat", "array_repeat", "lpad", "rpad", "array_resize", "range", "generate_series"];
    names.into_iter().filter_map(|name| Some(SizeLimitedFunction(context.udf(name).ok()?).into())).collect()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct SizeLimitedFunction(Arc<ScalarUDF>);

impl SizeLimitedFunction {
    /// Estimates the size of the result in bytes. A constant argument has only one row here, since it may be large.
    fn estimate_result_bytes(&self, arguments: &[ArrayRef]) -> Result<f64> {
        let rows = arguments.iter().map(|column| column.len()).max().unwrap_or(0);
        let per_row = |values: Vec<f64>| values.into_iter().cycle().take(rows);
        let (counts, sizes) = match (self.name(), arguments) {
            ("repeat", [text, count]) => (
                to_doubles(count)?,
                cast(text, &DataType::Utf8View)?.as_string_view().lengths().map(f64::from).collect(),
            ),
            ("array_repeat", [value, count]) | ("array_resize", [_, count, value]) => (
                to_doubles(count)?,
                vec![(value.to_data().get_slice_memory_size()? / value.len().max(1)).max(1) as f64],
            ),
            ("lpad" | "rpad", [_, count, ..]) => (to_doubles(count)?, vec![1.0]),
            ("array_resize", [_, count]) | (_, [count]) => (to_doubles(count)?, vec![8.0]),
            (_, [from, to, step @ ..]) => {
                let ranges = per_row(to_doubles(from)?)
                    .zip(per_row(to_doubles(to)?))
                    .zip(per_row(step.first().map_or(Ok(vec![1.0]), to_doubles)?));
                (ranges.map(|((from, to), step)| (to - from) / step).collect(), vec![8.0])
            }
            _ => return Ok(0.0),
        };
        Ok(per_row(counts)
            .zip(per_row(sizes))
            .filter(|(count, _)| count.is_finite())
            .map(|(count, size)| count.max(0.0) * size)
            .sum())
    }
}

/// Converts a column to doubles. Timestamps and intervals become milliseconds, and NULL becomes NaN.
fn to_doubles(column: &ArrayRef) -> Result<Vec<f64>> {
    if let Some(intervals) = column.as_primitive_opt::<IntervalMonthDayNanoType>() {
        let all = intervals.values().iter();
        return Ok(all
            .map(|interval| {
                (f64::from(interval.months) * 30.0 + f64::from(interval.days)) * 864e5
                    + interval.nanoseconds as f64 / 1e6
            })
            .collect());
    }
    let doubles = match column.data_type().is_temporal() {
        true => cast(&cast(column, &DataType::Timestamp(TimeUnit::Millisecond, None))?, &DataType::Float64)?,
        false => cast(column, &DataType::Float64)?,
    };
    Ok(doubles.as_primitive::<Float64Type>().iter().map(|number| number.unwrap_or(f64::NAN)).collect())
}

impl ScalarUDFImpl for SizeLimitedFunction {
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
        let columns =
            arguments.args.iter().map(|argument| argument.to_array(1)).collect::<Result<Vec<_>>>()?;
        if self.estimate_result_bytes(&columns)? > f64::from(RESULT_MIB_MAX << 20) {
            return resources_err!("{} would make more than {RESULT_MIB_MAX} MiB at once", self.name());
        }
        self.0.invoke_with_args(arguments)
    }
}
