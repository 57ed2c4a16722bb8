//! Writes numbers by PostgreSQL's patterns. Halves round away from zero, and a number that is too long becomes `#`s. Pure.

use datafusion::{common::exec_err, error::Result};

use super::Part;
use crate::number::Number;

pub(super) const FIELDS: &[&str] = &["FM", "9", "0", ".", "D", ",", "G", "MI", "S"];

pub(super) fn format(number: &str, parts: &[Part<'_>]) -> Result<String> {
    let fields =
        || parts.iter().filter_map(|part| if let Part::Field(field, _) = part { Some(*field) } else { None });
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
    let all = scaled.to_string();
    let (is_negative, significant) = (all.starts_with('-'), all.trim_start_matches(['-', '0']));
    let (width, is_padded) = (before.len() + after.len(), !has("FM"));
    let digits = match significant.len() > width {
        true => "#".repeat(width),
        false => format!("{significant:0>width$}"),
    };
    let digits = digits.as_bytes();
    // The digits from `first` to `end` are shown.
    let is_needed = |at: &usize| {
        digits[*at] != b'0' || *before.get(*at).unwrap_or_else(|| &after[at - before.len()]) == "0"
    };
    let end = (before.len()..width).rfind(|at| is_padded || is_needed(at)).map_or(before.len(), |at| at + 1);
    let first = (0..before.len()).find(is_needed);
    let first = first.unwrap_or(before.len().saturating_sub(usize::from(end == before.len())));

    let blank = if is_padded { " " } else { "" };
    let (minus, plus_minus) = if is_negative { ("-", "-") } else { (blank, "+") };
    let leads = fields().find(|field| *field != "FM") == Some("S");
    let mut sign = if leads {
        plus_minus
    } else if has("S") || has("MI") {
        ""
    } else {
        minus
    };
    let (mut text, mut at) = (String::new(), 0);
    for part in parts {
        match *part {
            Part::Literal(literal) => text.push(literal),
            Part::Field("9" | "0", _) => {
                if at < first {
                    text += blank;
                } else if at < end {
                    text += std::mem::take(&mut sign);
                    text.push(digits[at].into());
                }
                at += 1;
            }
            Part::Field("." | "D", _) => text.extend([std::mem::take(&mut sign), "."]),
            Part::Field("," | "G", _) => text += if at > first { "," } else { blank },
            Part::Field("MI", _) => text += minus,
            Part::Field("S", _) if !leads => text += plus_minus,
            Part::Field(..) => {}
        }
    }
    Ok(text)
}
