//! The broker's TLS certificates. When a certificate's files change, new connections use the new certificate. An invalid one is never used.

mod material;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use klamm_env::Env;
use klamm_member::TlsProbe;
use klamm_tls::{Acceptor, BadPem, CipherSuites, ClientAuth, Connector, SecuredNet, Trust};
use tokio::{sync::Mutex, task::JoinHandle};

use self::material::{PemMaterial, RawTlsMaterial, TlsMaterialConfig};
use crate::{
    Config,
    config::{Door, TlsMode},
};

/// How often the certificate files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(30);

/// The reason why a certificate could not be loaded. The text is meant for the operator.
#[derive(Debug, thiserror::Error)]
#[error("no certificate for TLS: {0}")]
pub struct CertificateError(String);

/// The TLS settings of one certificate. Listeners with equal settings share a certificate.
#[derive(PartialEq, Eq)]
struct TlsSettings {
    material: TlsMaterialConfig,
    client_auth: String,
    protocols: String,
    cipher_suites: String,
    /// Whether clients may also use plain text.
    is_optional: bool,
    /// For the certificate of the port for brokers: how the other brokers are verified.
    peer_trust: Option<PeerTrust>,
}

/// The ways in which a broker knows that no relay is between it and another one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PeerTrust {
    /// The proof of the cluster's secret covers the TLS session.
    Secret,
    /// In addition, the certificate must name the host, and have a trusted issuer.
    SecretAndCertificate,
}

struct Certificate {
    settings: TlsSettings,
    acceptor: Arc<Acceptor>,
    /// The TLS network between brokers, if it uses this certificate.
    peers: Option<Arc<SecuredNet>>,
    last_read: Mutex<RawTlsMaterial>,
}

struct WatchedCertificates {
    env: Env,
    all: Vec<Certificate>,
    failed_reloads: Arc<AtomicU64>,
}

/// The certificates in use, and a task that reloads them periodically. Dropping this stops the task.
pub(crate) struct Certificates {
    watched: Arc<WatchedCertificates>,
    by_listener: BTreeMap<String, Arc<Acceptor>>,
    /// The acceptors for HTTP, gRPC and the PostgreSQL protocol, by the address in the configuration.
    by_http_address: BTreeMap<String, Arc<Acceptor>>,
    watch: Option<JoinHandle<()>>,
}

/// Returns an environment whose network can connect to the peer ports of a cluster's brokers, for a tool that is not itself a broker.
///
/// # Errors
/// If the brokers verify each other's certificates, and those can't be loaded.
pub async fn between_brokers(env: &Env, config: &Config) -> Result<Env, CertificateError> {
    if config.verifies_peer_certificates() {
        return Ok(Certificates::for_peers(env, config).await?.peer_env());
    } else if config.peer_ssl == "false" {
        return Ok(env.clone());
    }
    // A tool is often run without the brokers' configuration, so it finds out whether they use TLS.
    with_outgoing_tls(env, config.peer_tls() != TlsMode::Required)
}

/// Returns the means by which a starting broker finds running brokers that differ from it in their use of TLS.
pub(crate) fn tls_probe(env: &Env, config: &Config) -> Result<TlsProbe, CertificateError> {
    Ok(TlsProbe { env: with_outgoing_tls(env, true)?, requires_tls: config.peer_tls() == TlsMode::Required })
}

fn with_outgoing_tls(env: &Env, is_optional: bool) -> Result<Env, CertificateError> {
    let connector =
        Connector::new(Trust::ChannelBinding, None).map_err(|error| CertificateError(error.to_string()))?;
    Ok(Env {
        net: Arc::new(SecuredNet::outgoing(Arc::clone(&env.net), connector, is_optional)),
        ..env.clone()
    })
}

/// Returns the expiry times of the certificates of a broker and its listeners, in Unix seconds, by file name or configuration key. If a
/// source has several certificates, the first one counts.
pub async fn certificate_expiries(
    env: &Env,
    config: &Config,
) -> BTreeMap<String, Result<i64, CertificateError>> {
    let mut all = BTreeMap::new();
    for material in config.and_of_listeners().map(|config| TlsMaterialConfig::of(&config)) {
        let expires =
            |pem: Vec<u8>| klamm_tls::expiry_time(&pem).map_err(|error| CertificateError(error.to_string()));
        let [own, roots] = material.names();
        if !own.is_empty() {
            all.insert(own.to_owned(), material.certificates(env).await.and_then(expires));
        }
        if !roots.is_empty() {
            all.insert(roots.to_owned(), material.roots(env).await.and_then(expires));
        }
    }
    all
}

