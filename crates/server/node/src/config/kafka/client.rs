//! Reads the `client.properties` of Kafka's tools: the cluster's address, and the TLS and SASL settings. This module does no I/O.
//!
//! Contract: a security setting is applied, rejected, or named in [`ClientFile::notes`]. No error or note quotes a value, or a key that may
//! be a stray password.

use std::{collections::BTreeMap, path::Path};

use klamm_kerberos::CredentialSource;

use super::{
    jaas::{self, BadJaas},
    properties::{self, MALFORMED_ESCAPE_MARKER},
    sasl::kerberos::is_ticket_renewal_key,
    security::is_security_key,
};
use crate::config::{Setting, Source};

const SECURITY_PROTOCOL_KEY: &str = "security.protocol";
const SASL_MECHANISM_KEY: &str = "sasl.mechanism";
const JAAS_CONFIG_KEY: &str = "sasl.jaas.config";
const SERVICE_NAME_KEY: &str = "sasl.kerberos.service.name";
const LOGIN_HANDLER_KEY: &str = "sasl.login.callback.handler.class";
const CLIENT_HANDLER_KEY: &str = "sasl.client.callback.handler.class";
const TOKEN_ENDPOINT_KEY: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID_KEY: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET_KEY: &str = "sasl.oauthbearer.client.credentials.client.secret";
const SCOPE_KEY: &str = "sasl.oauthbearer.scope";
const URLENCODE_KEY: &str = "sasl.oauthbearer.header.urlencode";
/// The callback handlers of AWS's library, for the mechanisms `AWS_MSK_IAM` and `OAUTHBEARER`.
const AWS_IAM_HANDLERS: [&str; 2] = [
    "software.amazon.msk.auth.iam.IAMClientCallbackHandler",
    "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler",
];
/// Kafka's classes for the client credentials grant, under their current and former names.
const OAUTH_CLASSES: [&str; 4] = [
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.ClientCredentialsJwtRetriever",
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever",
];
/// The key store and trust store keys, which callers read with [`ClientFile::get`]. A store's type is detected from its content.
const TLS_STORE_KEYS: [&str; 10] = [
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// A setting in the file can't be applied.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct InvalidClientFile(ClientFileError);

#[derive(Debug, thiserror::Error)]
enum ClientFileError {
    #[error("{location}: \\u needs four hex digits")]
    MalformedEscape { location: Source },
    /// `key` is `None` if the key may be a stray password.
    #[error("{location}: {} {reason}", .key.as_deref().unwrap_or("this"))]
    Rejected { location: Source, key: Option<String>, reason: Rejection },
}

/// The reason why a setting is rejected. Each message continues a sentence that begins with the setting's key.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error("must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")]
    UnknownProtocol,
    #[error("needs security.protocol=SSL or SASL_SSL")]
    RequiresTls,
    #[error("needs security.protocol=SASL_SSL or SASL_PLAINTEXT")]
    RequiresSasl,
    #[error("must be JKS, PKCS12 or PEM")]
    UnknownStoreType,
    #[error("must allow TLSv1.2: TLS 1.2 and 1.3 are both offered")]
    ExcludesTls12,
    #[error("is for a schema registry; remove it, and name the registry by its URL")]
    RegistrySetting,
    #[error("is a security setting that is not supported; remove it")]
    UnsupportedSecuritySetting,
    #[error("must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, GSSAPI, OAUTHBEARER or AWS_MSK_IAM")]
    UnsupportedMechanism,
    #[error("needs {0}")]
    MissingKey(&'static str),
    #[error("must be an http or https URL")]
    NotHttp,
    #[error("must be true or false")]
    NotBoolean,
    #[error("needs sasl.kerberos.service.name for GSSAPI, or another sasl.mechanism")]
    MissingServiceName,
    #[error("differs from serviceName in sasl.jaas.config")]
    ConflictingServiceName,
    #[error("needs sasl.jaas.config")]
    MissingJaas,
    #[error("is not understood; expected {0}")]
    InvalidJaas(BadJaas),
}

/// A login with tokens that the client renews. It has no `Debug`, because it contains a secret.
#[derive(Clone)]
pub enum TokenLogin {
    /// OAUTHBEARER, with the client credentials grant.
    OAuth(OAuthLogin),
    /// Amazon MSK's IAM access control, with the default AWS credentials.
    AwsIam,
}

/// The settings of the client credentials grant.
#[derive(Clone)]
#[non_exhaustive]
pub struct OAuthLogin {
    /// The URL of the token endpoint.
    pub url: String,
    /// The client's id.
    pub client_id: String,
    /// The client's secret.
    pub client_secret: String,
    /// The scope to request.
    pub scope: Option<String>,
    /// Whether the id and the secret are URL-encoded in the `Authorization` header.
    pub urlencode: bool,
    /// The SASL extensions (KIP-342).
    pub extensions: BTreeMap<String, String>,
}

/// A login with Kerberos.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct KerberosLogin {
    /// The first component of the brokers' principals.
    pub service_name: String,
    /// The client's principal; None for the default one of `source`.
    pub principal: Option<String>,
    /// The keytab or ticket cache.
    pub source: CredentialSource,
}

