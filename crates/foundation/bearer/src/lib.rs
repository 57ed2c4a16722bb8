//! OAUTHBEARER (RFC 7628): a client proves its identity with a signed token (a JWT, RFC 7519), which is verified with the issuer's
//! published keys.

mod claims;
mod error;
mod es512;
mod jwks;
mod naming;
#[cfg(test)]
mod tests;
mod token;
mod verifying;

pub use claims::Claims;
pub use error::{BadMessage, BadToken, TokenDefect};
pub use jwks::{BadKeySet, KeySet};
pub use naming::NamingRules;

/// A wildcard in [`TokenRules::audiences`] that disables the audience check.
pub const ANY_AUDIENCE: &str = "*";

/// The validation rules for tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRules {
    /// The required issuer (`iss`). One key set can sign the tokens of many issuers.
    pub issuer: String,
    /// The accepted audiences (`aud`); a token must name one of them. If the list is empty, a token must have no audience (RFC 7519,
    /// 4.1.3).
    pub audiences: Vec<String>,
    /// The claim that contains the user's name.
    pub user_claim: String,
    /// The claim that lists the user's groups: a name, or a path with dots. None if groups are not read.
    pub groups_claim: Option<String>,
    /// The tolerated skew between the issuer's clock and the broker's, in milliseconds.
    pub skew_ms: i64,
}

/// The identity of a client, taken from a verified token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bearer {
    /// The user's name.
    pub user: String,
    /// The names of the user's groups.
    pub groups: Vec<String>,
    /// The token's expiry time, in milliseconds since the Unix epoch.
    pub expires_ms: i64,
}

/// Extracts the token from a client's first OAUTHBEARER message.
///
/// # Errors
/// If the message is malformed.
pub fn extract_token(message: &[u8]) -> Result<&str, BadMessage> {
    let text = std::str::from_utf8(message).map_err(|_| BadMessage::NotUtf8)?;
    let mut parts = text.split('\x01');
    if !parts.next().is_some_and(|head| head.starts_with("n,")) {
        return Err(BadMessage::BadHeader);
    }
    let token = parts.find_map(|part| part.strip_prefix("auth="));
    let token = token.ok_or(BadMessage::MissingToken)?;
    match token.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(token.trim()),
        _ => Err(BadMessage::NotBearer),
    }
}
