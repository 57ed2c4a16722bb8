//! OAUTHBEARER (RFC 7628): a signed token (a JWT, RFC 7519) says who the client is. Whoever issues tokens publishes the keys for it.

mod claims;
mod error;
mod es512;
mod jwks;
#[cfg(test)]
mod tests;
mod token;
mod verifying;

pub use claims::Claims;
pub use error::{BadMessage, BadToken, TokenDefect};
pub use jwks::{BadKeySet, Keys};

/// Among [`Rules::audiences`], turns the check of the audience off.
pub const ANY_AUDIENCE: &str = "*";

/// What is asked of tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    /// Who must have issued them (`iss`); None for anyone whose keys are known.
    pub issuer: Option<String>,
    /// For whom they must be (`aud`): one of these. If there are none, tokens must have no audience (RFC 7519, 4.1.3).
    pub audiences: Vec<String>,
    /// The claim that has the user's name.
    pub user_claim: String,
    /// The claim that lists the user's groups: a name, or a path with dots. None if groups are not read.
    pub groups_claim: Option<String>,
    /// By how much the issuer's clock may differ, in milliseconds.
    pub skew_ms: i64,
}

/// Who a token says the client is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bearer {
    /// The user's name.
    pub user: String,
    /// The names of the user's groups.
    pub groups: Vec<String>,
    /// Until when, by the wall clock, in milliseconds.
    pub expires_ms: i64,
}

/// Reads a client's first message, and gives its token.
///
/// # Errors
/// If the message is malformed.
pub fn read(message: &[u8]) -> Result<&str, BadMessage> {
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
