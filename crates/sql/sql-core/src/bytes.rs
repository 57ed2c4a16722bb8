//! Keys, values and headers as text, without loss.
//!
//! Contract: UTF-8 without NUL is its own text. Other bytes are `\x` and their hexadecimal digits, as PostgreSQL writes `bytea`. So is a text
//! that would be mistaken for such bytes. [`from_text`] undoes [`to_text`], so different bytes have different texts.

use std::{borrow::Cow, fmt::Write as _};

/// The text that stands for bytes.
pub fn to_text(bytes: &[u8]) -> Cow<'_, str> {
    plain(bytes).map_or_else(
        || {
            let mut text = "\\x".to_owned();
            bytes.iter().for_each(|byte| _ = write!(text, "{byte:02x}"));
            text.into()
        },
        Cow::Borrowed,
    )
}

/// The bytes that a text stands for.
pub fn from_text(text: &str) -> Cow<'_, [u8]> {
    escaped(text).map_or(text.as_bytes().into(), Cow::Owned)
}

fn plain(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !bytes.contains(&0) && escaped(text).is_none())
}

fn escaped(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.strip_prefix("\\x")?.as_bytes().as_chunks::<2>() else { return None };
    let digit = |sign: u8| char::from(sign).to_digit(16).map(|digit| digit as u8);
    let bytes: Vec<_> =
        pairs.iter().map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?)).collect::<Option<_>>()?;
    plain(&bytes).is_none().then_some(bytes)
}

#[cfg(test)]
#[test]
fn texts_stand_for_one_value_each() {
    let cases: [(&[u8], &str); 6] = [
        (b"", ""),
        ("grün".as_bytes(), "grün"),
        (&[0, 0, 0, 1], "\\x00000001"),
        (&[0xc8], "\\xc8"),
        (b"\\x41", "\\x41"),
        (b"\\xc8", "\\x5c786338"),
    ];
    for (bytes, text) in cases {
        assert_eq!((&*to_text(bytes), &*from_text(text)), (text, bytes));
    }
}
