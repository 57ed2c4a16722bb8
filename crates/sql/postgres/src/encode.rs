//! Writes values in PostgreSQL's text and binary forms. Pure.
//!
//! Contract: a value arrives as it is, or its column fails. Only nanoseconds are cut, which PostgreSQL lacks, and that is reported.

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
use klamm_sql::as_text;
use pgwire::{api::Type, error::PgWireResult};

use crate::{
    numeric,
    types::{self, EPOCH_DAYS, EPOCH_MICROS},
    wire::{of_sql, refusal},
};

const DAY_MICROS: i128 = 86_400_000_000;

/// Appends the value of a row that is not NULL. None if it is out of range.
type Writer = Box<dyn Fn(usize, &mut Vec<u8>) -> Option<()>>;

/// One column of a batch.
pub(crate) struct Column {
    pub(crate) name: String,
    values: ArrayRef,
    write: Writer,
    was_cut: Rc<Cell<bool>>,
}

/// `formats` tells for each column whether it is binary.
pub(crate) fn columns(rows: &RecordBatch, formats: &[bool]) -> PgWireResult<Vec<Column>> {
    let rows = as_text(rows, |data_type| types::counterpart(data_type).is_none()).map_err(of_sql)?;
    let all = rows.schema_ref().fields().iter().zip(rows.columns()).zip(formats);
    all.map(|((field, values), is_binary)| {
        Column::new(field.name(), values, *is_binary, Rc::default()).map_err(|error| {
            refusal("22000", format!("the column {} can't be sent: {error}; cast it to text", field.name()))
        })
    })
    .collect()
}

impl Column {
    fn new(
        name: &str,
        values: &ArrayRef,
        is_binary: bool,
        was_cut: Rc<Cell<bool>>,
    ) -> Result<Self, ArrowError> {
        let values = match values.data_type() {
            DataType::Dictionary(_, plain) => cast(values, plain)?,
            DataType::Null => cast(values, &DataType::Utf8)?,
            _ => Arc::clone(values),
        };
        Ok(Self { name: name.to_owned(), write: writer(&values, is_binary, &was_cut)?, values, was_cut })
    }

    /// Whether a value that was written has lost nanoseconds.
    pub(crate) fn was_cut(&self) -> bool {
        self.was_cut.get()
    }

    /// Appends a value. False if it is NULL.
    pub(crate) fn plain(&self, row: usize, out: &mut Vec<u8>) -> PgWireResult<bool> {
        if self.values.is_null(row) {
            return Ok(false);
        }
        (self.write)(row, out).map(|()| true).ok_or_else(|| {
            refusal(
                "22008",
                format!("a time in the column {} is out of PostgreSQL's range; cast it to BIGINT", self.name),
            )
        })
    }

    /// Appends a value after its length, which is -1 for NULL.
    pub(crate) fn framed(&self, row: usize, out: &mut Vec<u8>) -> PgWireResult<()> {
        out.put_i32(-1);
        let begin = out.len();
        if self.plain(row, out)? {
            let length = (out.len() - begin) as i32;
            out[begin - 4..begin].copy_from_slice(&length.to_be_bytes());
        }
        Ok(())
    }
}

pub(crate) fn cast(values: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    cast_with_options(values, to, &CastOptions { safe: false, ..CastOptions::default() })
}

fn primitive<T: ArrowPrimitiveType>(values: &ArrayRef) -> Result<PrimitiveArray<T>, ArrowError> {
    Ok(cast(values, &T::DATA_TYPE)?.as_primitive().clone())
}

fn put(out: &mut Vec<u8>, bytes: impl AsRef<[u8]>) -> Option<()> {
    out.write_all(bytes.as_ref()).ok()
}

