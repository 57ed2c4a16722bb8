//! Encodes values in PostgreSQL's text and binary formats. No I/O.
//!
//! Contract: a value is sent unchanged, or encoding its column fails. The one exception is nanoseconds, which PostgreSQL lacks: they are
//! truncated, and the client gets a warning.

use std::{cell::Cell, io::Write as _, rc::Rc, sync::Arc};

use bytes::BufMut as _;
use datafusion::arrow::{
    array::{Array as _, ArrayRef, ArrowPrimitiveType, AsArray as _, PrimitiveArray, RecordBatch},
    compute::{CastOptions, cast_with_options},
    datatypes::{
        DataType, Date32Type, Decimal128Type, Decimal256Type, Field, Float32Type, Float64Type, Int64Type,
        IntervalMonthDayNanoType, IntervalUnit, TimeUnit, UInt64Type,
    },
    error::ArrowError,
    temporal_conversions::date32_to_datetime,
};
use klamm_sql::{format_clock, format_interval, trim_quotient, unsupported_columns_as_text};
use pgwire::{api::Type, error::PgWireResult};

use crate::{
    numeric,
    types::{self, EPOCH_DAYS, EPOCH_MICROS},
    wire::{sql_to_wire_error, user_error},
};

const DAY_MICROS: i128 = 86_400_000_000;

/// Appends the non-NULL value in the given row to the buffer. Returns `None` if the value is out of range.
type ValueWriter = Box<dyn Fn(usize, &mut Vec<u8>) -> Option<()>>;

/// The encoder for one column of a record batch.
pub(crate) struct ColumnEncoder {
    pub(crate) name: String,
    values: ArrayRef,
    write: ValueWriter,
    lost_nanos: Rc<Cell<bool>>,
}

/// Creates an encoder for each column of `rows`. `formats` has one flag per column, which is true for the binary format.
pub(crate) fn column_encoders(rows: &RecordBatch, formats: &[bool]) -> PgWireResult<Vec<ColumnEncoder>> {
    let rows = unsupported_columns_as_text(rows, |data_type| types::postgres_equivalent(data_type).is_none())
        .map_err(sql_to_wire_error)?;
    let inputs = rows.schema_ref().fields().iter().zip(rows.columns()).zip(formats);
    inputs
        .map(|((field, values), is_binary)| {
            ColumnEncoder::new(field.name(), values, *is_binary, Rc::default()).map_err(|error| {
                user_error(
                    "22000",
                    format!("the column {} can't be sent: {error}; cast it to text", field.name()),
                )
            })
        })
        .collect()
}

impl ColumnEncoder {
    fn new(
        name: &str,
        values: &ArrayRef,
        is_binary: bool,
        lost_nanos: Rc<Cell<bool>>,
    ) -> Result<Self, ArrowError> {
        let values = match values.data_type() {
            DataType::Dictionary(_, plain) => strict_cast(values, plain)?,
            DataType::Null => strict_cast(values, &DataType::Utf8)?,
            _ => Arc::clone(values),
        };
        Ok(Self {
            name: name.to_owned(),
            write: value_writer(&values, is_binary, &lost_nanos)?,
            values,
            lost_nanos,
        })
    }

    /// Returns true if any value written so far was truncated to microseconds.
    pub(crate) fn lost_nanos(&self) -> bool {
        self.lost_nanos.get()
    }

    /// Appends the value in `row` to `out`. Returns false, and appends nothing, if the value is NULL.
    pub(crate) fn write_value(&self, row: usize, out: &mut Vec<u8>) -> PgWireResult<bool> {
        if self.values.is_null(row) {
            return Ok(false);
        }
        (self.write)(row, out).map(|()| true).ok_or_else(|| {
            user_error(
                "22008",
                format!("a time in the column {} is out of PostgreSQL's range; cast it to BIGINT", self.name),
            )
        })
    }

    /// Appends the length of the value in `row`, and then the value. The length of NULL is -1.
    pub(crate) fn write_length_prefixed(&self, row: usize, out: &mut Vec<u8>) -> PgWireResult<()> {
        out.put_i32(-1);
        let start = out.len();
        if self.write_value(row, out)? {
            let length = (out.len() - start) as i32;
            out[start - 4..start].copy_from_slice(&length.to_be_bytes());
        }
        Ok(())
    }
}

pub(crate) fn strict_cast(values: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    cast_with_options(values, to, &CastOptions { safe: false, ..CastOptions::default() })
}

fn cast_to_primitive<T: ArrowPrimitiveType>(values: &ArrayRef) -> Result<PrimitiveArray<T>, ArrowError> {
    Ok(strict_cast(values, &T::DATA_TYPE)?.as_primitive().clone())
}

fn append_bytes(out: &mut Vec<u8>, bytes: impl AsRef<[u8]>) -> Option<()> {
    out.write_all(bytes.as_ref()).ok()
}

