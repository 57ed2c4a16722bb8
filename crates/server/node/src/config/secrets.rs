//! Which values are secret. Invariant: no translated file, comment or error has one.

use super::{Config, ConfigError, KEYS, Kind, Source, variable_of};

/// What an error shows in place of a secret.
pub(super) const HIDDEN: &str = "(hidden)";

/// What a translated file has in place of a secret that the broker needs.
pub(super) const PLACEHOLDER: &str = "<secret>";

/// Parts of the names of keys, and of options inside values, that may be secret. They cover all that Kafka types as PASSWORD.
const HINTS: &[&str] = &[
    "apikey",
    "api.key",
    "access.key",
    "accesskey",
    "account.key",
    "auth",
    "certificate",
    "connection.string",
    "credential",
    "jaas",
    "keystore",
    "license",
    "opts",
    "pass",
    "private",
    "pwd",
    "sas.",
    "secret",
    "token",
    "user",
];

/// Whether a setting of any program may hold a secret.
pub(super) fn looks_secret(key: &str, value: &str) -> bool {
    has_hint(key) || has_login(value) || value.contains('=') && has_hint(value)
}

fn has_hint(text: &str) -> bool {
    let text = text.to_ascii_lowercase().replace(['_', '-'], ".");
    text.ends_with(".key") || HINTS.iter().any(|hint| text.contains(hint))
}

/// Whether a value has a URL with a password, or with a secret in its query.
fn has_login(value: &str) -> bool {
    let authorities = value.split("://").skip(1).filter_map(|rest| rest.split_once('@'));
    let query =
        value.split_once("://").and_then(|(_, rest)| rest.split_once('?')).map_or("", |(_, query)| query);
    let mut options = query.split(['&', '?', ';']).filter_map(|option| option.split_once('='));
    let is_secret_option = |name: &str| {
        has_hint(name) || ["code", "key", "sig", "signature"].iter().any(|end| name.ends_with(end))
    };
    authorities.into_iter().any(|(login, _)| login.contains(':'))
        || options.any(|(name, _)| is_secret_option(&name.to_ascii_lowercase()))
}

/// Whether the value of a key of Klamm's, or of a listener's, is secret.
pub(super) fn is_secret(key: &str, value: &str) -> bool {
    let is_nothing = value.is_empty() || key.ends_with(".users") && value == "none";
    KEYS.iter().any(|known| known.kind == Kind::Secret && key.ends_with(known.name)) && !is_nothing
        || has_login(value)
}

/// The variable that gives the secret of a key.
pub(super) fn variable(key: &str) -> String {
    variable_of(key).replace('-', "_")
}

impl Config {
    /// As [`Self::get`], with `(hidden)` in place of a secret, or of a URL that has one.
    pub fn shown(&self, key: &str) -> Option<String> {
        self.get(key).map(|value| if is_secret(key, &value) { HIDDEN.to_owned() } else { value })
    }

    /// Refuses a translated file whose secrets nobody has filled in.
    pub(super) fn check_placeholders(&self) -> Result<(), ConfigError> {
        let refuse = |key: String, source: &Source| {
            let why = format!(
                "{PLACEHOLDER} stands for a secret that `klamm config check` left out; write it there, or set {}",
                variable(&key)
            );
            Err(ConfigError::WithoutEffect { key, source: source.clone(), why })
        };
        if let Some(key) = KEYS.iter().find(|key| (key.get)(self).to_string() == PLACEHOLDER) {
            return refuse(key.name.to_owned(), self.sources.of(key.name));
        }
        let of_listener = self.overrides.iter().find(|(_, value, _)| *value == PLACEHOLDER);
        of_listener.map_or(Ok(()), |(key, _, source)| refuse(key, source))
    }
}
