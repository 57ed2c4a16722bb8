//! Checks that a client's message has exactly the fields of its kind. `pgwire` panics on one that ends early. Pure.

use bytes::Buf as _;

/// The codes in place of a version in CancelRequest, SSLRequest and GSSENCRequest.
const CANCEL: u32 = 80_877_102;
const SSL: u32 = 80_877_103;
const GSS: u32 = 80_877_104;

/// Why a client's message is rejected before it is decoded.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("a message has {length} bytes; expected 4 to {bytes_max}")]
    Length { length: u32, bytes_max: usize },
    #[error("a message is malformed, or of a kind that is not served")]
    Malformed,
}

/// Whether `bytes` begin with a whole message. The first messages of a connection have no byte for their kind.
pub(crate) fn is_whole(mut bytes: &[u8], has_kind: bool, bytes_max: usize) -> Result<bool, FrameError> {
    let (Ok(kind), Ok(length)) = (has_kind.then(|| bytes.try_get_u8()).transpose(), bytes.try_get_u32())
    else {
        return Ok(false);
    };
    if !(4..=bytes_max).contains(&(length as usize)) {
        return Err(FrameError::Length { length, bytes_max });
    }
    let Some(body) = bytes.get(..length as usize - 4) else { return Ok(false) };
    match Rest(body).message(kind) {
        Some(Rest([])) => Ok(true),
        _ => Err(FrameError::Malformed),
    }
}

/// What is left of a message.
struct Rest<'a>(&'a [u8]);

impl Rest<'_> {
    fn message(self, kind: Option<u8>) -> Option<Self> {
        match kind {
            None => self.startup(),
            Some(b'Q' | b'p' | b'f') => self.text(),
            Some(b'P') => self.text()?.text()?.list(|rest| rest.skip(4)),
            Some(b'B') => {
                self.text()?.text()?.list(|rest| rest.skip(2))?.list(Self::value)?.list(|rest| rest.skip(2))
            }
            Some(b'C' | b'D') => self.skip(1)?.text(),
            Some(b'E') => self.text()?.skip(4),
            Some(b'H' | b'S' | b'X' | b'c') => Some(self),
            Some(b'd') => Some(Self(&[])),
            Some(_) => None,
        }
    }

    fn startup(mut self) -> Option<Self> {
        match self.0.try_get_u32().ok()? {
            SSL | GSS => Some(self),
            CANCEL => self.skip(8),
            _ => {
                while *self.0.first()? != 0 {
                    self = self.text()?.text()?;
                }
                self.skip(1)
            }
        }
    }

    fn skip(self, bytes: usize) -> Option<Self> {
        self.0.get(bytes..).map(Self)
    }

    fn text(self) -> Option<Self> {
        let end = self.0.iter().position(|byte| *byte == 0)?;
        self.skip(end + 1)
    }

    fn value(mut self) -> Option<Self> {
        let length = self.0.try_get_i32().ok()?;
        self.skip(length.max(0) as usize)
    }

    fn list(mut self, item: fn(Self) -> Option<Self>) -> Option<Self> {
        (0..self.0.try_get_i16().ok().filter(|count| *count >= 0)?).try_fold(self, |rest, _| item(rest))
    }
}

#[cfg(test)]
#[test]
fn what_passes_is_decoded_without_a_panic() {
    use pgwire::messages::{DecodeContext, PgWireFrontendMessage, ProtocolVersion};
    let good: [&[u8]; 4] = [
        b"\0\0\0\x10\0\x03\0\0user\0a\0\0",
        b"P\0\0\0\x0d\0q\0\0\x01\0\0\0\x17",
        b"B\0\0\0\x11\0\0\0\0\0\x01\0\0\0\x017\0\0",
        b"E\0\0\0\x09\0\0\0\0\0",
    ];
    for message in good {
        let mut expects = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        (expects.awaiting_frontend_ssl, expects.awaiting_frontend_startup) = (false, message[0] == 0);
        assert_eq!(is_whole(message, message[0] != 0, 100), Ok(true));
        for (at, byte) in (0..message.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut changed = bytes::BytesMut::from(message);
            changed[at] = byte;
            if is_whole(&changed, message[0] != 0, 100) == Ok(true) {
                assert!(!matches!(PgWireFrontendMessage::decode(&mut changed, &expects), Ok(None)));
            }
        }
    }
}