fn value_writer(
    values: &ArrayRef,
    is_binary: bool,
    lost_nanos: &Rc<Cell<bool>>,
) -> Result<ValueWriter, ArrowError> {
    let pg_type = types::wire_type(values.data_type());
    if let Some(item) = &types::element_type(&pg_type) {
        return array_writer(values, item, is_binary, lost_nanos);
    }
    Ok(match pg_type {
        Type::INT2_VECTOR => array_writer(values, &Type::INT2, is_binary, lost_nanos)?,
        Type::OID_VECTOR => array_writer(values, &Type::OID, is_binary, lost_nanos)?,
        Type::BOOL => {
            let (typed, forms) = (values.as_boolean().clone(), if is_binary { [0, 1] } else { *b"ft" });
            Box::new(move |row, out| append_bytes(out, [forms[usize::from(typed.value(row))]]))
        }
        Type::INT2 | Type::INT4 | Type::INT8 => {
            let typed = cast_to_primitive::<Int64Type>(values)?;
            let skipped = if pg_type == Type::INT2 {
                6
            } else if pg_type == Type::INT4 {
                4
            } else {
                0
            };
            Box::new(move |row, out| match is_binary {
                true => append_bytes(out, &typed.value(row).to_be_bytes()[skipped..]),
                false => write!(out, "{}", typed.value(row)).ok(),
            })
        }
        Type::FLOAT4 => {
            let typed = cast_to_primitive::<Float32Type>(values)?;
            Box::new(move |row, out| {
                if is_binary {
                    append_bytes(out, typed.value(row).to_be_bytes())
                } else {
                    write_float(typed.value(row), out)
                }
            })
        }
        Type::FLOAT8 => {
            let typed = cast_to_primitive::<Float64Type>(values)?;
            Box::new(move |row, out| {
                if is_binary {
                    append_bytes(out, typed.value(row).to_be_bytes())
                } else {
                    write_float(typed.value(row), out)
                }
            })
        }
        Type::NUMERIC => decimal_writer(values, is_binary)?,
        Type::TEXT => {
            let typed = strict_cast(values, &DataType::Utf8View)?.as_string_view().clone();
            Box::new(move |row, out| append_bytes(out, typed.value(row)))
        }
        Type::BYTEA => {
            let typed = strict_cast(values, &DataType::Binary)?.as_binary::<i32>().clone();
            Box::new(move |row, out| match is_binary {
                true => append_bytes(out, typed.value(row)),
                false => append_bytes(out, format!("\\x{}", hex::encode(typed.value(row)))),
            })
        }
        Type::DATE => {
            let typed = cast_to_primitive::<Date32Type>(values)?;
            Box::new(move |row, out| match is_binary {
                true => append_bytes(out, typed.value(row).checked_sub(EPOCH_DAYS)?.to_be_bytes()),
                false => write_date(typed.value(row), "", out),
            })
        }
        _ => time_writer(values, pg_type, is_binary, Rc::clone(lost_nanos))?,
    })
}

fn write_float<T: std::fmt::Debug + Into<f64> + Copy>(value: T, out: &mut Vec<u8>) -> Option<()> {
    match value.into() {
        f64::INFINITY => append_bytes(out, "Infinity"),
        f64::NEG_INFINITY => append_bytes(out, "-Infinity"),
        _ => write!(out, "{value:?}").ok(),
    }
}

fn decimal_writer(values: &ArrayRef, is_binary: bool) -> Result<ValueWriter, ArrowError> {
    let numbers = Arc::clone(values);
    let text: Box<dyn Fn(usize) -> String> = match *values.data_type() {
        DataType::UInt64 => Box::new(move |row| numbers.as_primitive::<UInt64Type>().value(row).to_string()),
        DataType::Decimal128(_, scale) => Box::new(move |row| {
            let mut text = numeric::format_decimal(
                &numbers.as_primitive::<Decimal128Type>().value(row).to_string(),
                scale,
            );
            text.truncate(trim_quotient(&text, numbers.data_type()).len());
            text
        }),
        DataType::Decimal256(_, scale) => Box::new(move |row| {
            numeric::format_decimal(&numbers.as_primitive::<Decimal256Type>().value(row).to_string(), scale)
        }),
        DataType::Decimal32(_, scale) | DataType::Decimal64(_, scale) => {
            return decimal_writer(&strict_cast(values, &DataType::Decimal128(38, scale))?, is_binary);
        }
        _ => unreachable!("no other type is numeric"),
    };
    Ok(Box::new(move |row, out| {
        if is_binary {
            numeric::encode(&text(row), out)
        } else {
            out.extend(text(row).bytes())
        }
        Some(())
    }))
}

