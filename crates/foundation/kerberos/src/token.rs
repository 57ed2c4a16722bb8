//! Checks a peer's tokens before they reach the library.

use crate::KerberosError;

/// The size limit of a token with a ticket. Active Directory's tickets grow with the user's groups.
const INITIAL_TOKEN_BYTES_MAX: usize = 64 << 10;
/// The size limit of all later tokens.
const LATER_TOKEN_BYTES_MAX: usize = 4 << 10;
/// The DER encoding of the OID of Kerberos 5, and the token id of an AP-REQ (RFC 4121, section 4.1).
const AP_REQ_PREFIX: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01\x00";

/// The offer, and the choice, of no security layer: a bit mask, and a buffer size of zero.
pub(crate) const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];

/// Whether `token` is framed as a client's first Kerberos token, and is within the size limit. No Kafka request starts like one. The check
/// keeps clients away from the library's other mechanisms, such as SPNEGO.
pub fn is_initial_token(token: &[u8]) -> bool {
    let [0x60, length, rest @ ..] = token else { return false };
    let length_bytes = usize::from(length.saturating_sub(0x80));
    token.len() <= INITIAL_TOKEN_BYTES_MAX
        && rest.get(length_bytes..).is_some_and(|body| body.starts_with(AP_REQ_PREFIX))
}

/// Checks the size of any token but the first.
pub(crate) fn check_size(token: &[u8]) -> Result<&[u8], KerberosError> {
    (1..=LATER_TOKEN_BYTES_MAX).contains(&token.len()).then_some(token).ok_or(KerberosError::MalformedToken)
}
