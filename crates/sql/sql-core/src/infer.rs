//! Learns the type of a column from its values: JSON, or the cells of CSV.
//!
//! Contract: each value that was observed fits the type without loss. Further values only widen it: from whole numbers to doubles to decimals,
//! and from anything to text. Its size is bounded, whatever it observes. Views store it, so new fields need defaults, and flags keep their bits.

mod types;

use std::collections::BTreeMap;

use jiter::{Jiter, JiterError, Peek};
use serde::{Deserialize, Serialize};

pub(crate) use self::types::Class;
use crate::{
    number::{NOT_FINITE, Number, not_finite},
    time::{Time, date},
};

/// A nested object with more names is used as a map: it stays JSON text.
const FIELDS_MAX: usize = 256;
/// So many names are known of the values themselves, and of all that is nested in them.
const COLUMNS_MAX: usize = 4096;
const NESTED_MAX: usize = 8192;
/// What is nested deeper stays JSON text.
const DEPTH_MAX: usize = 8;

/// What was seen.
mod flag {
    pub(super) const BOOLEAN: u32 = 1;
    pub(super) const NUMBER: u32 = 1 << 1;
    /// A JSON string with a number in it. Beside numbers it is a number, and otherwise text.
    pub(super) const QUOTED_NUMBER: u32 = 1 << 2;
    pub(super) const TEXT: u32 = 1 << 3;
    pub(super) const ZONED_TIME: u32 = 1 << 4;
    pub(super) const LOCAL_TIME: u32 = 1 << 5;
    pub(super) const DATE: u32 = 1 << 6;
    pub(super) const LIST: u32 = 1 << 7;
    pub(super) const OBJECT: u32 = 1 << 8;
    /// All of the above. The rest says more about them.
    pub(super) const KINDS: u32 = (1 << 9) - 1;
    pub(super) const FRACTION: u32 = 1 << 9;
    pub(super) const BEYOND_I64: u32 = 1 << 10;
    pub(super) const BEYOND_DOUBLE: u32 = 1 << 11;
    pub(super) const NOT_FINITE: u32 = 1 << 12;
    pub(super) const NANOSECONDS: u32 = 1 << 13;
    /// A time that 64 bits of nanoseconds can't count.
    pub(super) const FAR_TIME: u32 = 1 << 14;
    /// Digits with a leading zero or plus: text, for a good reason.
    pub(super) const CODE: u32 = 1 << 15;
    /// Too wide or too deep to be taken apart.
    pub(super) const OVERFLOW: u32 = 1 << 16;
    pub(super) const TIMES_AS_TEXT: u32 = 1 << 17;
    /// The values are cells of CSV, which has no types to mix.
    pub(super) const CELL: u32 = 1 << 18;
}

/// What is known of the values of a column, or of whole records.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inference {
    flags: u32,
    /// The values that are not NULL, and those of them that are plain text.
    count: u64,
    texts: u64,
    /// How many fields were known before this one.
    rank: usize,
    /// The most digits before and after the point.
    digits: (u32, u32),
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    fields: BTreeMap<String, Inference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    item: Option<Box<Inference>>,
    /// Only of whole records: how many nested fields were added.
    nested: usize,
}

impl Inference {
    /// Observes a record. False if it is no JSON object; then nothing changes.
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

    /// Observes a cell of CSV that is not NULL.
    pub fn observe_cell(&mut self, cell: &str) {
        let text = cell.trim_ascii();
        self.count += 1;
        self.flags |= flag::CELL;
        if ["true", "false"].iter().any(|word| word.eq_ignore_ascii_case(text)) {
            self.flags |= flag::BOOLEAN;
        } else if date(text).is_some() {
            self.flags |= flag::DATE;
        } else if not_finite(text).is_some() {
            self.observe_number(text);
        } else {
            self.observe_text(text, flag::NUMBER);
        }
    }

    /// What is known of a field of the records.
    pub fn field(&self, name: &str) -> Option<&Self> {
        self.fields.get(name)
    }

    /// The same, and the field is added if it is new. For records that are no JSON.
    pub fn field_mut(&mut self, name: &str) -> &mut Self {
        self.fields.entry(name.to_owned()).or_default()
    }

    /// Whether all values so far were NULL.
    pub fn is_unknown(&self) -> bool {
        self.class() == Class::Unknown
    }

    /// How many fields are known.
    pub fn field_count(&self) -> usize {
        self.fields.len()
    }

    /// Leaves times the texts that they are, also those that come later.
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
            Peek::Array | Peek::Object if depth >= DEPTH_MAX || depth > 0 && self.has(flag::OVERFLOW) => {
                self.flags |= flag::OVERFLOW | if next == Peek::Array { flag::LIST } else { flag::OBJECT };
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
                let has_room = match depth {
                    0 => self.fields.len() < COLUMNS_MAX,
                    _ => self.fields.len() + 1 < FIELDS_MAX && *nested < NESTED_MAX,
                };
                if has_room {
                    *nested += usize::from(depth > 0);
                    self.fields.insert(name.to_owned(), self.child());
                } else {
                    self.flags |= flag::OVERFLOW;
                }
            }
            match self.fields.get_mut(name) {
                // A decoder that skips this field does not see that it is no UTF-8, and needs the others.
                Some(field) if depth == 0 => {
                    let (next, begin) = (json.peek()?, json.current_index());
                    json.known_skip(next)?;
                    let mut value = crate::json_syntax::parser(json.slice_to_current(begin));
                    let _ = value.peek().and_then(|next| field.observe(&mut value, next, 1, nested));
                }
                Some(field) => json.peek().and_then(|next| field.observe(json, next, depth + 1, nested))?,
                None => json.next_skip()?,
            }
            key = json.next_key()?;
        }
        if depth > 0 && self.has(flag::OVERFLOW) {
            self.fields.clear();
        }
        Ok(())
    }

    /// A number in it counts as the kind `number`.
    fn observe_text(&mut self, text: &str, number: u32) {
        self.flags |= match (Number::parse(text), Time::rfc3339(text)) {
            (Some(code), _) if code.is_code() => flag::TEXT | flag::CODE,
            (Some(value), _) => self.measure(&value) | number,
            _ if NOT_FINITE.contains(&text) => number | flag::FRACTION | flag::NOT_FINITE,
            (_, Some(time)) if time.is_exact => {
                let zone = if time.has_zone { flag::ZONED_TIME } else { flag::LOCAL_TIME };
                zone | when(time.nanos % 1000 != 0, flag::NANOSECONDS)
                    | when(i64::try_from(time.nanos).is_err(), flag::FAR_TIME)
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
                Some(number) => self.measure(&number),
                None if not_finite(text).is_some() => flag::FRACTION | flag::NOT_FINITE,
                None => flag::FRACTION | flag::NOT_FINITE | flag::BEYOND_DOUBLE,
            };
    }

    fn measure(&mut self, number: &Number<'_>) -> u32 {
        self.digits = (self.digits.0.max(number.whole_digits()), self.digits.1.max(number.scale()));
        let is_integer = number.is_integer_literal();
        if is_integer && number.whole_digits() <= 15 {
            return 0;
        }
        when(!is_integer, flag::FRACTION)
            | when(is_integer && number.to_i64().is_none(), flag::BEYOND_I64)
            | when(number.to_exact_f64().is_none(), flag::BEYOND_DOUBLE)
    }
}

fn when(condition: bool, flag: u32) -> u32 {
    if condition { flag } else { 0 }
}
