//! Infers the type of a column from its JSON values or CSV cells.
//!
//! Contract: each observed value fits the inferred type without loss. Further values only widen the type: from integers to doubles to
//! decimals, and from any type to text. The size of an inference is bounded, whatever it observes. Views store inferences, so new fields
//! need defaults, and flags must keep their bits.

mod types;

use std::collections::BTreeMap;

use jiter::{Jiter, JiterError, Peek};
use serde::{Deserialize, Serialize};

pub(crate) use self::types::ValueCategory;
use crate::{
    number::{NOT_FINITE, Number, parse_non_finite},
    time::{ParsedTime, parse_date},
};

/// A nested object with this many distinct keys is assumed to be a map, and stays JSON text.
const OBJECT_FIELDS_MAX: usize = 256;
/// The maximum number of top-level fields that an inference tracks. `NESTED_FIELDS_MAX` limits the total of all nested fields.
const COLUMNS_MAX: usize = 4096;
const NESTED_FIELDS_MAX: usize = 8192;
/// Values that are nested deeper than this stay JSON text.
const DEPTH_MAX: usize = 8;

/// The bits of `Inference::flags`, which record the kinds of values that were observed.
mod flag {
    pub(super) const BOOLEAN: u32 = 1;
    pub(super) const NUMBER: u32 = 1 << 1;
    /// A JSON string that contains a number. It counts as a number if the column also has unquoted numbers, and otherwise as text.
    pub(super) const QUOTED_NUMBER: u32 = 1 << 2;
    pub(super) const TEXT: u32 = 1 << 3;
    pub(super) const ZONED_TIME: u32 = 1 << 4;
    pub(super) const LOCAL_TIME: u32 = 1 << 5;
    pub(super) const DATE: u32 = 1 << 6;
    pub(super) const LIST: u32 = 1 << 7;
    pub(super) const OBJECT: u32 = 1 << 8;
    /// The mask of all the kinds above. The flags below add details about those kinds.
    pub(super) const KIND_MASK: u32 = (1 << 9) - 1;
    pub(super) const FRACTION: u32 = 1 << 9;
    pub(super) const BEYOND_I64: u32 = 1 << 10;
    pub(super) const BEYOND_DOUBLE: u32 = 1 << 11;
    pub(super) const NOT_FINITE: u32 = 1 << 12;
    pub(super) const NANOSECONDS: u32 = 1 << 13;
    /// A timestamp outside the range of 64-bit nanoseconds.
    pub(super) const BEYOND_NANOSECOND_RANGE: u32 = 1 << 14;
    /// A number with a leading zero or plus sign, such as a postal code. It is deliberately read as text, without a warning.
    pub(super) const LEADING_ZERO_OR_PLUS: u32 = 1 << 15;
    /// A value that has too many fields, or is nested too deeply, to be split into columns.
    pub(super) const TOO_WIDE_OR_DEEP: u32 = 1 << 16;
    pub(super) const TIMES_AS_TEXT: u32 = 1 << 17;
    /// The values are CSV cells. They have no JSON types, so a mix of kinds is not unusual.
    pub(super) const CSV_CELL: u32 = 1 << 18;
}

/// A summary of the observed values of one column or of entire records, from which their type is inferred.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inference {
    flags: u32,
    /// `count` is the number of values that are not NULL, and `texts` is the number of those that are plain text.
    count: u64,
    texts: u64,
    /// The order of first appearance: the number of sibling fields that were known before this one.
    rank: usize,
    /// The largest numbers of digits that were observed before and after the decimal point.
    digits: (u32, u32),
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    fields: BTreeMap<String, Inference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    item: Option<Box<Inference>>,
    /// The total number of nested fields that were added. It is set only in the inference of entire records.
    nested: usize,
}

impl Inference {
    /// Updates the inference with a JSON record. Returns false, and changes nothing, if the record is not a JSON object.
    pub fn observe_json(&mut self, record: &[u8]) -> bool {
        let mut json = crate::json_syntax::parser(record);
        if !matches!(json.peek(), Ok(Peek::Object)) || json.next_skip().and_then(|()| json.finish()).is_err()
        {
            return false;
        }
        let (mut json, mut nested) = (crate::json_syntax::parser(record), self.nested);
        let observed = json.peek().and_then(|next| self.observe(&mut json, next, 0, &mut nested));
        self.nested = nested;
        observed.is_ok()
    }

    /// Updates the inference with a CSV cell that is not NULL.
    pub fn observe_cell(&mut self, cell: &str) {
        let text = cell.trim_ascii();
        self.count += 1;
        self.flags |= flag::CSV_CELL;
        if ["true", "false"].iter().any(|word| word.eq_ignore_ascii_case(text)) {
            self.flags |= flag::BOOLEAN;
        } else if parse_date(text).is_some() {
            self.flags |= flag::DATE;
        } else if parse_non_finite(text).is_some() {
            self.observe_number(text);
        } else {
            self.observe_text(text, flag::NUMBER);
        }
    }

    /// Returns the inference of one field of the records.
    pub fn field(&self, name: &str) -> Option<&Self> {
        self.fields.get(name)
    }

    /// Returns the inference of one field, and adds the field if it is new. This is for records that are not JSON.
    pub fn field_mut(&mut self, name: &str) -> &mut Self {
        self.fields.entry(name.to_owned()).or_default()
    }

    /// Returns whether all observed values were NULL.
    pub fn is_all_null(&self) -> bool {
        self.class() == ValueCategory::Unknown
    }

    /// Returns the number of known fields.
    pub fn field_count(&self) -> usize {
        self.fields.len()
    }

