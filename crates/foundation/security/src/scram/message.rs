//! Parses and encodes the attributes of SCRAM messages, such as `n=user,r=nonce`.

use base64::{Engine as _, prelude::BASE64_STANDARD};

use super::ScramError;

/// Consumes the next attribute, which must be named `letter`, and returns its value.
pub(super) fn take_attribute<'a>(rest: &mut &'a str, letter: char) -> Result<&'a str, ScramError> {
    let (part, after) = rest.split_once(',').unwrap_or((rest, ""));
    *rest = after;
    let value = part.strip_prefix(letter).and_then(|value| value.strip_prefix('='));
    value.ok_or(ScramError("a SCRAM message lacks a part"))
}

pub(super) fn text(message: &[u8]) -> Result<&str, ScramError> {
    std::str::from_utf8(message).map_err(|_| ScramError("a SCRAM message is not UTF-8"))
}

pub(super) fn encode_base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

pub(super) fn decode_base64(text: &str) -> Result<Vec<u8>, ScramError> {
    BASE64_STANDARD.decode(text).map_err(|_| ScramError("a SCRAM message has bad base64"))
}

/// Returns the bytewise XOR of two slices.
pub(super) fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(a, b)| a ^ b).collect()
}
