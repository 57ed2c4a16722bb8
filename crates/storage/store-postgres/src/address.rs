//! The URL. Invariant: what is printed of it names hosts and database, never what stands before the `@`.

use std::{fmt::Write as _, time::Duration};

use klamm_store::ConnectError;
use tokio_postgres::{
    Config,
    config::{Host, LoadBalanceHosts, SslNegotiation, TargetSessionAttrs},
};

use crate::parameters::Parameters;

/// How long one host may take before the next one is tried, and the default of `connect_timeout`.
pub(crate) const CONNECT_MAX: Duration = Duration::from_secs(2);

/// Where the store is, and how to get there.
pub(crate) struct Address {
    /// One for each host; never empty.
    pub(crate) hosts: Vec<Config>,
    /// Whether connections take the hosts in turn.
    pub(crate) balances_load: bool,
    /// Whether transactions of one connection may run in different sessions; None: find out.
    pub(crate) is_pooled: Option<bool>,
    pub(crate) tls: rustls::ClientConfig,
    pub(crate) schema: String,
    pub(crate) connections: usize,
    /// `postgres://host:port/database`, for people.
    pub(crate) place: String,
}

fn refused(what: &str) -> ConnectError {
    ConnectError::Refused(format!("the URL of PostgreSQL: {what}"))
}

impl Address {
    pub(crate) fn parse(url: &str) -> Result<Self, ConnectError> {
        let (scheme, rest) = url.split_once("://").ok_or_else(|| malformed("it has no scheme"))?;
        let (credentials, rest) = rest.split_at(rest.find('@').map_or(0, |at| at + 1));
        if rest.contains('@') {
            // What follows the first one may be a part of the password.
            return Err(refused("it has more than one @; write those of the password as %40"));
        }
        if !["postgres", "postgresql"].contains(&scheme) {
            return Err(malformed("its scheme is unknown"));
        }
        let (server, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = server.split_once('/').unwrap_or((server, ""));
        let Parameters { schema, connections, is_pooled, tls, hosts, others } =
            Parameters::parse(query).map_err(|error| refused(&error.to_string()))?;
        let (ssl_mode, mut tls) = tls.build().map_err(|error| refused(&error.to_string()))?;

        let mut common = config(&format!("postgres://{credentials}/{database}?{}", others.join("&")))?;
        common.ssl_mode(ssl_mode).target_session_attrs(TargetSessionAttrs::ReadWrite);
        if common.get_application_name().is_none_or(str::is_empty) {
            common.application_name("klamm");
        }
        if common.get_connect_timeout().is_none() {
            common.connect_timeout(CONNECT_MAX);
        }
        if common.get_ssl_negotiation() == SslNegotiation::Direct {
            tls.alpn_protocols = vec![b"postgresql".to_vec()];
        }
        let hosts = split(&common, config(&format!("postgres://{authority}/?{}", hosts.join("&")))?)?;
        let balances_load = common.get_load_balance_hosts() == LoadBalanceHosts::Random;
        let place = place(&hosts) + "/" + common.get_dbname().or(common.get_user()).unwrap_or_default();
        Ok(Self { hosts, balances_load, is_pooled, tls, schema, connections, place })
    }
}

fn malformed(why: &str) -> ConnectError {
    refused(&format!("{why}; it looks like postgres://user:password@host:5432/database?schema=klamm"))
}

fn config(url: &str) -> Result<Config, ConnectError> {
    url.parse().map_err(|error: tokio_postgres::Error| {
        // It names an option, if anything.
        malformed(&std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default())
    })
}

/// The common settings with each of the listed hosts.
fn split(common: &Config, mut listed: Config) -> Result<Vec<Config>, ConnectError> {
    let addresses = listed.get_hostaddrs().to_vec();
    if listed.get_hosts().is_empty() {
        for address in &addresses {
            listed.host(address.to_string());
        }
    }
    let (hosts, ports) = (listed.get_hosts(), listed.get_ports());
    if hosts.is_empty() {
        return Err(refused("it names no host"));
    }
    if ![0, 1, hosts.len()].contains(&ports.len()) || ![0, hosts.len()].contains(&addresses.len()) {
        return Err(refused("its hosts, ports and hostaddr differ in number; write each host as host:port"));
    }
    let configs = hosts.iter().enumerate().map(|(at, host)| {
        let mut config = common.clone();
        match host {
            Host::Tcp(name) => config.host(name),
            Host::Unix(folder) => config.host_path(folder),
        };
        config.port(*ports.get(at).or(ports.first()).unwrap_or(&5432));
        if let Some(address) = addresses.get(at) {
            config.hostaddr(*address);
        }
        config
    });
    Ok(configs.collect())
}

fn place(hosts: &[Config]) -> String {
    let mut place = "postgres://".to_owned();
    for (at, config) in hosts.iter().enumerate() {
        let port = config.get_ports()[0];
        let comma = if at == 0 { "" } else { "," };
        let _ = match &config.get_hosts()[0] {
            Host::Tcp(name) => write!(place, "{comma}{name}:{port}"),
            Host::Unix(folder) => write!(place, "{comma}{}:{port}", folder.display()),
        };
    }
    place
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(url: &str) -> String {
        match Address::parse(url) {
            Ok(a) => format!("{} {} {} {:?}", a.place, a.schema, a.connections, a.hosts[0].get_ssl_mode()),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn urls() {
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
        assert_eq!((config.get_keepalives_retries(), config.get_application_name()), (Some(3), Some("a")));
    }

    #[test]
    fn what_is_wrong_is_told_without_secrets() {
        for (url, told) in [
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
            assert!(text.contains(told), "{url}: {text}");
            assert!(!text.contains("gehe") && !text.contains("im@") && !text.contains('\n'), "{text}");
        }
    }
}
