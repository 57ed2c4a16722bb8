//! Parses a PostgreSQL URL. Invariant: messages name only the hosts and the database, never the credentials before the `@`.

use std::{fmt::Write as _, path::PathBuf, time::Duration};

use klamm_store::ConnectError;
use tokio_postgres::{
    Config,
    config::{Host, LoadBalanceHosts, SslNegotiation, TargetSessionAttrs},
};

use crate::parameters::Parameters;
use crate::tls::TlsOptions;

/// How long a connection attempt to one host may take before the next host is tried too. It is also the default of `connect_timeout`.
pub(crate) const NEXT_HOST_DELAY: Duration = Duration::from_secs(2);

/// The location of a PostgreSQL store and the settings for connecting to it.
pub(crate) struct Address {
    /// The connection settings for each host. Never empty.
    pub(crate) hosts: Vec<Config>,
    /// Whether new connections go to the hosts in round-robin order.
    pub(crate) balances_load: bool,
    /// Whether a pooler may run one connection's transactions in different server sessions. If None, this is detected when connecting.
    pub(crate) is_pooled: Option<bool>,
    pub(crate) password_file: Option<PathBuf>,
    /// The TLS configuration from the files as they were at the start.
    tls: rustls::ClientConfig,
    tls_options: TlsOptions,
    pub(crate) schema: String,
    pub(crate) connections: usize,
    /// `postgres://host:port/database` without credentials, for use in messages.
    pub(crate) display_url: String,
}

fn refused_url_error(reason: &str) -> ConnectError {
    ConnectError::Refused(format!("the URL of PostgreSQL: {reason}"))
}

