//! Percent-encoding of names for use in URLs.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes a path segment or a query parameter value.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

#[test]
fn escapes_all_but_unreserved_characters() {
    assert_eq!(encode("a-1._~"), "a-1._~");
    assert_eq!(encode("CN=a b,O=x/ü?%"), "CN%3Da%20b%2CO%3Dx%2F%C3%BC%3F%25");
}
