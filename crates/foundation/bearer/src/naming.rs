//! Derives a user's name from the claims of a verified token.

use crate::{BadToken, Bearer, Claims, TokenDefect, TokenRules};

/// The rules for user names that apply in addition to [`TokenRules::user_claim`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct NamingRules {
    /// The start of every name.
    pub prefix: String,
    /// The claim that names the user if the user claim is missing, and the further prefix of such names.
    pub fallback: Option<(String, String)>,
    /// Whether a name from the claim `email` needs the claim `email_verified`. If that is there, it must always be true.
    pub requires_verified_email: bool,
}

impl NamingRules {
    /// Works like [`Claims::identity`], and applies these rules.
    ///
    /// # Errors
    /// Also if the name is an unverified address, or is reserved for the fallback claim.
    pub fn identity(&self, claims: &Claims, rules: &TokenRules) -> Result<Bearer, BadToken> {
        let fallback = self.fallback.as_ref().filter(|_| claims.values[&rules.user_claim].is_null());
        let (claim, prefix) = fallback.map_or((&rules.user_claim, ""), |(claim, prefix)| (claim, prefix));
        let bearer = claims.identity(&TokenRules { user_claim: claim.clone(), ..rules.clone() })?;
        // Anyone can claim an address that the provider has not verified.
        if claim == "email" && !claims.is_email_verified().unwrap_or(!self.requires_verified_email) {
            return Err(TokenDefect::UnverifiedEmail.into());
        }
        let is_reserved = |(_, prefix): &(_, String)| !prefix.is_empty() && bearer.user.starts_with(prefix);
        if fallback.is_none() && self.fallback.as_ref().is_some_and(is_reserved) {
            return Err(TokenDefect::ReservedName.into());
        }
        Ok(Bearer { user: format!("{}{prefix}{}", self.prefix, bearer.user), ..bearer })
    }
}

#[test]
fn people_and_services_get_distinct_names() {
    use serde_json::json;
    let fallback = Some(("azp".to_owned(), "app/".to_owned()));
    let naming = NamingRules { prefix: "idp/".to_owned(), fallback, requires_verified_email: true };
    let rules = TokenRules {
        issuer: String::new(),
        audiences: Vec::new(),
        user_claim: "email".to_owned(),
        groups_claim: None,
        skew_ms: 0,
    };
    for (values, expected) in [
        (json!({"email": "a", "email_verified": "true", "azp": "b"}), Ok("idp/a")),
        (json!({"azp": "b", "email_verified": false}), Ok("idp/app/b")),
        (json!({"email": "a", "azp": "b"}), Err(TokenDefect::UnverifiedEmail)),
        (json!({"email": "app/b", "email_verified": true}), Err(TokenDefect::ReservedName)),
        (json!({"email": "", "azp": "b"}), Err(TokenDefect::MissingClaim("email".to_owned()))),
    ] {
        let user = naming.identity(&Claims { values, expires_ms: 0 }, &rules).map(|bearer| bearer.user);
        assert_eq!(user, expected.map(str::to_owned).map_err(BadToken::Invalid));
    }
}

#[test]
fn an_address_that_is_marked_as_unverified_never_names_a_user() {
    use serde_json::json;
    let rules = TokenRules {
        issuer: String::new(),
        audiences: Vec::new(),
        user_claim: "email".to_owned(),
        groups_claim: None,
        skew_ms: 0,
    };
    let lenient = NamingRules { requires_verified_email: false, ..NamingRules::default() };
    let accepts = |values| lenient.identity(&Claims { values, expires_ms: 0 }, &rules).is_ok();
    assert!(accepts(json!({"email": "a"})));
    assert!(!accepts(json!({"email": "a", "email_verified": false})));
}
