//! Reads values in PostgreSQL's text and binary forms. Pure.
//!
//! Contract: a value is read by the type in which it was sent, whatever it is compared with, and keeps all its digits.

use std::sync::Arc;

use bytes::Buf as _;
use datafusion::{
    arrow::{
        array::{
            ArrayRef, ArrowPrimitiveType, BinaryArray, BooleanArray, ListArray, PrimitiveArray, StringArray,
        },
        buffer::OffsetBuffer,
        datatypes::{
            DataType, Date32Type, Field, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type,
            IntervalMonthDayNano, IntervalMonthDayNanoType, Time64NanosecondType, TimeUnit,
        },
        error::ArrowError,
    },
    common::ScalarValue,
    error::DataFusionError,
};
use klamm_sql::{InexactNumber, exact_numbers};
use pgwire::{api::Type, error::PgWireResult, messages::extendedquery::Bind};

use crate::{
    encode::cast,
    numeric,
    types::{self, EPOCH_DAYS, EPOCH_MICROS},
    wire::refusal,
};

/// A value as it was sent. None is NULL.
pub(crate) type Cell = Option<Vec<u8>>;

/// Why values cannot be read as the type in which they were sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    #[error("Klamm lacks this type; send a text")]
    UnsupportedType,
    #[error(transparent)]
    Malformed(#[from] MalformedValue),
    #[error("{0}; expected an array with one dimension")]
    MalformedArray(MalformedValue),
    #[error(transparent)]
    Number(#[from] InexactNumber),
    #[error(transparent)]
    Cast(ArrowError),
    #[error(transparent)]
    Scalar(DataFusionError),
}

/// A value does not have the text or binary form of its type.
#[derive(Debug, thiserror::Error)]
#[error("\"{}\" is malformed or out of range", .start.escape_ascii())]
pub(crate) struct MalformedValue {
    /// The first bytes of the value.
    start: Vec<u8>,
}

/// The values of a Bind.
pub(crate) fn parameters(bind: &Bind, sent: &[Type]) -> PgWireResult<Vec<ScalarValue>> {
    if bind.parameters.len() != sent.len() {
        let message =
            format!("the statement has {} parameters, and got {}", sent.len(), bind.parameters.len());
        return Err(refusal("08P01", message));
    }
    let formats = types::formats(&bind.parameter_format_codes, sent.len())?;
    let one = |at: usize| {
        let values = column(&[bind.parameters[at].as_deref().map(<[u8]>::to_vec)], &sent[at], formats[at])?;
        ScalarValue::try_from_array(&values, 0).map_err(ValueError::Scalar)
    };
    let wrong = |at: usize, why: ValueError| {
        refusal("22P02", format!("the parameter ${} is no {}: {why}", at + 1, sent[at]))
    };
    (0..sent.len()).map(|at| one(at).map_err(|why| wrong(at, why))).collect()
}

pub(crate) fn column(cells: &[Cell], sent: &Type, is_binary: bool) -> Result<ArrayRef, ValueError> {
    let data_type = types::received(sent).ok_or(ValueError::UnsupportedType)?;
    if let Some(item) = &types::item(sent) {
        let lists: Vec<_> = each(cells, |cell| if is_binary { binary_items(cell) } else { text_items(cell) })
            .map_err(ValueError::MalformedArray)?;
        let offsets = OffsetBuffer::from_lengths(lists.iter().map(|list| list.as_ref().map_or(0, Vec::len)));
        let nulls = lists.iter().map(Option::is_some).collect();
        let items = column(&lists.into_iter().flatten().flatten().collect::<Vec<_>>(), item, is_binary)?;
        let field = Arc::new(Field::new_list_field(items.data_type().clone(), true));
        return Ok(Arc::new(ListArray::new(field, offsets, items, Some(nulls))));
    }
    if is_binary { from_binary(cells, sent, &data_type) } else { from_text(cells, sent, &data_type) }
}

/// `read` gives None for a value that is malformed.
fn each<'a, T, C: FromIterator<Option<T>>>(
    cells: &'a [Cell],
    read: impl Fn(&'a [u8]) -> Option<T>,
) -> Result<C, MalformedValue> {
    let malformed = |cell: &[u8]| MalformedValue { start: cell[..cell.len().min(40)].to_vec() };
    cells
        .iter()
        .map(|cell| cell.as_deref().map(|cell| read(cell).ok_or_else(|| malformed(cell))).transpose())
        .collect()
}

fn fixed<T: ArrowPrimitiveType, const BYTES: usize>(
    cells: &[Cell],
    read: impl Fn([u8; BYTES]) -> Option<T::Native>,
) -> Result<ArrayRef, ValueError> {
    let values: Vec<_> = each(cells, |cell| read(cell.try_into().ok()?))?;
    Ok(Arc::new(values.into_iter().collect::<PrimitiveArray<T>>()))
}

fn text(cell: &[u8]) -> Option<&str> {
    str::from_utf8(cell).ok()
}

fn from_binary(cells: &[Cell], sent: &Type, data_type: &DataType) -> Result<ArrayRef, ValueError> {
    // The smallest and the largest day and time stand for the infinities.
    let is_finite = |count: i64, largest: i64| (-largest..largest).contains(&count);
    let values: ArrayRef = match *sent {
        Type::BOOL => {
            Arc::new(each::<_, BooleanArray>(cells, |cell| (cell.len() == 1).then(|| cell != [0]))?)
        }
        Type::INT2 => fixed::<Int16Type, 2>(cells, |bytes| Some(i16::from_be_bytes(bytes)))?,
        Type::INT4 => fixed::<Int32Type, 4>(cells, |bytes| Some(i32::from_be_bytes(bytes)))?,
        Type::INT8 => fixed::<Int64Type, 8>(cells, |bytes| Some(i64::from_be_bytes(bytes)))?,
        Type::OID => fixed::<Int64Type, 4>(cells, |bytes| Some(u32::from_be_bytes(bytes).into()))?,
        Type::FLOAT4 => fixed::<Float32Type, 4>(cells, |bytes| Some(f32::from_be_bytes(bytes)))?,
        Type::FLOAT8 => fixed::<Float64Type, 8>(cells, |bytes| Some(f64::from_be_bytes(bytes)))?,
        Type::NUMERIC => return Ok(exact_numbers(&each::<_, Vec<_>>(cells, numeric::decode)?)?),
        Type::BYTEA => Arc::new(each::<_, BinaryArray>(cells, Some)?),
        Type::DATE => fixed::<Date32Type, 4>(cells, |bytes| {
            Some(i32::from_be_bytes(bytes))
                .filter(|days| is_finite((*days).into(), i32::MAX.into()))?
                .checked_add(EPOCH_DAYS)
        })?,
        Type::TIME => {
            fixed::<Time64NanosecondType, 8>(cells, |bytes| i64::from_be_bytes(bytes).checked_mul(1000))?
        }
        Type::TIMESTAMP | Type::TIMESTAMPTZ => fixed::<Int64Type, 8>(cells, |bytes| {
            Some(i64::from_be_bytes(bytes))
                .filter(|micros| is_finite(*micros, i64::MAX))?
                .checked_add(EPOCH_MICROS)
        })?,
        Type::INTERVAL => fixed::<IntervalMonthDayNanoType, 16>(cells, |bytes| {
            let mut rest = &bytes[..];
            let (micros, days, months) = (rest.get_i64(), rest.get_i32(), rest.get_i32());
            Some(IntervalMonthDayNano::new(months, days, micros.checked_mul(1000)?))
        })?,
        Type::UUID => Arc::new(each::<_, StringArray>(cells, |cell| {
            let hex = format!("{:032x}", u128::from_be_bytes(cell.try_into().ok()?));
            Some([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"))
        })?),
        Type::JSONB => Arc::new(each::<_, StringArray>(cells, |cell| text(cell.strip_prefix(&[1])?))?),
        _ => Arc::new(each::<_, StringArray>(cells, text)?),
    };
    cast(&values, data_type).map_err(ValueError::Cast)
}

fn from_text(cells: &[Cell], sent: &Type, data_type: &DataType) -> Result<ArrayRef, ValueError> {
    let texts: StringArray = match *sent {
        Type::BYTEA => return Ok(Arc::new(each::<_, BinaryArray>(cells, bytes)?)),
        Type::NUMERIC => {
            return Ok(exact_numbers(&each::<_, Vec<_>>(cells, |cell| text(cell.trim_ascii()))?)?);
        }
        _ if data_type.is_string() => each(cells, text)?,
        Type::INTERVAL => each(cells, |cell| {
            Some(text(cell)?.split_whitespace().map(with_units).collect::<Vec<_>>().join(" "))
        })?,
        // Drivers add a time or a zone, which PostgreSQL passes over.
        Type::DATE => each(cells, |cell| {
            text(cell.trim_ascii())?.split([' ', 'T']).next().filter(|_| !cell.ends_with(b"BC"))
        })?,
        _ => each(cells, |cell| text(cell.trim_ascii()))?,
    };
    let has_nanos = |text: &str| {
        let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
        fraction.bytes().take_while(u8::is_ascii_digit).skip(6).any(|digit| digit != b'0')
    };
    let data_type = match data_type {
        DataType::Timestamp(_, zone) if texts.iter().flatten().any(has_nanos) => {
            &DataType::Timestamp(TimeUnit::Nanosecond, zone.clone())
        }
        other => other,
    };
    cast(&(Arc::new(texts) as ArrayRef), data_type).map_err(ValueError::Cast)
}

/// Spells out a part of an interval such as `-1:02:03.5`, which Arrow does not read.
fn with_units(part: &str) -> String {
    if !part.contains(':') {
        return part.to_owned();
    }
    let sign = if part.starts_with('-') { "-" } else { "" };
    let counts = part.trim_start_matches(['-', '+']).splitn(3, ':').zip(["hours", "minutes", "seconds"]);
    counts.map(|(count, unit)| format!("{sign}{count} {unit}")).collect::<Vec<_>>().join(" ")
}

/// `\x` and pairs of hex digits, or bytes among which `\\` and `\ooo` are escapes.
fn bytes(cell: &[u8]) -> Option<Vec<u8>> {
    let byte = |digits: &[u8], radix| u8::from_str_radix(text(digits)?, radix).ok();
    if let Some(hex) = cell.strip_prefix(b"\\x") {
        return hex.chunks(2).map(|pair| byte(pair.get(..2)?, 16)).collect();
    }
    let (mut all, mut rest) = (Vec::new(), cell);
    loop {
        let (next, length) = match rest {
            [] => return Some(all),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', ..] => (byte(rest.get(1..4)?, 8)?, 4),
            [plain, ..] => (*plain, 1),
        };
        all.push(next);
        rest = &rest[length..];
    }
}

/// Takes a value that follows its length.
pub(crate) fn framed(rest: &mut &[u8]) -> Option<Cell> {
    match rest.try_get_i32().ok()? {
        -1 => Some(None),
        length => Some(Some(rest.split_off(..usize::try_from(length).ok()?)?.to_vec())),
    }
}

fn binary_items(mut rest: &[u8]) -> Option<Vec<Cell>> {
    let mut header = rest.split_off(..12)?;
    let count = match header.get_i32() {
        0 => 0,
        1 => rest.split_off(..8)?.get_u32(),
        _ => return None,
    };
    (0..count).map(|_| framed(&mut rest)).collect::<Option<_>>().filter(|_| rest.is_empty())
}

fn text_items(cell: &[u8]) -> Option<Vec<Cell>> {
    let inner = cell.trim_ascii().strip_prefix(b"{")?.strip_suffix(b"}")?;
    if inner.trim_ascii().is_empty() {
        return Some(Vec::new());
    }
    let (mut items, mut item, mut bytes) = (Vec::new(), Vec::new(), inner.iter().chain(b","));
    // White space at the end of an item is dropped, but for its first `literal` bytes.
    let (mut is_quoted, mut literal) = (false, None);
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => (is_quoted, literal) = (!is_quoted, Some(item.len())),
            b'\\' => {
                item.push(*bytes.next()?);
                literal = Some(item.len());
            }
            _ if is_quoted => item.push(*byte),
            b'{' | b'}' => return None,
            b',' => {
                item.truncate(item.trim_ascii_end().len().max(literal.unwrap_or(0)));
                let is_null = literal.take().is_none() && item.eq_ignore_ascii_case(b"null");
                items.push(Some(std::mem::take(&mut item)).filter(|_| !is_null));
            }
            _ if item.is_empty() && byte.is_ascii_whitespace() => {}
            _ => item.push(*byte),
        }
    }
    (!is_quoted && item.is_empty()).then_some(items)
}