/// A client's configuration. It has no `Debug`, because it contains passwords.
#[derive(Default)]
#[non_exhaustive]
pub struct ClientFile {
    /// Whether the client connects with TLS.
    pub has_tls: bool,
    /// The SASL mechanism, the user and the password.
    pub login: Option<(String, String, String)>,
    /// The login with tokens. If it is set, `login` is not.
    pub token_login: Option<TokenLogin>,
    /// The login with Kerberos. If it is set, the other two are not.
    pub kerberos_login: Option<KerberosLogin>,
    /// Notes for the user about settings that are ignored but harmless.
    pub notes: Vec<String>,
    settings: BTreeMap<String, Setting>,
}

impl ClientFile {
    /// Parses the text of a `client.properties` file.
    ///
    /// # Errors
    /// If a security setting can't be honored. The message names its line and how to fix it.
    pub fn read(path: &Path, text: &str) -> Result<Self, InvalidClientFile> {
        Self::parse(path, text).map_err(InvalidClientFile)
    }

    fn parse(path: &Path, text: &str) -> Result<Self, ClientFileError> {
        let settings = properties::read(path, text).into_iter().map(|one| (one.key.clone(), one)).collect();
        let mut file = Self { settings, ..Self::default() };
        let has_sasl;
        (file.has_tls, has_sasl) =
            match file.get(SECURITY_PROTOCOL_KEY).map(str::to_ascii_uppercase).as_deref() {
                None | Some("PLAINTEXT") => (false, false),
                Some("SSL") => (true, false),
                Some("SASL_PLAINTEXT") => (false, true),
                Some("SASL_SSL") => (true, true),
                Some(_) => {
                    return Err(file.rejection_error(SECURITY_PROTOCOL_KEY, Rejection::UnknownProtocol));
                }
            };
        let has_bearer = file.get(SASL_MECHANISM_KEY) == Some("OAUTHBEARER");
        let has_aws_handler =
            file.get(LOGIN_HANDLER_KEY).is_some_and(|class| AWS_IAM_HANDLERS.contains(&class.trim()));
        let has_aws_iam =
            file.get(SASL_MECHANISM_KEY) == Some("AWS_MSK_IAM") || (has_bearer && has_aws_handler);
        let has_oauth = has_bearer && !has_aws_iam;
        let has_kerberos = has_sasl && matches!(file.get(SASL_MECHANISM_KEY), None | Some("GSSAPI"));
        let mut unused = Vec::new();
        for Setting { key, value, source } in file.settings.values() {
            let is_among =
                |words: &[&str], value: &str| words.contains(&value.trim().to_ascii_uppercase().as_str());
            let reason = match key.as_str() {
                _ if value.contains(MALFORMED_ESCAPE_MARKER) => {
                    return Err(ClientFileError::MalformedEscape { location: source.clone() });
                }
                "bootstrap.servers" | SECURITY_PROTOCOL_KEY => continue,
                "ssl.endpoint.identification.algorithm" if value.is_empty() && file.has_tls => {
                    file.notes.push(format!(
                        "{source}: {key} is empty, but the brokers' host names are always verified"
                    ));
                    continue;
                }
                _ if value.is_empty() && key.contains('.') => continue,
                _ if key.starts_with("ssl.") && !file.has_tls => Rejection::RequiresTls,
                _ if key.starts_with("sasl.") && !has_sasl => Rejection::RequiresSasl,
                "ssl.keystore.type" | "ssl.truststore.type"
                    if !is_among(&["JKS", "PKCS12", "PEM"], value) =>
                {
                    Rejection::UnknownStoreType
                }
                SASL_MECHANISM_KEY | JAAS_CONFIG_KEY => continue,
                SERVICE_NAME_KEY if has_kerberos => continue,
                _ if has_kerberos && is_ticket_renewal_key(key) => {
                    file.notes.push(format!(
                        "{source}: this is not used, because tickets are fetched at each login"
                    ));
                    continue;
                }
                LOGIN_HANDLER_KEY | CLIENT_HANDLER_KEY
                    if has_aws_iam && AWS_IAM_HANDLERS.contains(&value.trim()) =>
                {
                    continue;
                }
                LOGIN_HANDLER_KEY | "sasl.oauthbearer.jwt.retriever.class"
                    if has_oauth && OAUTH_CLASSES.contains(&value.trim()) =>
                {
                    continue;
                }
                URLENCODE_KEY if !is_among(&["TRUE", "FALSE"], value) => Rejection::NotBoolean,
                TOKEN_ENDPOINT_KEY | CLIENT_ID_KEY | CLIENT_SECRET_KEY | SCOPE_KEY | URLENCODE_KEY
                    if has_oauth =>
                {
                    continue;
                }
                _ if TLS_STORE_KEYS.contains(&key.as_str()) => continue,
                "ssl.endpoint.identification.algorithm" if is_among(&["HTTPS"], value) => continue,
                "ssl.protocol" if is_among(&["TLS", "TLSV1.2", "TLSV1.3"], value) => continue,
                "ssl.enabled.protocols" if value.split(',').any(|one| is_among(&["TLSV1.2"], one)) => {
                    continue;
                }
                "ssl.protocol" | "ssl.enabled.protocols" => Rejection::ExcludesTls12,
                _ if key.starts_with("schema.registry.") || key.starts_with("basic.auth.") => {
                    Rejection::RegistrySetting
                }
                _ if key.contains('.') && (is_security_key(key) || key.starts_with("config.providers")) => {
                    Rejection::UnsupportedSecuritySetting
                }
                _ => {
                    if let Source::File { line, .. } = source {
                        unused.push(*line);
                    }
                    continue;
                }
            };
            return Err(file.rejection_error(key, reason));
        }
        if has_aws_iam {
            file.read_jaas(|entry| jaas::check_aws_iam(&entry))?;
            file.token_login = Some(TokenLogin::AwsIam);
        } else if has_oauth {
            file.token_login = Some(TokenLogin::OAuth(file.read_oauth_login()?));
        } else if has_kerberos {
            file.kerberos_login = Some(file.read_kerberos_login()?);
        } else if has_sasl {
            file.login = Some(file.read_login()?);
        }
        if !unused.is_empty() {
            unused.sort_unstable();
            let lines = unused.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            file.notes.push(format!(
                "{}: these lines are not about the connection, and are not used: {lines}",
                path.display()
            ));
        }
        Ok(file)
    }

