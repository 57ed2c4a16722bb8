//! Reads the user and the groups from the claims of a verified token, and makes the further checks of an ID token.

use serde_json::Value;

use crate::{
    BadToken, Bearer, TokenDefect, TokenRules,
    error::{GROUP_BYTES_MAX, GROUPS_MAX},
};

/// The claims of a verified token.
#[derive(Debug, Clone)]
pub struct Claims {
    pub(crate) values: Value,
    pub(crate) expires_ms: i64,
}

impl Claims {
    /// Returns the user that the claims identify, with the user's groups.
    ///
    /// # Errors
    /// If the user claim is missing, or the groups claim is malformed or incomplete.
    pub fn identity(&self, rules: &TokenRules) -> Result<Bearer, BadToken> {
        let user = self.values[&rules.user_claim].as_str().filter(|user| !user.trim().is_empty());
        let user = user.ok_or_else(|| TokenDefect::MissingClaim(rules.user_claim.clone()))?;
        let groups = rules.groups_claim.as_deref().map(|claim| self.groups(claim)).transpose()?;
        Ok(Bearer { user: user.to_owned(), groups: groups.unwrap_or_default(), expires_ms: self.expires_ms })
    }

    /// Checks that this ID token was issued to `client_id` for the login with `nonce` (OpenID Connect Core, 3.1.3.7).
    pub(crate) fn check_id_token(&self, client_id: &str, nonce: &str) -> Result<(), BadToken> {
        let defect = match &self.values {
            claims if claims["nonce"] != nonce => TokenDefect::WrongNonce,
            claims if !claims["azp"].is_null() && claims["azp"] != client_id => TokenDefect::WrongClient,
            claims if !claims["sub"].is_string() => TokenDefect::MissingClaim("sub".to_owned()),
            _ => return Ok(()),
        };
        Err(defect.into())
    }

    /// Returns None if the claims do not say. Some providers send the value as text.
    pub(crate) fn is_email_verified(&self) -> Option<bool> {
        let value = Some(&self.values["email_verified"]).filter(|value| !value.is_null())?;
        Some(
            *value == true
                || *value == 1
                || value.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true")),
        )
    }

    /// Whether the user claim, the verification of an address in it, or the configured groups claim is missing.
    pub fn lacks_user_or_groups(&self, rules: &TokenRules) -> bool {
        self.values[&rules.user_claim].is_null()
            || rules.user_claim == "email" && self.is_email_verified().is_none()
            || rules.groups_claim.as_deref().is_some_and(|claim| self.find(claim).is_null())
    }

    /// Adds the claims of a userinfo response that the token lacks.
    ///
    /// # Errors
    /// If the response is about another user.
    pub fn add_userinfo(&mut self, userinfo: Value) -> Result<(), BadToken> {
        match (&mut self.values, userinfo) {
            (Value::Object(claims), Value::Object(userinfo)) if claims.get("sub") == userinfo.get("sub") => {
                claims.retain(|_, value| !value.is_null());
                let emails =
                    [&*claims, &userinfo].map(|source| Some(source.get("email")?.as_str()?.to_lowercase()));
                if matches!(emails, [Some(one), Some(other)] if one != other) {
                    // The userinfo confirms only its own address.
                    claims.entry("email_verified").or_insert(false.into());
                }
                if !claims.contains_key("email") && userinfo.contains_key("email_verified") {
                    // The token's flag is not about the userinfo's address.
                    claims.remove("email_verified");
                }
                for (name, value) in userinfo {
                    claims.entry(name).or_insert(value);
                }
                Ok(())
            }
            _ => Err(TokenDefect::WrongUserinfo.into()),
        }
    }

    /// Looks up a claim by its literal name first, which may contain dots (`https://example.com/groups`), and then as a dotted path.
    fn find(&self, claim: &str) -> &Value {
        self.values
            .get(claim)
            .unwrap_or_else(|| claim.split('.').fold(&self.values, |value, name| &value[name]))
    }

    /// Returns the group names in `claim`. An incomplete or malformed list is an error, because an omitted group could be one that an ACL
    /// denies.
    fn groups(&self, claim: &str) -> Result<Vec<String>, TokenDefect> {
        let is_external = !self.values["_claim_names"][claim].is_null() || self.values["hasgroups"] == true;
        let listed = match self.find(claim) {
            Value::Null if is_external => return Err(TokenDefect::GroupsNotInline(claim.to_owned())),
            Value::Null => &[],
            Value::Array(groups) => groups.as_slice(),
            single => std::slice::from_ref(single),
        };
        if listed.len() > GROUPS_MAX {
            return Err(TokenDefect::TooManyGroups(claim.to_owned()));
        }
        let is_valid = |name: &&str| (1..=GROUP_BYTES_MAX).contains(&name.len()) && !name.contains('\0');
        let names = listed.iter().map(|group| group.as_str().filter(is_valid).map(str::to_owned));
        names.collect::<Option<_>>().ok_or_else(|| TokenDefect::InvalidGroups(claim.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn groups(claim: &str, values: Value) -> Option<Vec<String>> {
        Claims { values, expires_ms: 0 }.groups(claim).ok()
    }

    #[test]
    fn groups_come_from_names_and_paths() {
        let values = json!({"a": ["x", "/p/x"], "b": {"c": ["y"]}, "https://d.example/e": "z"});
        assert_eq!(groups("a", values.clone()).unwrap(), ["x", "/p/x"]);
        assert_eq!(groups("b.c", values.clone()).unwrap(), ["y"]);
        assert_eq!(groups("https://d.example/e", values.clone()).unwrap(), ["z"]);
        assert_eq!(groups("missing", values), Some(Vec::new()));
    }

    #[test]
    fn malformed_or_incomplete_groups_are_refused() {
        for values in [
            json!({"groups": ["a", 1]}),
            json!({"groups": {"a": true}}),
            json!({"groups": ["a\0Group:admins"]}),
            json!({"groups": vec!["a"; GROUPS_MAX + 1]}),
            json!({"_claim_names": {"groups": "src1"}}),
            json!({"hasgroups": true}),
        ] {
            assert_eq!(groups("groups", values.clone()), None, "{values}");
        }
    }

    #[test]
    fn an_address_is_verified_only_by_its_own_source() {
        for (token, userinfo) in [
            (json!({"email_verified": true}), json!({"email": "a", "email_verified": false})),
            (json!({"email": "a"}), json!({"email": "b", "email_verified": true})),
        ] {
            let mut claims = Claims { values: token, expires_ms: 0 };
            claims.add_userinfo(userinfo).unwrap();
            assert_eq!(claims.is_email_verified(), Some(false));
        }
    }

    #[test]
    fn userinfo_only_adds_claims_of_the_same_user() {
        let mut claims = Claims { values: json!({"sub": "1", "name": "a"}), expires_ms: 0 };
        assert!(claims.add_userinfo(json!({"sub": "2", "groups": ["g"]})).is_err());
        claims.add_userinfo(json!({"sub": "1", "name": "b", "groups": ["g"]})).unwrap();
        assert_eq!(claims.values, json!({"sub": "1", "name": "a", "groups": ["g"]}));
    }
}
