//! The parts of messages: `n=user,r=nonce`.

use base64::{Engine as _, prelude::BASE64_STANDARD};

use super::Refused;

/// The value of the next part, which must have this letter.
pub(super) fn take<'a>(rest: &mut &'a str, letter: char) -> Result<&'a str, Refused> {
    let (part, after) = rest.split_once(',').unwrap_or((rest, ""));
    *rest = after;
    let value = part.strip_prefix(letter).and_then(|value| value.strip_prefix('='));
    value.ok_or(Refused("a SCRAM message lacks a part"))
}

pub(super) fn text(message: &[u8]) -> Result<&str, Refused> {
    std::str::from_utf8(message).map_err(|_| Refused("a SCRAM message is not UTF-8"))
}

pub(super) fn encode(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

pub(super) fn decode(text: &str) -> Result<Vec<u8>, Refused> {
    BASE64_STANDARD.decode(text).map_err(|_| Refused("a SCRAM message has bad base64"))
}

/// Each byte of one with that of the other.
pub(super) fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(a, b)| a ^ b).collect()
}
