//! The functions that Klamm adds to DataFusion's. `docs/sql/functions.md` lists them for users.
//!
//! Contract: a scalar function gives NULL for a row with a NULL argument. The one that stands for `= ANY` has the rules in `quantified`.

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

pub use crate::time::event_times;
use crate::{Warnings, bytes, excerpt, quantified};

/// Adds the functions to a session. Windows count the rows that they leave out in `warnings`.
pub fn register(context: &SessionContext, warnings: &Arc<Warnings>) {
    let time = function("event_time(time)", &[DataType::Null], time_type(), |call| {
        Ok(Arc::new(event_times(&call.column(0)?)?))
    });
    let raw = function("raw_bytes(text)", &[DataType::Utf8], DataType::Binary, |call| {
        let texts = call.column(0)?;
        Ok(Arc::new(
            texts.as_string::<i32>().iter().map(|text| text.map(bytes::from_text)).collect::<BinaryArray>(),
        ))
    });
    let own = [time, has_event_time(Arc::clone(warnings)), raw, quantified::equals_any()];
    for function in
        own.into_iter().chain(geography::all()).chain(learning::predictors()).chain(bounded::all(context))
    {
        context.register_udf(function);
    }
    json::all().into_iter().chain(patterns::all(context)).for_each(|function| context.register_udf(function));
    learning::trainers().into_iter().for_each(|trainer| context.register_udaf(trainer));
}

/// The condition for a row to be in a window.
fn has_event_time(warnings: Arc<Warnings>) -> ScalarUDF {
    function("has_event_time(time)", &[DataType::Null], DataType::Boolean, move |call| {
        let given = call.column(0)?;
        let times = event_times(&given)?;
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

/// The type of `_timestamp` and of windows.
pub fn time_type() -> DataType {
    DataType::Timestamp(TimeUnit::Nanosecond, Some("+00:00".into()))
}

/// A scalar function. An argument of type `Null` takes any type. The last argument may be repeated if `usage` has `…`.
fn function(
    usage: &'static str,
    takes: &[DataType],
    returns: DataType,
    body: impl Fn(&Call) -> Result<ArrayRef> + Send + Sync + 'static,
) -> ScalarUDF {
    let signature = Signature::user_defined(Volatility::Immutable);
    Function { usage, takes: takes.to_vec(), returns, signature, body: Box::new(body) }.into()
}

/// The arguments of a function, for some rows.
struct Call(ScalarFunctionArgs);

impl Call {
    fn column(&self, index: usize) -> Result<ArrayRef> {
        self.0.args[index].to_array(self.0.number_rows)
    }

    /// An argument that may be large. A constant has one row only, so index it by `row % len`.
    fn large(&self, index: usize) -> Result<ArrayRef> {
        self.0.args[index].to_array(1)
    }

    /// Calls `each` with the number of each row, and its arguments from `first` on.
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

/// A row with a NULL or with a number that is not finite gives None.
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

type Body = dyn Fn(&Call) -> Result<ArrayRef> + Send + Sync;

struct Function {
    usage: &'static str,
    takes: Vec<DataType>,
    returns: DataType,
    signature: Signature,
    body: Box<Body>,
}

impl ScalarUDFImpl for Function {
    fn name(&self) -> &str {
        self.usage.split('(').next().unwrap_or_default()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        if given.len() < self.takes.len() || given.len() > self.takes.len() && !self.usage.contains('…') {
            return plan_err!("expected {}", self.usage);
        }
        let wanted = self.takes.iter().chain(self.takes.last().into_iter().cycle());
        Ok(given
            .iter()
            .zip(wanted)
            .map(|(given, wanted)| if wanted.is_null() { given } else { wanted })
            .cloned()
            .collect())
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.returns.clone())
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        (self.body)(&Call(arguments)).map(ColumnarValue::Array)
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.usage)
    }
}

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        self.usage == other.usage
    }
}

impl Eq for Function {}

impl Hash for Function {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.usage.hash(state);
    }
}
