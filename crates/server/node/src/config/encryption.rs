//! Decides which ports besides the Kafka listeners use TLS, and with which certificate (`docs/adr/0101`).

use super::{Config, ConfigError, is_loopback};

/// Whether a port uses TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    /// It takes only plain text.
    Off,
    /// It takes both, while its clients switch.
    Optional,
    /// It takes only TLS.
    Required,
}

impl TlsMode {
    /// Reads the value of `http.ssl` or `peer.ssl`. Returns `None` for `auto`.
    fn explicit(value: &str) -> Option<Self> {
        match value {
            "true" => Some(Self::Required),
            "false" => Some(Self::Off),
            "optional" => Some(Self::Optional),
            _ => None,
        }
    }
}

impl Config {
    /// Returns the mode of the port for HTTP, the registry, gRPC or PostgreSQL's protocol that is bound to `address`.
    pub fn http_tls(&self, address: &str) -> TlsMode {
        let follows_listeners = self.first_tls_listener().is_some() && !is_loopback(address);
        TlsMode::explicit(&self.http_ssl).unwrap_or(if follows_listeners {
            TlsMode::Required
        } else {
            TlsMode::Off
        })
    }

    /// Returns the scheme of URLs for the HTTP port that is bound to `address`.
    pub fn http_scheme(&self, address: &str) -> &'static str {
        if self.http_tls(address) == TlsMode::Off { "http" } else { "https" }
    }

    /// Returns the mode of the connections between brokers.
    pub(crate) fn peer_tls(&self) -> TlsMode {
        TlsMode::explicit(&self.peer_ssl).unwrap_or(match self.first_tls_listener() {
            Some(_) => TlsMode::Required,
            // A seed has no listeners that would say what its brokers do.
            None if self.cluster_seed_only && self.has_certificate() => TlsMode::Optional,
            None => TlsMode::Off,
        })
    }

    /// Whether brokers verify each other's certificates, in addition to the cluster's secret.
    pub(crate) fn verifies_peer_certificates(&self) -> bool {
        self.peer_ssl == "true"
    }

    /// Returns the keys and addresses of the enabled ports that `http.ssl` governs.
    pub(crate) fn http_ports(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = [
            ("http", &self.http),
            ("registry", &self.registry),
            ("grpc", &self.grpc),
            ("postgres", &self.postgres),
        ];
        all.into_iter()
            .map(|(key, address)| (key, address.as_str()))
            .filter(|(_, address)| !address.is_empty())
    }

    /// Returns the configuration with the certificate of these ports: the broker's, or else that of its first listener with TLS.
    pub(crate) fn with_shared_certificate(&self) -> Self {
        match self.first_tls_listener().filter(|_| !self.has_certificate()) {
            Some(name) => Self { ssl_client_auth: self.ssl_client_auth.clone(), ..self.of_listener(name) },
            None => self.clone(),
        }
    }

    /// Fails if one of these ports needs a certificate or a CA that is not configured.
    pub(super) fn check_encryption(&self) -> Result<(), ConfigError> {
        let shared = self.with_shared_certificate();
        if self.http_ports().any(|(_, address)| self.http_tls(address) != TlsMode::Off) {
            shared.check_tls_sources(&format!("http.ssl is {}", self.http_ssl), false)?;
        }
        if self.verifies_peer_certificates() {
            self.check_tls_sources("peer.ssl is true", true)
        } else if self.peer_tls() == TlsMode::Off {
            Ok(())
        } else {
            let without_clients = Self { ssl_client_auth: "none".to_owned(), ..shared };
            without_clients.check_tls_sources(&format!("peer.ssl is {}", self.peer_ssl), false)
        }
    }
}

#[test]
fn ports_follow_the_listeners_unless_a_key_decides() {
    use TlsMode::{Off, Optional, Required};
    for (listen, setting, expected) in [
        ("0.0.0.0:1", "auto", [Off, Off, Off]),
        ("SASL_SSL://127.0.0.1:1", "auto", [Off, Required, Required]),
        ("PLAINTEXT://a:1,OUT://a:2", "auto", [Off, Required, Required]),
        ("SSL://a:1", "false", [Off, Off, Off]),
        ("a:1", "true", [Required, Required, Required]),
        ("SSL://a:1", "optional", [Optional, Optional, Optional]),
    ] {
        let config = Config {
            listen: listen.to_owned(),
            listener_security_protocol_map: "OUT:SSL".to_owned(),
            http_ssl: setting.to_owned(),
            peer_ssl: setting.to_owned(),
            ..Config::default()
        };
        let modes = [config.http_tls("localhost:1"), config.http_tls("0.0.0.0:1"), config.peer_tls()];
        assert_eq!(modes, expected, "{listen} {setting}");
    }
}
