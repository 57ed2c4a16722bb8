//! Makes a scalar function of a table of overloads, each of which computes one row.
//!
//! Contract: a call takes the first overload that accepts the types of its arguments. If none does, it goes to DataFusion's function of the
//! same name, or else text is accepted for any type, as PostgreSQL does for literals.

use std::{
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

use datafusion::{
    arrow::{
        array::{
            Array, ArrayRef, AsArray as _, BinaryArray, BooleanArray, Float64Array, Int64Array,
            IntervalMonthDayNanoArray, ListBuilder, StringViewArray, StringViewBuilder,
        },
        compute::{CastOptions, cast_with_options},
        datatypes::{
            DataType, Field, FieldRef, Float64Type, Int64Type, IntervalMonthDayNanoType, IntervalUnit,
            TimeUnit,
        },
    },
    common::{ScalarValue, exec_datafusion_err, plan_err},
    error::Result,
    logical_expr::{
        ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
        Volatility,
        simplify::{ExprSimplifyResult, SimplifyContext},
        type_coercion::functions::fields_with_udf,
    },
};

use crate::{
    postgres::{interval::Interval, text},
    time::{DAY_NANOS, unit_nanos},
};

/// The type of a parameter or a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::postgres) enum Kind {
    Boolean,
    Integer,
    /// Any number, as a double.
    Number,
    /// Only a float, as a double.
    Float,
    Text,
    Texts,
    Bytes,
    Date,
    Time,
    /// A timestamp without a zone. As a parameter, also one with a zone.
    Timestamp,
    /// A timestamp with a zone. As a parameter, also a date or any timestamp.
    Instant,
    Interval,
    Intervals,
    /// A parameter of any type, which may be NULL. As a result, the type of the first argument that is a timestamp.
    Any,
}

impl Kind {
    /// Returns the kind of the values of a type. It is `Any` for NULL, and for the types that no other kind covers.
    pub(in crate::postgres) fn of(data_type: &DataType) -> Self {
        match data_type {
            DataType::Boolean => Self::Boolean,
            integer if integer.is_integer() => Self::Integer,
            number if number.is_numeric() => Self::Number,
            text if text.is_string() => Self::Text,
            DataType::Date32 | DataType::Date64 => Self::Date,
            DataType::Time32(_) | DataType::Time64(_) => Self::Time,
            DataType::Timestamp(_, None) => Self::Timestamp,
            DataType::Timestamp(_, Some(_)) => Self::Instant,
            DataType::Interval(_) | DataType::Duration(_) => Self::Interval,
            DataType::Dictionary(_, values) => Self::of(values),
            _ => Self::Any,
        }
    }

    pub(in crate::postgres) fn data_type(self) -> DataType {
        match self {
            Self::Boolean => DataType::Boolean,
            Self::Integer => DataType::Int64,
            Self::Number | Self::Float => DataType::Float64,
            Self::Text | Self::Any => DataType::Utf8View,
            Self::Texts => DataType::new_list(DataType::Utf8View, true),
            Self::Intervals => DataType::new_list(Self::Interval.data_type(), true),
            Self::Bytes => DataType::Binary,
            Self::Date => DataType::Date32,
            Self::Time => DataType::Time64(TimeUnit::Nanosecond),
            Self::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
            Self::Instant => DataType::Timestamp(TimeUnit::Microsecond, Some("+00:00".into())),
            Self::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
        }
    }

    /// Returns the type to which an argument is cast, or `None` if this kind does not accept it.
    fn accept(self, given: &DataType, accepts_text: bool) -> Option<DataType> {
        match (self, Self::of(given)) {
            (Self::Timestamp | Self::Instant, _) if matches!(given, DataType::Timestamp(..)) => {
                Some(given.clone())
            }
            (Self::Any, kind @ (Self::Text | Self::Date | Self::Time | Self::Interval)) => {
                Some(kind.data_type())
            }
            (Self::Intervals, _) => Some(self.data_type()).filter(|list| list.equals_datatype(given)),
            (Self::Bytes, _) => given.is_binary().then(|| self.data_type()),
            (Self::Float, _) => given.is_floating().then(|| self.data_type()),
            (Self::Any, _) => Some(given.clone()),
            (Self::Number, Self::Integer) | (Self::Instant, Self::Date) => Some(self.data_type()),
            (_, kind) => (kind == self || given.is_null() || accepts_text && kind == Self::Text)
                .then(|| self.data_type()),
        }
    }
}

