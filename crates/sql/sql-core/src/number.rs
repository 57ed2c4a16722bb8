//! Numbers in decimal notation, and which types hold them without loss.
//!
//! Contract: nothing here goes through a floating-point number, except to see whether one keeps the value.

use datafusion::arrow::datatypes::{DataType, i256};

/// The most digits of Arrow's two widths of decimals.
const DECIMAL_DIGITS: [u32; 2] = [38, 76];
/// A double keeps any number with so many digits.
const DOUBLE_DIGITS: usize = 15;

/// The strings that stand in JSON for the doubles that have no digits.
pub(crate) const NOT_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

/// A number as it was written.
#[derive(Debug, Clone, Copy)]
pub struct Number<'a> {
    text: &'a str,
    is_negative: bool,
    /// The significant digits are these two parts in a row: without zeros at the start and at the end.
    digits: [&'a str; 2],
    /// How many of those digits, or of the zeros after them, stand before the point. It may be negative.
    point: i64,
}

impl<'a> Number<'a> {
    /// Reads `-12`, `+007`, `.5`, `5.` or `1.5E-1`.
    pub fn parse(text: &'a str) -> Option<Self> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = match unsigned.bytes().position(|byte| byte | 0x20 == b'e') {
            Some(at) => (&unsigned[..at], unsigned[at + 1..].parse::<i32>().ok()?),
            None => (unsigned, 0),
        };
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        if whole.is_empty() && fraction.is_empty()
            || !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit())
        {
            return None;
        }
        let (whole, fraction) = (whole.trim_start_matches('0'), fraction.trim_end_matches('0'));
        let (digits, point) = match (whole, fraction.trim_start_matches('0')) {
            ("", "") => (["", ""], -i64::from(exponent)),
            ("", rest) => (["", rest], rest.len() as i64 - fraction.len() as i64),
            (_, "") => ([whole.trim_end_matches('0'), ""], whole.len() as i64),
            _ => ([whole, fraction], whole.len() as i64),
        };
        Some(Self { text, is_negative: text.starts_with('-'), digits, point: point + i64::from(exponent) })
    }

    /// Whether it begins like a code, such as a postcode or a phone number: with `+`, or with a zero that says nothing.
    pub fn is_code(&self) -> bool {
        matches!(self.text.trim_start_matches('-').as_bytes(), [b'+', ..] | [b'0', b'0'..=b'9', ..])
    }

    /// Whether it is written without a point and without an exponent.
    pub fn is_integer_literal(&self) -> bool {
        !self.text.contains(['.', 'e', 'E'])
    }

    /// How many digits it needs before the point.
    pub fn whole_digits(&self) -> u32 {
        self.point.clamp(0, u32::MAX.into()) as u32
    }

    /// How many digits it needs after the point.
    pub fn scale(&self) -> u32 {
        (self.count() as i64 - self.point).clamp(0, u32::MAX.into()) as u32
    }

    /// Its value, if that is whole and in range. `1.0` and `1e3` are whole, too.
    pub fn to_i64(&self) -> Option<i64> {
        let (value, true) = self.scaled(0)? else { return None };
        value.to_i128()?.try_into().ok()
    }

    /// The double that it stands for. None if that would have other digits.
    pub fn to_exact_f64(&self) -> Option<f64> {
        let value = self.text.parse::<f64>().ok().filter(|value| value.is_normal() || self.count() == 0)?;
        let is_same = |text: &str| Number::parse(text).is_some_and(|other| self.has_value_of(&other));
        // Some programs print more digits of a double than it takes to tell it from its neighbours.
        let is_printed_long = || {
            (self.point < 10 || self.text.contains(['e', 'E']))
                && self.count() <= 24
                && is_same(&format!("{value:.*e}", self.count() - 1))
        };
        (self.count() <= DOUBLE_DIGITS || is_same(zmij::Buffer::new().format(value)) || is_printed_long())
            .then_some(value)
    }

    /// Its value times 10 to the power of `scale`, and whether that is whole. Halves round away from zero. None beyond 76 digits.
    pub fn scaled(&self, scale: i8) -> Option<(i256, bool)> {
        let kept = if self.count() == 0 { 0 } else { self.point + i64::from(scale) };
        if kept > DECIMAL_DIGITS[1].into() {
            return None;
        }
        let mut digits = self.significant().chain(std::iter::repeat(0));
        let push = |value: i256, digit: u8| value * i256::from_i128(10) + i256::from_i128(digit.into());
        let mut value = digits.by_ref().take(kept.max(0) as usize).fold(i256::ZERO, push);
        if kept >= 0 && digits.next() >= Some(5) {
            value += i256::ONE;
        }
        Some((if self.is_negative { -value } else { value }, kept >= self.count() as i64))
    }

    fn count(&self) -> usize {
        self.digits[0].len() + self.digits[1].len()
    }

    fn significant(&self) -> impl Iterator<Item = u8> {
        self.digits[0].bytes().chain(self.digits[1].bytes()).map(|byte| byte - b'0')
    }

    pub(crate) fn has_value_of(&self, other: &Number<'_>) -> bool {
        self.point == other.point && self.significant().eq(other.significant())
    }
}

