//! Checks a token. jsonwebtoken verifies its signature, issuer and audience. Its times are checked here, by the caller's clock.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{
    Algorithm, DecodingKey, Validation, decode,
    errors::{Error, ErrorKind},
};
use serde_json::Value;

use crate::{ANY_AUDIENCE, BadToken, Bearer, Claims, Keys, Rules, TokenDefect, es512, verifying};

impl Keys {
    /// The user that a token authenticates.
    ///
    /// # Errors
    /// If the token is not valid at this time.
    pub fn check(&self, token: &str, rules: &Rules, now_ms: i64) -> Result<Bearer, BadToken> {
        self.claims(token, rules, now_ms, explain)?.bearer(rules)
    }

    /// The claims of the ID token of one login, which has this nonce, at the client with this id.
    ///
    /// # Errors
    /// If the token is not valid at this time, or for this login.
    pub fn id_token_claims(
        &self,
        token: &str,
        rules: &Rules,
        (client_id, nonce): (&str, &str),
        now_ms: i64,
    ) -> Result<Claims, BadToken> {
        let claims = self.claims(token, rules, now_ms, explain_for_id_token)?;
        claims.check_id_token(client_id, nonce).map(|()| claims)
    }

    /// The claims of a token whose signature, issuer, audience and times are valid.
    fn claims(
        &self,
        token: &str,
        rules: &Rules,
        now_ms: i64,
        explain: fn(&Error, &Rules) -> TokenDefect,
    ) -> Result<Claims, BadToken> {
        let header = header(token).ok_or(TokenDefect::NotJwt)?;
        let (id, algorithm) = (header["kid"].as_str(), header["alg"].as_str().unwrap_or_default());
        if !header["crit"].is_null() {
            return Err(TokenDefect::CriticalHeader.into());
        }
        let candidates = self.candidates(id, algorithm);
        for key in &candidates {
            match verify(token, algorithm, key, rules) {
                Ok(claims) => return check_times(claims, rules, now_ms),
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

/// The unverified header, which only selects keys.
fn header(token: &str) -> Option<Value> {
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(token.split_once('.')?.0).ok()?).ok()
}

fn verify(token: &str, algorithm: &str, key: &DecodingKey, rules: &Rules) -> Result<Value, Error> {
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
    if let Some(issuer) = &rules.issuer {
        validation.set_issuer(&[issuer]);
        validation.required_spec_claims.insert("iss".to_owned());
    }
    if algorithm == "ES512" {
        return es512::decode(token, key, &validation);
    }
    validation.algorithms = vec![algorithm.parse::<Algorithm>()?];
    verifying::install();
    Ok(decode::<Value>(token, key, &validation)?.claims)
}

fn check_times(claims: Value, rules: &Rules, now_ms: i64) -> Result<Claims, BadToken> {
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

fn explain(error: &Error, rules: &Rules) -> TokenDefect {
    match error.kind() {
        ErrorKind::InvalidAudience if rules.audiences.is_empty() => TokenDefect::UnexpectedAudience,
        ErrorKind::InvalidAudience => TokenDefect::WrongAudience,
        ErrorKind::InvalidIssuer => TokenDefect::WrongIssuer,
        _ => TokenDefect::LibraryMessage(error.to_string()),
    }
}

fn explain_for_id_token(error: &Error, _: &Rules) -> TokenDefect {
    match error.kind() {
        ErrorKind::InvalidAudience => TokenDefect::WrongIdTokenAudience,
        ErrorKind::InvalidIssuer => TokenDefect::WrongIdTokenIssuer,
        _ => TokenDefect::LibraryMessage(error.to_string()),
    }
}
