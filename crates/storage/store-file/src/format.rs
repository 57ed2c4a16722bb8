//! The formats on disk, except that of the entries themselves (`klamm_store::entry`). Numbers are big-endian. Each
//! format has its own source file with its codec, version and round-trip test.

pub(crate) mod chunk;
pub(crate) mod clean_stop;
pub(crate) mod deleted;
pub(crate) mod file_header;
pub(crate) mod head;
pub(crate) mod name;
pub(crate) mod parts;
pub(crate) mod trailer;

use klamm_model::NEWER_RELEASE_PHRASE;
pub(crate) use klamm_store::entry::crc32c;

/// An error from decoding an on-disk structure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FormatError {
    /// The bytes are corrupt, or are not the expected structure.
    Damaged(&'static str),
    /// The structure has this version, which only a newer release can read.
    Newer(u8),
}

impl FormatError {
    /// Formats the error for users. `what` names the structure, and `known` is the newest version that this release can read.
    pub(crate) fn text(&self, what: &str, known: u8) -> String {
        match self {
            Self::Damaged(reason) => format!("{what}: {reason}"),
            Self::Newer(found) => format!(
                "{what} was {NEWER_RELEASE_PHRASE}: it has version {found}; this release reads up to {known}: use a newer release"
            ),
        }
    }
}

/// Validates a frame and returns its body, between the version and the checksum. Checks, in this order, the magic number at the start, the
/// CRC32C in the last four bytes, and the version after the magic number.
pub(crate) fn validated_frame_body(bytes: &[u8], magic: u32, known: u8) -> Result<&[u8], FormatError> {
    let Some(body) = bytes.len().checked_sub(4).filter(|body| *body >= 5) else {
        return Err(FormatError::Damaged("it is cut short"));
    };
    if bytes[..4] != magic.to_be_bytes() {
        return Err(FormatError::Damaged("its magic number is missing"));
    }
    if bytes[body..] != crc32c([&bytes[..body]]).to_be_bytes() {
        return Err(FormatError::Damaged("its checksum does not match its bytes"));
    }
    match bytes[4] {
        0 => Err(FormatError::Damaged("its version is 0")),
        version if version > known => Err(FormatError::Newer(version)),
        _ => Ok(&bytes[5..body]),
    }
}

/// Finishes a frame by appending the CRC32C of all its bytes.
pub(crate) fn append_frame_checksum(out: &mut Vec<u8>) {
    let crc = crc32c([&out[..]]);
    out.extend_from_slice(&crc.to_be_bytes());
}

/// Starts a frame with the magic number and the version.
pub(crate) fn begin_frame(magic: u32, version: u8, capacity: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(capacity);
    out.extend_from_slice(&magic.to_be_bytes());
    out.push(version);
    out
}