/// Returns the writer for a column of times of day, timestamps or intervals.
fn time_writer(
    values: &ArrayRef,
    pg_type: Type,
    is_binary: bool,
    lost_nanos: Rc<Cell<bool>>,
) -> Result<ValueWriter, ArrowError> {
    // Splits the value in a row into months, days and nanoseconds.
    let parts: Box<dyn Fn(usize) -> (i32, i32, i128)> = match values.data_type() {
        DataType::Time32(_) => {
            return time_writer(
                &strict_cast(values, &DataType::Time64(TimeUnit::Microsecond))?,
                pg_type,
                is_binary,
                lost_nanos,
            );
        }
        DataType::Timestamp(unit, _) | DataType::Time64(unit) | DataType::Duration(unit) => {
            let unit_nanos = match unit {
                TimeUnit::Second => 1_000_000_000,
                TimeUnit::Millisecond => 1_000_000,
                TimeUnit::Microsecond => 1000,
                TimeUnit::Nanosecond => 1,
            };
            let (typed, day) = (cast_to_primitive::<Int64Type>(values)?, DAY_MICROS * 1000);
            let has_days = pg_type == Type::INTERVAL;
            Box::new(move |row| {
                let nanos = i128::from(typed.value(row)) * unit_nanos;
                i32::try_from(nanos / day)
                    .ok()
                    .filter(|_| has_days)
                    .map_or((0, 0, nanos), |days| (0, days, nanos % day))
            })
        }
        _ => {
            let typed = strict_cast(values, &DataType::Interval(IntervalUnit::MonthDayNano))?;
            Box::new(move |row| {
                let value = typed.as_primitive::<IntervalMonthDayNanoType>().value(row);
                (value.months, value.days, value.nanoseconds.into())
            })
        }
    };
    Ok(Box::new(move |row, out| {
        let (months, days, nanos) = parts(row);
        lost_nanos.set(lost_nanos.get() || nanos % 1000 != 0);
        let micros = nanos.div_euclid(1000);
        match (&pg_type, is_binary) {
            (&Type::TIME, true) => out.put_i64(micros.try_into().ok()?),
            (&Type::TIME, false) => append_bytes(out, format_clock(micros * 1000))?,
            (&Type::INTERVAL, true) => {
                out.put_i64(micros.try_into().ok()?);
                out.put_i32(days);
                out.put_i32(months);
            }
            (&Type::INTERVAL, false) => append_bytes(out, format_interval(months, days, micros * 1000))?,
            (_, true) => out.put_i64((micros - i128::from(EPOCH_MICROS)).try_into().ok()?),
            (_, false) => {
                let zone = if pg_type == Type::TIMESTAMPTZ { "+00" } else { "" };
                let time_suffix = format!(" {}{zone}", format_clock(micros.rem_euclid(DAY_MICROS) * 1000));
                write_date(micros.div_euclid(DAY_MICROS).try_into().ok()?, &time_suffix, out)?;
            }
        }
        Some(())
    }))
}

/// Writes a date, given in days since 1970, followed by `time_suffix`. There is no year 0: the year before 1 is written as 1 BC.
fn write_date(days: i32, time_suffix: &str, out: &mut Vec<u8>) -> Option<()> {
    let date = date32_to_datetime(days)?.date().to_string();
    let (year, rest) = date.split_at(date.len() - "-01-01".len());
    match year.parse::<i32>().ok()? {
        year @ 1.. => write!(out, "{year:04}{rest}{time_suffix}").ok(),
        year => write!(out, "{:04}{rest}{time_suffix} BC", 1 - year).ok(),
    }
}

fn array_writer(
    values: &ArrayRef,
    item: &Type,
    is_binary: bool,
    lost_nanos: &Rc<Cell<bool>>,
) -> Result<ValueWriter, ArrowError> {
    let lists = match values.data_type() {
        DataType::LargeList(field) | DataType::FixedSizeList(field, _) => strict_cast(
            values,
            &DataType::List(Arc::new(Field::new_list_field(field.data_type().clone(), true))),
        )?,
        _ => Arc::clone(values),
    };
    let (lists, oid) = (lists.as_list::<i32>().clone(), item.oid());
    let is_vector = types::vector_type(values.data_type()).is_some();
    let items = ColumnEncoder::new("", lists.values(), is_binary, Rc::clone(lost_nanos))?;
    Ok(Box::new(move |row, out| {
        let mut range = lists.value_offsets()[row] as usize..lists.value_offsets()[row + 1] as usize;
        if is_binary {
            let has_nulls = range.clone().any(|at| items.values.is_null(at));
            // The array header: number of dimensions, has-NULLs flag and element OID, then the length and lower bound of each dimension.
            let header =
                [(!range.is_empty()).into(), has_nulls.into(), oid, range.len() as u32, (!is_vector).into()];
            header[..if range.is_empty() { 3 } else { 5 }].iter().for_each(|number| out.put_u32(*number));
            return range.try_for_each(|at| items.write_length_prefixed(at, out).ok());
        }
        let (start, separator, end) = if is_vector { ("", b' ', "") } else { ("{", b',', "}") };
        append_bytes(out, start)?;
        for (index, at) in range.enumerate() {
            out.extend((index > 0).then_some(separator));
            let mut text = Vec::new();
            let is_special = |byte: &u8| b"{},\"\\ \t\n\r\x0b\x0c".contains(byte);
            if !items.write_value(at, &mut text).ok()? {
                out.extend(b"NULL");
            } else if text.is_empty() || text.eq_ignore_ascii_case(b"null") || text.iter().any(is_special) {
                out.push(b'"');
                out.extend(
                    text.iter()
                        .flat_map(|byte| b"\"\\".contains(byte).then_some(b'\\').into_iter().chain([*byte])),
                );
                out.push(b'"');
            } else {
                out.extend(text);
            }
        }
        append_bytes(out, end)
    }))
}
