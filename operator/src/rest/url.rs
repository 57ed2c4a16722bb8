//! Percent-encoding of names for use in URLs.

/// Percent-encodes a path segment or a query parameter value.
pub fn encode(text: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}

#[test]
fn escapes_all_but_unreserved_characters() {
    assert_eq!(encode("a-1._~"), "a-1._~");
    assert_eq!(encode("CN=a b,O=x/ü?%"), "CN%3Da%20b%2CO%3Dx%2F%C3%BC%3F%25");
}
