//! The functions that Klamm adds to DataFusion's. `docs/reference/sql-functions.md` lists them for users.
//!
//! Contract: a scalar function returns NULL for a row with a NULL argument. The function that implements `= ANY` instead follows the rules
//! in `quantified`.

mod bounded;
mod geography;
mod json;
mod learning;
#[cfg(feature = "onnx")]
pub mod onnx;
mod patterns;

use std::{
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

use datafusion::{
    arrow::{
        array::{Array as _, ArrayRef, AsArray as _, BinaryArray},
        compute::is_not_null,
        datatypes::{DataType, Float64Type, TimeUnit},
        util::display::array_value_to_string,
    },
    common::plan_err,
    error::Result,
    logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility},
    prelude::SessionContext,
};

pub use crate::time::to_event_times;
use crate::{Warnings, bytes, excerpt, names::named_cast_udf, quantified, zones};

/// Registers Klamm's functions in a session. Time windows count the rows that they skip in `warnings`.
pub fn register(context: &SessionContext, warnings: &Arc<Warnings>) {
    let time = scalar_udf("event_time(time)", &[DataType::Null], time_type(), |call| {
        Ok(Arc::new(to_event_times(&call.column(0)?)?))
    });
    let raw = scalar_udf("raw_bytes(text)", &[DataType::Utf8], DataType::Binary, |call| {
        let texts = call.column(0)?;
        Ok(Arc::new(
            texts.as_string::<i32>().iter().map(|text| text.map(bytes::from_text)).collect::<BinaryArray>(),
        ))
    });
    // An analyzer rule replaces each call of this function; see `windows::sessions`.
    let sessions = scalar_udf(
        "__sessions(start, end, gap, key, …)",
        &[const { DataType::Null }; 4],
        DataType::Boolean,
        |_| plan_err!("SESSION is not supported in this statement"),
    );
    let custom = [
        time,
        has_event_time_udf(Arc::clone(warnings)),
        raw,
        sessions,
        named_cast_udf(),
        crate::marker::marker(crate::exact::UNCONSTRAINED),
        quantified::equals_any(),
    ];
    for function in custom
        .into_iter()
        .chain(zones::zone_functions())
        .chain(geography::geography_functions())
        .chain(learning::predictors())
        .chain(bounded::size_limited_functions(context))
    {
        context.register_udf(function);
    }
    json::json_functions()
        .into_iter()
        .chain(patterns::pattern_functions(context))
        .for_each(|function| context.register_udf(function));
    crate::postgres::register_functions(context);
    learning::trainers().into_iter().for_each(|trainer| context.register_udaf(trainer));
}

/// Creates `has_event_time_udf`, the filter that drops the rows that can't be in any window and counts them in a warning.
fn has_event_time_udf(warnings: Arc<Warnings>) -> ScalarUDF {
    scalar_udf("has_event_time(time)", &[DataType::Null], DataType::Boolean, move |call| {
        let given = call.column(0)?;
        let times = to_event_times(&given)?;
        let example = || {
            let row = times.iter().position(|time| time.is_none()).filter(|row| given.is_valid(*row));
            let text = row.and_then(|row| array_value_to_string(&given, row).ok());
            text.map_or("NULL".to_owned(), |text| excerpt(text.as_bytes()))
        };
        warnings.count(
            "rows that are in no window, since they have no time from 1970 to 2199",
            times.null_count(),
            example,
        );
        Ok(Arc::new(is_not_null(&times)?))
    })
}

/// Returns the type of the `_timestamp` column and of window bounds.
pub fn time_type() -> DataType {
    DataType::Timestamp(TimeUnit::Nanosecond, Some("+00:00".into()))
}

/// Creates a scalar function whose name is the start of `usage`. A parameter of type `Null` accepts any type. The last parameter may be
/// repeated if `usage` contains `…`.
fn scalar_udf(
    usage: &'static str,
    parameter_types: &[DataType],
    result_type: DataType,
    body: impl Fn(&CallArguments) -> Result<ArrayRef> + Send + Sync + 'static,
) -> ScalarUDF {
    let signature = Signature::user_defined(Volatility::Immutable);
    ClosureUdf {
        usage,
        parameter_types: parameter_types.to_vec(),
        result_type,
        signature,
        body: Box::new(body),
    }
    .into()
}

/// The arguments of one call of a scalar function, for a batch of rows.
struct CallArguments(ScalarFunctionArgs);

impl CallArguments {
    fn column(&self, index: usize) -> Result<ArrayRef> {
        self.0.args[index].to_array(self.0.number_rows)
    }

    /// Returns an argument without repeating a constant for each row, since it may be large. A constant has only one row, so index the
    /// array by `row % len`.
    fn unexpanded_argument(&self, index: usize) -> Result<ArrayRef> {
        self.0.args[index].to_array(1)
    }

    /// Calls `each` with the index of each row and that row's numeric arguments, starting at the argument `first`.
    fn map_numbers<T>(
        &self,
        first: usize,
        each: impl FnMut(usize, &[f64]) -> Result<Option<T>>,
    ) -> Result<Vec<Option<T>>> {
        map_numbers(
            &(first..self.0.args.len()).map(|index| self.column(index)).collect::<Result<Vec<_>>>()?,
            each,
        )
    }
}

/// Calls `each` with the index and the numbers of each row. A row with a NULL or a non-finite number yields `None` without a call.
fn map_numbers<T>(
    columns: &[ArrayRef],
    mut each: impl FnMut(usize, &[f64]) -> Result<Option<T>>,
) -> Result<Vec<Option<T>>> {
    let columns: Vec<_> = columns.iter().map(|column| column.as_primitive::<Float64Type>()).collect();
    let mut numbers = Vec::new();
    let row = |row| {
        numbers.clear();
        numbers.extend(
            columns.iter().map(|column| if column.is_valid(row) { column.value(row) } else { f64::NAN }),
        );
        if numbers.iter().all(|number| number.is_finite()) { each(row, &numbers) } else { Ok(None) }
    };
    (0..columns[0].len()).map(row).collect()
}

type FunctionBody = dyn Fn(&CallArguments) -> Result<ArrayRef> + Send + Sync;

struct ClosureUdf {
    usage: &'static str,
    parameter_types: Vec<DataType>,
    result_type: DataType,
    signature: Signature,
    body: Box<FunctionBody>,
}

impl ScalarUDFImpl for ClosureUdf {
    fn name(&self) -> &str {
        self.usage.split('(').next().unwrap_or_default()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        if given.len() < self.parameter_types.len()
            || given.len() > self.parameter_types.len() && !self.usage.contains('…')
        {
            return plan_err!("expected {}", self.usage);
        }
        let expected = self.parameter_types.iter().chain(self.parameter_types.last().into_iter().cycle());
        Ok(given
            .iter()
            .zip(expected)
            .map(|(given, expected)| if expected.is_null() { given } else { expected })
            .cloned()
            .collect())
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.result_type.clone())
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        (self.body)(&CallArguments(arguments)).map(ColumnarValue::Array)
    }
}

impl fmt::Debug for ClosureUdf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.usage)
    }
}

impl PartialEq for ClosureUdf {
    fn eq(&self, other: &Self) -> bool {
        self.usage == other.usage
    }
}

impl Eq for ClosureUdf {}

impl Hash for ClosureUdf {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.usage.hash(state);
    }
}
