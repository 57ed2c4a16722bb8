//! The errors of decoding and encoding, with one variant for each cause. Positions count from the first byte after the frame's length.

use crate::ApiKey;
use std::fmt;

/// The reason why bytes are not a valid message. The connection that they came from should be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecodeError {
    /// The frame ends too early.
    Truncated {
        /// The position at which the value starts.
        at: usize,
        /// The number of bytes that the value needs.
        wanted: usize,
        /// The number of bytes that remain.
        left: usize,
    },
    /// A length is below -1.
    NegativeLength {
        /// The position after the length field.
        at: usize,
        /// The invalid length.
        length: i64,
    },
    /// A string is longer than 32767 bytes.
    StringTooLong {
        /// The position after the length field.
        at: usize,
        /// The string's declared length.
        length: usize,
    },
    /// A value is null, which this version does not allow.
    Null {
        /// The position at which the value starts.
        at: usize,
    },
    /// A count declares more elements than the remaining bytes can hold.
    Count {
        /// The position after the count.
        at: usize,
        /// The declared number of elements.
        count: usize,
        /// The number of bytes that remain.
        left: usize,
    },
    /// Decoding would exceed the decoder's memory budget.
    Budget {
        /// The position after the count of the array that does not fit.
        at: usize,
        /// The number of bytes that the array would allocate.
        wanted: usize,
        /// The remaining budget, in bytes.
        left: usize,
    },
    /// A varint has more than 32 bits.
    Varint {
        /// The position at which the varint starts.
        at: usize,
    },
    /// A string is not valid UTF-8.
    Utf8 {
        /// The position of the first invalid byte.
        at: usize,
    },
    /// The value of a tagged field is shorter than the field's declared size.
    TagSize {
        /// The position at which the value ends.
        at: usize,
        /// The field's tag.
        tag: u32,
        /// The number of unread bytes in the field.
        left: usize,
    },
    /// Bytes follow the end of the message.
    Trailing {
        /// The position at which the message ends.
        at: usize,
        /// The number of trailing bytes.
        left: usize,
    },
    /// The API key is unknown.
    UnknownApi {
        /// The unknown API key.
        key: i16,
    },
    /// The codec does not support this version of the API.
    Version {
        /// The API.
        api: ApiKey,
        /// The unsupported version.
        version: i16,
    },
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Truncated { at, wanted, left } => {
                write!(f, "byte {at}: a value of {wanted} bytes where {left} are left")
            }
            Self::NegativeLength { at, length } => write!(f, "byte {at}: length {length}"),
            Self::StringTooLong { at, length } => write!(f, "byte {at}: a string of {length} bytes"),
            Self::Null { at } => write!(f, "byte {at}: null where it is not allowed"),
            Self::Count { at, count, left } => {
                write!(f, "byte {at}: {count} elements cannot fit in {left} bytes")
            }
            Self::Budget { at, wanted, left } => {
                write!(f, "byte {at}: needs {wanted} bytes of memory where {left} are allowed")
            }
            Self::Varint { at } => write!(f, "byte {at}: a varint of more than 32 bits"),
            Self::Utf8 { at } => write!(f, "byte {at}: not UTF-8"),
            Self::TagSize { at, tag, left } => {
                write!(f, "byte {at}: tagged field {tag} has {left} bytes left over")
            }
            Self::Trailing { at, left } => write!(f, "byte {at}: {left} bytes after the message"),
            Self::UnknownApi { key } => write!(f, "no API has the key {key}"),
            Self::Version { api, version } => write!(f, "{} is not served in version {version}", api.name()),
        }
    }
}

impl std::error::Error for DecodeError {}

/// The reason why a message cannot be encoded in a version. It is always the caller's mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EncodeError {
    /// A field is set, but does not exist in this version.
    NoField {
        /// The field's name, as `Struct.field`.
        field: &'static str,
        /// The version that lacks the field.
        version: i16,
    },
    /// A field is null, which this version does not allow.
    Null {
        /// The field's name, as `Struct.field`.
        field: &'static str,
    },
    /// A string is longer than 32767 bytes, or another value is too long for a 32-bit length.
    TooLong {
        /// The field's name, as `Struct.field`.
        field: &'static str,
        /// The value's length.
        length: usize,
    },
    /// The frame is too long for a 32-bit length.
    FrameTooLong {
        /// The frame's length in bytes.
        length: usize,
    },
    /// The codec does not support this version of the API.
    Version {
        /// The API.
        api: ApiKey,
        /// The unsupported version.
        version: i16,
    },
}

impl fmt::Display for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NoField { field, version } => write!(f, "version {version} has no {field}, which is set"),
            Self::Null { field } => write!(f, "{field} is null where the version does not allow it"),
            Self::TooLong { field, length } => write!(f, "{field} is too long: {length}"),
            Self::FrameTooLong { length } => write!(f, "a frame of {length} bytes is too long"),
            Self::Version { api, version } => write!(f, "{} is not served in version {version}", api.name()),
        }
    }
}

impl std::error::Error for EncodeError {}