fn writer(values: &ArrayRef, is_binary: bool, was_cut: &Rc<Cell<bool>>) -> Result<Writer, ArrowError> {
    let sent = types::sent(values.data_type());
    if let Some(item) = &types::item(&sent) {
        return array(values, item, is_binary, was_cut);
    }
    Ok(match sent {
        Type::BOOL => {
            let (all, forms) = (values.as_boolean().clone(), if is_binary { [0, 1] } else { *b"ft" });
            Box::new(move |row, out| put(out, [forms[usize::from(all.value(row))]]))
        }
        Type::INT2 | Type::INT4 | Type::INT8 => {
            let all = primitive::<Int64Type>(values)?;
            let skipped = if sent == Type::INT2 {
                6
            } else if sent == Type::INT4 {
                4
            } else {
                0
            };
            Box::new(move |row, out| match is_binary {
                true => put(out, &all.value(row).to_be_bytes()[skipped..]),
                false => write!(out, "{}", all.value(row)).ok(),
            })
        }
        Type::FLOAT4 => {
            let all = primitive::<Float32Type>(values)?;
            Box::new(move |row, out| {
                if is_binary { put(out, all.value(row).to_be_bytes()) } else { float(all.value(row), out) }
            })
        }
        Type::FLOAT8 => {
            let all = primitive::<Float64Type>(values)?;
            Box::new(move |row, out| {
                if is_binary { put(out, all.value(row).to_be_bytes()) } else { float(all.value(row), out) }
            })
        }
        Type::NUMERIC => decimal(values, is_binary)?,
        Type::TEXT => {
            let all = cast(values, &DataType::Utf8View)?.as_string_view().clone();
            Box::new(move |row, out| put(out, all.value(row)))
        }
        Type::BYTEA => {
            let all = cast(values, &DataType::Binary)?.as_binary::<i32>().clone();
            Box::new(move |row, out| match is_binary {
                true => put(out, all.value(row)),
                false => put(out, "\\x")
                    .and(all.value(row).iter().try_for_each(|byte| write!(out, "{byte:02x}").ok())),
            })
        }
        Type::DATE => {
            let all = primitive::<Date32Type>(values)?;
            Box::new(move |row, out| match is_binary {
                true => put(out, all.value(row).checked_sub(EPOCH_DAYS)?.to_be_bytes()),
                false => dated(all.value(row), "", out),
            })
        }
        _ => time(values, sent, is_binary, Rc::clone(was_cut))?,
    })
}

fn float<T: std::fmt::Debug + Into<f64> + Copy>(value: T, out: &mut Vec<u8>) -> Option<()> {
    match value.into() {
        f64::INFINITY => put(out, "Infinity"),
        f64::NEG_INFINITY => put(out, "-Infinity"),
        _ => write!(out, "{value:?}").ok(),
    }
}

