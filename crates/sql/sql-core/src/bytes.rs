//! Lossless conversion between bytes and text, for record keys, values and headers.
//!
//! Contract: valid UTF-8 without NUL is unchanged. Any other byte string becomes `\x` followed by hexadecimal digits, as PostgreSQL writes
//! `bytea`. So does a text that would be mistaken for such an escape. [`from_text`] reverses [`to_text`], so different bytes have different
//! texts.

use std::borrow::Cow;

/// Converts bytes to text, with hexadecimal escaping unless they are plain UTF-8.
pub fn to_text(bytes: &[u8]) -> Cow<'_, str> {
    as_plain_text(bytes).map_or_else(|| format!("\\x{}", hex::encode(bytes)).into(), Cow::Borrowed)
}

/// Converts the output of `to_text` back to the original bytes.
pub fn from_text(text: &str) -> Cow<'_, [u8]> {
    decode_hex_escape(text).map_or(text.as_bytes().into(), Cow::Owned)
}

fn as_plain_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !bytes.contains(&0) && decode_hex_escape(text).is_none())
}

fn decode_hex_escape(text: &str) -> Option<Vec<u8>> {
    let bytes = hex::decode(text.strip_prefix("\\x")?).ok()?;
    as_plain_text(&bytes).is_none().then_some(bytes)
}

#[cfg(test)]
#[test]
fn round_trips_bytes_through_text() {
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
