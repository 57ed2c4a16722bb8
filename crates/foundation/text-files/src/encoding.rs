//! Detects the character encoding of a file, and decodes its bytes to text.
//!
//! Contract: the encoding is determined by a byte order mark, or by the zero bytes of UTF-16, or else by the first non-ASCII character,
//! wherever it is: UTF-8 if that character is valid UTF-8, and otherwise Windows-1252. Invalid bytes are never replaced.

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// The number of leading bytes that are examined to detect a file's format and encoding.
const SNIFF_BYTES: usize = 64;

/// If a file's first bytes show an unsupported format, returns a description of it with the remedy, for an error message.
pub fn describe_unsupported_format(start: &[u8]) -> Option<&'static str> {
    let is_markup =
        [&b"<?xml"[..], b"<!DOCTYPE", b"<!doctype", b"<html"].iter().any(|tag| start.starts_with(tag));
    let markup = is_markup.then_some("XML or HTML; export its data as CSV or JSON");
    describe_file_format(start).or(markup).or_else(|| describe_binary_data(start))
}

/// The same for bytes that are no text, in any format.
fn describe_binary_data(start: &[u8]) -> Option<&'static str> {
    let is_binary = start.iter().take(SNIFF_BYTES).filter(|byte| **byte < b'\t').count() > 2;
    (is_binary && detect_utf16(start).is_none())
        .then_some("in an unknown binary format; convert it to CSV, JSON or Parquet")
}

/// The same for the formats that have a signature, and no lines.
pub fn describe_file_format(start: &[u8]) -> Option<&'static str> {
    Some(match start {
        [b'P', b'K', 3, 4, ..] => {
            "a spreadsheet (.xlsx, .ods) or another ZIP archive; save the sheet as CSV, or unpack the archive"
        }
        [0xd0, 0xcf, 0x11, 0xe0, ..] => "an Excel workbook (.xls); save the sheet as CSV",
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => "text in UTF-32; save it as UTF-8",
        [0x1f, 0x8b, ..] => "compressed with gzip; unpack it",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "compressed with zstd; unpack it",
        [b'P', b'A', b'R', b'1', 0x15, ..] => "a Parquet file, not text",
        [b'O', b'b', b'j', 1, ..] => "an Avro file, not text",
        _ if start.starts_with(b"%PDF-") => "a PDF document; export its data as CSV",
        [b'B', b'Z', b'h', b'1'..=b'9', 0x31 | 0x17, 0x41 | 0x72, ..] => "compressed with bzip2; unpack it",
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => "compressed with xz; unpack it",
        [4, 0x22, 0x4d, 0x18, ..] => "compressed with lz4; unpack it",
        [0xff, 6, 0, 0, b's', b'N', ..] | [0x82, b'S', b'N', b'A', b'P', ..] => {
            "compressed with snappy; unpack it"
        }
        [b'7', b'z', 0xbc, 0xaf, ..] => "a 7z archive; unpack it",
        _ if start
            .get(257..263)
            .is_some_and(|tag| tag == b"ustar\0" || tag == b"ustar " && start[99] == 0) =>
        {
            "a tar archive; unpack it"
        }
        _ if start.starts_with(b"ARROW1\0") => "an Arrow file, not text",
        _ if start.starts_with(b"SQLite format 3\0") => "a SQLite database; export its rows as CSV",
        _ => return None,
    })
}

/// Detects UTF-16, by its byte order mark or by the zero bytes next to ASCII characters.
pub fn detect_utf16(start: &[u8]) -> Option<&'static Encoding> {
    if let Some((encoding, _)) = Encoding::for_bom(start) {
        return (encoding != UTF_8).then_some(encoding);
    }
    let units = || start.as_chunks::<2>().0.iter().take(SNIFF_BYTES / 2);
    let is_mostly = |zero: usize| {
        units().filter(|unit| unit[zero] == 0 && unit[1 - zero] >= b'\t').count() * 2 > units().count()
    };
    [(1, UTF_16LE), (0, UTF_16BE)].into_iter().find(|(zero, _)| is_mostly(*zero)).map(|(_, found)| found)
}

