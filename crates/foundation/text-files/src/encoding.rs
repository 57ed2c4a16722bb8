//! Turns bytes into text, for every file that a user names.
//!
//! Contract: a byte order mark decides the encoding, else the encoding that the user named, else it is UTF-8. Nothing is guessed or
//! replaced, because that would garble other alphabets.

use std::io;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

/// Why bytes are not text. Each message continues a sentence that begins with the input's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// Some bytes are invalid in the encoding.
    #[error("is not {}", .0.name())]
    Malformed(&'static Encoding),
    /// The text has the character NUL.
    #[error("is binary, or UTF-16 without a byte order mark: it has a zero byte")]
    Zero,
}

/// An [`EncodingError`] of a whole file, which has no option for its encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{cause} in line {line}; save it as UTF-8")]
pub struct DecodeError {
    /// The number of the line with the first invalid byte.
    pub line: usize,
    /// The reason.
    pub cause: EncodingError,
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(io::ErrorKind::InvalidData, format!("the file {error}"))
    }
}

/// Returns the encoding with this name, such as `utf-16le` or `latin-1`.
pub fn encoding_named(name: &str) -> Option<&'static Encoding> {
    Encoding::for_label_no_replacement(name.replace("latin-", "latin").as_bytes())
}

/// Decodes a script, a schema, a secret or a configuration, and removes its byte order mark.
///
/// # Errors
/// If the bytes are not UTF-8, or UTF-16 with a byte order mark.
pub fn decode(bytes: &[u8]) -> Result<String, DecodeError> {
    let mut text = String::new();
    let pushed = Transcoder::new(None).push(bytes, true, &mut text);
    let (end, cause) = match (text.find('\0'), pushed) {
        (Some(zero), _) => (zero, EncodingError::Zero),
        (None, Err(cause)) => (text.len(), cause),
        (None, Ok(())) => return Ok(text),
    };
    Err(DecodeError { line: text[..end].split('\n').count(), cause })
}

/// Converts a file with a byte order mark to plain UTF-8. Any other file, such as a key store, is unchanged.
///
/// # Errors
/// If the mark is followed by invalid bytes.
pub fn without_mark(bytes: Vec<u8>) -> Result<Vec<u8>, DecodeError> {
    if Encoding::for_bom(&bytes).is_some() { decode(&bytes).map(String::into_bytes) } else { Ok(bytes) }
}

/// Decodes the bytes of one file as they arrive.
pub struct Transcoder(Decoder);

impl Transcoder {
    /// Creates the decoder for a file whose encoding the user may have named.
    pub fn new(named: Option<&'static Encoding>) -> Self {
        Self(named.unwrap_or(UTF_8).new_decoder())
    }

    /// Decodes the next bytes and appends them to `text`. After an error, `text` contains everything before the invalid bytes.
    ///
    /// # Errors
    /// If the bytes are not text in the encoding.
    pub fn push(&mut self, bytes: &[u8], is_last: bool, text: &mut String) -> Result<(), EncodingError> {
        // Decode into a new string, because the decoder touches all spare capacity of its output.
        let capacity = self.0.max_utf8_buffer_length_without_replacement(bytes.len());
        let mut decoded = String::with_capacity(capacity.expect("the bytes are in memory"));
        let (result, _) = self.0.decode_to_string_without_replacement(bytes, &mut decoded, is_last);
        text.push_str(&decoded);
        if result == DecoderResult::InputEmpty {
            Ok(())
        } else {
            Err(EncodingError::Malformed(self.0.encoding()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn a_mark_decides_before_the_name_however_the_bytes_arrive() {
        let (text, marked) = ("Łódź 🛋\n", "\u{feff}Łódź 🛋\n");
        for bytes in [marked.into(), utf16(marked, u16::to_le_bytes), utf16(marked, u16::to_be_bytes)] {
            assert_eq!(decode(&bytes).unwrap(), text);
            for size in 1..=bytes.len() {
                let (mut transcoder, mut decoded) =
                    (Transcoder::new(encoding_named("koi8-r")), String::new());
                bytes.chunks(size).for_each(|chunk| transcoder.push(chunk, false, &mut decoded).unwrap());
                transcoder.push(&[], true, &mut decoded).unwrap();
                assert_eq!(decoded, text);
            }
        }
    }

    #[test]
    fn nothing_is_guessed() {
        let error = |bytes: &[u8]| decode(bytes).map_err(|error| (error.line, error.cause)).unwrap_err();
        assert_eq!(error(b"a\nK\xf6ln"), (2, EncodingError::Malformed(UTF_8)));
        assert_eq!(error(&utf16("ab", u16::to_le_bytes)), (1, EncodingError::Zero));
        assert_eq!(error(b"\xff\xfe\0\0a\0\0\0"), (1, EncodingError::Zero));
        // A Java key store starts with these bytes.
        assert_eq!(without_mark(b"\xfe\xed\xfe\xed".to_vec()).unwrap(), b"\xfe\xed\xfe\xed");
    }
}
