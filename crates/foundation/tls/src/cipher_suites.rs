//! The cipher suites that an acceptor agrees to. Each belongs to one version of TLS, so they also decide the versions.

use std::sync::Arc;

use rustls::{ProtocolVersion, SupportedCipherSuite, crypto::CryptoProvider};

use crate::provider::provider;

/// At least one cipher suite. The default has all.
#[derive(Clone)]
pub struct CipherSuites(pub(crate) Arc<CryptoProvider>);

impl Default for CipherSuites {
    fn default() -> Self {
        Self(provider())
    }
}

impl CipherSuites {
    /// The versions of TLS, by Java's names.
    pub const PROTOCOLS: &'static [&'static str] = &["TLSv1.2", "TLSv1.3"];

    /// All suites, by the names of IANA and Java. The first three are those of TLS 1.3.
    pub const NAMES: &'static [&'static str] = &[
        "TLS_AES_256_GCM_SHA384",
        "TLS_AES_128_GCM_SHA256",
        "TLS_CHACHA20_POLY1305_SHA256",
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    ];

    /// The suites among `names` that belong to one of `protocols`; None if there are none. Both are comma-separated lists, and an
    /// empty one stands for all.
    pub fn select(protocols: &str, names: &str) -> Option<Self> {
        let allows = |list: &str, wanted: &str| {
            list.trim().is_empty() || list.split(',').any(|entry| entry.trim() == wanted)
        };
        let mut selected = CryptoProvider::clone(&provider());
        selected
            .cipher_suites
            .retain(|suite| allows(protocols, protocol(suite)) && allows(names, &name(suite)));
        (!selected.cipher_suites.is_empty()).then(|| Self(Arc::new(selected)))
    }
}

fn protocol(suite: &SupportedCipherSuite) -> &'static str {
    if suite.version().version == ProtocolVersion::TLSv1_3 { "TLSv1.3" } else { "TLSv1.2" }
}

/// rustls has a prefix of its own for the suites of TLS 1.3.
fn name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

#[cfg(test)]
#[test]
fn the_names_are_those_of_the_provider() {
    let names: Vec<_> = provider().cipher_suites.iter().map(name).collect();
    assert_eq!(names, CipherSuites::NAMES);
}
