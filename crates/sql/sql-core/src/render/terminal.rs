//! Escapes text for a terminal. Values are untrusted, and must not move the cursor, set the clipboard or reorder a line.
//!
//! Contract: a control character is escaped as in JSON, such as `\u001b`. Line feeds are unchanged.

use std::{borrow::Cow, fmt::Write as _};

/// Returns whether a terminal acts on the character: C0, DEL, C1, bidirectional text controls, and line or paragraph separators.
pub fn is_control(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes control characters reversibly: a backslash that would be read as the start of an escape is also escaped. Other backslashes are
/// unchanged.
pub fn escaped(text: &str) -> Cow<'_, str> {
    let looks_escaped = |rest: &str| {
        let digits = rest.strip_prefix("\\u").and_then(|rest| rest.get(..4));
        digits.is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
    };
    escape(text, looks_escaped)
}

/// Escapes control characters only, for text in which `\u001b` is already an escape, such as JSON.
pub fn controls_escaped(text: &str) -> Cow<'_, str> {
    escape(text, |_| false)
}

/// Escapes control characters, and each backslash for which `is_ambiguous` is true. That function receives the text from the backslash
/// onward.
fn escape(text: &str, is_ambiguous: impl Fn(&str) -> bool) -> Cow<'_, str> {
    let (mut out, mut copied) = (String::new(), 0);
    for (at, character) in text.char_indices() {
        if is_control(character) && character != '\n' || character == '\\' && is_ambiguous(&text[at..]) {
            let _ = write!(out, "{}\\u{:04x}", &text[copied..at], u32::from(character));
            copied = at + character.len_utf8();
        }
    }
    if copied == 0 { text.into() } else { (out + &text[copied..]).into() }
}
