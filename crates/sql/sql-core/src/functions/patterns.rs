//! `to_char`, `to_date` and `to_timestamp` with PostgreSQL's template patterns (chapter 9.8 of its manual).
//!
//! Contract: a date or time pattern that contains `%` is passed to DataFusion's function. An unquoted letter that is not part of a known
//! field is an error.

mod numbers;
mod times;

use std::sync::Arc;

use chrono::{DateTime, FixedOffset, TimeZone as _};
use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, StringArray, timezone::Tz},
        compute::{CastOptions, cast_with_options},
        datatypes::{DataType, Field, FieldRef, Int64Type, TimeUnit},
    },
    common::{exec_datafusion_err, exec_err, plan_err},
    config::ConfigOptions,
    error::Result,
    execution::FunctionRegistry as _,
    logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility},
    prelude::SessionContext,
};

pub(super) fn pattern_functions(context: &SessionContext) -> Vec<ScalarUDF> {
    let wrapped = |name| {
        let inner = context.udf(name).ok()?;
        let signature = match name {
            "to_char" => Signature::user_defined(Volatility::Immutable),
            _ => inner.signature().clone(),
        };
        Some(PatternFunction { inner, signature }.into())
    };
    ["to_char", "to_date", "to_timestamp"].into_iter().filter_map(wrapped).collect()
}

/// One token of a template pattern.
#[derive(Clone, Copy, PartialEq)]
enum PatternToken<'a> {
    /// A field such as `YYYY`: its name in upper case, and its spelling in the pattern.
    Field(&'static str, &'a str),
    Literal(char),
}

/// Splits a pattern into tokens. In `fields`, each name must come before any name that is its prefix, since the first match wins.
fn parse_pattern<'a>(pattern: &'a str, fields: &[&'static str]) -> Result<Vec<PatternToken<'a>>> {
    let (mut parts, mut rest, mut is_quoted) = (Vec::new(), pattern, false);
    while let Some(first) = rest.chars().next() {
        let is_prefix =
            |name: &&&str| rest.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name));
        let mut length = first.len_utf8();
        match fields.iter().find(is_prefix) {
            _ if first == '"' => is_quoted = !is_quoted,
            _ if first == '\\' && rest[1..].starts_with(['"', '\\']) => {
                parts.push(PatternToken::Literal(rest.as_bytes()[1].into()));
                length = 2;
            }
            Some(name) if !is_quoted => {
                length = name.len();
                parts.push(PatternToken::Field(name, &rest[..length]));
            }
            _ if is_quoted || !first.is_ascii_alphabetic() => parts.push(PatternToken::Literal(first)),
            _ => {
                return exec_err!(
                    "the pattern '{pattern}' is not supported at '{rest}'; put plain text in double quotes"
                );
            }
        }
        rest = &rest[length..];
    }
    Ok(parts)
}

fn cast(column: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    Ok(cast_with_options(column, to, &CastOptions { safe: false, ..CastOptions::default() })?)
}

