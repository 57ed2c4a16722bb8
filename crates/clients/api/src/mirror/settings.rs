//! A mirror's settings: its source, and the data to copy. The cluster stores [`Settings`] as JSON, so fields are only ever added, with a
//! default.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use utoipa::ToSchema;

/// The name that a mirror gets if the user gives none.
pub const DEFAULT_NAME: &str = "default";
/// The value of [`Sasl::mechanism`] for Amazon MSK's IAM access control. On the wire, its tokens use OAUTHBEARER.
pub const AWS_MSK_IAM: &str = "AWS_MSK_IAM";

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

/// A secret string, which never appears in logs or error messages.
#[derive(Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = MirrorSecret, value_type = String, format = Password)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Replace serde's default error, because it would quote a secret of the wrong type.
        String::deserialize(deserializer).map(Self).map_err(|_| D::Error::custom("a secret must be a string"))
    }
}

/// A mirror's settings: its source, and the data to copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorSettings)]
pub struct Settings {
    /// The cluster to copy from.
    pub source: Source,
    /// The patterns of the topics to copy; `*` matches any characters. An empty list means all topics. Kafka's internal topics are never
    /// copied.
    #[serde(default)]
    pub topics: Vec<String>,
    /// The patterns of the topics to exclude, with the same syntax as `topics`.
    #[serde(default)]
    pub exclude_topics: Vec<String>,
    /// The kinds of metadata that are not copied.
    #[serde(default)]
    pub skip: Vec<Part>,
    /// The source's schema registry. It is not needed if the source is a Klamm cluster.
    #[serde(default)]
    pub registry: Option<Registry>,
    /// The limit on the bytes per second that all brokers together copy.
    #[serde(default)]
    #[schema(minimum = 1024)]
    pub throttle: Option<u64>,
    /// The interval at which topics, configurations, offsets, ACLs and quotas are synchronized, in milliseconds; 5000 by default.
    #[serde(default)]
    #[schema(minimum = 100, maximum = 3_600_000)]
    pub sync_interval_ms: Option<u64>,
}

/// A cluster to copy from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorSource)]
pub struct Source {
    /// The source's bootstrap addresses, as `host:port`.
    #[schema(min_items = 1)]
    pub bootstrap: Vec<String>,
    /// If set, connections to the source use TLS.
    #[serde(default)]
    pub tls: Option<Tls>,
    /// If set, connections to the source authenticate with SASL.
    #[serde(default)]
    pub sasl: Option<Sasl>,
}

/// The TLS settings for connections to the source. All values are PEM text.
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
    /// The private key of the client certificate.
    #[serde(default)]
    pub key: Option<Secret>,
}

/// The SASL credentials for the source.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorSasl)]
pub struct Sasl {
    /// `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`, `GSSAPI`, `OAUTHBEARER` or `AWS_MSK_IAM`.
    pub mechanism: String,
    /// The user name, the OAuth client id, or the AWS access key id. It is empty for a fixed token, and for the brokers' AWS credentials.
    /// For `GSSAPI`, it is empty or the brokers' `klamm.mirror.kerberos.principal`.
    #[serde(default)]
    pub user: String,
    /// The password, the fixed token, the OAuth client secret, or the AWS secret access key.
    #[serde(default)]
    pub password: Secret,
    /// For `OAUTHBEARER`: where the brokers request and renew tokens, with the client credentials grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_endpoint: Option<TokenEndpoint>,
    /// For `OAUTHBEARER`: the SASL extensions (KIP-342), such as `logicalCluster`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub extensions: BTreeMap<String, String>,
    /// For `AWS_MSK_IAM`: the source's region. By default, it is taken from the bootstrap addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aws_region: Option<String>,
}

impl Sasl {
    /// Returns the settings of a login with the brokers' Kerberos credentials. If `principal` is not empty, they must be that principal's.
    pub fn kerberos(principal: String) -> Self {
        Self { mechanism: "GSSAPI".to_owned(), user: principal, ..Self::default() }
    }

    /// Returns whether the mechanism is `GSSAPI`.
    pub fn is_kerberos(&self) -> bool {
        self.mechanism.eq_ignore_ascii_case("GSSAPI")
    }

    /// Returns whether the mechanism is [`AWS_MSK_IAM`].
    pub fn is_aws_iam(&self) -> bool {
        self.mechanism.eq_ignore_ascii_case(AWS_MSK_IAM)
    }
}

/// The token endpoint of an OAuth provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorTokenEndpoint)]
pub struct TokenEndpoint {
    /// The URL, which each broker must list in `klamm.mirror.allowed.token.urls`.
    pub url: String,
    /// The scope to request.
    #[serde(default)]
    pub scope: Option<String>,
    /// Whether the client id and the secret are URL-encoded in the `Authorization` header.
    #[serde(default)]
    pub urlencode: bool,
}

/// A schema registry with Confluent's API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MirrorRegistry)]
pub struct Registry {
    /// The registry's URL, which may contain a user name and a password.
    pub url: Secret,
    /// The CA certificates to trust, as PEM text.
    #[serde(default)]
    pub ca: Option<String>,
}

/// A kind of metadata that a mirror copies in addition to topics.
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
