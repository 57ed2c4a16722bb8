//! ES512 (ECDSA on P-521), which Kafka accepts and jsonwebtoken lacks. RustCrypto verifies the signature.

use std::collections::HashSet;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{
    DecodingKey, Validation,
    dangerous::insecure_decode_claims,
    errors::{Error, ErrorKind},
};
use p521::ecdsa::{Signature, VerifyingKey, signature::Verifier as _};
use serde_json::Value;

/// Verifies the signature, issuer and audience of an ES512 token, and returns its claims.
pub(crate) fn decode(token: &str, key: &DecodingKey, validation: &Validation) -> Result<Value, Error> {
    verify_signature(token, key.try_get_as_bytes()?).ok_or(ErrorKind::InvalidSignature)?;
    let claims: Value = insecure_decode_claims(token)?;
    if validation.iss.as_ref().is_some_and(|issuers| !contains_any(&claims["iss"], issuers)) {
        return Err(ErrorKind::InvalidIssuer.into());
    }
    let is_expected = match &validation.aud {
        Some(audiences) => contains_any(&claims["aud"], audiences),
        None => claims["aud"].is_null(),
    };
    if validation.validate_aud && !is_expected {
        return Err(ErrorKind::InvalidAudience.into());
    }
    Ok(claims)
}

fn verify_signature(token: &str, point: &[u8]) -> Option<()> {
    let (message, signature) = token.rsplit_once('.')?;
    let signature = Signature::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
    VerifyingKey::from_sec1_bytes(point).ok()?.verify(message.as_bytes(), &signature).ok()
}

fn contains_any(claim: &Value, expected: &HashSet<String>) -> bool {
    let names = claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice);
    names.iter().filter_map(Value::as_str).any(|name| expected.contains(name))
}
