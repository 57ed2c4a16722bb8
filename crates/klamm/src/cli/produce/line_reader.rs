//! Reads an input whose records are lines, or end with another delimiter.
//!
//! Contract: records are sent byte for byte, unless a byte order mark or `--encoding` says that the input is text. Text is sent as UTF-8,
//! without the mark. `--encoding binary`, or a delimiter that is not text, turns this off.

use bytes::Bytes;
use klamm_text_files::{Encoding, EncodingError, Transcoder, UTF_8, describe_file_format};

use super::{
    input::InputEncoding,
    source::{InputError, InputEvent, InputProblem, NumberedRecord, ReadSettings, STANDARD_INPUT},
};
use crate::cli::lines::{DelimiterSplitter, LineError, TooLong, UTF8_BYTE_ORDER_MARK};

/// The size limit of a line. Brokers accept requests of 100 MiB by default, and the line must be held in memory.
const LINE_BYTES_MAX: usize = (100 << 20) - (64 << 10);
const SNIFFED_BYTES: usize = 8 << 10;
const CONTROL_KINDS_MAX: usize = 3;
/// Less binary data on standard input is taken for a few records from `printf`.
const PIPED_FILE_BYTES_MIN: usize = 256;
const UTF32_BYTE_ORDER_MARKS: [&[u8]; 2] = [b"\xff\xfe\0\0", b"\0\0\xfe\xff"];

/// Returns true if more bytes are needed to tell whether the input starts with a byte order mark, and with which.
pub(super) fn may_be_byte_order_mark(start: &[u8]) -> bool {
    let marks = UTF32_BYTE_ORDER_MARKS.into_iter().chain([UTF8_BYTE_ORDER_MARK, b"\xfe\xff"]);
    marks.into_iter().any(|mark| start.len() < mark.len() && mark.starts_with(start))
}

pub(super) struct LineReader<'a> {
    settings: &'a ReadSettings,
    splitter: DelimiterSplitter,
    /// The decoder, if the input is known to be text.
    transcoder: Option<Transcoder>,
    /// True if the input is known to be text, so that a byte order mark at the start of a line is no data.
    is_text: bool,
    /// True until a line with a byte order mark has been reported, in input that may be binary.
    reports_mark: bool,
    /// True until a CR has been reported, in plain lines that are split at LF.
    reports_line_ends: bool,
    /// The number of the line that was read last.
    line: u64,
    is_at_end: bool,
    /// The reason why the input can't be read beyond the lines in `splitter`.
    problem: Option<InputProblem>,
}

impl<'a> LineReader<'a> {
    /// Creates the reader of an input that begins with `start`. It does not consume these bytes.
    pub(super) fn new(name: &str, start: &[u8], settings: &'a ReadSettings) -> Self {
        let has_text_delimiter = str::from_utf8(&settings.delimiter).is_ok_and(|text| !text.contains('\0'));
        let is_binary =
            settings.input.encoding.map_or(!has_text_delimiter, |encoding| encoding == InputEncoding::Binary);
        let detected = if is_binary { Ok(None) } else { declared_encoding(name, start, settings) };
        let encoding = detected.as_ref().ok().copied().flatten();
        let transcoder = encoding.map(|encoding| Transcoder::new(Some(encoding)));
        Self {
            settings,
            splitter: DelimiterSplitter::new(settings.delimiter.clone(), LINE_BYTES_MAX),
            transcoder,
            is_text: encoding.is_some(),
            reports_mark: !is_binary && !settings.format.has_json(),
            reports_line_ends: settings.delimiter == b"\n" && !settings.format.has_json(),
            line: 0,
            is_at_end: false,
            problem: detected.err(),
        }
    }

    pub(super) fn push(&mut self, event: InputEvent<'_>) {
        let bytes = match event {
            _ if self.problem.is_some() => return,
            InputEvent::Pause => return,
            InputEvent::Bytes(bytes) => bytes,
            InputEvent::End => &[],
        };
        self.is_at_end = matches!(event, InputEvent::End);
        let Some(transcoder) = &mut self.transcoder else { return self.splitter.push(bytes) };
        let mut text = String::new();
        self.problem = transcoder.push(bytes, self.is_at_end, &mut text).err().map(InputProblem::Encoding);
        self.splitter.push(text.as_bytes());
    }

    pub(super) fn next(&mut self, now_ms: i64) -> Result<Option<NumberedRecord>, InputError> {
        while let Some(piece) = self.next_piece()? {
            self.line += 1;
            let piece =
                piece.map(|piece| self.without_mark(piece)).inspect(|piece| self.hint_at_line_ends(piece));
            let read =
                piece.map_err(LineError::from).and_then(|piece| self.settings.format.read(&piece, now_ms));
            if let Some(read) = read.transpose() {
                return Ok(Some((self.line, read.map_err(Into::into))));
            }
        }
        Ok(None)
    }

