//! Selects the proxy for a server. Only `http://` proxies are supported.

use std::net::IpAddr;

use http::{HeaderValue, Uri};
use hyper_util::client::proxy::matcher::Matcher;
use url::{Host, Url};

/// Proxy settings, in the syntax of the usual environment variables. The default is no proxy.
///
/// It does not implement `Debug`, because the URLs may contain passwords.
#[derive(Clone, Default)]
pub struct ProxySettings {
    /// The proxy for `http` servers, as `http://[user:password@]host:port`; empty for none.
    pub http: String,
    /// The proxy that opens CONNECT tunnels to `https` servers, in the same form.
    pub https: String,
    /// The servers that are reached directly, separated by commas: domains, addresses, networks, or `*` for all.
    pub no_proxy: String,
}

/// The proxy of one connection.
pub(crate) struct Proxy {
    /// The proxy's `host:port`.
    pub(crate) address: String,
    /// The value of `Proxy-Authorization`.
    pub(crate) authorization: Option<HeaderValue>,
}

impl ProxySettings {
    /// Reads `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. The names in lower case take precedence.
    pub fn from_env() -> Self {
        let variable = |names: [&str; 2]| {
            let mut values = names.into_iter().filter_map(|name| std::env::var(name).ok());
            values.find(|value| !value.is_empty()).unwrap_or_default()
        };
        Self {
            http: variable(["http_proxy", "HTTP_PROXY"]),
            https: variable(["https_proxy", "HTTPS_PROXY"]),
            no_proxy: variable(["no_proxy", "NO_PROXY"]),
        }
    }

    /// The proxy for `server`, or `None` for a direct connection.
    pub(crate) fn select(&self, server: &Url) -> Option<Proxy> {
        let is_https = server.scheme() == "https";
        let setting = if is_https { self.https.trim() } else { self.http.trim() };
        if setting.is_empty() || is_local(server) || self.bypasses_proxy(server) {
            return None;
        }
        let proxy = Proxy::parse(setting);
        // An unsupported value may be meant for other programs, so it is no error. It is not logged, because it may contain a password.
        if proxy.is_none() && is_https {
            tracing::warn!("HTTPS_PROXY is not http://[user:password@]host:port; connecting without a proxy");
        } else if proxy.is_none() {
            tracing::warn!("HTTP_PROXY is not http://[user:password@]host:port; connecting without a proxy");
        }
        proxy
    }

    fn bypasses_proxy(&self, server: &Url) -> bool {
        // The matcher applies `*` to names only, not to addresses.
        if self.no_proxy.split(',').any(|entry| entry.trim() == "*") {
            return true;
        }
        // The matcher evaluates its exceptions only together with a proxy, so it gets a placeholder.
        let matcher = Matcher::builder().http("proxy.invalid").no(self.no_proxy.as_str()).build_lossy();
        let destination = format!("http://{}", server.host_str().unwrap_or_default()).parse::<Uri>();
        destination.is_ok_and(|destination| matcher.intercept(&destination).is_none())
    }
}

impl Proxy {
    /// Parses a proxy's URL. Returns `None` if it is malformed or has another scheme than `http`.
    fn parse(url: &str) -> Option<Self> {
        let matcher = Matcher::builder().http(url).build_lossy();
        let parsed = matcher.intercept(&Uri::from_static("http://server.invalid"))?;
        let uri = parsed.uri();
        if uri.scheme_str() != Some("http") {
            return None;
        }
        let address = format!("{}:{}", uri.host()?, uri.port_u16().unwrap_or(80));
        Some(Self { address, authorization: parsed.basic_auth().cloned() })
    }
}

/// Whether the URL names this machine. A proxy would resolve such a host to its own machine.
fn is_local(server: &Url) -> bool {
    let address = match server.host() {
        Some(Host::Ipv4(address)) => IpAddr::V4(address),
        Some(Host::Ipv6(address)) => address.to_canonical(),
        Some(Host::Domain(name)) => {
            return name.trim_end_matches('.').rsplit('.').next() == Some("localhost");
        }
        None => return false,
    };
    address.is_loopback() || address.is_unspecified()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(proxies: &ProxySettings, url: &str) -> Option<String> {
        proxies.select(&Url::parse(url).unwrap()).map(|proxy| proxy.address)
    }

    #[test]
    fn selects_by_scheme_and_exceptions() {
        let proxies = ProxySettings {
            http: "plain.test".to_owned(),
            https: "http://ann:secret@tunnel.test:3128/".to_owned(),
            no_proxy: "internal.test, 192.0.2.0/24".to_owned(),
        };
        assert_eq!(selected(&proxies, "http://a.test").as_deref(), Some("plain.test:80"));
        assert_eq!(selected(&proxies, "https://localhost.test").as_deref(), Some("tunnel.test:3128"));
        for host in [
            "a.internal.test",
            "192.0.2.7",
            "LOCALHOST",
            "a.localhost.",
            "127.0.0.2",
            "0.0.0.0",
            "[::1]",
            "[::ffff:127.0.0.1]",
        ] {
            assert_eq!(selected(&proxies, &format!("https://{host}:8443")), None, "{host}");
        }
        assert_eq!(
            selected(&ProxySettings { no_proxy: "*".to_owned(), ..proxies }, "http://192.0.2.7"),
            None
        );
    }

    #[test]
    fn ignores_unsupported_proxies() {
        for https in ["socks5://proxy.test:1080", "https://proxy.test", "not a URL"] {
            let proxies = ProxySettings { https: https.to_owned(), ..ProxySettings::default() };
            assert_eq!(selected(&proxies, "https://a.test"), None, "{https}");
        }
    }
}
