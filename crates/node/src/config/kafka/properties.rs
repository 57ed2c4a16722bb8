//! The syntax of `java.util.Properties`. Kafka's images paste their variables into such a file, so their values have its escapes too.

use std::path::Path;

use crate::config::{Setting, Source};

/// Stands for a `\u` without a character's number, for which Java refuses the whole file. No value may have it.
pub(super) const MALFORMED: char = '\0';

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// The keys and values of a file.
pub(super) fn read(path: &Path, text: &str) -> Vec<Setting> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let (mut all, mut open) = (Vec::new(), String::new());
    // The empty line ends a continuation at the end of the file.
    for (number, line) in (1..).zip(text.split(['\n', '\r']).chain([""])) {
        let line = line.trim_start();
        if open.is_empty() && (line.is_empty() || line.starts_with(['#', '!'])) {
            continue;
        }
        let continues = (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
        open.push_str(&line[..line.len() - usize::from(continues)]);
        if !continues {
            let (key, rest) = open.split_at(key_length(&open));
            let value = rest.trim_start().strip_prefix(['=', ':']).unwrap_or(rest);
            all.push(Setting {
                key: unescape(key),
                // Kafka trims its values.
                value: unescape(value).trim().to_owned(),
                source: Source::File { path: path.to_owned(), line: number },
            });
            open.clear();
        }
    }
    all
}

/// A key ends before the first separator that is not escaped.
fn key_length(line: &str) -> usize {
    let mut is_escaped = false;
    let end = line.find(|c| {
        let ends = !is_escaped && (matches!(c, '=' | ':') || BLANKS.contains(&c));
        is_escaped = !is_escaped && c == '\\';
        ends
    });
    end.unwrap_or(line.len())
}

/// Resolves `\t`, `\n`, `\r`, `\f` and `\uXXXX`, and drops the backslash before any other character.
pub(super) fn unescape(text: &str) -> String {
    // `\u` numbers UTF-16 units, so two of them may make one character.
    let (mut units, mut chars) = (Vec::with_capacity(text.len()), text.chars());
    while let Some(first) = chars.next() {
        let meant = match (first == '\\').then(|| chars.next()) {
            None => first,
            Some(None) => break,
            Some(Some('t')) => '\t',
            Some(Some('n')) => '\n',
            Some(Some('r')) => '\r',
            Some(Some('f')) => '\x0c',
            Some(Some('u')) => {
                let unit = (0..4).try_fold(0, |unit, _| Some(unit << 4 | chars.next()?.to_digit(16)? as u16));
                units.push(unit.unwrap_or(MALFORMED as u16));
                continue;
            }
            Some(Some(other)) => other,
        };
        units.extend_from_slice(meant.encode_utf16(&mut [0; 2]));
    }
    char::decode_utf16(units).map(|decoded| decoded.unwrap_or(MALFORMED)).collect()
}
