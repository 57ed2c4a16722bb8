//! Where clients come in, as `listen` and the keys beside it say.

use std::{collections::BTreeMap, iter};

use klamm_security::PrincipalMapper;
use klamm_tls::CipherSuites;

use super::{
    Config, ConfigError,
    address::{NAMELESS, entries, is_loopback},
    overrides::normal,
};

/// How the clients of a listener speak: Kafka's security protocols.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// As it is; everyone may come in.
    Plaintext,
    /// With TLS.
    Ssl,
    /// As it is, after a login.
    SaslPlaintext,
    /// With TLS, after a login.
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

    /// Whether clients log in.
    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

/// A listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Door {
    /// Its name.
    pub name: String,
    /// How its clients speak.
    pub protocol: Protocol,
    /// Where it listens (`host:port`).
    pub address: String,
    /// Where its clients are told to connect (`host:port`); None for the address that they reached.
    pub advertised: Option<String>,
}

impl Config {
    /// The listeners, in the order of `listen`.
    ///
    /// # Errors
    /// If a name has no protocol, or comes twice; if a listener with TLS has no certificate; if everyone could come in from other machines,
    /// and nobody said that this is so on purpose.
    pub fn listeners(&self) -> Result<Vec<Door>, ConfigError> {
        let of = |key: &'static str, value: &str, expected: String| ConfigError::BadValue {
            key,
            value: value.to_owned(),
            expected,
            source: self.sources.of(key).clone(),
        };
        let mut protocols = BTreeMap::new();
        const MAP: &str = "listener.security.protocol.map";
        for entry in
            self.listener_security_protocol_map.split(',').map(str::trim).filter(|entry| !entry.is_empty())
        {
            let known =
                entry.split_once(':').and_then(|(name, protocol)| Some((name, Protocol::named(protocol)?)));
            let expected = || "NAME:PROTOCOL,… with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL".to_owned();
            let (name, protocol) = known.ok_or_else(|| of(MAP, entry, expected()))?;
            protocols.insert(name, protocol);
        }
        let mut advertised: BTreeMap<_, _> =
            entries(self.advertised_address.as_deref().unwrap_or_default()).collect();
        let mut doors = Vec::<Door>::new();
        for (name, address) in entries(&self.listen) {
            let protocol = protocols.get(name).copied().or_else(|| Protocol::named(name));
            let protocol = protocol.ok_or_else(|| {
                of("listen", name, format!("PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL, or a name of {MAP}"))
            })?;
            if doors.iter().any(|door| normal(&door.name) == normal(name)) {
                return Err(of("listen", name, "each name once".to_owned()));
            }
            // An address without a name is for the only listener there is, whatever its name.
            let advertised = advertised.remove(name).or_else(|| match doors.is_empty() {
                true if !self.listen.contains(',') => advertised.remove(NAMELESS),
                _ => None,
            });
            let (name, address, advertised) =
                (name.to_owned(), address.to_owned(), advertised.map(str::to_owned));
            doors.push(Door { name, protocol, address, advertised });
        }
        if let Some((name, _)) = advertised.pop_first() {
            return Err(of("advertised.address", name, "the names of listen".to_owned()));
        }
        self.check_overrides(&doors)?;
        for door in doors.iter().filter(|door| door.protocol.has_tls()) {
            self.of_listener(&door.name)
                .check_tls_sources(&format!("the listener {} uses TLS", door.name), false)?;
        }
        if self.http_ssl {
            self.check_tls_sources("http.ssl is true", false)?;
        }
        if self.peer_ssl {
            self.check_tls_sources("peer.ssl is true", true)?;
        }
        if !(self.postgres.is_empty() || cfg!(feature = "sql") && self.sql_enable) {
            return Err(of(
                "postgres",
                &self.postgres,
                "an empty value: it needs sql.enable, and a klamm built with --features sql".to_owned(),
            ));
        }
        match self.open_addresses(&doors).into_iter().next() {
            Some(address) if !self.insecure => Err(ConfigError::Open { address }),
            _ => Ok(doors),
        }
    }

    /// The broker's configuration, and then that of each listener.
    pub fn and_of_listeners(&self) -> impl Iterator<Item = Self> {
        iter::once(self.clone()).chain(entries(&self.listen).map(|(name, _)| self.of_listener(name)))
    }

    /// The addresses beyond loopback at which nobody is asked who they are.
    pub(crate) fn open_addresses(&self, doors: &[Door]) -> Vec<String> {
        let open = doors.iter().filter(|door| !self.knows_clients(door)).map(|door| &door.address);
        // Whoever comes by another protocol is asked if any clients are.
        let asks = doors.iter().any(|door| self.knows_clients(door));
        let others = [&self.http, &self.registry, &self.grpc, &self.postgres].into_iter().filter(|_| !asks);
        open.chain(others).filter(|address| !address.is_empty() && !is_loopback(address)).cloned().collect()
    }

    /// Whether it is known who the clients of a listener are.
    pub(crate) fn knows_clients(&self, door: &Door) -> bool {
        door.protocol.has_sasl()
            || door.protocol.has_tls() && self.of_listener(&door.name).ssl_client_auth == "required"
    }

    /// What users with certificates are called.
    ///
    /// # Errors
    /// If a rule is none.
    pub(crate) fn names(&self) -> Result<PrincipalMapper, ConfigError> {
        const KEY: &str = "ssl.principal.mapping.rules";
        PrincipalMapper::read(&self.ssl_principal_mapping_rules).map_err(|error| ConfigError::BadValue {
            key: KEY,
            value: self.ssl_principal_mapping_rules.clone(),
            expected: error.to_string(),
            source: self.sources.of(KEY).clone(),
        })
    }

    /// The cipher suites that the broker accepts.
    ///
    /// # Errors
    /// If none of them is of an enabled version of TLS.
    pub(crate) fn cipher_suites(&self) -> Result<CipherSuites, ConfigError> {
        CipherSuites::select(&self.ssl_enabled_protocols, &self.ssl_cipher_suites).ok_or_else(|| {
            let problem = "no client could connect: it needs a suite of a version in";
            self.conflict("ssl.cipher.suites", problem, "ssl.enabled.protocols")
        })
    }

    /// Where the first listener listens.
    pub(crate) fn first_address(&self) -> &str {
        entries(&self.listen).next().map_or("", |(_, address)| address)
    }

    /// Where clients of the first listener are told to connect, if the configuration says so.
    pub(crate) fn first_advertised(&self) -> Option<&str> {
        entries(self.advertised_address.as_deref()?).next().map(|(_, address)| address)
    }
}
