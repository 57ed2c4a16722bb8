//! Formats the fields of an event as text: the message, then ` name=value` for each field. A value is quoted if it contains a space or
//! another character that could be mistaken for its end.

use std::fmt::{self, Debug, Write as _};

use tracing::field::{Field, Visit};
use tracing_subscriber::{
    field::RecordFields,
    fmt::{FormatFields, format::Writer},
};

/// The field formatter of the text log.
pub(super) struct TextFieldFormatter;

impl<'writer> FormatFields<'writer> for TextFieldFormatter {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = TextFieldVisitor { writer, result: Ok(()) };
        fields.record(&mut text);
        text.result
    }
}

struct TextFieldVisitor<'writer> {
    writer: Writer<'writer>,
    result: fmt::Result,
}

impl Visit for TextFieldVisitor<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        if self.result.is_ok() {
            self.result = match field.name() {
                "message" => self.writer.write_str(value),
                name => write!(self.writer, " {name}={}", MaybeQuoted(value)),
            };
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

/// A field's value, which is displayed in quotes if necessary.
struct MaybeQuoted<'a>(&'a str);

impl fmt::Display for MaybeQuoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let needs_quotes = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '"' | '\\' | '=');
        if !self.0.is_empty() && !self.0.contains(needs_quotes) {
            return f.write_str(self.0);
        }
        f.write_char('"')?;
        for character in self.0.chars() {
            if matches!(character, '"' | '\\') {
                f.write_char('\\')?;
            }
            f.write_char(character)?;
        }
        f.write_char('"')
    }
}

#[cfg(test)]
#[test]
fn quotes_values_with_separators() {
    let shown = |value| MaybeQuoted(value).to_string();
    assert_eq!(["orders", "127.0.0.1:9092", "ä"].map(shown), ["orders", "127.0.0.1:9092", "ä"]);
    assert_eq!(["", "a b", "x topic=y"].map(shown), ["\"\"", "\"a b\"", "\"x topic=y\""]);
    assert_eq!(["x\" topic=\"y", "\\"].map(shown), [r#""x\" topic=\"y""#, r#""\\""#]);
}