    /// Returns the value of `bootstrap.servers`, or of a key store or trust store key. An empty value counts as unset.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(|one| one.value.as_str()).filter(|value| !value.is_empty())
    }

    fn read_login(&self) -> Result<(String, String, String), ClientFileError> {
        let mechanism = match self.get(SASL_MECHANISM_KEY) {
            Some(mechanism @ ("PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512")) => mechanism.to_owned(),
            _ => return Err(self.rejection_error(SASL_MECHANISM_KEY, Rejection::UnsupportedMechanism)),
        };
        let login = self.read_jaas(|entry| jaas::login(&entry))?;
        let (user, password) =
            login.ok_or_else(|| self.rejection_error(SECURITY_PROTOCOL_KEY, Rejection::MissingJaas))?;
        Ok((mechanism, user, password))
    }

    /// Without `sasl.jaas.config`, the login uses the default ticket cache.
    fn read_kerberos_login(&self) -> Result<KerberosLogin, ClientFileError> {
        let (source, principal, in_jaas) = match self.read_jaas(|entry| entry.kerberos_options())? {
            Some(options) => (options.source, options.principal, options.service_name),
            None => (CredentialSource::DefaultCache, None, None),
        };
        let service_name = match (self.get(SERVICE_NAME_KEY).map(str::trim), in_jaas.as_deref()) {
            (Some(one), Some(other)) if one != other => {
                return Err(self.rejection_error(SERVICE_NAME_KEY, Rejection::ConflictingServiceName));
            }
            (Some(name), _) | (None, Some(name)) => name.to_owned(),
            (None, None) => {
                return Err(self.rejection_error(SECURITY_PROTOCOL_KEY, Rejection::MissingServiceName));
            }
        };
        Ok(KerberosLogin { service_name, principal, source })
    }

    fn read_oauth_login(&self) -> Result<OAuthLogin, ClientFileError> {
        let missing = |key| self.rejection_error(SASL_MECHANISM_KEY, Rejection::MissingKey(key));
        let url = self.get(TOKEN_ENDPOINT_KEY).ok_or_else(|| missing(TOKEN_ENDPOINT_KEY))?.trim();
        if !url.starts_with("https://") && !url.starts_with("http://") {
            return Err(self.rejection_error(TOKEN_ENDPOINT_KEY, Rejection::NotHttp));
        }
        let options = self.read_jaas(jaas::oauth_options)?.unwrap_or_default();
        // As in Kafka, a key takes precedence over the JAAS option.
        let get = |key: &str, option: &str| {
            self.get(key).or(options.get(option).map(String::as_str)).map(|value| value.trim().to_owned())
        };
        let extensions = options
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix("extension_")?.to_owned(), value.clone())));
        Ok(OAuthLogin {
            url: url.to_owned(),
            client_id: get(CLIENT_ID_KEY, "clientId").ok_or_else(|| missing(CLIENT_ID_KEY))?,
            client_secret: get(CLIENT_SECRET_KEY, "clientSecret")
                .ok_or_else(|| missing(CLIENT_SECRET_KEY))?,
            scope: get(SCOPE_KEY, "scope").filter(|scope| !scope.is_empty()),
            urlencode: self.get(URLENCODE_KEY).is_some_and(|value| value.trim().eq_ignore_ascii_case("true")),
            extensions: extensions.collect(),
        })
    }

    /// Applies `read` to the entry of `sasl.jaas.config`. Returns None if that key is not set.
    fn read_jaas<T>(
        &self,
        read: impl FnOnce(jaas::Entry) -> Result<T, BadJaas>,
    ) -> Result<Option<T>, ClientFileError> {
        let result = self.get(JAAS_CONFIG_KEY).map(|text| jaas::entry(text).and_then(read)).transpose();
        result.map_err(|bad| self.rejection_error(JAAS_CONFIG_KEY, Rejection::InvalidJaas(bad)))
    }

    /// Creates the error for `key`, which must be in the file.
    fn rejection_error(&self, key: &str, reason: Rejection) -> ClientFileError {
        let is_plain = key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'.');
        let location = self.settings[key].source.clone();
        ClientFileError::Rejected { location, key: is_plain.then(|| key.to_owned()), reason }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOGIN: &str = "security.protocol=sasl_ssl\nsasl.mechanism=SCRAM-SHA-512\n\
        sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n  username=\"alice\" password=\"hunter2\";";

    fn read(more: &str) -> Result<ClientFile, String> {
        ClientFile::read(Path::new("c.properties"), &format!("{LOGIN}\n{more}"))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn reads_a_login_and_names_unused_lines() {
        let file = read("acks=all\nssl.protocol=TLSv1.3\nhunter2").unwrap();
        assert_eq!(file.login, Some(("SCRAM-SHA-512".into(), "alice".into(), "hunter2".into())));
        assert!(
            file.has_tls && file.notes.len() == 1 && file.notes[0].ends_with(": 5, 7"),
            "{:?}",
            file.notes
        );
    }

    #[test]
    fn rejects_unsupported_settings_without_quoting_values() {
        for (more, expected) in [
            ("sasl.login.class=hunter2", "line 5: sasl.login.class is a security setting"),
            ("ssl.cipher.suites=hunter2", "not supported"),
            ("config.providers=hunter2", "not supported"),
            ("basic.auth.user.info=a:hunter2", "for a schema registry"),
            ("ssl.enabled.protocols=TLSv1.3", "must allow TLSv1.2"),
            ("ssl.keystore.type=hunter2", "JKS, PKCS12 or PEM"),
            ("security.protocol=SSL", "needs security.protocol=SASL_SSL"),
            ("security.protocol=SASL_PLAINTEXT\nssl.key.password=hunter2", "needs security.protocol=SSL"),
            ("sasl.mechanism=", "GSSAPI"),
            ("sasl.mechanism=GSSAPI", "Krb5LoginModule"),
            ("sasl.mechanism=GSSAPI\nsasl.jaas.config=", "needs sasl.kerberos.service.name"),
            ("sasl.mechanism=DIGEST-MD5", "must be PLAIN"),
            ("sasl.mechanism=OAUTHBEARER", "needs sasl.oauthbearer.token.endpoint.url"),
            ("sasl.jaas.config=hunter2 required;", "PlainLoginModule"),
            ("ssl.key.password=hunter2\\u1", "four hex digits"),
        ] {
            let error = read(more).err().expect(more);
            assert!(error.contains(expected) && !error.contains("hunter2"), "{more}: {error}");
        }
    }
}
