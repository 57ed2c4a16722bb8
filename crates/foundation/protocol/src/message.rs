//! The traits that all messages implement, for code that is generic over messages.

use crate::{ApiKey, DecodeError, Decoder, EncodeError, Encoder};

/// A value that can be decoded from a frame. Decoding borrows from the frame, allocates only within the decoder's budget, and never panics.
pub trait Decode<'a>: Sized {
    /// Reads one value. A top-level message, unlike a nested struct, refuses versions that its API does not support.
    ///
    /// # Errors
    /// If the bytes are invalid. The error has the cause and the position.
    fn decode(d: &mut Decoder<'a>, version: i16) -> Result<Self, DecodeError>;

    /// Returns the minimum encoded size of a value in this version, in bytes.
    fn size_min(version: i16) -> usize;

    /// Reads a value that takes up all remaining bytes.
    ///
    /// # Errors
    /// The errors of `decode`, or bytes are left over.
    fn decode_all(mut d: Decoder<'a>, version: i16) -> Result<Self, DecodeError> {
        let value = Self::decode(&mut d, version)?;
        d.finish()?;
        Ok(value)
    }
}

/// A value that can be encoded into a frame.
pub trait Encode {
    /// Appends the value.
    ///
    /// # Errors
    /// The version cannot encode the value. The bytes that were already written stay in the encoder.
    fn encode(&self, e: &mut Encoder, version: i16) -> Result<(), EncodeError>;
}

/// A request or a response.
pub trait Message: Encode {
    /// The API that the message belongs to.
    const API: ApiKey;

    /// How long the client should wait (KIP-219); 0 in a message without such a field.
    fn throttle_time_ms(&self) -> i32 {
        0
    }

    /// Sets how long the client should wait. It has no effect on a message without such a field.
    fn set_throttle_time_ms(&mut self, _ms: i32) {}
}

/// A request message, with the type of its response.
///
/// ```
/// use klamm_protocol::{Decode, DecodeError, Decoder, Request, decode_response_header};
///
/// fn decode_response<'r, R: Request>(frame: &'r [u8], version: i16) -> Result<(i32, R::Response<'r>), DecodeError> {
///     let mut d = Decoder::trusting(frame);
///     let header = decode_response_header(&mut d, R::API, version)?;
///     Ok((header.correlation_id, R::Response::decode_all(d, version)?))
/// }
/// ```
pub trait Request: Message {
    /// The response, borrowing from a frame.
    type Response<'r>: Message + Decode<'r>;
}
