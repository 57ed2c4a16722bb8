//! Parses a Redis URL. Invariant: messages name only the host and the database, never the credentials before the `@`.

use std::{path::PathBuf, time::Duration};

use klamm_store::ConnectError;
use redis::{
    ConnectionAddr, IntoConnectionInfo as _,
    io::tcp::{TcpSettings, socket2::TcpKeepalive},
};

use crate::master::{Master, Sentinels};

const DEFAULT_KEY_PREFIX: &str = "klamm";
/// The TCP user timeout: a connection is closed if the server's host acknowledges nothing for this long.
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux has this socket option"))]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(7);
/// The probes apply that timeout to idle connections too. Otherwise each silent one would cost a call its deadline.
const TCP_KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(4)).with_interval(Duration::from_secs(1));

/// The location of a Redis store and the settings for connecting to it.
pub(crate) struct ConnectionSettings {
    pub(crate) master: Master,
    pub(crate) prefix: String,
    /// Whether to accept a server that may lose acknowledged records.
    pub(crate) relaxed: bool,
    /// The number of Redis replicas that must have a write before it is acknowledged, if the URL has one.
    pub(crate) replicas: Option<u16>,
    /// `redis://host:port/db` without credentials, for use in messages.
    pub(crate) display_url: String,
}

fn invalid_url(reason: &str) -> ConnectError {
    ConnectError::Refused(format!("the URL of Redis: {reason}"))
}

impl ConnectionSettings {
    pub(crate) fn parse(url: &str) -> Result<Self, ConnectError> {
        let malformed = || {
            invalid_url(
                "it can't be read; it looks like redis://user:password@host:6379/0?prefix=klamm, and what is special \
                 in a password is written as %40 for @, %2F for /, %3F for ?, %23 for #",
            )
        };
        let parsed = redis::parse_redis_url(url).ok_or_else(malformed)?;
        let (_, after_host) = url.split_once("://").unwrap_or_default();
        if after_host.find(['/', '?', '#']).is_some_and(|end| after_host[end..].contains('@')) {
            // Part of the password would be parsed as another component of the URL.
            return Err(malformed());
        }
        let (mut prefix, mut relaxed, mut replicas) = (DEFAULT_KEY_PREFIX.to_owned(), false, None);
        let (mut password_file, mut sentinel_name, mut other_sentinels) = (None, None, Vec::new());
        for (name, value) in parsed.query_pairs() {
            match &*name {
                "prefix" => prefix = value.into_owned(),
                "relaxed" => {
                    relaxed = value.parse().map_err(|_| invalid_url("relaxed must be true or false"))?
                }
                "replicas" => {
                    replicas = Some(value.parse().map_err(|_| invalid_url("replicas must be a number"))?)
                }
                "password_file" => password_file = Some(PathBuf::from(&*value)),
                "master" => sentinel_name = Some(value.into_owned()),
                "sentinels" => other_sentinels.extend(value.split(',').map(str::to_owned)),
                "protocol" => {}
                _ => {
                    return Err(invalid_url(&format!(
                        "there is no option {name}; there are prefix, relaxed, replicas, password_file, master and sentinels"
                    )));
                }
            }
        }
        if prefix.is_empty() || !prefix.chars().all(|c| c.is_ascii_alphanumeric() || "._:-".contains(c)) {
            return Err(invalid_url("prefix must be a word of A-Z, a-z, 0-9 and . _ : -"));
        }
        let info = parsed.into_connection_info().map_err(|_| malformed())?;
        let (scheme, host, port) = match info.addr() {
            ConnectionAddr::Tcp(host, port) => ("redis", host, port),
            ConnectionAddr::TcpTls { host, port, .. } => ("rediss", host, port),
            _ => return Err(invalid_url("it must name a host")),
        };
        let display_url = format!("{scheme}://{host}:{port}/{}", info.redis_settings().db());
        let tcp = TcpSettings::default().set_nodelay(true).set_keepalive(TCP_KEEPALIVE);
        #[cfg(target_os = "linux")]
        let tcp = tcp.set_user_timeout(TCP_USER_TIMEOUT);
        // The library uses the process's default crypto provider, and panics if the binary contains two and none is installed. A binary
        // with SQL contains two.
        #[allow(
            deprecated,
            reason = "ring knows no post-quantum algorithms; the other choice is a large C library"
        )]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let sentinel = |address: &String| {
            let info = format!("{scheme}://{address}").into_connection_info();
            info.map(|info| info.addr().clone())
                .map_err(|_| invalid_url("sentinels must be a list of HOST:PORT"))
        };
        let others = other_sentinels.iter().map(sentinel).collect::<Result<Vec<_>, _>>()?;
        if sentinel_name.is_none() && !others.is_empty() {
            return Err(invalid_url("sentinels needs master, the name under which they know the server"));
        }
        let sentinels = sentinel_name.map(|name| Sentinels { name, others });
        let master = Master { info: info.set_tcp_settings(tcp), password_file, sentinels };
        Ok(Self { master, prefix, relaxed, replicas, display_url })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(url: &str) -> String {
        match ConnectionSettings::parse(url) {
            Ok(address) => format!("{} {} {}", address.display_url, address.prefix, address.relaxed),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn parses_urls() {
        for (url, expected) in [
            ("redis://u:geheim@db", "redis://db:6379/0 klamm false"),
            ("rediss://:gehe%40im@db:1/3?prefix=a:b&relaxed=true", "rediss://db:1/3 a:b true"),
        ] {
            assert_eq!(parsed(url), expected);
        }
    }

    #[test]
    fn errors_name_the_problem_without_secrets() {
        for (url, expected) in [
            ("redis://u:gehe/im@db", "%2F"),
            ("redis://u:12/im@db", "%2F"),
            ("redis://u:12?gehe@db/0", "%3F"),
            ("redis://u:12#gehe@db/0", "%23"),
            ("redis://u:geheim@db/x", "looks like"),
            ("http://u:geheim@db/0", "looks like"),
            ("redis://u:geheim@db?colour=red", "colour"),
            ("redis://u:geheim@db?relaxed=maybe", "relaxed"),
            ("redis://u:geheim@db?replicas=all", "replicas"),
            ("redis://u:geheim@db?sentinels=b:26379", "needs master"),
            ("redis://u:geheim@db?master=m&sentinels=b:x", "HOST:PORT"),
            ("redis://u:geheim@db?prefix={a}", "prefix"),
            ("unix:///run/redis.sock", "host"),
        ] {
            let text = parsed(url);
            assert!(text.contains(expected), "{url}: {text}");
            assert!(!text.contains("gehe") && !text.contains("im@") && !text.contains('\n'), "{text}");
        }
    }
}
