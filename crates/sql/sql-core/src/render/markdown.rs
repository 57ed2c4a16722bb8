//! A table in GitHub's Markdown.
//!
//! Contract: a cell shows its text, and is no markup and no HTML. Control characters are escaped as for a terminal.

use super::terminal::escaped;

pub(super) fn head(names: &[String]) -> String {
    format!("{}|{}\n", row(names), "---|".repeat(names.len()))
}

pub(super) fn row(cells: &[String]) -> String {
    let cells: Vec<_> = cells.iter().map(|text| cell(&escaped(text))).collect();
    format!("| {} |\n", cells.join(" | "))
}

fn cell(text: &str) -> String {
    let mut cell = String::with_capacity(text.len());
    for (at, sign) in text.char_indices() {
        let is_in_word = || {
            text[..at].ends_with(char::is_alphanumeric) && text[at + 1..].starts_with(char::is_alphanumeric)
        };
        match sign {
            '\n' => cell += "<br>",
            // Not all renderers know the backslash before these.
            '<' => cell += "&lt;",
            '>' => cell += "&gt;",
            '&' => cell += "&amp;",
            '_' if is_in_word() => cell.push(sign),
            '\\' | '|' | '`' | '*' | '_' | '~' | '[' | ']' | '$' => cell.extend(['\\', sign]),
            _ => cell.push(sign),
        }
    }
    cell
}
