//! Formats numbers with PostgreSQL's template patterns, as pure functions. Halves round away from zero, and a number with too many digits
//! is written as `#` characters.

use datafusion::{common::exec_err, error::Result};

use super::PatternToken;
use crate::number::Number;

pub(super) const PATTERN_FIELDS: &[&str] = &["FM", "9", "0", ".", "D", ",", "G", "MI", "S"];

pub(super) fn format(number: &str, parts: &[PatternToken<'_>]) -> Result<String> {
    let fields = || {
        parts
            .iter()
            .filter_map(|part| if let PatternToken::Field(field, _) = part { Some(*field) } else { None })
    };
    let has = |name| fields().any(|field| field == name);
    let places: Vec<_> = fields().filter(|field| matches!(*field, "9" | "0" | "." | "D")).collect();
    let sides: Vec<_> = places.split(|place| matches!(*place, "." | "D")).collect();
    let (before, after) = (sides[0], sides.get(1).copied().unwrap_or_default());
    if places.is_empty()
        || sides.len() > 2
        || fields().filter(|field| matches!(*field, "S" | "MI")).count() > 1
    {
        return exec_err!(
            "to_char: a pattern for numbers has digits (9 or 0), and at most one point and one sign"
        );
    }
    let scaled = Number::parse(number).zip(i8::try_from(after.len()).ok());
    let Some((scaled, _)) = scaled.and_then(|(number, scale)| number.scaled(scale)) else {
        return exec_err!("to_char: {number} has no digits, or more than 76; cast it to text");
    };
    let scaled_text = scaled.to_string();
    let (is_negative, significant) =
        (scaled_text.starts_with('-'), scaled_text.trim_start_matches(['-', '0']));
    let (width, is_padded) = (before.len() + after.len(), !has("FM"));
    let digits = match significant.len() > width {
        true => "#".repeat(width),
        false => format!("{significant:0>width$}"),
    };
    let digits = digits.as_bytes();
    // Only the digits in `first..end` are written. The others are leading or trailing zeros that the pattern does not require.
    let is_needed = |at: &usize| {
        digits[*at] != b'0' || *before.get(*at).unwrap_or_else(|| &after[at - before.len()]) == "0"
    };
    let end = (before.len()..width).rfind(|at| is_padded || is_needed(at)).map_or(before.len(), |at| at + 1);
    let first = (0..before.len()).find(is_needed);
    let first = first.unwrap_or(before.len().saturating_sub(usize::from(end == before.len())));

    let blank = if is_padded { " " } else { "" };
    let (minus, plus_minus) = if is_negative { ("-", "-") } else { (blank, "+") };
    let has_leading_sign = fields().find(|field| *field != "FM") == Some("S");
    let mut sign = if has_leading_sign {
        plus_minus
    } else if has("S") || has("MI") {
        ""
    } else {
        minus
    };
    let (mut text, mut at) = (String::new(), 0);
    for part in parts {
        match *part {
            PatternToken::Literal(literal) => text.push(literal),
            PatternToken::Field("9" | "0", _) => {
                if at < first {
                    text += blank;
                } else if at < end {
                    text += std::mem::take(&mut sign);
                    text.push(digits[at].into());
                }
                at += 1;
            }
            PatternToken::Field("." | "D", _) => text.extend([std::mem::take(&mut sign), "."]),
            PatternToken::Field("," | "G", _) => text += if at > first { "," } else { blank },
            PatternToken::Field("MI", _) => text += minus,
            PatternToken::Field("S", _) if !has_leading_sign => text += plus_minus,
            PatternToken::Field(..) => {}
        }
    }
    Ok(text)
}