/// Calls `each` with the value and the parsed pattern of each row. A row in which either is NULL gives NULL.
fn map_with_patterns<T>(
    values: impl Iterator<Item = Option<T>>,
    patterns: &StringArray,
    fields: &[&'static str],
    each: impl Fn(T, &[PatternToken<'_>]) -> Result<String>,
) -> Result<ArrayRef> {
    let parsed =
        patterns.iter().map(|pattern| pattern.map(|pattern| parse_pattern(pattern, fields)).transpose());
    let parsed = parsed.collect::<Result<Vec<_>>>()?;
    let texts = values.zip(parsed.iter().cycle()).map(|(value, parts)| {
        value.zip(parts.as_deref()).map(|(value, parts)| each(value, parts)).transpose()
    });
    Ok(Arc::new(texts.collect::<Result<StringArray>>()?))
}

/// Converts a temporal column to date-times in the column's time zone. A time of day gets the date 1970-01-01.
fn to_date_times(column: &ArrayRef) -> Result<Vec<Option<DateTime<FixedOffset>>>> {
    let (column, unit, zone) = match column.data_type() {
        DataType::Timestamp(unit, zone) => (Arc::clone(column), *unit, zone.as_deref()),
        DataType::Time32(_) | DataType::Time64(_) => {
            (cast(column, &DataType::Time64(TimeUnit::Nanosecond))?, TimeUnit::Nanosecond, None)
        }
        _ => (cast(column, &DataType::Timestamp(TimeUnit::Second, None))?, TimeUnit::Second, None),
    };
    let zone: Tz = zone.unwrap_or("+00:00").parse()?;
    let instant = |count| {
        let utc = match unit {
            TimeUnit::Second => DateTime::from_timestamp(count, 0),
            TimeUnit::Millisecond => DateTime::from_timestamp_millis(count),
            TimeUnit::Microsecond => DateTime::from_timestamp_micros(count),
            TimeUnit::Nanosecond => Some(DateTime::from_timestamp_nanos(count)),
        };
        let utc = utc.ok_or_else(|| exec_datafusion_err!("to_char: the time {count} is out of range"))?;
        Ok(zone.from_utc_datetime(&utc.naive_utc()).fixed_offset())
    };
    let counts = cast(&column, &DataType::Int64)?;
    counts.as_primitive::<Int64Type>().iter().map(|count| count.map(instant).transpose()).collect()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct PatternFunction {
    inner: Arc<ScalarUDF>,
    signature: Signature,
}

impl ScalarUDFImpl for PatternFunction {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn aliases(&self) -> &[String] {
        self.inner.aliases()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        let value = match given {
            _ if self.name() != "to_char" => return self.inner.coerce_types(given),
            [DataType::Interval(_), _] => return plan_err!("to_char takes no interval; use extract"),
            [value, _] if value.is_numeric() || value.is_temporal() => value.clone(),
            [_, _] => DataType::Timestamp(TimeUnit::Microsecond, None),
            _ => return plan_err!("expected to_char(time or number, pattern)"),
        };
        Ok(vec![value, DataType::Utf8])
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        self.inner.return_type(given)
    }

    fn with_updated_config(&self, config: &ConfigOptions) -> Option<ScalarUDF> {
        let inner = Arc::new(self.inner.inner().with_updated_config(config)?);
        Some(Self { inner, signature: self.signature.clone() }.into())
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [value, pattern] = &call.args[..] else { return self.inner.invoke_with_args(call) };
        let (value_type, patterns) = (value.data_type(), cast(&pattern.to_array(1)?, &DataType::Utf8)?);
        let (patterns, is_to_char) = (patterns.as_string::<i32>(), self.name() == "to_char");
        let values = value.to_array(call.number_rows)?;
        if is_to_char && value_type.is_numeric() {
            let texts = cast(&values, &DataType::Utf8)?;
            return map_with_patterns(
                texts.as_string::<i32>().iter(),
                patterns,
                numbers::PATTERN_FIELDS,
                numbers::format,
            )
            .map(Into::into);
        }
        let has_percent = |pattern: &str| pattern.contains('%');
        if patterns.iter().flatten().all(has_percent)
            || matches!(value_type, DataType::Duration(_))
            || !is_to_char && !value_type.is_string()
        {
            return self.inner.invoke_with_args(call);
        }
        if patterns.iter().flatten().any(has_percent) {
            return exec_err!("{}: some patterns have a %, and some have none; use one kind", self.name());
        }
        if is_to_char {
            return map_with_patterns(
                to_date_times(&values)?.into_iter(),
                patterns,
                times::PATTERN_FIELDS,
                times::format,
            )
            .map(Into::into);
        }
        let (texts, is_date) = (cast(&values, &DataType::Utf8)?, self.name() == "to_date");
        let iso_texts = map_with_patterns(
            texts.as_string::<i32>().iter(),
            patterns,
            times::PATTERN_FIELDS,
            |text, parts| times::parse(text, parts, is_date),
        )?;
        call.args = vec![iso_texts.into()];
        call.arg_fields = vec![FieldRef::new(Field::new("text", DataType::Utf8, true))];
        // For a column, DataFusion's function leaves out the zone of its type.
        let to = call.return_type().clone();
        self.inner.invoke_with_args(call)?.cast_to(&to, None)
    }
}