    fn next_piece(&mut self) -> Result<Option<Result<Bytes, TooLong>>, InputError> {
        if let Some(piece) = self.splitter.next_piece() {
            return Ok(Some(piece));
        }
        if let Some(problem) = self.problem.take() {
            return Err(InputError { line: self.line + 1, problem });
        }
        let rest = self.is_at_end.then(|| self.splitter.take_remainder()).flatten();
        // Ignore a final line feed after a custom delimiter, as in `printf 'a;b;\n' | klamm produce -D ';'`, and a lone mark.
        let is_no_record = |rest: &Bytes| rest == "\n" || self.is_text && rest == UTF8_BYTE_ORDER_MARK;
        Ok(rest.filter(|rest| !rest.as_ref().is_ok_and(is_no_record)))
    }

    /// Removes the byte order mark of a text. Concatenated files have one at the start of a later line too.
    fn without_mark(&mut self, piece: Bytes) -> Bytes {
        if piece.starts_with(UTF8_BYTE_ORDER_MARK) {
            if self.is_text {
                return piece.slice(UTF8_BYTE_ORDER_MARK.len()..);
            }
            if std::mem::take(&mut self.reports_mark) {
                self.settings.reporter.hint(format_args!(
                    "line {} starts with a byte order mark, which its record keeps; --encoding utf-8 leaves it out",
                    self.line
                ));
            }
        }
        piece
    }

    /// Prints one hint if lines end with CR LF or with CR, because only LF ends a record.
    fn hint_at_line_ends(&mut self, piece: &[u8]) {
        let is_text = || str::from_utf8(piece).is_ok_and(|text| !text.contains('\0'));
        let hint = match (self.line, piece) {
            _ if !self.reports_line_ends => return,
            (1, [start @ .., _])
                if self.is_at_end && start.trim_ascii_end().contains(&b'\r') && is_text() =>
            {
                "the lines end with CR alone, and become one record; -D '\\r' splits them"
            }
            (1, [.., b'\r']) => {
                "the lines end with CR LF, and each record keeps its CR; -D '\\r\\n' leaves it out"
            }
            (_, [.., b'\r']) if is_text() => "some lines end with CR LF, and their records keep the CR",
            _ => return,
        };
        self.reports_line_ends = false;
        self.settings.reporter.hint(hint);
    }
}

/// Returns true if the input would be cut wherever its bytes happen to be a line feed. Text has few kinds of control characters.
fn is_binary_file(name: &str, start: &[u8]) -> bool {
    let start = &start[..start.len().min(SNIFFED_BYTES)];
    let controls = (0..b' ').filter(|byte| !byte.is_ascii_whitespace() && start.contains(byte));
    (name != STANDARD_INPUT || start.len() >= PIPED_FILE_BYTES_MIN)
        && start.contains(&b'\n')
        && str::from_utf8(start).is_err_and(|error| error.error_len().is_some())
        && controls.count() > CONTROL_KINDS_MAX
}

/// Returns the encoding of an input that begins with `start`, or `None` if nothing says that it is text.
fn declared_encoding(
    name: &str,
    start: &[u8],
    settings: &ReadSettings,
) -> Result<Option<&'static Encoding>, InputProblem> {
    let (marked, named) =
        (Encoding::for_bom(start).map(|(marked, _)| marked), settings.input.text_encoding());
    if let Some(description) = describe_file_format(start) {
        return Err(InputProblem::OtherFormat(description));
    }
    match marked.or(named) {
        Some(encoding) if named.is_none() && encoding.name() != "UTF-8" && !settings.format.has_json() => {
            settings.reporter.hint(format_args!(
                "{name} is UTF-16, and is sent as UTF-8; --encoding binary keeps every byte"
            ));
        }
        None if has_wide_line_feed(start) => return Err(InputProblem::Encoding(EncodingError::Zero)),
        None if is_binary_file(name, start) => {
            return Err(InputProblem::OtherFormat("in an unknown binary format"));
        }
        _ => {}
    }
    Ok(marked.or(named).or(settings.format.json.then_some(UTF_8)))
}

/// Returns true if splitting at the line feed's byte may halve the characters of UTF-16: that byte has a zero beside it, where most others
/// have the number of a block of letters.
fn has_wide_line_feed(start: &[u8]) -> bool {
    let units = start[..start.len().min(SNIFFED_BYTES)].as_chunks::<2>().0;
    [(*b"\n\0", 1), (*b"\0\n", 0)].iter().any(|(feed, high)| {
        let is_letter = |unit: &&[u8; 2]| unit[*high] < b'\n' && unit[1 - high] != 0;
        units.contains(feed) && units.iter().filter(is_letter).count() * 2 > units.len()
    })
}
