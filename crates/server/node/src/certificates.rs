//! The broker's certificates. When the files of one change, new connections get the new one. A bad one is never used.

mod material;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use klamm_env::Env;
use klamm_tls::{Acceptor, BadPem, CipherSuites, ClientAuth, Connector, SecuredNet, Trust};
use tokio::{sync::Mutex, task::JoinHandle};

use self::material::{Material, Pem, Stored};
use crate::{Config, config::Door};

/// Between two looks at the files.
const INTERVAL: Duration = Duration::from_secs(30);

/// Why there is no certificate. The text is for the person who configured it.
#[derive(Debug, thiserror::Error)]
#[error("no certificate for TLS: {0}")]
pub struct CertificateError(String);

/// What the configuration says of a certificate. Listeners for which it says the same share one.
#[derive(PartialEq, Eq)]
struct Files {
    material: Material,
    client_auth: String,
    protocols: String,
    cipher_suites: String,
}

struct Certificate {
    files: Files,
    acceptor: Arc<Acceptor>,
    /// The network between brokers, if it uses this certificate.
    peers: Option<Arc<SecuredNet>>,
    known: Mutex<Stored>,
}

struct Watched {
    env: Env,
    all: Vec<Certificate>,
    refused: Arc<AtomicU64>,
}

/// The certificates that are in use, and a task that looks after them. Dropping this ends the task.
pub(crate) struct Certificates {
    watched: Arc<Watched>,
    by_listener: BTreeMap<String, Arc<Acceptor>>,
    of_http: Option<Arc<Acceptor>>,
    watch: Option<JoinHandle<()>>,
}

/// The environment in which the brokers of a cluster reach each other, for somebody who is none of them.
///
/// # Errors
/// If they use TLS, and there is no certificate.
pub async fn between_brokers(env: &Env, config: &Config) -> Result<Env, CertificateError> {
    match config.peer_ssl {
        true => Ok(Certificates::load(env, config, &[]).await?.between_brokers()),
        false => Ok(env.clone()),
    }
}

/// When the certificates of a broker and of its listeners expire, in seconds since 1970, by file or key. Of several, the first counts.
pub async fn certificate_expiries(
    env: &Env,
    config: &Config,
) -> BTreeMap<String, Result<i64, CertificateError>> {
    let mut all = BTreeMap::new();
    for material in config.and_of_listeners().map(|config| Material::of(&config)) {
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
    /// The cause alone.
    pub fn cause(&self) -> &str {
        &self.0
    }
}

impl Certificates {
    /// Reads the files of everything that uses TLS.
    #[klamm_env::boxed]
    pub(crate) async fn load(env: &Env, config: &Config, doors: &[Door]) -> Result<Self, CertificateError> {
        let mut watched = Watched { env: env.clone(), all: Vec::new(), refused: Arc::default() };
        if config.peer_ssl {
            watched.all.push(Certificate::load(env, Files::of(config), true).await?);
        }
        let of_http = match config.http_ssl {
            true => Some(watched.acceptor(Files::of(config)).await?),
            false => None,
        };
        let mut by_listener = BTreeMap::new();
        for door in doors.iter().filter(|door| door.protocol.has_tls()) {
            let files = Files::of(&config.of_listener(&door.name));
            by_listener.insert(door.name.clone(), watched.acceptor(files).await?);
        }
        let watched = Arc::new(watched);
        let watch = (!watched.all.is_empty()).then(|| tokio::spawn(Arc::clone(&watched).watch()));
        Ok(Self { watched, by_listener, of_http, watch })
    }

    /// The environment in which brokers reach each other.
    pub(crate) fn between_brokers(&self) -> Env {
        let Watched { env, all, .. } = &*self.watched;
        match all.iter().find_map(|certificate| certificate.peers.clone()) {
            Some(peers) => Env { net: peers, ..env.clone() },
            None => env.clone(),
        }
    }

    /// The TLS of a listener, if it has any.
    pub(crate) fn of_listener(&self, name: &str) -> Option<Arc<Acceptor>> {
        self.by_listener.get(name).cloned()
    }

    /// The TLS of HTTP, gRPC and PostgreSQL's protocol, if they have any.
    pub(crate) fn of_http(&self) -> Option<Arc<Acceptor>> {
        self.of_http.clone()
    }

    /// Counts the reloads that failed.
    pub(crate) fn refused(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.watched.refused)
    }

    /// Looks at the files now.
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

impl Watched {
    /// The acceptor of these files, which are read unless they are watched already.
    async fn acceptor(&mut self, files: Files) -> Result<Arc<Acceptor>, CertificateError> {
        if let Some(known) = self.all.iter().find(|known| known.files == files) {
            return Ok(Arc::clone(&known.acceptor));
        }
        let new = Certificate::load(&self.env, files, false).await?;
        let acceptor = Arc::clone(&new.acceptor);
        self.all.push(new);
        Ok(acceptor)
    }

    async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.reload().await;
        }
    }

    async fn reload(&self) {
        for certificate in &self.all {
            if let Err(error) = certificate.reload(&self.env).await {
                self.refused.fetch_add(1, Relaxed);
                tracing::error!(%error, "the certificate stays as it was");
            }
        }
    }
}

