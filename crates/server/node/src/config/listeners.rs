//! The Kafka listeners, as configured by `listen` and related keys.

use std::{collections::BTreeMap, iter};

use klamm_security::PrincipalMapper;
use klamm_tls::CipherSuites;

use super::{
    Config, ConfigError,
    address::{DEFAULT_LISTENER_NAME, is_loopback, split_listener_list},
    overrides::normalize_name,
};

/// A listener's security protocol, as in Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// No encryption and no authentication.
    Plaintext,
    /// TLS, without SASL.
    Ssl,
    /// SASL authentication, without encryption.
    SaslPlaintext,
    /// SASL authentication over TLS.
    SaslSsl,
}

impl Protocol {
    const ALL: [(&str, Self); 4] = [
        ("PLAINTEXT", Self::Plaintext),
        ("SSL", Self::Ssl),
        ("SASL_PLAINTEXT", Self::SaslPlaintext),
        ("SASL_SSL", Self::SaslSsl),
    ];

    fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(known, _)| *known == name).map(|(_, protocol)| protocol)
    }

    /// Whether clients use TLS.
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients authenticate with SASL.
    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

/// The configuration of a Kafka listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Door {
    /// The listener's name.
    pub name: String,
    /// The listener's security protocol.
    pub protocol: Protocol,
    /// The address to bind (`host:port`).
    pub address: String,
    /// The address advertised to clients (`host:port`). `None` advertises the address that a client connected to.
    pub advertised: Option<String>,
}

