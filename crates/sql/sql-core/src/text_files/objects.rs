//! Finds the objects of a JSON file. Whoever decodes them checks their syntax.

use std::ops::Range;

use memchr::{memchr, memchr2};

/// Where in a file the search is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Objects {
    /// Each line is a record. So a broken one spoils no other.
    Lines,
    /// Between values that may take several lines.
    Outside,
    /// In an array: at its start, behind an item, or behind a comma.
    Opened,
    Item,
    Comma,
}

/// What comes next in a text.
pub(super) enum Step {
    /// A record, and where the search goes on.
    Record(Range<usize>, usize),
    /// So many bytes that belong to no record.
    Skip(usize),
    /// More text is needed, or the file is at its end.
    Wait,
}

/// Why a JSON file cannot be split into objects.
#[derive(Debug, thiserror::Error)]
pub(super) enum StructureError {
    #[error("the file ends within a JSON array")]
    UnclosedArray,
    #[error("not JSON: this object is not closed")]
    UnclosedObject,
    #[error("not JSON: expected , or ]")]
    ExpectedSeparator,
    #[error("not a JSON object; a file has objects, one after the other or in an array")]
    NotObject,
}

impl Objects {
    /// The state at the start of a file.
    pub(super) fn of(start: &str) -> Self {
        let is_whole = |line: &str| value_end(line.as_bytes()) == Some(line.len());
        let mut lines = start.lines().map(str::trim_ascii).filter(|line| !line.is_empty());
        match lines.next() {
            Some(first) if first.starts_with('[') || first.starts_with('{') && !is_whole(first) => {
                Self::Outside
            }
            _ => Self::Lines,
        }
    }

    /// An error is about the start of the text.
    pub(super) fn step(&mut self, text: &[u8], is_all: bool) -> Result<Step, StructureError> {
        let spaces = text.len() - text.trim_ascii_start().len();
        let next = match (*self, text.first()) {
            _ if spaces > 0 => return Ok(Step::Skip(spaces)),
            (Self::Opened | Self::Item | Self::Comma, None) if is_all => {
                return Err(StructureError::UnclosedArray);
            }
            (_, None) => return Ok(Step::Wait),
            (Self::Lines, _) => {
                let end = memchr(b'\n', text).or(is_all.then_some(text.len()));
                return Ok(end.map_or(Step::Wait, |end| Step::Record(0..end, end)));
            }
            (Self::Outside | Self::Opened | Self::Comma, Some(b'{')) => {
                let Some(end) = value_end(text) else {
                    return if is_all { Err(StructureError::UnclosedObject) } else { Ok(Step::Wait) };
                };
                if *self != Self::Outside {
                    *self = Self::Item;
                }
                return Ok(Step::Record(0..end, end));
            }
            (Self::Outside, Some(b'[')) => Self::Opened,
            (Self::Opened | Self::Item, Some(b']')) => Self::Outside,
            (Self::Item, Some(b',')) => Self::Comma,
            (Self::Item, _) => return Err(StructureError::ExpectedSeparator),
            _ => return Err(StructureError::NotObject),
        };
        *self = next;
        Ok(Step::Skip(1))
    }
}

/// The end of the object or array with which a text begins.
fn value_end(text: &[u8]) -> Option<usize> {
    let (mut at, mut depth) = (0, 0_usize);
    loop {
        match text.get(at)? {
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth <= 1 => return Some(at + 1),
            b'}' | b']' => depth -= 1,
            b'"' => loop {
                at += 1 + memchr2(b'"', b'\\', text.get(at + 1..)?)?;
                if text[at] == b'"' {
                    break;
                }
                at += 1;
            },
            _ => {}
        }
        at += 1;
    }
}
