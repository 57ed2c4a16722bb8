//! The cipher suites that an acceptor negotiates. Each belongs to one TLS version, so they also determine the enabled versions.

use std::sync::Arc;

use rustls::{ProtocolVersion, SupportedCipherSuite, crypto::CryptoProvider};

use crate::provider::provider;

/// A non-empty set of cipher suites. The default contains all supported suites.
#[derive(Clone)]
pub struct CipherSuites(pub(crate) Arc<CryptoProvider>);

impl Default for CipherSuites {
    fn default() -> Self {
        Self(provider())
    }
}

impl CipherSuites {
    /// The supported TLS versions, as Java names them.
    pub const PROTOCOLS: &'static [&'static str] = &["TLSv1.2", "TLSv1.3"];

    /// All supported suites, as IANA and Java name them. The first three belong to TLS 1.3.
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

    /// Selects the suites in `names` that belong to one of `protocols`, or returns `None` if there are none. Both arguments are
    /// comma-separated lists, and an empty list allows everything.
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

/// Returns the suite's IANA name. rustls uses its own prefix for the suites of TLS 1.3.
fn name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

#[cfg(test)]
#[test]
fn suite_names_match_the_provider() {
    let names: Vec<_> = provider().cipher_suites.iter().map(name).collect();
    assert_eq!(names, CipherSuites::NAMES);
}