impl Certificate {
    async fn load(env: &Env, files: Files, is_for_peers: bool) -> Result<Self, CertificateError> {
        let known = files.material.read(env).await?;
        let pem = files.open(&known)?;
        let suites = CipherSuites::select(&files.protocols, &files.cipher_suites).ok_or_else(|| {
            CertificateError(
                "ssl.cipher.suites has no suite of a version in ssl.enabled.protocols".to_owned(),
            )
        })?;
        let acceptor = Acceptor::with_suites(pem.own.identity(), pem.clients(&files), suites.clone())
            .map_err(|error| files.unfit(&error))?;
        let peers =
            is_for_peers.then(|| pem.peers(env, suites)).transpose().map_err(|error| files.unfit(&error))?;
        Ok(Self { files, acceptor: Arc::new(acceptor), peers: peers.map(Arc::new), known: Mutex::new(known) })
    }

    async fn reload(&self, env: &Env) -> Result<(), CertificateError> {
        let mut known = self.known.lock().await;
        let new = self.files.material.read(env).await?;
        if new == *known {
            return Ok(());
        }
        // A bad one is told of once.
        *known = new;
        let unfit = |error| self.files.unfit(&error);
        let pem = self.files.open(&known)?;
        self.acceptor.replace(pem.own.identity(), pem.clients(&self.files)).map_err(unfit)?;
        if let Some(peers) = &self.peers {
            pem.replace_peers(peers).map_err(unfit)?;
        }
        tracing::info!(file = self.files.material.names()[0], "new connections get the new certificate");
        Ok(())
    }
}

impl Pem {
    /// Brokers show certificates when they are called. They know each other by the cluster's secret.
    fn peers(&self, env: &Env, suites: CipherSuites) -> Result<SecuredNet, BadPem> {
        let acceptor = Arc::new(Acceptor::with_suites(self.own.identity(), ClientAuth::Disabled, suites)?);
        let connector = Connector::new(Trust::Only(&self.roots), None)?;
        Ok(SecuredNet::new(Arc::clone(&env.net), acceptor, connector))
    }

    fn replace_peers(&self, peers: &SecuredNet) -> Result<(), BadPem> {
        peers.replace(self.own.identity(), Connector::new(Trust::Only(&self.roots), None)?)
    }

    fn clients(&self, files: &Files) -> ClientAuth<'_> {
        match files.client_auth.as_str() {
            "required" => ClientAuth::Required(&self.roots),
            "requested" => ClientAuth::Optional(&self.roots),
            _ => ClientAuth::Disabled,
        }
    }
}

impl Files {
    fn of(config: &Config) -> Self {
        Self {
            material: Material::of(config),
            client_auth: config.ssl_client_auth.clone(),
            protocols: config.ssl_enabled_protocols.clone(),
            cipher_suites: config.ssl_cipher_suites.clone(),
        }
    }

    fn open(&self, stored: &Stored) -> Result<Pem, CertificateError> {
        let pem = self.material.open(stored)?;
        if let Some(alias) = &pem.own.selected_alias {
            let file = self.material.names()[0];
            tracing::warn!(file, alias, "the key store has several keys; only this one is used");
        }
        Ok(pem)
    }

    fn unfit(&self, error: &BadPem) -> CertificateError {
        CertificateError(format!("{}: {error}", self.material))
    }
}