impl CertificateError {
    /// Returns the cause, without the error's prefix.
    pub fn cause(&self) -> &str {
        &self.0
    }
}

impl Certificates {
    /// Loads only the certificate for connections between brokers, if they use TLS.
    pub(crate) async fn for_peers(env: &Env, config: &Config) -> Result<Self, CertificateError> {
        Self::load(env, &Config { http_ssl: "false".to_owned(), ..config.clone() }, &[]).await
    }

    /// Loads the certificates of all ports that use TLS, and starts the reload task.
    #[klamm_env::boxed]
    pub(crate) async fn load(
        env: &Env,
        config: &Config,
        listeners: &[Door],
    ) -> Result<Self, CertificateError> {
        let mut watched =
            WatchedCertificates { env: env.clone(), all: Vec::new(), failed_reloads: Arc::default() };
        let shared = config.with_shared_certificate();
        let settings =
            |mode| TlsSettings { is_optional: mode == TlsMode::Optional, ..TlsSettings::of(&shared) };
        if config.peer_tls() != TlsMode::Off {
            let trust = if config.verifies_peer_certificates() {
                PeerTrust::SecretAndCertificate
            } else {
                PeerTrust::Secret
            };
            // Only the accepting broker presents a certificate.
            let client_auth = "none".to_owned();
            // Any certificate will do without verification, and that of a listener has to be valid anyway.
            let listener = listeners.iter().find(|listener| listener.protocol.has_tls());
            let settings = match listener.filter(|_| config.peer_ssl == "auto") {
                Some(listener) => TlsSettings::of(&config.of_listener(&listener.name)),
                None => settings(config.peer_tls()),
            };
            watched.acceptor(TlsSettings { client_auth, peer_trust: Some(trust), ..settings }).await?;
        }
        let mut by_http_address = BTreeMap::new();
        for (_, address) in config.http_ports() {
            if config.http_tls(address) != TlsMode::Off {
                by_http_address
                    .insert(address.to_owned(), watched.acceptor(settings(config.http_tls(address))).await?);
            }
        }
        let mut by_listener = BTreeMap::new();
        for listener in listeners.iter().filter(|listener| listener.protocol.has_tls()) {
            let files = TlsSettings::of(&config.of_listener(&listener.name));
            by_listener.insert(listener.name.clone(), watched.acceptor(files).await?);
        }
        let watched = Arc::new(watched);
        let watch = (!watched.all.is_empty()).then(|| tokio::spawn(Arc::clone(&watched).watch()));
        Ok(Self { watched, by_listener, by_http_address, watch })
    }

    /// Returns the environment for connections between brokers, which uses TLS if they do.
    pub(crate) fn peer_env(&self) -> Env {
        let WatchedCertificates { env, all, .. } = &*self.watched;
        match all.iter().find_map(|certificate| certificate.peers.clone()) {
            Some(peers) => Env { net: peers, ..env.clone() },
            None => env.clone(),
        }
    }

    /// Returns the TLS acceptor of a Kafka listener, if it uses TLS.
    pub(crate) fn listener_acceptor(&self, name: &str) -> Option<Arc<Acceptor>> {
        self.by_listener.get(name).cloned()
    }

    /// Returns the TLS acceptor of the port for HTTP, gRPC or the PostgreSQL protocol at this address, if it uses TLS.
    pub(crate) fn http_acceptor(&self, address: &str) -> Option<Arc<Acceptor>> {
        self.by_http_address.get(address).cloned()
    }

    /// Returns the counter of failed reloads.
    pub(crate) fn failed_reloads(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.watched.failed_reloads)
    }

    /// Reloads every certificate whose files have changed.
    #[klamm_env::boxed]
    pub(crate) async fn reload(&self) {
        self.watched.reload().await;
    }
}

impl Drop for Certificates {
    fn drop(&mut self) {
        if let Some(watch) = &self.watch {
            watch.abort();
        }
    }
}

