//! Selects the proxy for a server. Only `http://` proxies are supported.

use std::net::IpAddr;

use reqwest::{NoProxy, Proxy};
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

impl ProxySettings {
    /// Reads the variables of this process.
    pub fn from_env() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Reads `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. The names in lower case take precedence.
    pub fn from_variables(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let variable = |names: [&str; 2]| {
            names.into_iter().filter_map(&lookup).find(|value| !value.is_empty()).unwrap_or_default()
        };
        Self {
            http: variable(["http_proxy", "HTTP_PROXY"]),
            https: variable(["https_proxy", "HTTPS_PROXY"]),
            no_proxy: variable(["no_proxy", "NO_PROXY"]),
        }
    }

    pub(crate) fn into_proxy(self) -> Proxy {
        let exceptions = NoProxy::from_string(&self.no_proxy);
        Proxy::custom(move |server| self.select(server)).no_proxy(exceptions)
    }

    /// The proxy for `server`, unless `no_proxy` names that server.
    fn select(&self, server: &Url) -> Option<Url> {
        let is_https = server.scheme() == "https";
        let setting = if is_https { self.https.trim() } else { self.http.trim() };
        // The library applies `*` to names only, not to addresses.
        if setting.is_empty() || is_local(server) || self.no_proxy.split(',').any(|entry| entry.trim() == "*")
        {
            return None;
        }
        let scheme = if setting.contains("://") { "" } else { "http://" };
        let proxy = Url::parse(&format!("{scheme}{setting}")).ok().filter(|proxy| proxy.scheme() == "http");
        // An unsupported value may be meant for other programs, so it is no error. It is not logged, because it may contain a password.
        if proxy.is_none() && is_https {
            tracing::warn!("HTTPS_PROXY is not http://[user:password@]host:port; connecting without a proxy");
        } else if proxy.is_none() {
            tracing::warn!("HTTP_PROXY is not http://[user:password@]host:port; connecting without a proxy");
        }
        proxy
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
        proxies.select(&Url::parse(url).unwrap()).map(|proxy| proxy.host_str().unwrap().to_owned())
    }

    #[test]
    fn selects_by_scheme_and_spares_this_machine() {
        let proxies = ProxySettings {
            http: "plain.test".to_owned(),
            https: "http://ann:secret@tunnel.test:3128/".to_owned(),
            no_proxy: String::new(),
        };
        assert_eq!(selected(&proxies, "http://a.test").as_deref(), Some("plain.test"));
        assert_eq!(selected(&proxies, "https://localhost.test").as_deref(), Some("tunnel.test"));
        for host in ["LOCALHOST", "a.localhost.", "127.0.0.2", "0.0.0.0", "[::1]", "[::ffff:127.0.0.1]"] {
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
