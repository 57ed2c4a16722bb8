//! Writes a table in GitHub's Markdown.
//!
//! Contract: a cell displays its text literally, never as markup or HTML. Control characters are escaped as for a terminal.

use super::terminal::escaped;

pub(super) fn header(names: &[String]) -> String {
    format!("{}|{}\n", row(names), "---|".repeat(names.len()))
}

pub(super) fn row(cells: &[String]) -> String {
    let cells: Vec<_> = cells.iter().map(|text| cell(&escaped(text))).collect();
    format!("| {} |\n", cells.join(" | "))
}

fn cell(text: &str) -> String {
    let mut cell = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        let is_in_word = || {
            text[..at].ends_with(char::is_alphanumeric) && text[at + 1..].starts_with(char::is_alphanumeric)
        };
        match character {
            '\n' => cell += "<br>",
            // Use entities, because not all Markdown renderers accept a backslash before these characters.
            '<' => cell += "&lt;",
            '>' => cell += "&gt;",
            '&' => cell += "&amp;",
            '_' if is_in_word() => cell.push(character),
            '\\' | '|' | '`' | '*' | '_' | '~' | '[' | ']' | '$' => cell.extend(['\\', character]),
            _ => cell.push(character),
        }
    }
    cell
}
