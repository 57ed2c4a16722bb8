//! Validates tokens. jsonwebtoken verifies the signature, issuer and audience. This module checks `exp` and `nbf` against the caller's
//! clock.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{
    Algorithm, DecodingKey, Validation, decode,
    errors::{Error, ErrorKind},
};
use serde_json::Value;

use crate::{ANY_AUDIENCE, BadToken, Bearer, Claims, KeySet, TokenDefect, TokenRules, es512, verifying};

impl KeySet {
    /// Validates a token, and returns the user that it authenticates.
    ///
    /// # Errors
    /// If the token is not valid at `now_ms`.
    pub fn check(&self, token: &str, rules: &TokenRules, now_ms: i64) -> Result<Bearer, BadToken> {
        self.access_token_claims(token, rules, now_ms)?.identity(rules)
    }

    /// Validates a token, and returns its claims.
    ///
    /// # Errors
    /// If the token is not valid at `now_ms`.
    pub fn access_token_claims(
        &self,
        token: &str,
        rules: &TokenRules,
        now_ms: i64,
    ) -> Result<Claims, BadToken> {
        self.claims(token, rules, now_ms, explain)
    }

    /// Validates an OpenID Connect ID token, and returns its claims. The token must be issued to `client_id` and carry the login's `nonce`.
    ///
    /// # Errors
    /// If the token is not valid at `now_ms`, or belongs to another login.
    pub fn id_token_claims(
        &self,
        token: &str,
        rules: &TokenRules,
        (client_id, nonce): (&str, &str),
        now_ms: i64,
    ) -> Result<Claims, BadToken> {
        let claims = self.claims(token, rules, now_ms, id_token_defect)?;
        claims.check_id_token(client_id, nonce).map(|()| claims)
    }

    /// Verifies a token's signature, issuer, audience and validity period, and returns its claims.
    fn claims(
        &self,
        token: &str,
        rules: &TokenRules,
        now_ms: i64,
        explain: fn(&Error, &TokenRules) -> TokenDefect,
    ) -> Result<Claims, BadToken> {
        let header = header(token).ok_or(TokenDefect::NotJwt)?;
        let (id, algorithm) = (header["kid"].as_str(), header["alg"].as_str().unwrap_or_default());
        if !header["crit"].is_null() {
            return Err(TokenDefect::CriticalHeader.into());
        }
        let candidates = self.candidate_keys(id, algorithm);
        for key in &candidates {
            match verify(token, algorithm, key, rules) {
                Ok(claims) => return check_validity_period(claims, rules, now_ms),
                Err(error) if *error.kind() == ErrorKind::InvalidSignature => {}
                Err(error) => return Err(explain(&error, rules).into()),
            }
        }
        match id.is_none() || candidates.is_empty() {
            true => Err(BadToken::UnknownKey),
            false => Err(TokenDefect::InvalidSignature.into()),
        }
    }
}

/// Decodes a token's header without verifying it. The header is used only to select keys.
fn header(token: &str) -> Option<Value> {
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(token.split_once('.')?.0).ok()?).ok()
}

fn verify(token: &str, algorithm: &str, key: &DecodingKey, rules: &TokenRules) -> Result<Value, Error> {
    let mut validation = Validation {
        validate_exp: false,
        validate_nbf: false,
        validate_aud: !rules.audiences.iter().any(|audience| audience == ANY_AUDIENCE),
        ..Validation::default()
    };
    if validation.validate_aud && !rules.audiences.is_empty() {
        validation.set_audience(&rules.audiences);
        validation.required_spec_claims.insert("aud".to_owned());
    }
    validation.set_issuer(&[&rules.issuer]);
    validation.required_spec_claims.insert("iss".to_owned());
    if algorithm == "ES512" {
        return es512::decode(token, key, &validation);
    }
    validation.algorithms = vec![algorithm.parse::<Algorithm>()?];
    verifying::install_crypto_provider();
    Ok(decode::<Value>(token, key, &validation)?.claims)
}

fn check_validity_period(claims: Value, rules: &TokenRules, now_ms: i64) -> Result<Claims, BadToken> {
    let time_ms = |name: &'static str| match claims[name].as_f64() {
        Some(seconds) => Ok((seconds * 1000.0) as i64),
        None => Err(TokenDefect::InvalidTimestamp(name)),
    };
    let expires_ms = time_ms("exp")?;
    if expires_ms.saturating_add(rules.skew_ms) <= now_ms {
        return Err(TokenDefect::Expired.into());
    }
    if !claims["nbf"].is_null() && time_ms("nbf")?.saturating_sub(rules.skew_ms) > now_ms {
        return Err(TokenDefect::NotValidYet.into());
    }
    Ok(Claims { values: claims, expires_ms })
}

fn explain(error: &Error, rules: &TokenRules) -> TokenDefect {
    match error.kind() {
        ErrorKind::InvalidAudience if rules.audiences.is_empty() => TokenDefect::UnexpectedAudience,
        ErrorKind::InvalidAudience => TokenDefect::WrongAudience,
        ErrorKind::InvalidIssuer => TokenDefect::WrongIssuer,
        _ => TokenDefect::LibraryMessage(error.to_string()),
    }
}

fn id_token_defect(error: &Error, _: &TokenRules) -> TokenDefect {
    match error.kind() {
        ErrorKind::InvalidAudience => TokenDefect::WrongIdTokenAudience,
        ErrorKind::InvalidIssuer => TokenDefect::WrongIdTokenIssuer,
        _ => TokenDefect::LibraryMessage(error.to_string()),
    }
}
