//! Text for a terminal. Values come from anyone, and must not move the cursor, set the clipboard or reorder a line.
//!
//! Contract: such a character is written as in JSON, `\u001b`. The line feed stays.

use std::{borrow::Cow, fmt::Write as _};

/// Whether a terminal acts on it: C0, DEL, C1, and what sets the direction of text or separates lines.
pub fn is_control(sign: char) -> bool {
    sign.is_control()
        || matches!(sign, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Without loss: a backslash that would be read as the start of an escape is escaped, too. Other backslashes stay.
pub fn escaped(text: &str) -> Cow<'_, str> {
    let looks_escaped = |rest: &str| {
        let digits = rest.strip_prefix("\\u").and_then(|rest| rest.get(..4));
        digits.is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
    };
    escape(text, looks_escaped)
}

/// For text in which `\u001b` is an escape already, such as JSON.
pub fn controls_escaped(text: &str) -> Cow<'_, str> {
    escape(text, |_| false)
}

/// `is_ambiguous` sees the text from a backslash on.
fn escape(text: &str, is_ambiguous: impl Fn(&str) -> bool) -> Cow<'_, str> {
    let (mut out, mut copied) = (String::new(), 0);
    for (at, sign) in text.char_indices() {
        if is_control(sign) && sign != '\n' || sign == '\\' && is_ambiguous(&text[at..]) {
            let _ = write!(out, "{}\\u{:04x}", &text[copied..at], u32::from(sign));
            copied = at + sign.len_utf8();
        }
    }
    if copied == 0 { text.into() } else { (out + &text[copied..]).into() }
}