fn decimal(values: &ArrayRef, is_binary: bool) -> Result<Writer, ArrowError> {
    let all = Arc::clone(values);
    let text: Box<dyn Fn(usize) -> String> = match *values.data_type() {
        DataType::UInt64 => Box::new(move |row| all.as_primitive::<UInt64Type>().value(row).to_string()),
        DataType::Decimal128(_, scale) => Box::new(move |row| {
            numeric::text(&all.as_primitive::<Decimal128Type>().value(row).to_string(), scale)
        }),
        DataType::Decimal256(_, scale) => Box::new(move |row| {
            numeric::text(&all.as_primitive::<Decimal256Type>().value(row).to_string(), scale)
        }),
        DataType::Decimal32(_, scale) | DataType::Decimal64(_, scale) => {
            return decimal(&cast(values, &DataType::Decimal128(38, scale))?, is_binary);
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

/// A time of day, a timestamp or an interval.
fn time(
    values: &ArrayRef,
    sent: Type,
    is_binary: bool,
    was_cut: Rc<Cell<bool>>,
) -> Result<Writer, ArrowError> {
    // Months, days and nanoseconds.
    let parts: Box<dyn Fn(usize) -> (i32, i32, i128)> = match values.data_type() {
        DataType::Time32(_) => {
            return time(&cast(values, &DataType::Time64(TimeUnit::Microsecond))?, sent, is_binary, was_cut);
        }
        DataType::Timestamp(unit, _) | DataType::Time64(unit) | DataType::Duration(unit) => {
            let unit_nanos = match unit {
                TimeUnit::Second => 1_000_000_000,
                TimeUnit::Millisecond => 1_000_000,
                TimeUnit::Microsecond => 1000,
                TimeUnit::Nanosecond => 1,
            };
            let (all, day) = (primitive::<Int64Type>(values)?, DAY_MICROS * 1000);
            let has_days = sent == Type::INTERVAL;
            Box::new(move |row| {
                let nanos = i128::from(all.value(row)) * unit_nanos;
                i32::try_from(nanos / day)
                    .ok()
                    .filter(|_| has_days)
                    .map_or((0, 0, nanos), |days| (0, days, nanos % day))
            })
        }
        _ => {
            let all = cast(values, &DataType::Interval(IntervalUnit::MonthDayNano))?;
            Box::new(move |row| {
                let one = all.as_primitive::<IntervalMonthDayNanoType>().value(row);
                (one.months, one.days, one.nanoseconds.into())
            })
        }
    };
    Ok(Box::new(move |row, out| {
        let (months, days, nanos) = parts(row);
        was_cut.set(was_cut.get() || nanos % 1000 != 0);
        let micros = nanos.div_euclid(1000);
        match (&sent, is_binary) {
            (&Type::TIME, true) => out.put_i64(micros.try_into().ok()?),
            (&Type::TIME, false) => put(out, clock(micros))?,
            (&Type::INTERVAL, true) => {
                out.put_i64(micros.try_into().ok()?);
                out.put_i32(days);
                out.put_i32(months);
            }
            (&Type::INTERVAL, false) => put(out, interval(months, days, micros))?,
            (_, true) => out.put_i64((micros - i128::from(EPOCH_MICROS)).try_into().ok()?),
            (_, false) => {
                let zone = if sent == Type::TIMESTAMPTZ { "+00" } else { "" };
                let time = format!(" {}{zone}", clock(micros.rem_euclid(DAY_MICROS)));
                dated(micros.div_euclid(DAY_MICROS).try_into().ok()?, &time, out)?;
            }
        }
        Some(())
    }))
}

/// The year before 1 is 1 BC.
fn dated(days: i32, time: &str, out: &mut Vec<u8>) -> Option<()> {
    let date = date32_to_datetime(days)?.date().to_string();
    let (year, rest) = date.split_at(date.len() - "-01-01".len());
    match year.parse::<i32>().ok()? {
        year @ 1.. => write!(out, "{year:04}{rest}{time}").ok(),
        year => write!(out, "{:04}{rest}{time} BC", 1 - year).ok(),
    }
}

fn clock(micros: i128) -> String {
    let (sign, seconds, fraction) =
        (if micros < 0 { "-" } else { "" }, micros.abs() / 1_000_000, micros.abs() % 1_000_000);
    let text =
        format!("{sign}{:02}:{:02}:{:02}.{fraction:06}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// In the style `postgres`: a positive part after a negative one has its sign.
fn interval(months: i32, days: i32, micros: i128) -> String {
    let counted = [(months / 12, "year"), (months % 12, "mon"), (days, "day")]
        .into_iter()
        .filter(|(count, _)| *count != 0);
    let mut parts: Vec<_> =
        counted.map(|(count, unit)| format!("{count} {unit}{}", if count == 1 { "" } else { "s" })).collect();
    if micros != 0 || parts.is_empty() {
        parts.push(clock(micros));
    }
    for at in (1..parts.len()).rev() {
        if parts[at - 1].starts_with('-') && !parts[at].starts_with('-') {
            parts[at].insert(0, '+');
        }
    }
    parts.join(" ")
}

fn array(
    values: &ArrayRef,
    item: &Type,
    is_binary: bool,
    was_cut: &Rc<Cell<bool>>,
) -> Result<Writer, ArrowError> {
    let lists = match values.data_type() {
        DataType::LargeList(field) | DataType::FixedSizeList(field, _) => {
            cast(values, &DataType::List(Arc::new(Field::new_list_field(field.data_type().clone(), true))))?
        }
        _ => Arc::clone(values),
    };
    let (lists, oid) = (lists.as_list::<i32>().clone(), item.oid());
    let items = Column::new("", lists.values(), is_binary, Rc::clone(was_cut))?;
    Ok(Box::new(move |row, out| {
        let mut range = lists.value_offsets()[row] as usize..lists.value_offsets()[row + 1] as usize;
        if is_binary {
            let has_nulls = range.clone().any(|at| items.values.is_null(at));
            // Dimensions, whether there are NULLs, the type, and then the length and the first index of each dimension.
            let header = [(!range.is_empty()).into(), has_nulls.into(), oid, range.len() as u32, 1];
            header[..if range.is_empty() { 3 } else { 5 }].iter().for_each(|number| out.put_u32(*number));
            return range.try_for_each(|at| items.framed(at, out).ok());
        }
        out.push(b'{');
        for (index, at) in range.enumerate() {
            out.extend((index > 0).then_some(b','));
            let mut text = Vec::new();
            let is_special = |byte: &u8| b"{},\"\\ \t\n\r\x0b\x0c".contains(byte);
            if !items.plain(at, &mut text).ok()? {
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
        put(out, "}")
    }))
}