impl WatchedCertificates {
    /// Returns the acceptor for `settings`. Loads the certificate unless one with the same settings is already watched.
    async fn acceptor(&mut self, files: TlsSettings) -> Result<Arc<Acceptor>, CertificateError> {
        if let Some(existing) = self.all.iter().find(|existing| existing.settings == files) {
            return Ok(Arc::clone(&existing.acceptor));
        }
        let new = Certificate::load(&self.env, files).await?;
        let acceptor = Arc::clone(&new.acceptor);
        self.all.push(new);
        Ok(acceptor)
    }

    async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            self.reload().await;
        }
    }

    async fn reload(&self) {
        // Several ports may load the same files.
        let mut reported = BTreeSet::new();
        for certificate in &self.all {
            if let Err(error) = certificate.reload(&self.env).await
                && reported.insert(error.to_string())
            {
                self.failed_reloads.fetch_add(1, Relaxed);
                tracing::error!(%error, "the certificate stays as it was");
            }
        }
    }
}

impl Certificate {
    async fn load(env: &Env, settings: TlsSettings) -> Result<Self, CertificateError> {
        let known = settings.material.read(env).await?;
        let pem = settings.open(&known)?;
        let suites = CipherSuites::select(&settings.protocols, &settings.cipher_suites).ok_or_else(|| {
            CertificateError(
                "ssl.cipher.suites has no suite of a version in ssl.enabled.protocols".to_owned(),
            )
        })?;
        let invalid = |error| settings.invalid_pem_error(&error);
        let acceptor =
            Acceptor::with_suites(pem.own.identity(), pem.client_auth(&settings), suites).map_err(invalid)?;
        let acceptor = Arc::new(acceptor.with_optional(settings.is_optional));
        let connector =
            settings.peer_trust.map(|trust| pem.peer_connector(trust)).transpose().map_err(invalid)?;
        let peers = connector.map(|connector| {
            Arc::new(SecuredNet::new(Arc::clone(&env.net), Arc::clone(&acceptor), connector))
        });
        Ok(Self { settings, acceptor, peers, last_read: Mutex::new(known) })
    }

    async fn reload(&self, env: &Env) -> Result<(), CertificateError> {
        let mut known = self.last_read.lock().await;
        let new = self.settings.material.read(env).await?;
        if new == *known {
            return Ok(());
        }
        // Remember the bytes before validating them, so that an invalid certificate is reported only once.
        *known = new;
        let invalid = |error| self.settings.invalid_pem_error(&error);
        let pem = self.settings.open(&known)?;
        let connector =
            self.settings.peer_trust.map(|trust| pem.peer_connector(trust)).transpose().map_err(invalid)?;
        self.acceptor.replace(pem.own.identity(), pem.client_auth(&self.settings)).map_err(invalid)?;
        if let Some((peers, connector)) = self.peers.as_ref().zip(connector) {
            peers.replace_connector(connector);
        }
        tracing::info!(file = self.settings.material.names()[0], "new connections get the new certificate");
        Ok(())
    }
}

impl PemMaterial {
    fn peer_connector(&self, trust: PeerTrust) -> Result<Connector, BadPem> {
        match trust {
            PeerTrust::Secret => Connector::new(Trust::ChannelBinding, None),
            PeerTrust::SecretAndCertificate => Connector::new(Trust::Only(&self.roots), None),
        }
    }

    fn client_auth(&self, files: &TlsSettings) -> ClientAuth<'_> {
        match files.client_auth.as_str() {
            "required" => ClientAuth::Required(&self.roots),
            "requested" => ClientAuth::Optional(&self.roots),
            _ => ClientAuth::Disabled,
        }
    }
}

impl TlsSettings {
    fn of(config: &Config) -> Self {
        Self {
            material: TlsMaterialConfig::of(config),
            client_auth: config.ssl_client_auth.clone(),
            protocols: config.ssl_enabled_protocols.clone(),
            cipher_suites: config.ssl_cipher_suites.clone(),
            is_optional: false,
            peer_trust: None,
        }
    }

    fn open(&self, stored: &RawTlsMaterial) -> Result<PemMaterial, CertificateError> {
        let pem = self.material.open(stored)?;
        if let Some(alias) = &pem.own.selected_alias {
            let file = self.material.names()[0];
            tracing::warn!(file, alias, "the key store has several keys; only this one is used");
        }
        Ok(pem)
    }

    fn invalid_pem_error(&self, error: &BadPem) -> CertificateError {
        CertificateError(format!("{}: {error}", self.material))
    }
}