impl Address {
    pub(crate) fn parse(url: &str) -> Result<Self, ConnectError> {
        let (scheme, rest) = url.split_once("://").ok_or_else(|| malformed_url_error("it has no scheme"))?;
        let (credentials, rest) = rest.split_at(rest.find('@').map_or(0, |at| at + 1));
        if rest.contains('@') {
            // The URL is not quoted, because the text after the first `@` may be part of the password.
            return Err(refused_url_error("it has more than one @; write those of the password as %40"));
        }
        if !["postgres", "postgresql"].contains(&scheme) {
            return Err(malformed_url_error("its scheme is unknown"));
        }
        let (server, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = server.split_once('/').unwrap_or((server, ""));
        let Parameters {
            schema,
            connections,
            is_pooled,
            password_file,
            tls: tls_options,
            hosts,
            passthrough,
        } = Parameters::parse(query).map_err(|error| refused_url_error(&error.to_string()))?;
        let (ssl_mode, mut tls) =
            tls_options.build().map_err(|error| refused_url_error(&error.to_string()))?;

        let mut common = config(&format!("postgres://{credentials}/{database}?{}", passthrough.join("&")))?;
        common.ssl_mode(ssl_mode).target_session_attrs(TargetSessionAttrs::ReadWrite);
        if common.get_application_name().is_none_or(str::is_empty) {
            common.application_name("klamm");
        }
        if common.get_connect_timeout().is_none() {
            common.connect_timeout(NEXT_HOST_DELAY);
        }
        if common.get_ssl_negotiation() == SslNegotiation::Direct {
            tls.alpn_protocols = vec![b"postgresql".to_vec()];
        }
        let hosts =
            configs_per_host(&common, config(&format!("postgres://{authority}/?{}", hosts.join("&")))?)?;
        let balances_load = common.get_load_balance_hosts() == LoadBalanceHosts::Random;
        let display_url =
            hosts_url(&hosts) + "/" + common.get_dbname().or(common.get_user()).unwrap_or_default();
        Ok(Self {
            hosts,
            balances_load,
            is_pooled,
            password_file,
            tls,
            tls_options,
            schema,
            connections,
            display_url,
        })
    }

    /// Returns the TLS configuration for a new connection. It reads the URL's files again, because certificates are rotated.
    pub(crate) fn current_tls(&self) -> rustls::ClientConfig {
        if !self.tls_options.has_files() {
            return self.tls.clone();
        }
        match self.tls_options.build() {
            Ok((_, mut tls)) => {
                tls.alpn_protocols.clone_from(&self.tls.alpn_protocols);
                tls
            }
            Err(error) => {
                tracing::warn!(%error, "a changed TLS file of PostgreSQL can't be used; the files from the start stay in use");
                self.tls.clone()
            }
        }
    }
}

fn malformed_url_error(reason: &str) -> ConnectError {
    refused_url_error(&format!(
        "{reason}; it looks like postgres://user:password@host:5432/database?schema=klamm"
    ))
}

fn config(url: &str) -> Result<Config, ConnectError> {
    url.parse().map_err(|error: tokio_postgres::Error| {
        // The source error names at most an option, so it is safe to report.
        malformed_url_error(&std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default())
    })
}

/// Returns one configuration for each host in `listed`, each with the `common` settings.
fn configs_per_host(common: &Config, mut listed: Config) -> Result<Vec<Config>, ConnectError> {
    let addresses = listed.get_hostaddrs().to_vec();
    if listed.get_hosts().is_empty() {
        for address in &addresses {
            listed.host(address.to_string());
        }
    }
    let (hosts, ports) = (listed.get_hosts(), listed.get_ports());
    if hosts.is_empty() {
        return Err(refused_url_error("it names no host"));
    }
    if ![0, 1, hosts.len()].contains(&ports.len()) || ![0, hosts.len()].contains(&addresses.len()) {
        return Err(refused_url_error(
            "its hosts, ports and hostaddr differ in number; write each host as host:port",
        ));
    }
    let configs = hosts.iter().enumerate().map(|(index, host)| {
        let mut config = common.clone();
        match host {
            Host::Tcp(name) => config.host(name),
            Host::Unix(folder) => config.host_path(folder),
        };
        config.port(*ports.get(index).or(ports.first()).unwrap_or(&5432));
        if let Some(address) = addresses.get(index) {
            config.hostaddr(*address);
        }
        config
    });
    Ok(configs.collect())
}

fn hosts_url(hosts: &[Config]) -> String {
    let mut url = "postgres://".to_owned();
    for (index, config) in hosts.iter().enumerate() {
        let port = config.get_ports()[0];
        let comma = if index == 0 { "" } else { "," };
        let _ = match &config.get_hosts()[0] {
            Host::Tcp(name) => write!(url, "{comma}{name}:{port}"),
            Host::Unix(folder) => write!(url, "{comma}{}:{port}", folder.display()),
        };
    }
    url
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(url: &str) -> String {
        match Address::parse(url) {
            Ok(a) => {
                format!("{} {} {} {:?}", a.display_url, a.schema, a.connections, a.hosts[0].get_ssl_mode())
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn parses_urls() {
        for (url, expected) in [
            ("postgres://u:geheim@db/k", "postgres://db:5432/k klamm 16 Prefer"),
            ("postgresql://u:geheim@a:1,b:2/k?schema=x_1&connections=3", "postgres://a:1,b:2/k x_1 3 Prefer"),
            ("postgres://u:a/b%40?c@db?sslmode=require", "postgres://db:5432/u klamm 16 Require"),
            ("postgres://db/k?user=u&password=geheim", "postgres://db:5432/k klamm 16 Prefer"),
            ("postgres://u@/k?host=a,b&port=1,2", "postgres://a:1,b:2/k klamm 16 Prefer"),
            ("postgres://u@/k?hostaddr=127.0.0.1&ssl=true", "postgres://127.0.0.1:5432/k klamm 16 Require"),
        ] {
            assert_eq!(parsed(url), expected);
        }
    }

    #[test]
    fn libpq_parameters_are_accepted() {
        for query in [
            "gssencmode=disable&target_session_attrs=primary",
            "sslmode=allow&sslsni=0&sslcompression=0&ssl_min_protocol_version=TLSv1.3",
            "channel_binding=require&options=endpoint%3Dep-1&client_encoding=UTF8",
            "pgbouncer=true&pool_mode=transaction",
        ] {
            assert_eq!(parsed(&format!("postgres://u@db/k?{query}")), "postgres://db:5432/k klamm 16 Prefer");
        }
        let url = "postgres://u@db/k?keepalives_idle=7&keepalives_count=3&fallback_application_name=a";
        let config = Address::parse(url).unwrap().hosts.remove(0);
        assert_eq!(config.get_keepalives_idle(), Duration::from_secs(7));
        assert!(config.get_tcp_user_timeout().is_some_and(|limit| *limit < klamm_store_remote::DEADLINE));
        assert_eq!((config.get_keepalives_retries(), config.get_application_name()), (Some(3), Some("a")));
    }

    #[test]
    fn errors_name_the_problem_without_secrets() {
        for (url, expected) in [
            ("postgres://u:gehe@im@db/k", "%40"),
            ("postgres://u:geheim@db:port/k", "port"),
            ("postgres://u:geheim@db/k?colour=red", "colour"),
            ("postgres://u:geheim@/k", "no host"),
            ("postgres://u:geheim@db/k?schema=K-1", "schema"),
            ("postgres://u:geheim@db/k?connections=1", "connections"),
            ("postgres://u:geheim@db/k?sslmode=verify-ca", "sslrootcert"),
            ("postgres://u:geheim@db/k?sslmode=maybe", "sslmode"),
            ("postgres://u:geheim@db/k?sslcert=a.pem", "sslkey"),
            ("postgres://u:geheim@db/k?sslcrl=a.pem", "sslrootcert"),
            ("postgres://u@db/k?sslpassword=geheim", "openssl pkey"),
            ("postgres://u:geheim@db/k?gssencmode=require", "GSSAPI"),
            ("postgres://u:geheim@db/k?target_session_attrs=standby", "primary"),
            ("postgres://u:geheim@db/k?ssl_max_protocol_version=TLSv1.1", "TLSv1.2"),
            ("postgres://u:geheim@db/k?sslrootcert=%2Fnot%2Fthere", "/not/there"),
            ("mysql://u:geheim@db/k", "looks like"),
        ] {
            let text = parsed(url);
            assert!(text.contains(expected), "{url}: {text}");
            assert!(!text.contains("gehe") && !text.contains("im@") && !text.contains('\n'), "{text}");
        }
    }
}