/// Returns the encoding with this name, such as `utf-16le` or `latin-1`.
pub fn encoding_named(name: &str) -> Option<&'static Encoding> {
    Encoding::for_label_no_replacement(name.replace("latin-", "latin").as_bytes())
}

/// Why a file cannot be decoded as text.
#[derive(Debug, thiserror::Error)]
pub enum EncodingError {
    /// The file has the signature of another format.
    #[error("the file is {description}")]
    NotText {
        /// The result of [`describe_unsupported_format`].
        description: &'static str,
    },
    /// Some bytes are invalid in the encoding.
    #[error("the bytes here are not {encoding}")]
    Malformed {
        /// The encoding's name.
        encoding: &'static str,
    },
}

/// Decodes the bytes of one file as they arrive.
pub struct Transcoder {
    specified: Option<&'static Encoding>,
    /// The number of bytes to buffer before the start of the file is examined.
    start_bytes_min: usize,
    has_checked_start: bool,
    /// The decoder, which is `None` as long as all bytes were ASCII.
    decoder: Option<Decoder>,
    /// The bytes that are buffered until the encoding is determined.
    pending: Vec<u8>,
    /// Whether Windows-1252 was assumed only because the text is not valid UTF-8.
    pub(super) has_guessed: bool,
}

impl Transcoder {
    /// Creates a decoder. A byte order mark overrides the `specified` encoding.
    pub fn new(specified: Option<&'static Encoding>) -> Self {
        Self {
            specified,
            start_bytes_min: SNIFF_BYTES,
            has_checked_start: false,
            decoder: None,
            pending: Vec::new(),
            has_guessed: false,
        }
    }

    /// Stops waiting for more bytes than a byte order mark has, for input that arrives slowly.
    pub fn decide_early(&mut self) {
        self.start_bytes_min = 4;
    }

    /// Decodes the next bytes and appends them to `text`. After an error, `text` contains everything before the invalid bytes.
    ///
    /// # Errors
    /// If the bytes are not text in the encoding.
    pub fn push(&mut self, bytes: &[u8], is_last: bool, text: &mut String) -> Result<(), EncodingError> {
        if let Some(decoder) = &mut self.decoder {
            return decode(decoder, bytes, is_last, text);
        }
        self.pending.extend_from_slice(bytes);
        let mut encoding = None;
        if !self.has_checked_start {
            if self.pending.len() < self.start_bytes_min && !is_last {
                return Ok(());
            }
            if let Some(description) =
                describe_unsupported_format(&self.pending).filter(|_| self.specified.is_none())
            {
                return Err(EncodingError::NotText { description });
            }
            let bom = Encoding::for_bom(&self.pending);
            encoding =
                bom.map(|(marked, _)| marked).or(self.specified).or_else(|| detect_utf16(&self.pending));
            self.pending.drain(..bom.map_or(0, |(_, length)| length));
            self.has_checked_start = true;
        }
        if encoding.is_none() {
            let ascii = Encoding::ascii_valid_up_to(&self.pending);
            text.push_str(str::from_utf8(&self.pending[..ascii]).expect("ASCII is UTF-8"));
            self.pending.drain(..ascii);
            if self.pending.is_empty() || self.pending.len() < char::MAX.len_utf8() && !is_last {
                return Ok(());
            }
            self.has_guessed = Encoding::utf8_valid_up_to(&self.pending) == 0;
        }
        let encoding = encoding.unwrap_or(if self.has_guessed { WINDOWS_1252 } else { UTF_8 });
        let decoder = self.decoder.insert(encoding.new_decoder_without_bom_handling());
        decode(decoder, &std::mem::take(&mut self.pending), is_last, text)
    }
}

fn decode(
    decoder: &mut Decoder,
    bytes: &[u8],
    is_last: bool,
    text: &mut String,
) -> Result<(), EncodingError> {
    // Decode into a new string, because the decoder touches all spare capacity of its output.
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut decoded = String::with_capacity(capacity.expect("the bytes are in memory"));
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut decoded, is_last);
    text.push_str(&decoded);
    match result {
        DecoderResult::InputEmpty => Ok(()),
        _ => Err(EncodingError::Malformed { encoding: decoder.encoding().name() }),
    }
}