impl Config {
    /// Returns the listeners, in the order of `listen`.
    ///
    /// # Errors
    /// If a listener's name has no protocol or is repeated, if a TLS listener has no certificate, or if other machines could connect
    /// without authentication and `insecure` is not set.
    pub fn listeners(&self) -> Result<Vec<Door>, ConfigError> {
        let bad_value = |key: &'static str, value: &str, expected: String| ConfigError::BadValue {
            key,
            value: value.to_owned(),
            expected,
            source: self.sources.of(key).clone(),
        };
        let mut protocols = BTreeMap::new();
        const PROTOCOL_MAP_KEY: &str = "listener.security.protocol.map";
        for entry in
            self.listener_security_protocol_map.split(',').map(str::trim).filter(|entry| !entry.is_empty())
        {
            let known =
                entry.split_once(':').and_then(|(name, protocol)| Some((name, Protocol::named(protocol)?)));
            let expected = || "NAME:PROTOCOL,… with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL".to_owned();
            let (name, protocol) = known.ok_or_else(|| bad_value(PROTOCOL_MAP_KEY, entry, expected()))?;
            protocols.insert(name, protocol);
        }
        let mut advertised: BTreeMap<_, _> =
            split_listener_list(self.advertised_address.as_deref().unwrap_or_default()).collect();
        let mut listeners = Vec::<Door>::new();
        for (name, address) in split_listener_list(&self.listen) {
            let protocol = protocols.get(name).copied().or_else(|| Protocol::named(name));
            let protocol = protocol.ok_or_else(|| {
                bad_value(
                    "listen",
                    name,
                    format!("PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL, or a name of {PROTOCOL_MAP_KEY}"),
                )
            })?;
            if listeners.iter().any(|listener| normalize_name(&listener.name) == normalize_name(name)) {
                return Err(bad_value("listen", name, "each name once".to_owned()));
            }
            // If there is only one listener, an advertised address without a name belongs to it, whatever the listener's name.
            let advertised = advertised.remove(name).or_else(|| match listeners.is_empty() {
                true if !self.listen.contains(',') => advertised.remove(DEFAULT_LISTENER_NAME),
                _ => None,
            });
            let (name, address, advertised) =
                (name.to_owned(), address.to_owned(), advertised.map(str::to_owned));
            listeners.push(Door { name, protocol, address, advertised });
        }
        if let Some((name, _)) = advertised.pop_first() {
            return Err(bad_value("advertised.address", name, "the names of listen".to_owned()));
        }
        self.check_overrides(&listeners)?;
        for listener in listeners.iter().filter(|listener| listener.protocol.has_tls()) {
            self.of_listener(&listener.name)
                .check_tls_sources(&format!("the listener {} uses TLS", listener.name), false)?;
        }
        self.check_encryption()?;
        if !(self.postgres.is_empty() || cfg!(feature = "sql") && self.sql_enable) {
            return Err(bad_value(
                "postgres",
                &self.postgres,
                "an empty value: it needs sql.enable, and a klamm built with --features sql".to_owned(),
            ));
        }
        match self.unauthenticated_addresses(&listeners).into_iter().next() {
            Some(address) if !self.insecure => Err(ConfigError::Open { address }),
            _ => Ok(listeners),
        }
    }

    /// Returns the broker-wide configuration, followed by the effective configuration of each listener.
    pub fn and_of_listeners(&self) -> impl Iterator<Item = Self> {
        iter::once(self.clone())
            .chain(split_listener_list(&self.listen).map(|(name, _)| self.of_listener(name)))
    }

    /// Returns the non-loopback addresses that accept clients without authentication.
    pub(crate) fn unauthenticated_addresses(&self, listeners: &[Door]) -> Vec<String> {
        let open = listeners
            .iter()
            .filter(|listener| !self.authenticates_clients(listener))
            .map(|listener| &listener.address);
        // HTTP, gRPC and PostgreSQL clients must authenticate if any Kafka listener authenticates its clients.
        let authenticates = listeners.iter().any(|listener| self.authenticates_clients(listener));
        let other_protocols =
            [&self.http, &self.registry, &self.grpc, &self.postgres].into_iter().filter(|_| !authenticates);
        open.chain(other_protocols)
            .filter(|address| !address.is_empty() && !is_loopback(address))
            .cloned()
            .collect()
    }

    /// Whether a listener authenticates all its clients, with SASL or with required client certificates.
    pub(crate) fn authenticates_clients(&self, listener: &Door) -> bool {
        listener.protocol.has_sasl()
            || listener.protocol.has_tls() && self.of_listener(&listener.name).ssl_client_auth == "required"
    }

    /// Returns the rules that map certificate subjects to principals.
    ///
    /// # Errors
    /// If a rule is invalid.
    pub(crate) fn principal_mapper(&self) -> Result<PrincipalMapper, ConfigError> {
        const MAPPING_RULES_KEY: &str = "ssl.principal.mapping.rules";
        PrincipalMapper::read(&self.ssl_principal_mapping_rules).map_err(|error| ConfigError::BadValue {
            key: MAPPING_RULES_KEY,
            value: self.ssl_principal_mapping_rules.clone(),
            expected: error.to_string(),
            source: self.sources.of(MAPPING_RULES_KEY).clone(),
        })
    }

    /// Returns the cipher suites that the broker accepts.
    ///
    /// # Errors
    /// If none of them belongs to an enabled TLS version.
    pub(crate) fn cipher_suites(&self) -> Result<CipherSuites, ConfigError> {
        CipherSuites::select(&self.ssl_enabled_protocols, &self.ssl_cipher_suites).ok_or_else(|| {
            let problem = "no client could connect: it needs a suite of a version in";
            self.conflict("ssl.cipher.suites", problem, "ssl.enabled.protocols")
        })
    }

    /// Returns the name of the first listener with TLS.
    pub(super) fn first_tls_listener(&self) -> Option<&str> {
        let map =
            self.listener_security_protocol_map.split(',').filter_map(|entry| entry.trim().split_once(':'));
        split_listener_list(&self.listen).map(|(name, _)| name).find(|name| {
            let protocol =
                map.clone().rfind(|(mapped, _)| mapped == name).map_or(*name, |(_, protocol)| protocol);
            Protocol::named(protocol).is_some_and(Protocol::has_tls)
        })
    }

    /// Returns the bind address of the first listener.
    pub(crate) fn first_address(&self) -> &str {
        split_listener_list(&self.listen).next().map_or("", |(_, address)| address)
    }

    /// Returns the first advertised address, if one is configured.
    pub(crate) fn first_advertised(&self) -> Option<&str> {
        split_listener_list(self.advertised_address.as_deref()?).next().map(|(_, address)| address)
    }
}
