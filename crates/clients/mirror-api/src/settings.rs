//! What a mirror copies, and from where. The cluster stores [`Settings`] as JSON, so fields are only ever added, with a default.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use utoipa::ToSchema;

/// The name of a mirror that nobody named.
pub const DEFAULT_NAME: &str = "default";

/// A mirror's name is empty, is too long, or has other characters than letters, digits, `-` and `_`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a mirror's name has 1 to 64 letters, digits, - and _")]
pub struct InvalidName;

/// Checks a mirror's name.
///
/// # Errors
/// See [`InvalidName`].
pub fn check_name(name: &str) -> Result<(), InvalidName> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    match is_plain && (1..=64).contains(&name.len()) {
        true => Ok(()),
        false => Err(InvalidName),
    }
}

/// A text that no log and no error shows.
#[derive(Clone, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = MirrorSecret, value_type = String, format = Password)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // The usual error quotes a value of another type.
        String::deserialize(deserializer).map(Self).map_err(|_| D::Error::custom("a secret must be a string"))
    }
}

/// What a mirror copies, and from where.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorSettings)]
pub struct Settings {
    /// The cluster to copy from.
    pub source: Source,
    /// The topics to copy; `*` stands for any characters. All if it is empty. Kafka's internal topics are never copied.
    #[serde(default)]
    pub topics: Vec<String>,
    /// The topics to leave out, in the same form.
    #[serde(default)]
    pub exclude_topics: Vec<String>,
    /// What not to copy.
    #[serde(default)]
    pub skip: Vec<Part>,
    /// The source's schema registry. A source that is a Klamm needs none.
    #[serde(default)]
    pub registry: Option<Registry>,
    /// The most bytes per second that all brokers together copy.
    #[serde(default)]
    #[schema(minimum = 1024)]
    pub throttle: Option<u64>,
    /// How often topics, configurations, offsets, ACLs and quotas are compared, in milliseconds; 5000 by default.
    #[serde(default)]
    #[schema(minimum = 100, maximum = 3_600_000)]
    pub sync_interval_ms: Option<u64>,
}

/// A cluster to copy from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorSource)]
pub struct Source {
    /// Some of its brokers, as `host:port`.
    #[schema(min_items = 1)]
    pub bootstrap: Vec<String>,
    /// Connect with TLS.
    #[serde(default)]
    pub tls: Option<Tls>,
    /// Log in by SASL.
    #[serde(default)]
    pub sasl: Option<Sasl>,
}

/// TLS towards the source. All values are PEM text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorTls)]
pub struct Tls {
    /// The CA certificates to trust, in place of the brokers' system roots.
    #[serde(default)]
    pub ca: Option<String>,
    /// The client certificate.
    #[serde(default)]
    pub certificate: Option<String>,
    /// Its private key.
    #[serde(default)]
    pub key: Option<Secret>,
}

/// A login at the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorSasl)]
pub struct Sasl {
    /// `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512` or `OAUTHBEARER`.
    pub mechanism: String,
    /// The user; none for `OAUTHBEARER`.
    #[serde(default)]
    pub user: String,
    /// The password, or the token.
    pub password: Secret,
}

/// A schema registry with Confluent's API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorRegistry)]
pub struct Registry {
    /// Its URL, which may have a user and a password.
    pub url: Secret,
    /// The CA certificates to trust, as PEM text.
    #[serde(default)]
    pub ca: Option<String>,
}

/// What a mirror copies beside topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = MirrorPart)]
pub enum Part {
    /// The offsets of groups.
    Groups,
    /// Access control lists.
    Acls,
    /// Client quotas.
    Quotas,
    /// The schema registry.
    Schemas,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_show_neither_in_debug_nor_in_errors() {
        let read = |password: &str| {
            serde_json::from_str::<Sasl>(&format!(r#"{{"mechanism": "PLAIN", "password": {password}}}"#))
        };
        assert!(!format!("{:?}", read(r#""4711""#).unwrap()).contains("4711"));
        assert!(!read("4711").unwrap_err().to_string().contains("4711"));
    }
}
