//! Escapes log lines. Invariant: an event is one line, whose only control character is the final line feed.

use std::{
    borrow::Cow,
    fmt::Write as _,
    io::{self, Write},
};

/// A writer that escapes control characters. Each `write` call must contain one complete event.
pub(super) struct EscapingWriter<W>(pub(super) W);

impl<W: Write> Write for EscapingWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.0.write_all(escape(&String::from_utf8_lossy(event)).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Escapes an event's control characters with JSON's escapes, so that the result is also valid inside JSON strings.
fn escape(event: &str) -> Cow<'_, str> {
    let (text, end) = event.strip_suffix('\n').map_or((event, ""), |text| (text, "\n"));
    if !text.contains(needs_escaping) {
        return Cow::Borrowed(event);
    }
    let mut line = String::with_capacity(event.len() + 16);
    for character in text.chars() {
        match character {
            '\n' => line.push_str("\\n"),
            '\r' => line.push_str("\\r"),
            '\t' => line.push_str("\\t"),
            character if needs_escaping(character) => {
                let _ = write!(line, "\\u{:04x}", u32::from(character));
            }
            character => line.push(character),
        }
    }
    Cow::Owned(line + end)
}

/// Returns true for control characters, Unicode line separators and bidirectional text controls.
fn needs_escaping(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(event: &str) -> String {
        let mut line = EscapingWriter(Vec::new());
        line.write_all(event.as_bytes()).unwrap();
        String::from_utf8(line.0).unwrap()
    }

    #[test]
    fn escapes_control_characters_except_the_final_line_feed() {
        assert_eq!(written("plain “ä” 日本\n"), "plain “ä” 日本\n");
        assert_eq!(written("a\x1b[31m\r\nfake line\n"), "a\\u001b[31m\\r\\nfake line\n");
        assert_eq!(written("\u{9b}\u{2028}\u{202e}\t\0\n\n"), "\\u009b\\u2028\\u202e\\t\\u0000\\n\n");
    }
}