    /// Makes this inference and all nested ones treat timestamps as text, including those that are observed later.
    pub fn keep_times_as_text(&mut self) {
        self.flags |= flag::TIMES_AS_TEXT;
        self.fields.values_mut().chain(self.item.as_deref_mut()).for_each(Self::keep_times_as_text);
    }

    pub(crate) fn item(&self) -> Option<&Self> {
        self.item.as_deref()
    }

    fn has(&self, flags: u32) -> bool {
        self.flags & flags != 0
    }

    fn child(&self) -> Self {
        Self { flags: self.flags & flag::TIMES_AS_TEXT, rank: self.fields.len(), ..Self::default() }
    }

    fn observe(
        &mut self,
        json: &mut Jiter<'_>,
        next: Peek,
        depth: usize,
        nested: &mut usize,
    ) -> Result<(), JiterError> {
        self.count += u64::from(next != Peek::Null);
        match next {
            Peek::Null => json.known_null()?,
            Peek::True | Peek::False => self.flags |= json.known_bool(next).map(|_| flag::BOOLEAN)?,
            Peek::String => self.observe_text(json.known_str()?, flag::QUOTED_NUMBER),
            Peek::Array | Peek::Object
                if depth >= DEPTH_MAX || depth > 0 && self.has(flag::TOO_WIDE_OR_DEEP) =>
            {
                self.flags |=
                    flag::TOO_WIDE_OR_DEEP | if next == Peek::Array { flag::LIST } else { flag::OBJECT };
                json.known_skip(next)?;
            }
            Peek::Array => {
                self.flags |= flag::LIST;
                let (new, mut next) = (self.child(), json.known_array()?);
                let item = self.item.get_or_insert_with(|| Box::new(new));
                while let Some(peek) = next {
                    item.observe(json, peek, depth + 1, nested)?;
                    next = json.array_step()?;
                }
            }
            Peek::Object => self.observe_object(json, depth, nested)?,
            _ => self.observe_number(str::from_utf8(json.known_number_bytes(next)?).unwrap_or_default()),
        }
        Ok(())
    }

    fn observe_object(
        &mut self,
        json: &mut Jiter<'_>,
        depth: usize,
        nested: &mut usize,
    ) -> Result<(), JiterError> {
        self.flags |= flag::OBJECT;
        let mut key = json.known_object()?;
        while let Some(name) = key {
            if !self.fields.contains_key(name) {
                let is_below_limit = match depth {
                    0 => self.fields.len() < COLUMNS_MAX,
                    _ => self.fields.len() + 1 < OBJECT_FIELDS_MAX && *nested < NESTED_FIELDS_MAX,
                };
                if is_below_limit {
                    *nested += usize::from(depth > 0);
                    self.fields.insert(name.to_owned(), self.child());
                } else {
                    self.flags |= flag::TOO_WIDE_OR_DEEP;
                }
            }
            match self.fields.get_mut(name) {
                // Parse each top-level field separately, and ignore its error. A decoder that skips this field won't notice its invalid
                // UTF-8, and needs the other fields to be inferred.
                Some(field) if depth == 0 => {
                    let (next, start) = (json.peek()?, json.current_index());
                    json.known_skip(next)?;
                    let mut value = crate::json_syntax::parser(json.slice_to_current(start));
                    let _ = value.peek().and_then(|next| field.observe(&mut value, next, 1, nested));
                }
                Some(field) => json.peek().and_then(|next| field.observe(json, next, depth + 1, nested))?,
                None => json.next_skip()?,
            }
            key = json.next_key()?;
        }
        if depth > 0 && self.has(flag::TOO_WIDE_OR_DEEP) {
            self.fields.clear();
        }
        Ok(())
    }

    /// Updates the inference with a string. If the string contains a number, it is recorded with the flag `number_kind`.
    fn observe_text(&mut self, text: &str, number_kind: u32) {
        self.flags |= match (Number::parse(text), ParsedTime::parse_rfc3339(text)) {
            (Some(code), _) if code.looks_like_code() => flag::TEXT | flag::LEADING_ZERO_OR_PLUS,
            (Some(value), _) => self.record_digits(&value) | number_kind,
            _ if NOT_FINITE.contains(&text) => number_kind | flag::FRACTION | flag::NOT_FINITE,
            (_, Some(time)) if time.is_exact => {
                let zone = if time.has_zone { flag::ZONED_TIME } else { flag::LOCAL_TIME };
                zone | flag_if(time.nanos % 1000 != 0, flag::NANOSECONDS)
                    | flag_if(i64::try_from(time.nanos).is_err(), flag::BEYOND_NANOSECOND_RANGE)
            }
            _ => {
                self.texts += 1;
                flag::TEXT
            }
        };
    }

    fn observe_number(&mut self, text: &str) {
        self.flags |= flag::NUMBER
            | match Number::parse(text) {
                Some(number) => self.record_digits(&number),
                None if parse_non_finite(text).is_some() => flag::FRACTION | flag::NOT_FINITE,
                None => flag::FRACTION | flag::NOT_FINITE | flag::BEYOND_DOUBLE,
            };
    }

    fn record_digits(&mut self, number: &Number<'_>) -> u32 {
        self.digits = (self.digits.0.max(number.whole_digits()), self.digits.1.max(number.scale()));
        let is_integer = number.is_integer_literal();
        if is_integer && number.whole_digits() <= 15 {
            return 0;
        }
        flag_if(!is_integer, flag::FRACTION)
            | flag_if(is_integer && number.to_i64().is_none(), flag::BEYOND_I64)
            | flag_if(number.to_exact_f64().is_none(), flag::BEYOND_DOUBLE)
    }
}

fn flag_if(condition: bool, flag: u32) -> u32 {
    if condition { flag } else { 0 }
}
