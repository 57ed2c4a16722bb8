//! The file of a snapshot chunk, version 1: magic number, version, the chunk's bytes, CRC32C. This module also derives the file's name. It
//! escapes bytes outside `[A-Za-z0-9_-]` as `%XX`, so no name can point outside the directory or look like a temporary file.

use super::{FormatError, append_frame_checksum, begin_frame, validated_frame_body};

/// The version that this release writes.
pub(crate) const VERSION: u8 = 1;
const MAGIC: u32 = 0x4b4c_534e; // "KLSN"
/// The position of the chunk's bytes in its file.
pub(crate) const PAYLOAD_POSITION: usize = 5;
/// The maximum length of a chunk's file name.
const NAME_BYTES_MAX: usize = 200;

/// Returns the contents of the file that stores `chunk`.
pub(crate) fn encode(chunk: &[u8]) -> Vec<u8> {
    let mut out = begin_frame(MAGIC, VERSION, chunk.len() + 9);
    out.extend_from_slice(chunk);
    append_frame_checksum(&mut out);
    out
}

/// Validates a file, and returns the length of the chunk in it. The chunk starts at [`PAYLOAD_POSITION`].
pub(crate) fn decode(file: &[u8]) -> Result<usize, FormatError> {
    validated_frame_body(file, MAGIC, VERSION).map(<[u8]>::len)
}

/// Returns the escaped file name for a chunk; None if it would be too long or empty.
pub(crate) fn file_name(name: &str) -> Option<String> {
    let mut out = String::with_capacity(name.len());
    for byte in name.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    (1..=NAME_BYTES_MAX).contains(&out.len()).then_some(out)
}

/// Returns the name of the chunk that is stored under this file name; None for other files.
pub(crate) fn chunk_name(file: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(file.len());
    let mut rest = file.as_bytes();
    while let [first, more @ ..] = rest {
        rest = more;
        if *first == b'%' {
            let hex = std::str::from_utf8(rest.get(..2)?).ok()?;
            bytes.push(u8::from_str_radix(hex, 16).ok()?);
            rest = &rest[2..];
        } else {
            bytes.push(*first);
        }
    }
    let name = String::from_utf8(bytes).ok()?;
    (file_name(&name).as_deref() == Some(file)).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_and_flipped_bits() {
        let bytes = encode(b"chunk");
        assert_eq!(decode(&bytes), Ok(5));
        assert_eq!(&bytes[PAYLOAD_POSITION..PAYLOAD_POSITION + 5], b"chunk");
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&bad).is_err(), "bit {bit}");
        }
        assert_eq!(decode(&encode(b"")), Ok(0));
    }

    #[test]
    fn file_names_cannot_escape_the_directory() {
        for name in ["a", "0f-_Z", "../x", "a.tmp", "ä%"] {
            let file = file_name(name).unwrap();
            assert!(!file.contains(['/', '.']), "{file}");
            assert_eq!(chunk_name(&file).as_deref(), Some(name));
        }
        assert_eq!(file_name(""), None);
        assert_eq!(file_name(&"x".repeat(201)), None);
        assert_eq!(chunk_name("a.tmp"), None);
        assert_eq!(chunk_name("%zz"), None);
    }
}