/// The result for one row.
pub(super) enum Value {
    Null,
    Boolean(bool),
    Integer(i64),
    Number(f64),
    Text(String),
    Bytes(Vec<u8>),
    Texts(Vec<Option<String>>),
    /// A date, a time or a timestamp, as [`Row::nanos`] returns them.
    Nanos(i128),
    Interval(Interval),
    OutOfRange,
}

impl Value {
    pub(super) fn interval(interval: Option<Interval>) -> Self {
        interval.map_or(Self::OutOfRange, Self::Interval)
    }

    pub(super) fn nanos(nanos: Option<i128>) -> Self {
        nanos.map_or(Self::OutOfRange, Self::Nanos)
    }
}

/// The arguments of one row. A constant has a column of one value.
pub(super) struct Row<'a> {
    columns: &'a [ArrayRef],
    index: usize,
}

impl Row<'_> {
    pub(super) fn len(&self) -> usize {
        self.columns.len()
    }

    /// Returns an argument as its column and its row there, or `None` if it is NULL.
    pub(super) fn any(&self, at: usize) -> Option<(&dyn Array, usize)> {
        let (column, row) = self.cell(at);
        (!column.data_type().is_null() && column.is_valid(row)).then_some((column, row))
    }

    fn cell(&self, at: usize) -> (&dyn Array, usize) {
        let column = &*self.columns[at];
        (column, if column.len() == 1 { 0 } else { self.index })
    }

    pub(super) fn boolean(&self, at: usize) -> bool {
        let (column, row) = self.cell(at);
        column.as_boolean().value(row)
    }

    pub(super) fn integer(&self, at: usize) -> i64 {
        let (column, row) = self.cell(at);
        column.as_primitive::<Int64Type>().value(row)
    }

    pub(super) fn number(&self, at: usize) -> f64 {
        let (column, row) = self.cell(at);
        column.as_primitive::<Float64Type>().value(row)
    }

    /// Returns a text, which is empty if the call has no such argument.
    pub(super) fn text(&self, at: usize) -> &str {
        if at >= self.len() {
            return "";
        }
        let (column, row) = self.cell(at);
        column.as_string_view().value(row)
    }

    /// Returns a date or a timestamp as nanoseconds since 1970, and a time of day as those since midnight.
    pub(super) fn nanos(&self, at: usize) -> i128 {
        let (column, row) = self.cell(at);
        text::nanos_at(column, row)
    }

    pub(super) fn interval(&self, at: usize) -> Interval {
        let (column, row) = self.cell(at);
        column.as_primitive::<IntervalMonthDayNanoType>().value(row)
    }
}

