//! Decodes values from PostgreSQL's text and binary formats. No I/O.
//!
//! Contract: a value is decoded as the type in which it was sent, regardless of what it is compared with, and keeps all its digits.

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
use klamm_sql::{InexactNumber, parse_exact_numbers};
use pgwire::{api::Type, error::PgWireResult, messages::extendedquery::Bind};

use crate::{
    encode::strict_cast,
    numeric,
    types::{self, EPOCH_DAYS, EPOCH_MICROS},
    wire::user_error,
};

/// The undecoded bytes of one value. `None` is NULL.
pub(crate) type RawValue = Option<Vec<u8>>;

/// The reason why values cannot be decoded as the type in which they were sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    #[error("Klamm does not support this type; send the value as text")]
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

/// A value is not valid in the text or binary format of its type.
#[derive(Debug, thiserror::Error)]
#[error("\"{}\" is malformed or out of range", .prefix.escape_ascii())]
pub(crate) struct MalformedValue {
    /// The first bytes of the value.
    prefix: Vec<u8>,
}

/// Decodes the parameter values of a Bind message, given their PostgreSQL types.
pub(crate) fn decode_parameters(bind: &Bind, pg_types: &[Type]) -> PgWireResult<Vec<ScalarValue>> {
    if bind.parameters.len() != pg_types.len() {
        let message =
            format!("the statement has {} parameters, and got {}", pg_types.len(), bind.parameters.len());
        return Err(user_error("08P01", message));
    }
    let formats = types::binary_flags(&bind.parameter_format_codes, pg_types.len())?;
    let decode_one = |index: usize| {
        let values = decode_column(
            &[bind.parameters[index].as_deref().map(<[u8]>::to_vec)],
            &pg_types[index],
            formats[index],
        )?;
        ScalarValue::try_from_array(&values, 0).map_err(ValueError::Scalar)
    };
    let invalid = |index: usize, reason: ValueError| {
        user_error(
            "22P02",
            format!("the parameter ${} is not a valid {}: {reason}", index + 1, pg_types[index]),
        )
    };
    (0..pg_types.len()).map(|index| decode_one(index).map_err(|reason| invalid(index, reason))).collect()
}

pub(crate) fn decode_column(
    cells: &[RawValue],
    pg_type: &Type,
    is_binary: bool,
) -> Result<ArrayRef, ValueError> {
    let data_type = types::arrow_type(pg_type).ok_or(ValueError::UnsupportedType)?;
    if let Some(item) = &types::element_type(pg_type) {
        let lists: Vec<_> = parse_each(cells, |cell| {
            if is_binary { binary_array_elements(cell) } else { text_array_elements(cell) }
        })
        .map_err(ValueError::MalformedArray)?;
        let offsets = OffsetBuffer::from_lengths(lists.iter().map(|list| list.as_ref().map_or(0, Vec::len)));
        let nulls = lists.iter().map(Option::is_some).collect();
        let items =
            decode_column(&lists.into_iter().flatten().flatten().collect::<Vec<_>>(), item, is_binary)?;
        let field = Arc::new(Field::new_list_field(items.data_type().clone(), true));
        return Ok(Arc::new(ListArray::new(field, offsets, items, Some(nulls))));
    }
    if is_binary { from_binary(cells, pg_type, &data_type) } else { from_text(cells, pg_type, &data_type) }
}

/// Applies `read` to each non-NULL value. `read` returns `None` for a malformed value.
fn parse_each<'a, T, C: FromIterator<Option<T>>>(
    cells: &'a [RawValue],
    read: impl Fn(&'a [u8]) -> Option<T>,
) -> Result<C, MalformedValue> {
    let malformed = |cell: &[u8]| MalformedValue { prefix: cell[..cell.len().min(40)].to_vec() };
    cells
        .iter()
        .map(|cell| cell.as_deref().map(|cell| read(cell).ok_or_else(|| malformed(cell))).transpose())
        .collect()
}

fn parse_fixed_width<T: ArrowPrimitiveType, const BYTES: usize>(
    cells: &[RawValue],
    read: impl Fn([u8; BYTES]) -> Option<T::Native>,
) -> Result<ArrayRef, ValueError> {
    let values: Vec<_> = parse_each(cells, |cell| read(cell.try_into().ok()?))?;
    Ok(Arc::new(values.into_iter().collect::<PrimitiveArray<T>>()))
}

fn utf8(cell: &[u8]) -> Option<&str> {
    str::from_utf8(cell).ok()
}

