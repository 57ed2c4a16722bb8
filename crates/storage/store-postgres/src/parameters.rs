//! The query parameters of the URL: ours, libpq's, and those that providers add for other drivers. Invariant: a parameter is
//! honoured, or has no meaning for this client, or is refused by name. No value is printed.

use percent_encoding::percent_decode_str;

use crate::tls::TlsOptions;

const SCHEMA: &str = "klamm";
/// Half of them are for appends: as many commits share a sync. PostgreSQL allows 100 in all, small databases fewer.
const CONNECTIONS: usize = 16;
const CONNECTIONS_MIN: usize = 2;
/// PostgreSQL cuts longer names.
const NAME_BYTES_MAX: usize = 63;
/// A lost connection is noticed by its system after so many seconds, if nobody uses it. The URL may override it.
const KEEPALIVE: &str = "keepalives_idle=30";

/// Parameters of which only some values can be honoured, which then change nothing, and what to do about other values.
const RESTRICTED: &[(&str, &[&str], &str)] = &[
    ("target_session_attrs", &["any", "read-write", "primary"], "Klamm writes, so use primary or read-write"),
    ("gssencmode", &["disable", "prefer"], "Klamm has no GSSAPI; use disable, and sslmode for encryption"),
    ("gssdelegation", &["0"], "Klamm has no GSSAPI; remove it"),
    ("sslcompression", &["0"], "PostgreSQL has no TLS compression; remove it"),
    ("sslcertmode", &["allow"], "remove it; a certificate is sent if sslcert names one"),
    ("client_encoding", &["utf8", "utf-8", "auto"], "use UTF8"),
    ("replication", &["0", "false", "off", "no"], "remove it"),
    ("min_protocol_version", &["3.0"], "use 3.0"),
    ("max_protocol_version", &["3.0", "3.2", "latest"], "use 3.0"),
    ("sslpassword", &[""], "decrypt the key with openssl pkey"),
    ("sslcrldir", &[""], "put the lists into one file, and name it as sslcrl"),
    ("passfile", &[""], "put the password into the URL"),
    ("service", &[""], "put the service's parameters into the URL"),
    ("require_auth", &[""], "use channel_binding=require, which demands SCRAM"),
];

/// Why a query parameter is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ParameterError {
    #[error("{name} can't be honoured; {remedy}")]
    Unsupported { name: String, remedy: &'static str },
    #[error("{name} must be {yes} or {no}")]
    InvalidFlag { name: String, yes: &'static str, no: &'static str },
    #[error("schema must be a word of a-z, 0-9 and _ that begins with a letter")]
    InvalidSchema,
    #[error("connections must be 2 or more")]
    InvalidConnections,
}

/// The parameters, sorted by who takes them.
#[derive(Default)]
pub(crate) struct Parameters {
    pub(crate) schema: String,
    pub(crate) connections: usize,
    /// Whether transactions of one connection may run in different sessions; None: find out.
    pub(crate) is_pooled: Option<bool>,
    pub(crate) tls: TlsOptions,
    /// `host`, `hostaddr` and `port`, still encoded.
    pub(crate) hosts: Vec<String>,
    /// What the client library reads, still encoded. Later ones override earlier ones.
    pub(crate) others: Vec<String>,
}

impl Parameters {
    pub(crate) fn parse(query: &str) -> Result<Self, ParameterError> {
        let others = vec![KEEPALIVE.to_owned()];
        let mut parameters =
            Self { schema: SCHEMA.to_owned(), connections: CONNECTIONS, others, ..Self::default() };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            parameters.take(pair)?;
        }
        Ok(parameters)
    }

    fn take(&mut self, pair: &str) -> Result<(), ParameterError> {
        let (name, encoded) = pair.split_once('=').unwrap_or((pair, ""));
        let value = percent_decode_str(encoded).decode_utf8_lossy().into_owned();
        if let Some((_, accepted, remedy)) = RESTRICTED.iter().find(|(known, ..)| *known == name) {
            if accepted.iter().any(|accepted| accepted.eq_ignore_ascii_case(&value)) {
                return Ok(());
            }
            return Err(ParameterError::Unsupported { name: name.to_owned(), remedy });
        }
        let flag = |yes: &'static str, no: &'static str| {
            if value == yes || value == no {
                Ok(value == yes)
            } else {
                Err(ParameterError::InvalidFlag { name: name.to_owned(), yes, no })
            }
        };
        let given = (!value.is_empty()).then(|| value.clone());
        match name {
            "schema" if is_name(&value) => self.schema = value,
            "schema" => return Err(ParameterError::InvalidSchema),
            "connections" => {
                let number = value.parse().ok().filter(|number| *number >= CONNECTIONS_MIN);
                self.connections = number.ok_or(ParameterError::InvalidConnections)?;
            }
            "pool_mode" => self.is_pooled = Some(flag("transaction", "session")?),
            "pgbouncer" => self.is_pooled = flag("true", "false")?.then_some(true).or(self.is_pooled),
            "sslmode" => self.tls.mode = given,
            "ssl" => self.tls.is_required = flag("true", "false")?,
            "requiressl" => self.tls.is_required = flag("1", "0")?,
            "sslsni" => self.tls.omits_sni = !flag("1", "0")?,
            "sslrootcert" => self.tls.root = given,
            "sslcrl" => self.tls.crl = given,
            "sslcert" => self.tls.certificate = given,
            "sslkey" => self.tls.key = given,
            "ssl_min_protocol_version" => self.tls.version_min = given,
            "ssl_max_protocol_version" => self.tls.version_max = given,
            "keepalives_count" => self.others.push(format!("keepalives_retries={encoded}")),
            "fallback_application_name" => self.others.insert(0, format!("application_name={encoded}")),
            "host" => self.hosts.extend(encoded.split(',').map(|host| format!("host={host}"))),
            "hostaddr" | "port" => self.hosts.push(pair.to_owned()),
            _ => self.others.push(pair.to_owned()),
        }
        Ok(())
    }
}

fn is_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
}
