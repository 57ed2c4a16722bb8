//! The values of a column that is not nested, and which spellings of them it takes.
//!
//! Contract: an inferred column takes exactly what it holds without loss, in the spellings that `infer` knows. A declared one also takes numbers
//! in quotes or with leading zeros, 0 and 1 as booleans, and numbers as times and dates; it rounds to its scale, and says so.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{
            Array as _, ArrayRef, BinaryArray, BooleanArray, Decimal256Array, Float64Array, Int64Array,
            StringArray, make_array,
        },
        buffer::{NullBuffer, OffsetBuffer},
        compute::cast,
        datatypes::{DataType, i256},
    },
    error::Result,
};
use jiter::{Jiter, JiterError, Peek};

use super::{resize_ends, takes_anything};
use crate::{
    bytes,
    infer::Class,
    number::{NOT_FINITE, Number, not_finite},
    time::{self, DAY_NANOS, Time},
};

/// A number in a declared `DATE` counts days up to this one, 9999-12-31.
const DAYS_MAX: u64 = 2_932_896;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    Exact,
    Rounded,
    No,
}

/// `digits` divided by 10 to the power of `scale`.
#[derive(Clone, Copy)]
pub(super) struct PlainNumber {
    pub(super) is_negative: bool,
    pub(super) digits: u64,
    pub(super) scale: usize,
}

pub(super) struct Scalars {
    values: Values,
    is_inferred: bool,
    /// Whether only NULL was observed.
    takes_nothing: bool,
    takes_anything: bool,
    is_time_of_day: bool,
}

/// Other types are cast from these.
enum Values {
    Integers(Vec<i64>),
    /// With the largest magnitude.
    Floats(Vec<f64>, f64),
    /// With the scale.
    Decimals(Vec<i256>, i8),
    Booleans(Vec<bool>),
    /// With the nanoseconds of the unit, and whether the type has a zone.
    Times(Vec<i64>, i128, bool),
    /// The end of each text, after a first 0.
    Texts(Vec<i32>, Vec<u8>),
    Bytes(Vec<i32>, Vec<u8>),
}

