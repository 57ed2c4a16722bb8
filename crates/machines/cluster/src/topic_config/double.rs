//! Parses and formats numbers like Java's `Double`, because Kafka reports configurations in that format.

/// Parses the same syntax as `Double.parseDouble`: decimal and hexadecimal numbers, `NaN`, `Infinity`, and a suffix `f` or `d`.
pub(super) fn parse(text: &str) -> Option<f64> {
    let (sign, rest) = match text.strip_prefix('-') {
        Some(rest) => (-1.0, rest),
        None => (1.0, text.strip_prefix('+').unwrap_or(text)),
    };
    let number = match rest {
        "NaN" => f64::NAN,
        "Infinity" => f64::INFINITY,
        _ => {
            let digits = rest.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(rest);
            match digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
                Some(hexadecimal) => parse_hexadecimal(hexadecimal)?,
                // Check the first character, because Rust's parser also accepts "inf" and a second sign.
                None if digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') => {
                    digits.parse().ok()?
                }
                None => return None,
            }
        }
    };
    Some(sign * number)
}

/// Parses a hexadecimal float such as `1.8p-3`, without its sign and `0x`. The exponent is required, and is a power of two.
fn parse_hexadecimal(text: &str) -> Option<f64> {
    let (digits, exponent) = text.split_once(['p', 'P'])?;
    let exponent: i32 = exponent.parse().ok()?;
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let mut number = 0.0_f64;
    for digit in whole.chars().chain(fraction.chars()) {
        number = number * 16.0 + f64::from(digit.to_digit(16)?);
    }
    let shift = exponent.saturating_sub(i32::try_from(fraction.len()).ok()?.saturating_mul(4));
    Some(number * 2.0_f64.powi(shift))
}

/// Formats a number like `Double.toString`.
pub(super) fn to_java_string(number: f64) -> String {
    if number.is_nan() {
        return "NaN".to_owned();
    }
    if number.is_infinite() {
        return if number > 0.0 { "Infinity" } else { "-Infinity" }.to_owned();
    }
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}");
    }
    let scientific = format!("{number:e}");
    match scientific.split_once('e') {
        Some((digits, exponent)) if digits.contains('.') => format!("{digits}E{exponent}"),
        Some((digits, exponent)) => format!("{digits}.0E{exponent}"),
        None => scientific,
    }
}

/// The expected strings are those that Apache Kafka 4.2 reported for the same values.
#[test]
fn parses_and_formats_doubles_like_java() {
    for (raw, expected) in [
        ("0x1p-1", "0.5"),
        ("0x0.8p0", "0.5"),
        (".5", "0.5"),
        ("0.5f", "0.5"),
        ("+0.5D", "0.5"),
        ("5e-1", "0.5"),
        ("1", "1.0"),
        ("1.", "1.0"),
        ("-0", "-0.0"),
        ("1e-5", "1.0E-5"),
        ("0.0001", "1.0E-4"),
        ("1E-3", "0.001"),
        ("1e-400", "0.0"),
        ("0.1234567890123456789", "0.12345678901234568"),
        ("NaN", "NaN"),
        ("Infinity", "Infinity"),
    ] {
        assert_eq!(parse(raw).map(to_java_string).as_deref(), Some(expected), "{raw}");
    }
    for raw in ["", "0x1", "inf", "nan", "--1", "+-1", "1 2", "0xp1", "f", "."] {
        assert!(parse(raw).is_none(), "{raw}");
    }
}
