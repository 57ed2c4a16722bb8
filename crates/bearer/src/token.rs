//! Checks a token. jsonwebtoken verifies its signature, issuer and audience. Its times are checked here, by the caller's clock.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{
    Algorithm, DecodingKey, Validation, decode,
    errors::{Error, ErrorKind},
};
use serde_json::Value;

use crate::{ANY_AUDIENCE, BadToken, Bearer, Keys, Rules, es512, verifying};

impl Keys {
    /// The user that a token authenticates.
    ///
    /// # Errors
    /// If the token is not valid at this time.
    pub fn check(&self, token: &str, rules: &Rules, now_ms: i64) -> Result<Bearer, BadToken> {
        let header = header(token).ok_or_else(|| unfit("the token is not a JWT"))?;
        let (id, algorithm) = (header["kid"].as_str(), header["alg"].as_str().unwrap_or_default());
        if !header["crit"].is_null() {
            return Err(unfit("the token has critical header parameters, which are not supported"));
        }
        let candidates = self.candidates(id, algorithm);
        for key in &candidates {
            match verify(token, algorithm, key, rules) {
                Ok(claims) => return bearer(&claims, rules, now_ms),
                Err(error) if *error.kind() == ErrorKind::InvalidSignature => {}
                Err(error) => return Err(explain(&error, rules)),
            }
        }
        match id.is_none() || candidates.is_empty() {
            true => Err(BadToken::UnknownKey),
            false => Err(unfit("the token's signature is invalid")),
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

fn bearer(claims: &Value, rules: &Rules, now_ms: i64) -> Result<Bearer, BadToken> {
    let time_ms = |name: &str| match claims[name].as_f64() {
        Some(seconds) => Ok((seconds * 1000.0) as i64),
        None => Err(BadToken::Unfit(format!("the token's {name} is not a timestamp"))),
    };
    let expires_ms = time_ms("exp")?;
    if expires_ms.saturating_add(rules.skew_ms) <= now_ms {
        return Err(unfit("the token has expired"));
    }
    if !claims["nbf"].is_null() && time_ms("nbf")?.saturating_sub(rules.skew_ms) > now_ms {
        return Err(unfit("the token is not valid yet"));
    }
    let user = claims[&rules.user_claim].as_str().filter(|user| !user.trim().is_empty());
    let user = user.ok_or_else(|| BadToken::Unfit(format!("the token has no {}", rules.user_claim)))?;
    Ok(Bearer { user: user.to_owned(), expires_ms })
}

fn explain(error: &Error, rules: &Rules) -> BadToken {
    match error.kind() {
        ErrorKind::InvalidAudience if rules.audiences.is_empty() => unfit(
            "the token has an audience, but none is expected; set sasl.oauthbearer.expected.audience to it, or to * for any",
        ),
        ErrorKind::InvalidAudience => {
            unfit("the token's audience is not in sasl.oauthbearer.expected.audience")
        }
        ErrorKind::InvalidIssuer => unfit("the token's issuer is not sasl.oauthbearer.expected.issuer"),
        _ => BadToken::Unfit(error.to_string()),
    }
}

fn unfit(why: &str) -> BadToken {
    BadToken::Unfit(why.to_owned())
}
