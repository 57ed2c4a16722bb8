//! The syntax of `java.util.Properties`. Kafka's images paste their variables into such a file, so the variables' values have its escapes
//! too.
//!
//! The crate `java-properties` does the parsing. It rejects surrogate pairs, and trims more kinds of white space than Java. So these are
//! masked before it parses, and restored afterwards.

use std::{fmt::Write as _, path::Path};

use encoding_rs::{UTF_8, mem::decode_latin1};
use java_properties::{LineContent, PropertiesIter};

use super::security::{is_monitoring_key, is_security_key};
use crate::config::{Setting, Source};

/// Marks an invalid `\u` escape, for which Java rejects the whole file. No valid value may contain this character.
pub(super) const MALFORMED_ESCAPE_MARKER: char = '\0';
/// The description of the expected syntax, for errors about a `MALFORMED_ESCAPE_MARKER` value.
pub(super) const EXPECTED_ESCAPE_SYNTAX: &str = "four hexadecimal digits of a character after \\u, which is also how a security setting has characters beyond ASCII";
/// The placeholder for `\u` while the library parses the text.
const ESCAPE_PLACEHOLDER: char = '\0';

/// Parses the keys and values of a file, in order. If a key is repeated, the last one wins.
pub(in crate::config) fn read(path: &Path, text: &str) -> Vec<Setting> {
    let masked = mask(&normalize_lines(text.trim_start_matches('\u{feff}')), &[' ', '\t', '\x0c', '\n']);
    let setting = |(line, key, value): (usize, String, String)| Setting {
        key,
        // Kafka trims its values.
        value: value.trim_matches(|c| c <= ' ' && c != MALFORMED_ESCAPE_MARKER).to_owned(),
        source: Source::File { path: path.to_owned(), line },
    };
    parse_pairs(masked).into_iter().map(setting).collect()
}

/// Unescapes the value of an environment variable. The images write it in UTF-8, so it gets a [`MALFORMED_ESCAPE_MARKER`] marker where [`check_utf8`]
/// would reject their file.
pub(super) fn unescape_variable(key: &str, value: &str) -> String {
    let mut read = unescape(value);
    read.extend((!value.is_ascii() && is_encoding_sensitive(key)).then_some(MALFORMED_ESCAPE_MARKER));
    read
}

/// Whether the key's value is compared with data from clients, so that its encoding matters. Paths are exempt: Kafka would not have found a
/// file with a wrongly decoded path.
fn is_encoding_sensitive(key: &str) -> bool {
    is_security_key(key) && !is_monitoring_key(key) && !key.ends_with(".location")
}

/// Resolves `\t`, `\n`, `\r`, `\f` and `\uXXXX`, and drops the backslash before any other character.
fn unescape(text: &str) -> String {
    parse_pairs(format!("key={}", mask(text, &[]))).pop().map(|(_, _, value)| value).unwrap_or_default()
}

/// Rejects a UTF-8 file if a security setting has a different value in Latin-1, which is how Kafka reads every file.
pub(in crate::config) fn check_utf8(path: &Path, text: &str) -> Result<(), (Source, String)> {
    let for_kafka = read(path, &decode_latin1(text.as_bytes()));
    let differs =
        |(ours, theirs): &(Setting, Setting)| ours.value != theirs.value && is_encoding_sensitive(&ours.key);
    match read(path, text).into_iter().zip(for_kafka).find(differs) {
        Some((Setting { key, source, .. }, _)) => Err((
            source,
            format!(
                "{} has characters beyond ASCII in UTF-8, which Kafka reads as Latin-1; write them as \\uXXXX: \
                 ä is \\u00e4, and Kafka took it for \\u00c3\\u00a4",
                key.escape_debug()
            ),
        )),
        None => Ok(()),
    }
}

/// Normalizes line ends to `\n` and blanks out comments. A line with only a backslash is blanked too, because Java still recognizes a
/// comment after it.
fn normalize_lines(text: &str) -> String {
    let (mut plain, mut is_continued) = (String::with_capacity(text.len()), false);
    for line in text.replace("\r\n", "\n").split(['\n', '\r']) {
        let content = line.trim_start_matches([' ', '\t', '\x0c']);
        if is_continued || content != "\\" && !content.starts_with(['#', '!']) {
            plain.push_str(line);
            is_continued = (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
        }
        plain.push('\n');
    }
    plain
}

/// Parses masked text into (first line, key, value) triples.
fn parse_pairs(mut masked: String) -> Vec<(usize, String, String)> {
    // The library drops a last line that ends with a continuation.
    masked.push_str("\n\n");
    let pair = |line: Result<java_properties::Line, _>| {
        let line = line.expect("it refuses only \\u, which is masked");
        match line.content() {
            LineContent::KVPair(key, value) => Some((line.line_number(), unmask(key), unmask(value))),
            LineContent::Comment(_) => None,
        }
    };
    PropertiesIter::new_with_encoding(masked.as_bytes(), UTF_8).filter_map(pair).collect()
}

/// Replaces `\u`, and all white space except the characters in `syntax`, with `ESCAPE_PLACEHOLDER` sequences.
fn mask(text: &str, syntax: &[char]) -> String {
    let (mut masked, mut is_escaped) = (String::with_capacity(text.len()), false);
    for c in text.chars() {
        match c {
            'u' if is_escaped => {
                masked.pop();
                masked.push(ESCAPE_PLACEHOLDER);
            }
            _ if c == ESCAPE_PLACEHOLDER || c.is_whitespace() && !syntax.contains(&c) => {
                let _ = write!(masked, "{ESCAPE_PLACEHOLDER}{:04x}", u32::from(c));
            }
            _ => masked.push(c),
        }
        is_escaped = !is_escaped && c == '\\';
    }
    masked
}

fn unmask(text: &str) -> String {
    // A `\u` escape is a UTF-16 code unit, so two of them may form one character.
    let (mut units, mut chars) = (Vec::with_capacity(text.len()), text.chars());
    while let Some(c) = chars.next() {
        if c == ESCAPE_PLACEHOLDER {
            let unit = (0..4).try_fold(0, |unit, _| Some(unit << 4 | chars.next()?.to_digit(16)? as u16));
            units.push(unit.unwrap_or(MALFORMED_ESCAPE_MARKER as u16));
        } else {
            units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
        }
    }
    char::decode_utf16(units).map(|decoded| decoded.unwrap_or(MALFORMED_ESCAPE_MARKER)).collect()
}

#[cfg(test)]
mod tests;
