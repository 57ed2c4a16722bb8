//! A fast path for JSON records that repeat the keys, key order and white space of an earlier record. Comparing those bytes is much faster
//! than parsing them.
//!
//! Contract: it produces the same columns as the parser, or declines the record. Values other than plain numbers and strings still go to
//! the parser.

use jiter::{Jiter, Peek};

use super::{ColumnBuilder, Values, scalar::PlainNumber};

/// The constant bytes of a JSON object between its values: keys, punctuation and white space.
pub(super) struct RecordTemplate {
    /// For each value, the bytes that precede it and the index of its key among the known field names.
    parts: Vec<(Box<[u8]>, usize)>,
    end: Box<[u8]>,
}

impl RecordTemplate {
    /// Builds the template of a record. Returns `None` if `index_of` does not know one of its keys, or if a key occurs twice.
    pub(super) fn from_record(record: &[u8], index_of: impl Fn(&str) -> Option<usize>) -> Option<Self> {
        let (mut json, mut parts, mut end) = (Jiter::new(record), Vec::new(), 0);
        let mut key = json.next_object().ok()?;
        while let Some(name) = key {
            let (index, next) = (index_of(name)?, json.peek().ok()?);
            parts.push((record[end..json.current_index()].into(), index));
            json.known_skip(next).ok()?;
            end = json.current_index();
            key = json.next_key().ok()?;
        }
        json.finish().ok()?;
        let mut indexes: Vec<_> = parts.iter().map(|(_, index)| *index).collect();
        indexes.sort_unstable();
        indexes.is_sorted_by(|a, b| a < b).then(|| Self { parts, end: record[end..].into() })
    }

    /// Appends the record's values to `columns`, which belong to the first field indexes; other fields are skipped. Returns `None` if the
    /// record does not match, and the columns may then hold a part of the row.
    pub(super) fn read<T>(
        &self,
        mut rest: &[u8],
        columns: &mut [(ColumnBuilder, T)],
        row: usize,
    ) -> Option<()> {
        for (prefix, index) in &self.parts {
            rest = rest.strip_prefix(&**prefix)?;
            let length = match columns.get_mut(*index) {
                Some((column, _)) => {
                    if column.len() != row {
                        column.resize(row);
                    }
                    column.read_leading_value(rest)?
                }
                None => skip_value(rest)?,
            };
            rest = &rest[length..];
        }
        (*rest == *self.end).then_some(())
    }
}

impl ColumnBuilder {
    /// Appends the value at the start of `json`, and returns its length in bytes.
    #[inline]
    fn read_leading_value(&mut self, json: &[u8]) -> Option<usize> {
        if let Values::Scalars(scalars) = &mut self.values {
            if let Some(length) = plain_string_length(json) {
                let fit = scalars.push_string(str::from_utf8(&json[1..length - 1]).ok()?);
                self.record_fit(fit, || &json[..length]);
                return Some(length);
            }
            if let Some((number, length)) = parse_plain_number(json)
                && scalars.push_plain_number(number)
            {
                self.is_valid.push(true);
                return Some(length);
            }
        }
        parse_leading_value(json, |parser, next| self.read(parser, next).ok())
    }
}

#[inline]
fn skip_value(json: &[u8]) -> Option<usize> {
    plain_string_length(json)
        .or_else(|| parse_plain_number(json).map(|(_, length)| length))
        .or_else(|| parse_leading_value(json, |parser, next| parser.known_skip(next).ok()))
}

#[inline(never)]
fn parse_leading_value(json: &[u8], read: impl FnOnce(&mut Jiter<'_>, Peek) -> Option<()>) -> Option<usize> {
    let mut parser = Jiter::new(json).with_allow_inf_nan();
    let next = parser.peek().ok()?;
    read(&mut parser, next).map(|()| parser.current_index())
}

/// Returns the length, including the quotes, of a short string without escapes at the start of `json`. The parser is faster for long
/// strings.
#[inline]
fn plain_string_length(json: &[u8]) -> Option<usize> {
    let text = json.strip_prefix(b"\"")?;
    let length = text.iter().take(48).position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?;
    (text[length] == b'"').then_some(length + 2)
}

/// Parses a number without an exponent and with at most 18 digits at the start of `json`. Returns it with its length in bytes.
#[inline]
fn parse_plain_number(json: &[u8]) -> Option<(PlainNumber, usize)> {
    let (start, mut digits) = (usize::from(json.first() == Some(&b'-')), 0_u64);
    let mut read_digits = |mut at: usize| {
        while let Some(digit @ 0..=9) = json.get(at).map(|byte| byte.wrapping_sub(b'0')) {
            (digits, at) = (digits.wrapping_mul(10).wrapping_add(digit.into()), at + 1);
        }
        at
    };
    let point = read_digits(start);
    let end = if json.get(point) == Some(&b'.') { read_digits(point + 1) } else { point };
    let (integer_digits, scale) = (point - start, (end - point).saturating_sub(1));
    let is_plain = (integer_digits == 1 || integer_digits > 1 && json[start] != b'0')
        && end != point + 1
        && integer_digits + scale <= 18
        && !matches!(json.get(end), Some(b'e' | b'E'));
    is_plain.then_some((PlainNumber { is_negative: start == 1, digits, scale }, end))
}
