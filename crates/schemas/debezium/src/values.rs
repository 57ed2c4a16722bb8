//! Interprets the values of Debezium's decimals and times.

use std::fmt::Write as _;

use crate::Unit;

/// The maximum size of an encoded decimal. Longer ones would be slow to format.
const DECIMAL_BYTES_MAX: usize = 1024;
/// The maximum scale of a decimal, as in PostgreSQL.
const SCALE_MAX: u32 = 16_383;

/// One of PostgreSQL's infinite dates and timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Infinity {
    /// It is earlier than all other values.
    Past,
    /// It is later than all other values.
    Future,
}

impl Infinity {
    /// Recognizes a timestamp of any unit. The numbers differ between Debezium's versions.
    pub fn of_timestamp(ticks: i64) -> Option<Self> {
        match ticks {
            i64::MIN | -9_223_372_036_832_400_000 => Some(Self::Past),
            i64::MAX | 9_223_372_036_825_200_000 => Some(Self::Future),
            _ => None,
        }
    }

    /// Recognizes a date. In some versions of Debezium, the later one has overflowed.
    pub fn of_date(days: i64) -> Option<Self> {
        match days {
            -2_147_472_691 => Some(Self::Past),
            2_146_033_979 | -2_147_472_692 => Some(Self::Future),
            _ => None,
        }
    }

    /// Recognizes a `ZonedTimestamp`.
    pub fn of_text(text: &[u8]) -> Option<Self> {
        [Self::Past, Self::Future].into_iter().find(|infinity| infinity.name().as_bytes() == text)
    }

    /// Returns PostgreSQL's spelling.
    pub fn name(self) -> &'static str {
        match self {
            Self::Past => "-infinity",
            Self::Future => "infinity",
        }
    }
}

/// Formats a big-endian two's complement integer, divided by 10 to the power of `scale`, as a decimal number.
pub fn format_decimal(unscaled: &[u8], scale: i32) -> Option<String> {
    if unscaled.len() > DECIMAL_BYTES_MAX || scale.unsigned_abs() > SCALE_MAX {
        return None;
    }
    let is_negative = *unscaled.first()? >= 0x80;
    // The decimal digits, least significant first.
    let mut digits: Vec<u8> = Vec::new();
    let mut multiply_and_add = |factor: u32, mut carry: u32| {
        for digit in &mut digits {
            carry += u32::from(*digit) * factor;
            (*digit, carry) = ((carry % 10) as u8, carry / 10);
        }
        while carry > 0 {
            digits.push((carry % 10) as u8);
            carry /= 10;
        }
    };
    unscaled
        .iter()
        .for_each(|byte| multiply_and_add(256, u32::from(if is_negative { !byte } else { *byte })));
    multiply_and_add(1, is_negative.into());
    (scale..0).for_each(|_| multiply_and_add(10, 0));
    let scale = scale.max(0) as usize;
    digits.resize(digits.len().max(scale + 1), 0);
    let mut text = String::from(if is_negative { "-" } else { "" });
    for (position, digit) in digits.iter().enumerate().rev() {
        let _ = write!(text, "{}{digit}", if position + 1 == scale { "." } else { "" });
    }
    Some(text)
}

/// Formats a time of day with all digits of its unit.
pub fn format_time(ticks: i64, unit: Unit) -> String {
    let (sign, second) = (if ticks < 0 { "-" } else { "" }, 10_u64.pow(unit.digits()));
    let (seconds, fraction) = (ticks.unsigned_abs() / second, ticks.unsigned_abs() % second);
    let (hours, minutes, places) = (seconds / 3600, seconds / 60 % 60, unit.digits() as usize);
    format!("{sign}{hours:02}:{minutes:02}:{:02}.{fraction:0places$}", seconds % 60)
}
