//! Checks that a client's message has exactly the fields of its type, because `pgwire` panics on a truncated message. No I/O.

use bytes::Buf as _;

/// The request codes that replace the protocol version in CancelRequest, SSLRequest and GSSENCRequest.
const CANCEL_REQUEST_CODE: u32 = 80_877_102;
const SSL_REQUEST_CODE: u32 = 80_877_103;
const GSS_REQUEST_CODE: u32 = 80_877_104;

/// The reason why a client's message is rejected before it is decoded.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("a message has {length} bytes; expected 4 to {bytes_max}")]
    Length { length: u32, bytes_max: usize },
    #[error("a message is malformed, or of an unsupported type")]
    Malformed,
}

/// Returns true if `bytes` starts with a complete, well-formed message. `has_kind` is false for the first messages of a connection, which
/// have no type byte.
pub(crate) fn has_complete_message(
    mut bytes: &[u8],
    has_kind: bool,
    bytes_max: usize,
) -> Result<bool, FrameError> {
    let (Ok(kind), Ok(length)) = (has_kind.then(|| bytes.try_get_u8()).transpose(), bytes.try_get_u32())
    else {
        return Ok(false);
    };
    if !(4..=bytes_max).contains(&(length as usize)) {
        return Err(FrameError::Length { length, bytes_max });
    }
    let Some(body) = bytes.get(..length as usize - 4) else { return Ok(false) };
    match UncheckedBytes(body).skip_message(kind) {
        Some(UncheckedBytes([])) => Ok(true),
        _ => Err(FrameError::Malformed),
    }
}

/// The bytes of a message body that have not been checked yet.
struct UncheckedBytes<'a>(&'a [u8]);

impl UncheckedBytes<'_> {
    fn skip_message(self, kind: Option<u8>) -> Option<Self> {
        match kind {
            None => self.skip_startup(),
            Some(b'Q' | b'p' | b'f') => self.skip_cstring(),
            Some(b'P') => self.skip_cstring()?.skip_cstring()?.skip_list(|rest| rest.skip(4)),
            Some(b'B') => self
                .skip_cstring()?
                .skip_cstring()?
                .skip_list(|rest| rest.skip(2))?
                .skip_list(Self::skip_value)?
                .skip_list(|rest| rest.skip(2)),
            Some(b'C' | b'D') => self.skip(1)?.skip_cstring(),
            Some(b'E') => self.skip_cstring()?.skip(4),
            Some(b'H' | b'S' | b'X' | b'c') => Some(self),
            Some(b'd') => Some(Self(&[])),
            Some(_) => None,
        }
    }

    fn skip_startup(mut self) -> Option<Self> {
        match self.0.try_get_u32().ok()? {
            SSL_REQUEST_CODE | GSS_REQUEST_CODE => Some(self),
            CANCEL_REQUEST_CODE => self.skip(8),
            _ => {
                while *self.0.first()? != 0 {
                    self = self.skip_cstring()?.skip_cstring()?;
                }
                self.skip(1)
            }
        }
    }

    fn skip(self, bytes: usize) -> Option<Self> {
        self.0.get(bytes..).map(Self)
    }

    fn skip_cstring(self) -> Option<Self> {
        let end = self.0.iter().position(|byte| *byte == 0)?;
        self.skip(end + 1)
    }

    fn skip_value(mut self) -> Option<Self> {
        let length = self.0.try_get_i32().ok()?;
        self.skip(length.max(0) as usize)
    }

    fn skip_list(mut self, item: fn(Self) -> Option<Self>) -> Option<Self> {
        (0..self.0.try_get_i16().ok().filter(|count| *count >= 0)?).try_fold(self, |rest, _| item(rest))
    }
}

#[cfg(test)]
#[test]
fn accepted_messages_decode_without_panic() {
    use pgwire::messages::{DecodeContext, PgWireFrontendMessage, ProtocolVersion};
    let valid_messages: [&[u8]; 4] = [
        b"\0\0\0\x10\0\x03\0\0user\0a\0\0",
        b"P\0\0\0\x0d\0q\0\0\x01\0\0\0\x17",
        b"B\0\0\0\x11\0\0\0\0\0\x01\0\0\0\x017\0\0",
        b"E\0\0\0\x09\0\0\0\0\0",
    ];
    for message in valid_messages {
        let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        (context.awaiting_frontend_ssl, context.awaiting_frontend_startup) = (false, message[0] == 0);
        assert_eq!(has_complete_message(message, message[0] != 0, 100), Ok(true));
        for (at, byte) in (0..message.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut changed = bytes::BytesMut::from(message);
            changed[at] = byte;
            if has_complete_message(&changed, message[0] != 0, 100) == Ok(true) {
                assert!(!matches!(PgWireFrontendMessage::decode(&mut changed, &context), Ok(None)));
            }
        }
    }
}
