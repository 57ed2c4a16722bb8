//! The CSV tokenizer: it finds the ends of records, and splits records into cells.
//!
//! Contract: it follows RFC 4180, with any line ending. A quote opens a quoted cell only at the start of the cell. An unclosed quote, or
//! text after a closing one, is an error, because a lenient parser would silently lose rows there. The crate `csv` is such a parser.

use std::borrow::Cow;

use memchr::{memchr, memchr2, memchr3};

/// The special characters of a CSV dialect, all of which are ASCII.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CsvSyntax {
    /// The character between cells.
    pub delimiter: u8,
    /// The quote character, if there is one.
    pub quote: Option<u8>,
    /// The escape character within quotes. Doubled quotes are accepted in any case.
    pub escape: Option<u8>,
    /// Whether spaces at the start of a cell are skipped as part of the delimiter.
    pub skips_spaces: bool,
}

/// Why a record cannot be split into cells.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub enum QuoteError {
    /// The record ends within quotes.
    #[error("a quote is not closed")]
    Unclosed,
    /// A closing quote is followed by something other than the delimiter.
    #[error("a quote is not closed, or text follows it")]
    TextAfterQuote,
}

impl CsvSyntax {
    /// Returns the syntax of RFC 4180 with this delimiter.
    pub fn new(delimiter: u8) -> Self {
        Self { delimiter, quote: Some(b'"'), escape: None, skips_spaces: false }
    }

    /// Returns the offsets at which the first record ends and the next one starts. Returns `None` if there is no record, or if more text is
    /// needed to find its end.
    pub fn record_end(&self, text: &[u8], is_eof: bool) -> Option<(usize, usize)> {
        let (mut at, rest) = (0, (is_eof && !text.is_empty()).then_some((text.len(), text.len())));
        loop {
            let Some(found) = memchr3(b'\n', b'\r', self.quote.unwrap_or(b'\n'), &text[at..]) else {
                return rest;
            };
            at += found;
            match text[at..] {
                [b'\r', b'\n', ..] => return Some((at, at + 2)),
                [b'\r'] if !is_eof => return None,
                [b'\r' | b'\n', ..] => return Some((at, at + 1)),
                _ => {}
            }
            let before = text[..at].iter().rfind(|byte| !self.skips_spaces || **byte != b' ');
            if before.is_none_or(|byte| *byte == self.delimiter) {
                let Some((closing, _)) = self.closing_quote(text, at) else { return rest };
                at = closing;
            }
            at += 1;
        }
    }

    /// Splits a record into `cells`, replacing their previous contents.
    ///
    /// # Errors
    /// If a quoted cell does not end with its quote.
    pub fn split<'a>(&self, record: &'a str, cells: &mut Vec<Cow<'a, str>>) -> Result<(), QuoteError> {
        cells.clear();
        let mut rest = record;
        loop {
            if self.skips_spaces {
                rest = rest.trim_start_matches(' ');
            }
            let bytes = rest.as_bytes();
            if self.quote.is_some() && bytes.first().copied() == self.quote {
                let (end, has_escapes) = self.closing_quote(bytes, 0).ok_or(QuoteError::Unclosed)?;
                let inner = &rest[1..end];
                cells.push(if has_escapes { self.unescaped(inner).into() } else { inner.into() });
                rest = rest[end + 1..]
                    .trim_start_matches(|character| character == ' ' && self.delimiter != b' ');
            } else {
                let end = memchr(self.delimiter, bytes).unwrap_or(bytes.len());
                cells.push(rest[..end].into());
                rest = &rest[end..];
            }
            match rest.as_bytes().first() {
                None => return Ok(()),
                Some(byte) if *byte == self.delimiter => rest = &rest[1..],
                Some(_) => {
                    return Err(QuoteError::TextAfterQuote);
                }
            }
        }
    }

    /// Returns the offset of the quote that closes the one at `opening`, and whether there are escapes between them.
    fn closing_quote(&self, text: &[u8], opening: usize) -> Option<(usize, bool)> {
        let (quote, mut at, mut has_escapes) = (text[opening], opening + 1, false);
        loop {
            at += memchr2(quote, self.escape.unwrap_or(quote), text.get(at..)?)?;
            if text[at] == quote && text.get(at + 1) != Some(&quote) {
                return Some((at, has_escapes));
            }
            (at, has_escapes) = (at + 2, true);
        }
    }

    fn unescaped(&self, inner: &str) -> String {
        let is_special = |character: &char| {
            [self.quote, self.escape].contains(&Some(*character as u8)) && character.is_ascii()
        };
        let (mut characters, mut text) = (inner.chars().peekable(), String::with_capacity(inner.len()));
        while let Some(character) = characters.next() {
            text.push(if is_special(&character) {
                characters.next_if(is_special).unwrap_or(character)
            } else {
                character
            });
        }
        text
    }
}
