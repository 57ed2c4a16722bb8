//! Splits input into lines, and converts lines to records, as kcat does. No I/O.

use bytes::{Buf as _, Bytes, BytesMut};
use klamm_client::Record;
use klamm_registry_client::{EncodeError, Encoders};
use klamm_schema::Side;

pub(super) const UTF8_BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Splits a byte stream at a delimiter. It buffers at most `piece_bytes_max` bytes plus the last chunk that was pushed.
#[derive(Debug)]
pub(super) struct DelimiterSplitter {
    delimiter: Vec<u8>,
    piece_bytes_max: usize,
    buffer: BytesMut,
    /// The length of the buffer's prefix that is known to contain no delimiter.
    searched: usize,
    /// True if the start of the current piece was discarded because the piece is too long.
    too_long: bool,
}

/// A piece exceeds the size limit, which the field holds in bytes.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it has more than {0} bytes, which is too large for a record; is the delimiter (-D) right?")]
pub(super) struct TooLong(usize);

impl DelimiterSplitter {
    pub(super) fn new(delimiter: Vec<u8>, piece_bytes_max: usize) -> Self {
        assert!(!delimiter.is_empty(), "a delimiter has a byte");
        Self { delimiter, piece_bytes_max, buffer: BytesMut::new(), searched: 0, too_long: false }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next complete piece, without its delimiter.
    pub(super) fn next_piece(&mut self) -> Option<Result<Bytes, TooLong>> {
        let Some(at) = find_subslice(&self.buffer[self.searched..], &self.delimiter) else {
            self.searched = (self.buffer.len() + 1).saturating_sub(self.delimiter.len());
            if self.searched > self.piece_bytes_max {
                self.buffer.advance(self.searched);
                (self.searched, self.too_long) = (0, true);
            }
            return None;
        };
        let piece = self.buffer.split_to(self.searched + at).freeze();
        self.buffer.advance(self.delimiter.len());
        Some(self.finish_piece(piece))
    }

    /// Returns the unterminated last piece at the end of the input, or `None` if the input ended with a delimiter.
    pub(super) fn take_remainder(&mut self) -> Option<Result<Bytes, TooLong>> {
        let rest = self.buffer.split().freeze();
        (self.too_long || !rest.is_empty()).then(|| self.finish_piece(rest))
    }

    fn finish_piece(&mut self, piece: Bytes) -> Result<Bytes, TooLong> {
        self.searched = 0;
        let too_long = std::mem::take(&mut self.too_long) || piece.len() > self.piece_bytes_max;
        if too_long { Err(TooLong(self.piece_bytes_max)) } else { Ok(piece) }
    }
}

fn find_subslice(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    match needle {
        [one] => bytes.iter().position(|byte| byte == one),
        _ => bytes.windows(needle.len()).position(|window| window == needle),
    }
}

/// A line can't be converted to a record.
#[derive(Debug, thiserror::Error)]
pub(super) enum LineError {
    #[error(transparent)]
    TooLong(#[from] TooLong),
    #[error(transparent)]
    Encode(#[from] EncodeError),
}

/// The rules that convert an input line to a record.
#[derive(Debug, Clone, Default)]
pub(super) struct LineFormat {
    /// The separator between key and value.
    pub(super) key_separator: Option<Vec<u8>>,
    /// Whether an empty key or value is null.
    pub(super) empty_is_null: bool,
    /// Whether a line is a JSON object.
    pub(super) json: bool,
    /// The headers to add to every record.
    pub(super) headers: Vec<klamm_client::Header>,
    /// The schemas of keys and values that are given as JSON.
    pub(super) encoders: Encoders,
}

/// A record, and what else its line specifies.
pub(super) type ParsedLine = (Record, Place);

#[derive(Debug, Default, PartialEq, Eq, serde::Deserialize)]
pub(super) struct Place {
    #[serde(skip)]
    pub(super) partition: Option<i32>,
    /// With an offset, the topic and the partition are those from which the record was read.
    pub(super) offset: Option<i64>,
    pub(super) topic: Option<String>,
}

impl LineFormat {
    /// Returns true if a line, or its key or value, is JSON.
    pub(super) fn has_json(&self) -> bool {
        self.json || !self.encoders.is_empty()
    }

    /// Converts a line to a record. Returns `None` for an empty line, which kcat skips too. A record without a timestamp gets `now_ms`.
    pub(super) fn read(&self, line: &Bytes, now_ms: i64) -> Result<Option<ParsedLine>, LineError> {
        // Strip the byte order mark with which Windows starts a UTF-8 file.
        let text = line.strip_prefix(UTF8_BYTE_ORDER_MARK).filter(|_| self.has_json()).unwrap_or(line);
        let text = text.strip_suffix(b"\r").filter(|_| self.encoders.has(Side::Value)).unwrap_or(text);
        let content = if self.has_json() { text.trim_ascii() } else { text };
        let is_blank = content.is_empty() && (self.json || !self.empty_is_null);
        if is_blank {
            return Ok(None);
        }
        let (record, place) = if self.json {
            self.read_json(text, now_ms)?
        } else {
            (self.encoders.encode(self.read_plain(&line.slice_ref(text), now_ms))?, Place::default())
        };
        Ok(Some((self.with_headers(record), place)))
    }

    /// Adds the headers of every record before the record's own.
    pub(super) fn with_headers(&self, mut record: Record) -> Record {
        record.headers.splice(0..0, self.headers.iter().cloned());
        record
    }

    fn read_plain(&self, line: &Bytes, now_ms: i64) -> Record {
        let field = |bytes: Bytes| (!bytes.is_empty() || !self.empty_is_null).then_some(bytes);
        let at = self
            .key_separator
            .as_ref()
            .and_then(|separator| Some((find_subslice(line, separator)?, separator.len())));
        let (key, value) = match at {
            Some((at, length)) => (field(line.slice(..at)), field(line.slice(at + length..))),
            None => (None, field(line.clone())),
        };
        Record { offset: -1, timestamp_ms: now_ms, key, value, headers: vec![] }
    }

    /// Converts a JSON object with `key`, `value` and so on to a record.
    pub(super) fn read_json(&self, line: &[u8], now_ms: i64) -> Result<ParsedLine, EncodeError> {
        let (record, partition) = self.encoders.parse(line)?;
        let timestamp_ms = if record.timestamp_ms == -1 { now_ms } else { record.timestamp_ms };
        let place = partition.and_then(|_| serde_json::from_slice(line).ok());
        Ok((Record { timestamp_ms, ..record }, Place { partition, ..place.unwrap_or_default() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_at_the_delimiter_and_limits_the_size() {
        let check = |delimiter: &str, input: &[&str], expected: &str| {
            let mut splitter = DelimiterSplitter::new(delimiter.as_bytes().to_vec(), 4);
            let show = |piece: Result<Bytes, TooLong>| match piece {
                Ok(piece) => String::from_utf8_lossy(&piece).into_owned(),
                Err(TooLong(4)) => "(too long)".to_owned(),
                Err(other) => panic!("{other}"),
            };
            let mut got = Vec::new();
            for part in input {
                splitter.push(part.as_bytes());
                while let Some(piece) = splitter.next_piece() {
                    got.push(show(piece));
                }
            }
            got.extend(splitter.take_remainder().map(|rest| format!("rest:{}", show(rest))));
            assert_eq!(got.join("|"), expected);
        };
        check("\n", &["a\nb", "b\n", "\nc"], "a|bb||rest:c");
        check("--", &["a-", "-b-c", "--", "d--"], "a|b-c|d");
        check(";", &[], "");
        check("\n", &["abcd\nabcde\nf"], "abcd|(too long)|rest:f");
        check("--", &["abcdefg", "hijk", "lmn-", "-o--abcdefgh"], "(too long)|o|rest:(too long)");
        check("--", &["abcdefg-"], "rest:(too long)");
    }

    #[test]
    fn converts_lines_to_records() {
        let format = |separator: &str, empty_is_null| LineFormat {
            key_separator: (!separator.is_empty()).then(|| separator.as_bytes().to_vec()),
            empty_is_null,
            headers: vec![("h".to_owned(), None)],
            ..LineFormat::default()
        };
        let check = |format: LineFormat, line: &'static str, expected: &str| {
            let line = format.read(&Bytes::from_static(line.as_bytes()), 7).unwrap();
            let show = |field: &Option<Bytes>| {
                field
                    .as_ref()
                    .map_or("null".to_owned(), |bytes| format!("'{}'", String::from_utf8_lossy(bytes)))
            };
            let got = line.map_or("none".to_owned(), |(record, _)| {
                assert_eq!((record.timestamp_ms, record.headers.len()), (7, 1));
                format!("{} {}", show(&record.key), show(&record.value))
            });
            assert_eq!(got, expected);
        };
        check(format("", false), "a:b", "null 'a:b'");
        check(format(":", false), "a:b:c", "'a' 'b:c'");
        check(format("::", false), "a:b", "null 'a:b'");
        check(format(":", false), "k:", "'k' ''");
        check(format(":", true), "k:", "'k' null");
        check(format(":", true), ":v", "null 'v'");
        check(format("", true), "", "null null");
        let json = LineFormat { json: true, ..LineFormat::default() };
        assert_eq!(json.read(&Bytes::from_static(b" \r"), 7).unwrap(), None);
        let error = json.read(&Bytes::from_static(b"{\"value\":x}"), 7).unwrap_err();
        assert_eq!(error.to_string(), "not JSON: expected value at column 10");
        check(format("", false), "", "none");
    }
}