/// The parameters, the result and the body of one overload. A last parameter `Any` may be repeated or left out.
pub(super) struct Overload(
    pub(super) &'static [Kind],
    pub(super) Kind,
    pub(super) fn(&Row<'_>) -> Result<Value>,
);

/// A function. If its name has a `{}`, SQL can't call it, and that pattern names its columns.
pub(in crate::postgres) struct Function {
    pub(super) name: &'static str,
    pub(super) overloads: &'static [Overload],
}

impl Function {
    pub(in crate::postgres) fn call(&'static self, arguments: Vec<Expr>) -> Expr {
        self.over(None).call(arguments)
    }

    pub(in crate::postgres) fn is_called_by(&self, expr: &Expr) -> bool {
        matches!(expr, Expr::ScalarFunction(call) if call.name() == self.name)
    }

    /// Creates the function, which leaves to `builtin` the arguments that no overload accepts.
    pub(super) fn over(&'static self, builtin: Option<Arc<ScalarUDF>>) -> ScalarUDF {
        Overloaded { function: self, builtin, signature: Signature::user_defined(Volatility::Immutable) }
            .into()
    }

    fn resolve(&self, given: &[DataType], accepts_text: bool) -> Option<(&Overload, Vec<DataType>)> {
        self.overloads.iter().find_map(|overload| {
            let Overload(parameters, ..) = overload;
            let is_variadic = parameters.len() > 1 && parameters.last() == Some(&Kind::Any);
            (given.len() == parameters.len() || is_variadic && given.len() + 1 >= parameters.len())
                .then_some(())?;
            let kinds = parameters.iter().chain(std::iter::repeat(&Kind::Any));
            Some((
                overload,
                given
                    .iter()
                    .zip(kinds)
                    .map(|(given, kind)| kind.accept(given, accepts_text))
                    .collect::<Option<_>>()?,
            ))
        })
    }
}

/// Returns whether a function is one of the tables of overloads.
pub(in crate::postgres) fn is_overloaded(function: &ScalarUDF) -> bool {
    function.inner().is::<Overloaded>()
}

pub(super) fn builtin_of(function: &ScalarUDF) -> Option<ScalarUDF> {
    function.inner().downcast_ref::<Overloaded>()?.builtin.as_deref().cloned()
}

struct Overloaded {
    function: &'static Function,
    builtin: Option<Arc<ScalarUDF>>,
    signature: Signature,
}

enum Choice<'a> {
    Own(&'a Overload, Vec<DataType>),
    Builtin(&'a ScalarUDF),
}

impl Overloaded {
    fn choose(&self, given: &[DataType]) -> Result<Choice<'_>> {
        match (self.function.resolve(given, self.builtin.is_none()), &self.builtin) {
            // An overload that needs no conversion of text comes first.
            (Some(found), _) => {
                let (overload, types) = self.function.resolve(given, false).unwrap_or(found);
                Ok(Choice::Own(overload, types))
            }
            (None, Some(builtin)) => Ok(Choice::Builtin(builtin)),
            (None, None) => plan_err!("there is no {}", self.describe(given.iter().map(ToString::to_string))),
        }
    }

    fn describe(&self, arguments: impl Iterator<Item = String>) -> String {
        match self.name().contains("{}") {
            true => self
                .name()
                .split("{}")
                .zip(arguments.chain([String::new()]))
                .map(|(text, argument)| text.to_owned() + &argument)
                .collect(),
            false => format!("{}({})", self.name(), Vec::from_iter(arguments).join(",")),
        }
    }

    fn collect(&self, values: impl Iterator<Item = Result<Value>>, to: &DataType) -> Result<ArrayRef> {
        let out_of_range =
            || exec_datafusion_err!("the result of {} is out of range", self.name().replace("{}", "x"));
        macro_rules! collect {
            ($array:ty, $pattern:pat => $value:expr) => {
                values
                    .map(|value| match value? {
                        Value::Null => Ok(None),
                        $pattern => Ok(Some($value)),
                        _ => Err(out_of_range()),
                    })
                    .collect::<Result<$array>>()?
            };
        }
        let strictly = CastOptions { safe: false, ..CastOptions::default() };
        Ok(match to {
            DataType::Boolean => Arc::new(collect!(BooleanArray, Value::Boolean(value) => value)),
            DataType::Int64 => Arc::new(collect!(Int64Array, Value::Integer(value) => value)),
            DataType::Float64 => Arc::new(collect!(Float64Array, Value::Number(value) => value)),
            DataType::Binary => Arc::new(collect!(BinaryArray, Value::Bytes(value) => value)),
            DataType::Utf8View => Arc::new(collect!(StringViewArray, Value::Text(value) => value)),
            DataType::Interval(_) => {
                Arc::new(collect!(IntervalMonthDayNanoArray, Value::Interval(value) => value))
            }
            DataType::List(_) => {
                let mut lists = ListBuilder::new(StringViewBuilder::new());
                lists.extend(collect!(Vec<_>, Value::Texts(value) => value));
                Arc::new(lists.finish())
            }
            DataType::Date32 => {
                let days = collect!(Int64Array, Value::Nanos(nanos) => nanos.div_euclid(DAY_NANOS).try_into().map_err(|_| out_of_range())?);
                cast_with_options(&cast_with_options(&days, &DataType::Int32, &strictly)?, to, &strictly)?
            }
            DataType::Timestamp(unit, _) | DataType::Time64(unit) => {
                let unit = unit_nanos(*unit);
                let counts = collect!(Int64Array, Value::Nanos(nanos) => nanos.div_euclid(unit).try_into().map_err(|_| out_of_range())?);
                cast_with_options(&counts, to, &strictly)?
            }
            other => unreachable!("no kind has the type {other}"),
        })
    }
}

fn types_of(fields: &[FieldRef]) -> Vec<DataType> {
    fields.iter().map(|field| field.data_type().clone()).collect()
}

impl ScalarUDFImpl for Overloaded {
    fn name(&self) -> &str {
        self.function.name
    }

    fn aliases(&self) -> &[String] {
        self.builtin.as_ref().map_or(&[], |builtin| builtin.aliases())
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        Ok(self.describe(args.iter().map(|argument| argument.schema_name().to_string())))
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        match self.choose(given)? {
            Choice::Own(_, types) => Ok(types),
            Choice::Builtin(builtin) => {
                // `substr` takes no `SMALLINT`.
                let is_short = |given: &DataType| self.name() == "substr" && given.is_integer();
                let given: Vec<_> = given
                    .iter()
                    .map(|given| if is_short(given) { DataType::Int64 } else { given.clone() })
                    .collect();
                let fields: Vec<_> =
                    given.iter().map(|given| Arc::new(Field::new("", given.clone(), true))).collect();
                // A text literal takes the type of the other arguments, as in `coalesce(day, '2026-01-31')`.
                let other = fields
                    .iter()
                    .find(|field| !field.data_type().is_string() && !field.data_type().is_null());
                let coerced = fields_with_udf(&fields, builtin).or_else(|error| match other {
                    Some(other) if self.function.overloads.is_empty() => {
                        let adopted = fields
                            .iter()
                            .map(|field| if field.data_type().is_string() { other } else { field });
                        fields_with_udf(&Vec::from_iter(adopted.cloned()), builtin)
                    }
                    _ => Err(error),
                });
                Ok(types_of(&coerced?))
            }
        }
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        Ok(match self.choose(given)? {
            Choice::Own(Overload(_, Kind::Any, _), types) => {
                match types.into_iter().find(|given| matches!(given, DataType::Timestamp(..))) {
                    Some(DataType::Timestamp(unit, zone)) => {
                        DataType::Timestamp(unit.max(TimeUnit::Microsecond), zone)
                    }
                    _ => Kind::Timestamp.data_type(),
                }
            }
            Choice::Own(Overload(_, result, _), _) => result.data_type(),
            Choice::Builtin(builtin) => builtin.return_type(given)?,
        })
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let given = types_of(args.arg_fields);
        match self.choose(&given)? {
            Choice::Own(..) => Ok(Arc::new(Field::new(self.name(), self.return_type(&given)?, true))),
            Choice::Builtin(builtin) => builtin.return_field_from_args(args),
        }
    }

    fn short_circuits(&self) -> bool {
        self.builtin.as_ref().is_some_and(|builtin| builtin.short_circuits())
    }

    fn simplify(&self, args: Vec<Expr>, context: &SimplifyContext) -> Result<ExprSimplifyResult> {
        let given =
            args.iter().map(|argument| context.get_data_type(argument)).collect::<Result<Vec<_>>>()?;
        // The optimizer knows more about its own function, such as the order of its results.
        Ok(match self.choose(&given)? {
            Choice::Builtin(builtin) => ExprSimplifyResult::Simplified(builtin.call(args)),
            Choice::Own(..) => ExprSimplifyResult::Original(args),
        })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let Overload(parameters, _, body) = match self.choose(&types_of(&call.arg_fields))? {
            Choice::Own(overload, _) => overload,
            Choice::Builtin(builtin) => return builtin.invoke_with_args(call),
        };
        let is_constant = call.args.iter().all(|argument| matches!(argument, ColumnarValue::Scalar(_)));
        let columns = call.args.iter().map(|argument| argument.to_array(1)).collect::<Result<Vec<_>>>()?;
        let values = (0..if is_constant { 1 } else { call.number_rows }).map(|index| {
            let row = Row { columns: &columns, index };
            let is_null = |(at, kind): (usize, &Kind)| *kind != Kind::Any && row.any(at).is_none();
            if parameters.iter().enumerate().any(is_null) { Ok(Value::Null) } else { body(&row) }
        });
        let values = self.collect(values, call.return_type())?;
        Ok(if is_constant { ScalarValue::try_from_array(&values, 0)?.into() } else { values.into() })
    }
}

impl fmt::Debug for Overloaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl PartialEq for Overloaded {
    fn eq(&self, other: &Self) -> bool {
        self.name() == other.name()
    }
}

impl Eq for Overloaded {}

impl Hash for Overloaded {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name().hash(state);
    }
}
