//! Splits a YAML file into its documents, and parses one with the file's line numbers. No I/O.

use std::sync::Arc;

use serde::de::DeserializeOwned;

use crate::error::{Document, Problem};

/// Returns the documents that have more than comments. YAML allows `---` at the start of a line only as a separator.
pub(crate) fn documents(file: &str, text: &str) -> Vec<Document> {
    let (file, text) = (Arc::<str>::from(file), text.replace("\r\n", "\n").replace('\r', "\n"));
    // Files that were joined have a byte order mark each.
    let lines = Vec::from_iter(text.split_inclusive('\n').map(|line| line.trim_start_matches('\u{feff}')));
    let is_separator = |line: &str| {
        line.strip_prefix("---").is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace))
    };
    let (mut all, mut lines_before) = (Vec::new(), 0);
    for part in lines.chunk_by(|_, next| !is_separator(next)) {
        let document = Document { file: Arc::clone(&file), lines_before, text: part.concat().into() };
        lines_before += part.len();
        if document.content_lines().next().is_some() {
            all.push(document);
        }
    }
    all
}

pub(crate) fn parse<T: DeserializeOwned>(document: &Document) -> Result<T, Problem> {
    let parse = |text: &str| {
        let options = serde_saphyr::options! { with_snippet: false, reject_unsupported_tags: true };
        serde_saphyr::from_str_with_options::<T>(text, options)
    };
    // The second attempt fails too, with the file's line numbers in its message.
    parse(&document.text).or_else(|_| parse(&("\n".repeat(document.lines_before) + &document.text))).map_err(
        |error| {
            let text = error.render_with_formatter(&serde_saphyr::UserMessageFormatter);
            let problem = document.problem(
                "",
                match text.rsplit_once(" at line ").map_or(&*text, |(message, _)| message) {
                    "invalid i32" | "invalid i64" | "invalid u32" | "invalid u64" => {
                        "invalid number; expected only digits, without a unit"
                    }
                    message => message,
                },
            );
            let mut problem = Problem {
                line: error.location().map_or(problem.line, |at| problem.line.max(at.line() as usize)),
                ..problem
            };
            if let Some((line, _)) = document.content_lines().find(|(_, line)| line.contains('\u{a0}')) {
                problem.message +=
                    &format!("; line {line} has a non-breaking space, which YAML takes for a letter");
            }
            problem
        },
    )
}
