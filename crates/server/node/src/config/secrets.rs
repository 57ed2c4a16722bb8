//! Decides which values are secret. Invariant: no translated file, comment or error contains a secret.

use super::{Config, ConfigError, KEYS, Kind, Source, variable_of};

/// The text that errors show in place of a secret.
pub(super) const HIDDEN: &str = "(hidden)";

/// The text that a translated file has in place of a secret that the broker needs.
pub(super) const PLACEHOLDER: &str = "<secret>";

/// Substrings that mark a key, or an option inside a value, as possibly secret. They cover all Kafka keys of type PASSWORD.
const SECRET_HINTS: &[&str] = &[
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

/// Whether a setting, which may be unknown to Klamm, looks as if it holds a secret.
pub(super) fn looks_secret(key: &str, value: &str) -> bool {
    has_secret_hint(key) || has_url_credentials(value) || value.contains('=') && has_secret_hint(value)
}

fn has_secret_hint(text: &str) -> bool {
    let text = text.to_ascii_lowercase().replace(['_', '-'], ".");
    text.ends_with(".key") || SECRET_HINTS.iter().any(|hint| text.contains(hint))
}

/// Whether a value contains a URL with a password, or with a secret in its query.
fn has_url_credentials(value: &str) -> bool {
    let authorities = value.split("://").skip(1).filter_map(|rest| rest.split_once('@'));
    let query = value
        .split_once("://")
        .and_then(|(_, rest)| rest.split_once(['?', ';']))
        .map_or("", |(_, query)| query);
    let mut options = query.split(['&', '?', ';']).filter_map(|option| option.split_once('='));
    let is_secret_option = |name: &str| {
        has_secret_hint(name) || ["code", "key", "sig", "signature"].iter().any(|end| name.ends_with(end))
    };
    // In an HTTP URL, a user without a password is a token.
    authorities
        .into_iter()
        .any(|(login, _)| login.contains(':') || value.starts_with("http") && !login.contains('/'))
        || options.any(|(name, _)| is_secret_option(&name.to_ascii_lowercase()))
}

/// Whether the value of one of Klamm's keys, or of a listener's override, is secret.
pub(crate) fn is_secret(key: &str, value: &str) -> bool {
    let is_unset = value.is_empty() || key.ends_with(".users") && value == "none";
    KEYS.iter().any(|known| known.kind == Kind::Secret && key.ends_with(known.name)) && !is_unset
        || has_url_credentials(value)
}

/// Returns a URL for a message. If it has a secret, only its host and path remain.
pub(crate) fn shown_url(text: &str) -> String {
    match url::Url::parse(text) {
        // Without a scheme, the user looks like one.
        _ if text.contains('@') && !text.contains("://") => HIDDEN.to_owned(),
        _ if !has_url_credentials(text) => text.to_owned(),
        Ok(url) => {
            let location = &url[url::Position::BeforeHost..url::Position::AfterPath];
            format!("{}://{}", url.scheme(), location.split(';').next().unwrap_or_default())
        }
        Err(_) => HIDDEN.to_owned(),
    }
}

/// Returns the environment variable that supplies the secret for `key`.
pub(super) fn variable(key: &str) -> String {
    variable_of(key).replace('-', "_")
}

impl Config {
    /// Like [`Self::get`], with `(hidden)` in place of a secret or of a URL that contains one.
    pub fn shown(&self, key: &str) -> Option<String> {
        self.get(key).map(|value| if is_secret(key, &value) { HIDDEN.to_owned() } else { value })
    }

    /// Rejects a translated file whose secret placeholders have not been filled in.
    pub(super) fn check_secret_placeholders(&self) -> Result<(), ConfigError> {
        let refuse = |key: String, source: &Source| {
            let reason = format!(
                "{PLACEHOLDER} stands for a secret that `klamm config check` left out; write it there, or set {}",
                variable(&key)
            );
            Err(ConfigError::WithoutEffect { key, source: source.clone(), why: reason })
        };
        if let Some(key) = KEYS.iter().find(|key| (key.get)(self).to_string() == PLACEHOLDER) {
            return refuse(key.name.to_owned(), self.sources.of(key.name));
        }
        let of_listener = self.overrides.iter().find(|(_, value, _)| *value == PLACEHOLDER);
        of_listener.map_or(Ok(()), |(key, _, source)| refuse(key, source))
    }
}

#[cfg(test)]
#[test]
fn a_mistyped_url_is_shown_without_its_secret() {
    for url in ["htps://u:hunter2@host", "u:hunter2@host/keys", "http://host/keys;token=hunter2"] {
        assert!(!shown_url(url).contains("hunter2"), "{url}");
    }
}
