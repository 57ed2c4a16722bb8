//! The URL's query parameters: Klamm's own, libpq's, and those that hosting providers add for other drivers. Invariant: each parameter is
//! either honored, irrelevant to this client, or refused by name. No value is printed.

use std::path::PathBuf;

use percent_encoding::percent_decode_str;

use crate::tls::TlsOptions;

const SCHEMA_DEFAULT: &str = "klamm";
/// The default number of connections. Half of them are for appends, so that many commits can share one sync. PostgreSQL allows 100
/// connections in total by default, and small databases fewer.
const CONNECTIONS_DEFAULT: usize = 16;
const CONNECTIONS_MIN: usize = 2;
/// The longest schema name. PostgreSQL truncates longer identifiers.
const SCHEMA_NAME_BYTES_MAX: usize = 63;
/// With these, the kernel closes all silent connections at once, idle ones too. Otherwise each would cost a call its deadline. The URL may
/// override them.
const DEFAULT_TCP_PARAMETERS: [&str; 3] =
    ["keepalives_idle=4", "keepalives_interval=1", "tcp_user_timeout=7000"];

/// Parameters that are accepted only with values that have no effect: the name, those values, and the advice for any other value.
const NO_OP_ONLY_PARAMETERS: &[(&str, &[&str], &str)] = &[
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
    ("passfile", &[""], "put only the password into a file, and name it as password_file"),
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

/// The parsed query parameters, grouped by the code that uses them.
#[derive(Default)]
pub(crate) struct Parameters {
    pub(crate) schema: String,
    pub(crate) connections: usize,
    /// Whether a pooler may run one connection's transactions in different server sessions. If None, this is detected when connecting.
    pub(crate) is_pooled: Option<bool>,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) tls: TlsOptions,
    /// The parameters `host`, `hostaddr` and `port`, still percent-encoded.
    pub(crate) hosts: Vec<String>,
    /// The parameters that are passed on to the client library, still percent-encoded. Later ones override earlier ones.
    pub(crate) passthrough: Vec<String>,
}

impl Parameters {
    pub(crate) fn parse(query: &str) -> Result<Self, ParameterError> {
        let passthrough = DEFAULT_TCP_PARAMETERS.map(str::to_owned).to_vec();
        let mut parameters = Self {
            schema: SCHEMA_DEFAULT.to_owned(),
            connections: CONNECTIONS_DEFAULT,
            passthrough,
            ..Self::default()
        };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            parameters.parse_pair(pair)?;
        }
        Ok(parameters)
    }

    fn parse_pair(&mut self, pair: &str) -> Result<(), ParameterError> {
        let (name, encoded) = pair.split_once('=').unwrap_or((pair, ""));
        let value = percent_decode_str(encoded).decode_utf8_lossy().into_owned();
        if let Some((_, accepted, remedy)) = NO_OP_ONLY_PARAMETERS.iter().find(|(known, ..)| *known == name) {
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
            "schema" if is_valid_schema_name(&value) => self.schema = value,
            "schema" => return Err(ParameterError::InvalidSchema),
            "connections" => {
                let number = value.parse().ok().filter(|number| *number >= CONNECTIONS_MIN);
                self.connections = number.ok_or(ParameterError::InvalidConnections)?;
            }
            "password_file" => self.password_file = given.map(PathBuf::from),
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
            "keepalives_count" => self.passthrough.push(format!("keepalives_retries={encoded}")),
            "fallback_application_name" => self.passthrough.insert(0, format!("application_name={encoded}")),
            "host" => self.hosts.extend(encoded.split(',').map(|host| format!("host={host}"))),
            "hostaddr" | "port" => self.hosts.push(pair.to_owned()),
            _ => self.passthrough.push(pair.to_owned()),
        }
        Ok(())
    }
}

fn is_valid_schema_name(name: &str) -> bool {
    name.len() <= SCHEMA_NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
}
