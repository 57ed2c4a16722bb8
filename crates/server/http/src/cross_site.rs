//! Prevents other sites' web pages from using a visitor's browser to attack the broker.
//!
//! Against DNS rebinding, a request without credentials must have an allowed `Host`. The peer's address is no evidence here, because a
//! published container port changes it. Against request forgery, a request that changes state must not come from another origin, even with
//! credentials, because browsers resend Basic authentication credentials automatically.

use std::{net::IpAddr, sync::Arc};

use axum::http::{HeaderMap, header};

/// Domains of services on private networks. Nobody can register a name in them.
const SERVICE_DOMAINS: [&str; 3] = [".svc", ".cluster.local", ".internal"];

/// The values of `Host` that are served without a login. IP addresses and `localhost` always are.
#[derive(Debug, Clone)]
pub struct AllowedHosts {
    patterns: Arc<[String]>,
    has_service_names: bool,
}

impl AllowedHosts {
    /// Creates the list from patterns: a name, `.domain` or `*.domain` for all subdomains, or `*`. Ports are ignored. `has_service_names`
    /// also allows the names that Compose and Kubernetes give to services, for a listener that other machines can reach.
    pub fn new<'a>(patterns: impl IntoIterator<Item = &'a str>, has_service_names: bool) -> Self {
        let patterns = patterns.into_iter().map(|pattern| host_name(pattern.trim()));
        Self { patterns: patterns.filter(|name| !name.is_empty()).collect(), has_service_names }
    }

    /// Returns whether requests with this `Host` value are served.
    pub fn allows(&self, host: &str) -> bool {
        let name = host_name(host);
        let matches = |pattern: &str| match pattern.trim_start_matches('*') {
            "" => true,
            domain if domain.starts_with('.') => name.ends_with(domain),
            _ => name == pattern,
        };
        name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || ["localhost", ".localhost"].into_iter().any(matches)
            || self.patterns.iter().map(String::as_str).any(matches)
            || self.has_service_names && (!name.contains('.') || SERVICE_DOMAINS.into_iter().any(matches))
    }
}

/// Normalizes a `Host` value to lower case, without the port and the trailing dot.
fn host_name(host: &str) -> String {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Returns whether a browser sent the request for a page of another origin. Other clients send neither `Sec-Fetch-Site` nor `Origin`.
pub(crate) fn is_cross_origin(headers: &HeaderMap) -> bool {
    // This header is correct even behind a proxy that rewrites `Host`, but browsers send it only over HTTPS and to localhost.
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    let Some(origin) = headers.get(header::ORIGIN) else { return false };
    // The scheme is not compared: a proxy may terminate TLS.
    match (origin.to_str().ok().and_then(|origin| origin.split_once("://")), headers.get(header::HOST)) {
        (Some((_, authority)), Some(host)) => !authority.as_bytes().eq_ignore_ascii_case(host.as_bytes()),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_only_configured_local_and_service_hosts() {
        let patterns = ["kafka.example.org:9092", " .corp.example", "*.lab.example", ""];
        let check = |hosts: &str, expected: [bool; 2]| {
            for host in hosts.split(' ') {
                assert_eq!(
                    [false, true]
                        .map(|saturating_i64| AllowedHosts::new(patterns, saturating_i64).allows(host)),
                    expected,
                    "{host}"
                );
            }
        };
        check("localhost:8080 app.localhost 127.0.0.1 10.0.0.7:8080 [::1]:8080 [::1]", [true, true]);
        check("Kafka.Example.org.:8080 a.corp.example a.b.lab.example", [true, true]);
        check(
            "broker1:8080 klamm.prod.svc klamm.prod.svc.cluster.local. host.docker.internal",
            [false, true],
        );
        check(
            "example.com:8080 localhost.example.com 127.0.0.1.example.com a.svc.example.com",
            [false, false],
        );
        check("notcorp.example a.kafka.example.org", [false, false]);
        assert!(AllowedHosts::new(["*"], false).allows("example.com"));
    }
}
