//! Lists of users in the configuration: `NAME:PASSWORD,…`, or `none`. A backslash makes the next character literal.

use super::{Config, ConfigError, secrets::HIDDEN};

/// Pairs of user name and password.
pub(crate) type Users = Vec<(String, String)>;

/// The value for a list without users. An empty value means that the list is not set.
const NO_USERS: &str = "none";

/// Parses a list of users. Returns `None` if it is malformed.
fn read(text: &str) -> Option<Users> {
    let mut users = Users::new();
    if text == NO_USERS {
        return Some(users);
    }
    let (mut name, mut word, mut chars) = (None, String::new(), text.chars());
    loop {
        match chars.next() {
            Some('\\') => word.push(chars.next()?),
            Some(':') if name.is_none() => name = Some(std::mem::take(&mut word)),
            Some(blank) if blank.is_whitespace() && name.is_none() && word.is_empty() => {}
            end @ (Some(',') | None) => {
                match (name.take(), std::mem::take(&mut word)) {
                    (None, word) if word.is_empty() => {}
                    (Some(name), word) if !name.is_empty() && !word.is_empty() => users.push((name, word)),
                    _ => return None,
                }
                if end.is_none() {
                    return Some(users);
                }
            }
            Some(other) => word.push(other),
        }
    }
}

/// Formats a list that [`read`] can parse. Names and passwords must not be empty.
pub(super) fn write(users: &[(String, String)]) -> String {
    let escaped = |text: &str| {
        let escape = |c: char| (matches!(c, '\\' | ',' | ':') || c.is_whitespace()).then_some('\\');
        text.chars().flat_map(|c| escape(c).into_iter().chain([c])).collect::<String>()
    };
    let entries: Vec<_> =
        users.iter().map(|(name, password)| format!("{}:{}", escaped(name), escaped(password))).collect();
    match entries.join(",") {
        list if list.is_empty() => NO_USERS.to_owned(),
        // Values are trimmed, so protect trailing white space with a comma.
        list if list.ends_with(char::is_whitespace) => list + ",",
        list => list,
    }
}

impl Config {
    /// Returns the users of `sasl.plain.users`, or `None` if the key is empty.
    pub(crate) fn plain_users(&self) -> Result<Option<Users>, ConfigError> {
        let text = &self.sasl_plain_users;
        (!text.is_empty()).then(|| self.users("sasl.plain.users", text)).transpose()
    }

    /// Returns the users to create in a cluster that has none yet.
    pub(crate) fn initial_users(&self) -> Result<Users, ConfigError> {
        let mut users = self.users("sasl.initial.users", &self.sasl_initial_users)?;
        if !self.sasl_first_user.is_empty() {
            let first = self.sasl_first_user.split_once(':');
            let first = first.filter(|(name, password)| !name.is_empty() && !password.is_empty());
            let (name, password) =
                first.ok_or_else(|| self.malformed_users_error("sasl.first.user", "NAME:PASSWORD"))?;
            users.push((name.to_owned(), password.to_owned()));
        }
        Ok(users)
    }

    fn users(&self, key: &'static str, text: &str) -> Result<Users, ConfigError> {
        let expected = r"NAME:PASSWORD,… or none; write \, for a comma and \\ for a backslash";
        read(text).ok_or_else(|| self.malformed_users_error(key, expected))
    }

    fn malformed_users_error(&self, key: &'static str, expected: &str) -> ConfigError {
        let (value, expected) = (HIDDEN.to_owned(), expected.to_owned());
        ConfigError::BadValue { key, value, expected, source: self.sources.of(key).clone() }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn malformed_lists_are_refused() {
        assert_eq!(read("a:b:c, d:e").unwrap(), [("a".into(), "b:c".into()), ("d".into(), "e".into())]);
        for bad in ["a", "a:", ":b", "a:b,c", r"a:b\"] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_malformed_first_user_is_refused() {
        let users =
            |first: &str| Config { sasl_first_user: first.to_owned(), ..Config::default() }.initial_users();
        assert_eq!(users("admin:a:b").unwrap(), [("admin".into(), "a:b".into())]);
        for bad in ["admin", "admin:", ":hunter2"] {
            let error = users(bad).unwrap_err().to_string();
            assert!(error.contains("sasl.first.user") && !error.contains("hunter2"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn user_lists_round_trip(users in prop::collection::vec((r"[a:,\\ ü]{1,4}", r"[a:,\\ \n]{1,4}"), 0..4)) {
            prop_assert_eq!(read(write(&users).trim()), Some(users));
        }
    }
}
