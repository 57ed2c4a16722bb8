//! Reads records that repeat the names, order and spacing of an earlier one. Comparing those bytes is much faster than parsing them.
//!
//! Contract: it gives the columns that the parser would give, or declines the record. Values other than plain numbers and strings go to the parser.

use jiter::{Jiter, Peek};

use super::{Column, Values, scalar::PlainNumber};

/// The bytes of an object between its values.
pub(super) struct Template {
    /// What stands before each value, and the place of its name among the known ones.
    parts: Vec<(Box<[u8]>, usize)>,
    end: Box<[u8]>,
}

impl Template {
    /// None unless `place` knows each name of the object, and it has none twice.
    pub(super) fn of(record: &[u8], place: impl Fn(&str) -> Option<usize>) -> Option<Self> {
        let (mut json, mut parts, mut end) = (Jiter::new(record), Vec::new(), 0);
        let mut key = json.next_object().ok()?;
        while let Some(name) = key {
            let (place, next) = (place(name)?, json.peek().ok()?);
            parts.push((record[end..json.current_index()].into(), place));
            json.known_skip(next).ok()?;
            end = json.current_index();
            key = json.next_key().ok()?;
        }
        json.finish().ok()?;
        let mut places: Vec<_> = parts.iter().map(|(_, place)| *place).collect();
        places.sort_unstable();
        places.is_sorted_by(|a, b| a < b).then(|| Self { parts, end: record[end..].into() })
    }

    /// Adds the row to the columns, which have the first places. After None they may have a part of it.
    pub(super) fn read<T>(&self, mut rest: &[u8], columns: &mut [(Column, T)], row: usize) -> Option<()> {
        for (before, place) in &self.parts {
            rest = rest.strip_prefix(&**before)?;
            let length = match columns.get_mut(*place) {
                Some((column, _)) => {
                    if column.len() != row {
                        column.resize(row);
                    }
                    column.read_start(rest)?
                }
                None => skip(rest)?,
            };
            rest = &rest[length..];
        }
        (*rest == *self.end).then_some(())
    }
}

impl Column {
    /// Adds the value that `json` begins with, and returns its length.
    #[inline]
    fn read_start(&mut self, json: &[u8]) -> Option<usize> {
        if let Values::Scalars(scalars) = &mut self.values {
            if let Some(length) = plain_string(json) {
                let fit = scalars.push_string(str::from_utf8(&json[1..length - 1]).ok()?);
                self.settle(fit, || &json[..length]);
                return Some(length);
            }
            if let Some((number, length)) = plain_number(json)
                && scalars.push_plain(number)
            {
                self.is_valid.push(true);
                return Some(length);
            }
        }
        parse(json, |parser, next| self.read(parser, next).ok())
    }
}

#[inline]
fn skip(json: &[u8]) -> Option<usize> {
    plain_string(json)
        .or_else(|| plain_number(json).map(|(_, length)| length))
        .or_else(|| parse(json, |parser, next| parser.known_skip(next).ok()))
}

#[inline(never)]
fn parse(json: &[u8], read: impl FnOnce(&mut Jiter<'_>, Peek) -> Option<()>) -> Option<usize> {
    let mut parser = Jiter::new(json).with_allow_inf_nan();
    let next = parser.peek().ok()?;
    read(&mut parser, next).map(|()| parser.current_index())
}

/// The length of a short string without escapes, with its quotes. The parser is faster for long ones.
#[inline]
fn plain_string(json: &[u8]) -> Option<usize> {
    let text = json.strip_prefix(b"\"")?;
    let length = text.iter().take(48).position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?;
    (text[length] == b'"').then_some(length + 2)
}

/// A number without an exponent and with at most 18 digits, and its length.
#[inline]
fn plain_number(json: &[u8]) -> Option<(PlainNumber, usize)> {
    let (begin, mut digits) = (usize::from(json.first() == Some(&b'-')), 0_u64);
    let mut take = |mut at: usize| {
        while let Some(digit @ 0..=9) = json.get(at).map(|byte| byte.wrapping_sub(b'0')) {
            (digits, at) = (digits.wrapping_mul(10).wrapping_add(digit.into()), at + 1);
        }
        at
    };
    let point = take(begin);
    let end = if json.get(point) == Some(&b'.') { take(point + 1) } else { point };
    let (whole, scale) = (point - begin, (end - point).saturating_sub(1));
    let is_plain = (whole == 1 || whole > 1 && json[begin] != b'0')
        && end != point + 1
        && whole + scale <= 18
        && !matches!(json.get(end), Some(b'e' | b'E'));
    is_plain.then_some((PlainNumber { is_negative: begin == 1, digits, scale }, end))
}