/// The widest decimal of the smaller size that has so many digits before and after the point. None beyond 76 digits.
pub fn decimal_type(whole_digits: u32, scale: u32) -> Option<DataType> {
    match whole_digits.saturating_add(scale) {
        digits if digits <= DECIMAL_DIGITS[0] => Some(DataType::Decimal128(38, scale as i8)),
        digits if digits <= DECIMAL_DIGITS[1] => Some(DataType::Decimal256(76, scale as i8)),
        _ => None,
    }
}

/// The doubles that have no digits, as JSON's dialects and CSV spell them.
pub fn not_finite(text: &str) -> Option<f64> {
    let is_word = text.trim_start_matches(['-', '+']).starts_with(['n', 'N', 'i', 'I']);
    is_word.then(|| text.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> Number<'_> {
        Number::parse(text).unwrap()
    }

    #[test]
    fn only_numbers_parse() {
        for text in ["", "-", ".", "1e", "1.2.3", "1,5", " 1", "0x10", "NaN", "e5", "--1", "1e99999999999"] {
            assert!(Number::parse(text).is_none(), "{text}");
        }
        assert_eq!(
            ["01067", "+49", "0.5", "-0", "10"].map(|text| number(text).is_code()),
            [true, true, false, false, false]
        );
    }

    #[test]
    fn scaling_rounds_halves_away_from_zero() {
        for (text, scale, value, is_exact) in [
            ("1.005", 2, 101, false),
            ("-1.005", 2, -101, false),
            ("1.5E-1", 2, 15, true),
            ("0.004", 2, 0, false),
            ("0.005", 2, 1, false),
            ("0.0009", 2, 0, false),
            ("1200", 1, 12000, true),
            ("10.010", 2, 1001, true),
            ("0e500", 2, 0, true),
        ] {
            assert_eq!(number(text).scaled(scale), Some((i256::from_i128(value), is_exact)), "{text}");
        }
        assert_eq!(number("1e76").scaled(0), None);
        assert_eq!(
            ["1e3", "1.0", "1.5", "9223372036854775808"].map(|text| number(text).to_i64()),
            [Some(1000), Some(1), None, None]
        );
    }

    #[test]
    fn doubles_keep_their_digits() {
        for text in
            ["0", "0.1", "985.6906946328695", "0.10000000000000001", "1.000000000000000056e-01", "1e300"]
        {
            assert_eq!(number(text).to_exact_f64(), text.parse().ok(), "{text}");
        }
        for text in ["9007199254740993", "12345678901234567.89", "99999999999999.99", "1e400", "1e-400"] {
            assert_eq!(number(text).to_exact_f64(), None, "{text}");
        }
    }
}