fn from_binary(cells: &[RawValue], pg_type: &Type, data_type: &DataType) -> Result<ArrayRef, ValueError> {
    // PostgreSQL encodes `-infinity` and `infinity` as the minimum and maximum date or timestamp.
    let is_finite = |count: i64, largest: i64| (-largest..largest).contains(&count);
    let values: ArrayRef = match *pg_type {
        Type::BOOL => {
            Arc::new(parse_each::<_, BooleanArray>(cells, |cell| (cell.len() == 1).then(|| cell != [0]))?)
        }
        Type::INT2 => parse_fixed_width::<Int16Type, 2>(cells, |bytes| Some(i16::from_be_bytes(bytes)))?,
        Type::INT4 => parse_fixed_width::<Int32Type, 4>(cells, |bytes| Some(i32::from_be_bytes(bytes)))?,
        Type::INT8 => parse_fixed_width::<Int64Type, 8>(cells, |bytes| Some(i64::from_be_bytes(bytes)))?,
        Type::OID => {
            parse_fixed_width::<Int64Type, 4>(cells, |bytes| Some(u32::from_be_bytes(bytes).into()))?
        }
        Type::FLOAT4 => parse_fixed_width::<Float32Type, 4>(cells, |bytes| Some(f32::from_be_bytes(bytes)))?,
        Type::FLOAT8 => parse_fixed_width::<Float64Type, 8>(cells, |bytes| Some(f64::from_be_bytes(bytes)))?,
        Type::NUMERIC => return Ok(parse_exact_numbers(&parse_each::<_, Vec<_>>(cells, numeric::decode)?)?),
        Type::BYTEA => Arc::new(parse_each::<_, BinaryArray>(cells, Some)?),
        Type::DATE => parse_fixed_width::<Date32Type, 4>(cells, |bytes| {
            Some(i32::from_be_bytes(bytes))
                .filter(|days| is_finite((*days).into(), i32::MAX.into()))?
                .checked_add(EPOCH_DAYS)
        })?,
        Type::TIME => parse_fixed_width::<Time64NanosecondType, 8>(cells, |bytes| {
            i64::from_be_bytes(bytes).checked_mul(1000)
        })?,
        Type::TIMESTAMP | Type::TIMESTAMPTZ => parse_fixed_width::<Int64Type, 8>(cells, |bytes| {
            Some(i64::from_be_bytes(bytes))
                .filter(|micros| is_finite(*micros, i64::MAX))?
                .checked_add(EPOCH_MICROS)
        })?,
        Type::INTERVAL => parse_fixed_width::<IntervalMonthDayNanoType, 16>(cells, |bytes| {
            let mut rest = &bytes[..];
            let (micros, days, months) = (rest.get_i64(), rest.get_i32(), rest.get_i32());
            Some(IntervalMonthDayNano::new(months, days, micros.checked_mul(1000)?))
        })?,
        Type::UUID => Arc::new(parse_each::<_, StringArray>(cells, |cell| {
            let hex = format!("{:032x}", u128::from_be_bytes(cell.try_into().ok()?));
            Some([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"))
        })?),
        Type::JSONB => Arc::new(parse_each::<_, StringArray>(cells, |cell| utf8(cell.strip_prefix(&[1])?))?),
        _ => Arc::new(parse_each::<_, StringArray>(cells, utf8)?),
    };
    strict_cast(&values, data_type).map_err(ValueError::Cast)
}

fn from_text(cells: &[RawValue], pg_type: &Type, data_type: &DataType) -> Result<ArrayRef, ValueError> {
    let texts: StringArray = match *pg_type {
        Type::BYTEA => return Ok(Arc::new(parse_each::<_, BinaryArray>(cells, parse_bytea)?)),
        Type::NUMERIC => {
            return Ok(parse_exact_numbers(&parse_each::<_, Vec<_>>(cells, |cell| {
                utf8(cell.trim_ascii())
            })?)?);
        }
        _ if data_type.is_string() => parse_each(cells, utf8)?,
        Type::INTERVAL => parse_each(cells, |cell| {
            Some(utf8(cell)?.split_whitespace().map(expand_clock_time).collect::<Vec<_>>().join(" "))
        })?,
        // Drivers append a time or a time zone to a date. Ignore it, as PostgreSQL does.
        Type::DATE => parse_each(cells, |cell| {
            utf8(cell.trim_ascii())?.split([' ', 'T']).next().filter(|_| !cell.ends_with(b"BC"))
        })?,
        Type::TIMESTAMP => parse_each(cells, |cell| utf8(cell.trim_ascii()).map(without_zone))?,
        _ => parse_each(cells, |cell| utf8(cell.trim_ascii()))?,
    };
    let has_nanos = |value: &str| {
        let fraction = value.split_once('.').map_or("", |(_, fraction)| fraction);
        fraction.bytes().take_while(u8::is_ascii_digit).skip(6).any(|digit| digit != b'0')
    };
    let data_type = match data_type {
        DataType::Timestamp(_, zone) if texts.iter().flatten().any(has_nanos) => {
            &DataType::Timestamp(TimeUnit::Nanosecond, zone.clone())
        }
        other => other,
    };
    strict_cast(&(Arc::new(texts) as ArrayRef), data_type).map_err(ValueError::Cast)
}

/// Removes the offset or the zone after a local time, which PostgreSQL ignores for a `TIMESTAMP`. JDBC appends the offset of its JVM.
fn without_zone(text: &str) -> &str {
    const DATE_BYTES: usize = "2026-03-01".len();
    let Some(rest) = text.get(DATE_BYTES..) else { return text };
    let zone = rest
        .trim_start_matches([' ', 'T'])
        .trim_start_matches(|symbol: char| symbol.is_ascii_digit() || ":. ".contains(symbol));
    let is_zone = zone.starts_with(['+', '-']) && !zone.contains(' ') || zone.contains('/');
    if is_zone { text[..text.len() - zone.len()].trim_end() } else { text }
}

/// Rewrites an interval part such as `-1:02:03.5`, which Arrow cannot parse, as hours, minutes and seconds. Other parts are unchanged.
fn expand_clock_time(part: &str) -> String {
    if !part.contains(':') {
        return part.to_owned();
    }
    let sign = if part.starts_with('-') { "-" } else { "" };
    let counts = part.trim_start_matches(['-', '+']).splitn(3, ':').zip(["hours", "minutes", "seconds"]);
    counts.map(|(count, unit)| format!("{sign}{count} {unit}")).collect::<Vec<_>>().join(" ")
}

/// Parses a `bytea` in text format: either `\x` followed by pairs of hex digits, or raw bytes with `\\` and `\ooo` as escapes.
fn parse_bytea(cell: &[u8]) -> Option<Vec<u8>> {
    let byte = |digits: &[u8], radix| u8::from_str_radix(utf8(digits)?, radix).ok();
    if let Some(hex) = cell.strip_prefix(b"\\x") {
        return hex.chunks(2).map(|pair| byte(pair.get(..2)?, 16)).collect();
    }
    let (mut decoded, mut rest) = (Vec::new(), cell);
    loop {
        let (next, length) = match rest {
            [] => return Some(decoded),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', ..] => (byte(rest.get(1..4)?, 8)?, 4),
            [plain, ..] => (*plain, 1),
        };
        decoded.push(next);
        rest = &rest[length..];
    }
}

/// Consumes one length-prefixed value from `rest`. A length of -1 is NULL.
pub(crate) fn read_length_prefixed(rest: &mut &[u8]) -> Option<RawValue> {
    match rest.try_get_i32().ok()? {
        -1 => Some(None),
        length => Some(Some(rest.split_off(..usize::try_from(length).ok()?)?.to_vec())),
    }
}

fn binary_array_elements(mut rest: &[u8]) -> Option<Vec<RawValue>> {
    let mut header = rest.split_off(..12)?;
    let count = match header.get_i32() {
        0 => 0,
        1 => rest.split_off(..8)?.get_u32(),
        _ => return None,
    };
    (0..count).map(|_| read_length_prefixed(&mut rest)).collect::<Option<_>>().filter(|_| rest.is_empty())
}

/// Splits the text of a one-dimensional array, such as `{a,"b c",NULL}`. Returns `None` if it is malformed.
pub(crate) fn text_array_elements(cell: &[u8]) -> Option<Vec<RawValue>> {
    let inner = cell.trim_ascii().strip_prefix(b"{")?.strip_suffix(b"}")?;
    if inner.trim_ascii().is_empty() {
        return Some(Vec::new());
    }
    let (mut items, mut item, mut bytes) = (Vec::new(), Vec::new(), inner.iter().chain(b","));
    // Trailing white space is trimmed from an element, except within its first `literal_len` bytes, which were quoted or escaped.
    let (mut is_quoted, mut literal_len) = (false, None);
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => (is_quoted, literal_len) = (!is_quoted, Some(item.len())),
            b'\\' => {
                item.push(*bytes.next()?);
                literal_len = Some(item.len());
            }
            _ if is_quoted => item.push(*byte),
            b'{' | b'}' => return None,
            b',' => {
                item.truncate(item.trim_ascii_end().len().max(literal_len.unwrap_or(0)));
                let is_null = literal_len.take().is_none() && item.eq_ignore_ascii_case(b"null");
                items.push((!is_null).then_some(std::mem::take(&mut item)));
            }
            _ if item.is_empty() && byte.is_ascii_whitespace() => {}
            _ => item.push(*byte),
        }
    }
    (!is_quoted && item.is_empty()).then_some(items)
}
