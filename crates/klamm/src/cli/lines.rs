//! Cuts input into lines, and lines into records, as kcat does. Pure.

use bytes::{Buf as _, Bytes, BytesMut};
use klamm_client::Record;
use klamm_registry_client::{EncodeError, Encoders};
use klamm_schema::Side;

/// Cuts a stream at a delimiter. Never holds more than a piece may have, and what was pushed last.
#[derive(Debug)]
pub(super) struct Splitter {
    delimiter: Vec<u8>,
    piece_bytes_max: usize,
    buffer: BytesMut,
    /// Up to here there is no delimiter.
    searched: usize,
    /// Whether the beginning of this piece was thrown away.
    too_long: bool,
}

/// A piece has more bytes than this.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it has more than {0} bytes, which is too large for a record; is the delimiter (-D) right?")]
pub(super) struct TooLong(usize);

impl Splitter {
    pub(super) fn new(delimiter: Vec<u8>, piece_bytes_max: usize) -> Self {
        assert!(!delimiter.is_empty(), "a delimiter has a byte");
        Self { delimiter, piece_bytes_max, buffer: BytesMut::new(), searched: 0, too_long: false }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next piece that is complete, without its delimiter.
    pub(super) fn next_piece(&mut self) -> Option<Result<Bytes, TooLong>> {
        let Some(at) = find(&self.buffer[self.searched..], &self.delimiter) else {
            self.searched = (self.buffer.len() + 1).saturating_sub(self.delimiter.len());
            if self.searched > self.piece_bytes_max {
                self.buffer.advance(self.searched);
                (self.searched, self.too_long) = (0, true);
            }
            return None;
        };
        let piece = self.buffer.split_to(self.searched + at).freeze();
        self.buffer.advance(self.delimiter.len());
        Some(self.checked(piece))
    }

    /// What is left at the end; `None` if the input ended with a delimiter.
    pub(super) fn rest(&mut self) -> Option<Result<Bytes, TooLong>> {
        let rest = self.buffer.split().freeze();
        (self.too_long || !rest.is_empty()).then(|| self.checked(rest))
    }

    fn checked(&mut self, piece: Bytes) -> Result<Bytes, TooLong> {
        self.searched = 0;
        let too_long = std::mem::take(&mut self.too_long) || piece.len() > self.piece_bytes_max;
        if too_long { Err(TooLong(self.piece_bytes_max)) } else { Ok(piece) }
    }
}

fn find(bytes: &[u8], what: &[u8]) -> Option<usize> {
    match what {
        [one] => bytes.iter().position(|byte| byte == one),
        _ => bytes.windows(what.len()).position(|window| window == what),
    }
}

/// A line can't be converted to a record.
#[derive(Debug, thiserror::Error)]
pub(super) enum LineError {
    #[error(transparent)]
    TooLong(#[from] TooLong),
    #[error("the input is UTF-16; convert it, such as with iconv -f UTF-16 -t UTF-8")]
    Utf16,
    #[error(transparent)]
    Encode(#[from] EncodeError),
}

/// How a line becomes a record.
#[derive(Debug, Clone, Default)]
pub(super) struct LineFormat {
    /// Stands between key and value.
    pub(super) key_separator: Option<Vec<u8>>,
    /// Whether an empty key or value is null.
    pub(super) empty_is_null: bool,
    /// Whether a line is a JSON object.
    pub(super) json: bool,
    /// Headers of every record.
    pub(super) headers: Vec<klamm_client::Header>,
    /// The schemas of keys and values that are given as JSON.
    pub(super) encoders: Encoders,
}

/// A record and the partition it names.
pub(super) type Line = (Record, Option<i32>);

impl LineFormat {
    /// Whether a line, or a part of it, is JSON.
    pub(super) fn has_json(&self) -> bool {
        self.json || !self.encoders.is_empty()
    }

    /// Reads a line; `None` for one that is empty, which kcat passes over. A record without a time gets `now_ms`.
    pub(super) fn read(&self, line: &Bytes, now_ms: i64) -> Result<Option<Line>, LineError> {
        // Windows marks a file as UTF-8 by its first three bytes.
        let text = line.strip_prefix(b"\xef\xbb\xbf").filter(|_| self.has_json()).unwrap_or(line);
        let text = text.strip_suffix(b"\r").filter(|_| self.encoders.has(Side::Value)).unwrap_or(text);
        let content = if self.has_json() { text.trim_ascii() } else { text };
        let is_blank = content.is_empty() && (self.json || !self.empty_is_null);
        if is_blank {
            return Ok(None);
        }
        if self.has_json() && matches!(text, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            return Err(LineError::Utf16);
        }
        let (mut record, partition) = if self.json {
            self.read_json(text, now_ms)?
        } else {
            (self.encoders.encode(self.read_plain(&line.slice_ref(text), now_ms))?, None)
        };
        record.headers.splice(0..0, self.headers.iter().cloned());
        Ok(Some((record, partition)))
    }

    fn read_plain(&self, line: &Bytes, now_ms: i64) -> Record {
        let field = |bytes: Bytes| (!bytes.is_empty() || !self.empty_is_null).then_some(bytes);
        let at =
            self.key_separator.as_ref().and_then(|separator| Some((find(line, separator)?, separator.len())));
        let (key, value) = match at {
            Some((at, length)) => (field(line.slice(..at)), field(line.slice(at + length..))),
            None => (None, field(line.clone())),
        };
        Record { offset: -1, timestamp_ms: now_ms, key, value, headers: vec![] }
    }

    fn read_json(&self, line: &[u8], now_ms: i64) -> Result<Line, EncodeError> {
        let (record, partition) = self.encoders.parse(line)?;
        let timestamp_ms = if record.timestamp_ms == -1 { now_ms } else { record.timestamp_ms };
        Ok((Record { timestamp_ms, ..record }, partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces() {
        let check = |delimiter: &str, input: &[&str], expected: &str| {
            let mut splitter = Splitter::new(delimiter.as_bytes().to_vec(), 4);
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
            got.extend(splitter.rest().map(|rest| format!("rest:{}", show(rest))));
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
    fn lines() {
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
        let why = json.read(&Bytes::from_static(b"{\"value\":x}"), 7).unwrap_err();
        assert_eq!(why.to_string(), "not JSON: expected value at column 10");
        check(format("", false), "", "none");
    }
}