impl Scalars {
    pub(super) fn new(data_type: &DataType, class: Option<&Class>, capacity: usize) -> Self {
        let values = match data_type {
            DataType::UInt64 => Values::Decimals(Vec::with_capacity(capacity), 0),
            whole if whole.is_integer() => Values::Integers(Vec::with_capacity(capacity)),
            DataType::Float64 => Values::Floats(Vec::with_capacity(capacity), f64::MAX),
            float if float.is_floating() => Values::Floats(Vec::with_capacity(capacity), f32::MAX.into()),
            DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) => {
                Values::Decimals(Vec::with_capacity(capacity), *scale)
            }
            DataType::Boolean => Values::Booleans(Vec::with_capacity(capacity)),
            DataType::Timestamp(unit, zone) => {
                Values::Times(Vec::with_capacity(capacity), time::unit_nanos(*unit), zone.is_some())
            }
            DataType::Date32 => Values::Times(Vec::with_capacity(capacity), DAY_NANOS, false),
            DataType::Binary => Values::Bytes(vec![0], Vec::new()),
            _ => Values::Texts(vec![0], Vec::new()),
        };
        let takes_nothing = class == Some(&Class::Unknown);
        let is_time_of_day = matches!(data_type, DataType::Time32(_) | DataType::Time64(_));
        Self {
            values,
            is_inferred: class.is_some(),
            takes_nothing,
            takes_anything: takes_anything(class),
            is_time_of_day,
        }
    }

    /// Reads the next value, which is not NULL, and adds it if it fits.
    #[inline]
    pub(super) fn read(&mut self, json: &mut Jiter<'_>, next: Peek) -> Result<Fit, JiterError> {
        let begin = json.current_index();
        match (&mut self.values, next) {
            (_, Peek::String) => return Ok(self.push_text(json.known_str()?, false)),
            (Values::Booleans(values), Peek::True | Peek::False) => values.push(json.known_bool(next)?),
            (Values::Floats(values, largest), _) if next.is_num() => {
                let value = json.known_float(next)?;
                let text = json.slice_to_current(begin);
                // A double keeps 15 digits of any number within its range.
                if text.len() > 15 || !(value.is_normal() && value.abs() <= *largest || text.len() <= 3) {
                    return Ok(self.push_number(str::from_utf8(text).unwrap_or_default()));
                }
                values.push(value);
            }
            (Values::Texts(..) | Values::Bytes(..), _) if self.takes_anything => {
                json.known_skip(next)?;
                let value = json.slice_to_current(begin);
                return match str::from_utf8(value) {
                    Ok(text) => Ok(self.push_text(text, false)),
                    // Skipping has not looked into its strings.
                    Err(_) => Jiter::new(value).next_value().map(|_| Fit::No),
                };
            }
            _ if next.is_num() => {
                return Ok(
                    self.push_number(str::from_utf8(json.known_number_bytes(next)?).unwrap_or_default())
                );
            }
            _ => return json.known_skip(next).map(|()| Fit::No),
        }
        Ok(Fit::Exact)
    }

    /// Adds a number of at most 18 digits if that is simple and exact. Otherwise it is left to [`Self::read`].
    #[inline]
    pub(super) fn push_plain(&mut self, PlainNumber { is_negative, digits, scale }: PlainNumber) -> bool {
        const POWERS: [f64; 16] =
            [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15];
        let signed = if is_negative { -(digits as i64) } else { digits as i64 };
        match &mut self.values {
            Values::Integers(values) if scale == 0 => values.push(signed),
            // Both operands are exact, so the quotient is the nearest double.
            Values::Floats(values, _)
                if digits < 10_u64.pow(15) && scale < POWERS.len() && (digits > 0 || !is_negative) =>
            {
                values.push(signed as f64 / POWERS[scale]);
            }
            _ => return false,
        }
        true
    }

    /// Adds a string of JSON.
    pub(super) fn push_string(&mut self, text: &str) -> Fit {
        self.push_text(text, false)
    }

    pub(super) fn push_cell(&mut self, cell: &str) -> Fit {
        self.push_text(cell, true)
    }

    /// A string of JSON, or a cell.
    fn push_text(&mut self, text: &str, is_cell: bool) -> Fit {
        let is_lenient = is_cell || !self.is_inferred;
        let word = if is_lenient { text.trim_ascii() } else { text };
        match &mut self.values {
            Values::Texts(..) if self.takes_nothing => Fit::No,
            // Arrow's cast would count it in the column's unit.
            Values::Texts(..) if self.is_time_of_day && word.parse::<i64>().is_ok() => Fit::No,
            Values::Texts(ends, all) => push_bytes(ends, all, text.as_bytes()),
            Values::Bytes(ends, all) => push_bytes(ends, all, &bytes::from_text(text)),
            Values::Booleans(values) => {
                let count = if self.is_inferred { usize::from(is_cell) } else { usize::MAX };
                let spellings =
                    [["false", "true"], ["0", "1"], ["f", "t"], ["no", "yes"], ["n", "y"], ["off", "on"]];
                let value = |pair: &[&str; 2]| pair.iter().position(|known| known.eq_ignore_ascii_case(word));
                push(
                    values,
                    spellings.iter().take(count).find_map(value).map(|value| (value == 1, true)),
                    true,
                )
            }
            Values::Times(values, unit_nanos, has_zone) => {
                let time = match (self.is_inferred, *unit_nanos) {
                    (false, DAY_NANOS) if Number::parse(word).is_some() => return self.push_number(word),
                    (false, _) => Time::any(word),
                    (true, DAY_NANOS) => time::date(word),
                    (true, _) => Time::rfc3339(word)
                        .or_else(|| time::date(word).filter(|_| is_cell))
                        .filter(|time| time.has_zone == *has_zone),
                };
                push(values, time.and_then(|time| time.in_units_of(*unit_nanos)), self.is_inferred)
            }
            _ if self.is_inferred
                && Number::parse(word)
                    .map_or(!is_cell && !NOT_FINITE.contains(&word), |number| number.is_code()) =>
            {
                Fit::No
            }
            _ => self.push_number(word),
        }
    }

    fn push_number(&mut self, text: &str) -> Fit {
        let (number, is_inferred) = (|| Number::parse(text), self.is_inferred);
        match &mut self.values {
            Values::Integers(values) => {
                let value = text.parse().ok().or_else(|| number()?.to_i64());
                push(values, value.map(|value| (value, true)), true)
            }
            Values::Floats(values, largest) => {
                let value = match number() {
                    Some(number) if is_inferred => number.to_exact_f64(),
                    Some(_) => text.parse::<f64>().ok().filter(|value| value.abs() <= *largest),
                    None => not_finite(text),
                };
                push(values, value.map(|value| (value, true)), true)
            }
            Values::Decimals(values, scale) => {
                push(values, number().and_then(|number| number.scaled(*scale)), is_inferred)
            }
            Values::Booleans(_) if !is_inferred => self.push_text(text, false),
            Values::Times(values, unit_nanos, _) if !is_inferred => {
                let count = number().and_then(|number| match number.to_i64() {
                    Some(days) if *unit_nanos == DAY_NANOS && days.unsigned_abs() <= DAYS_MAX => {
                        Some((days, true))
                    }
                    _ if *unit_nanos == DAY_NANOS => Time::any(text)?.in_units_of(DAY_NANOS),
                    _ => Time::since_1970(&number)?.in_units_of(*unit_nanos),
                });
                push(values, count, false)
            }
            _ => Fit::No,
        }
    }

    pub(super) fn resize(&mut self, rows: usize) {
        match &mut self.values {
            Values::Integers(values) | Values::Times(values, ..) => values.resize(rows, 0),
            Values::Floats(values, _) => values.resize(rows, 0.0),
            Values::Decimals(values, _) => values.resize(rows, i256::ZERO),
            Values::Booleans(values) => values.resize(rows, false),
            Values::Texts(ends, all) | Values::Bytes(ends, all) => all.truncate(resize_ends(ends, rows)),
        }
    }

    /// The values as they were gathered, and in their type. There, those that are out of its range are NULL.
    pub(super) fn finish(
        self,
        nulls: Option<NullBuffer>,
        data_type: &DataType,
    ) -> Result<(ArrayRef, ArrayRef)> {
        let plain: ArrayRef = match self.values {
            Values::Times(values, ..) if *data_type != DataType::Date32 => {
                let counts = Int64Array::new(values.into(), nulls);
                make_array(counts.into_data().into_builder().data_type(data_type.clone()).build()?)
            }
            Values::Integers(values) | Values::Times(values, ..) => {
                Arc::new(Int64Array::new(values.into(), nulls))
            }
            Values::Floats(values, _) => Arc::new(Float64Array::new(values.into(), nulls)),
            Values::Decimals(values, scale) => {
                Arc::new(Decimal256Array::new(values.into(), nulls).with_precision_and_scale(76, scale)?)
            }
            Values::Booleans(values) => Arc::new(BooleanArray::new(values.into(), nulls)),
            Values::Texts(ends, all) => {
                Arc::new(StringArray::try_new(OffsetBuffer::new(ends.into()), all.into(), nulls)?)
            }
            Values::Bytes(ends, all) => {
                Arc::new(BinaryArray::try_new(OffsetBuffer::new(ends.into()), all.into(), nulls)?)
            }
        };
        let typed = cast(&plain, data_type)?;
        Ok((plain, typed))
    }
}

/// Adds a value, which comes with whether it is exact.
#[inline]
fn push<T>(values: &mut Vec<T>, value: Option<(T, bool)>, must_be_exact: bool) -> Fit {
    match value {
        Some((value, is_exact)) if is_exact || !must_be_exact => {
            values.push(value);
            if is_exact { Fit::Exact } else { Fit::Rounded }
        }
        _ => Fit::No,
    }
}

fn push_bytes(ends: &mut Vec<i32>, all: &mut Vec<u8>, value: &[u8]) -> Fit {
    all.extend_from_slice(value);
    ends.push(all.len() as i32);
    Fit::Exact
}
