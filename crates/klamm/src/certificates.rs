//! The broker's certificate. When its files change, new connections get the new one. A bad one is never used.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use klamm_env::{Env, Listener};
use klamm_tls::{Acceptor, BadPem, Clients, Connector, Identity, SecuredNet, Trust};
use tokio::{sync::Mutex, task::JoinHandle};

use crate::Config;

/// Between two looks at the files.
const INTERVAL: Duration = Duration::from_secs(30);

/// Why there is no certificate. The text is for the person who configured it.
#[derive(Debug, thiserror::Error)]
#[error("no certificate for TLS: {0}")]
pub struct CertificateError(String);

/// The files' contents.
#[derive(Debug, PartialEq, Eq)]
struct Pem {
    certificates: Vec<u8>,
    key: Vec<u8>,
    /// Those that vouch for clients.
    roots: Vec<u8>,
}

struct Inner {
    env: Env,
    config: Config,
    acceptor: Arc<Acceptor>,
    /// The network between brokers, if it uses TLS.
    peers: Option<Arc<SecuredNet>>,
    known: Mutex<Pem>,
    refused: Arc<AtomicU64>,
}

/// The certificate, and a task that looks after it. Dropping this ends the task.
pub(crate) struct Certificates {
    inner: Arc<Inner>,
    watch: JoinHandle<()>,
}

/// The environment in which the brokers of a cluster reach each other, for somebody who is none of them.
///
/// # Errors
/// If they use TLS, and there is no certificate.
pub async fn between_brokers(env: &Env, config: &Config) -> Result<Env, CertificateError> {
    match config.peer_ssl {
        true => Ok(Certificates::load(env, config).await?.between_brokers(env)),
        false => Ok(env.clone()),
    }
}

impl Certificates {
    /// Reads the files that the configuration names.
    pub(crate) async fn load(env: &Env, config: &Config) -> Result<Self, CertificateError> {
        let known = read(env, config).await?;
        let acceptor = Acceptor::new(known.identity(), known.clients(config));
        let acceptor = Arc::new(acceptor.map_err(|error| unfit(config, &error))?);
        let peers = match config.peer_ssl {
            true => Some(Arc::new(known.peers(env).map_err(|error| unfit(config, &error))?)),
            false => None,
        };
        let (env, config, known) = (env.clone(), config.clone(), Mutex::new(known));
        let inner = Inner { env, config, acceptor, peers, known, refused: Arc::default() };
        let inner = Arc::new(inner);
        let watched = Arc::clone(&inner);
        let watch = tokio::spawn(async move {
            loop {
                tokio::time::sleep(INTERVAL).await;
                watched.reload().await;
            }
        });
        Ok(Self { inner, watch })
    }

    /// The environment in which brokers reach each other.
    pub(crate) fn between_brokers(&self, env: &Env) -> Env {
        match &self.inner.peers {
            Some(peers) => Env { net: Arc::clone(peers) as _, ..env.clone() },
            None => env.clone(),
        }
    }

    /// Has the connections of a listener use TLS.
    pub(crate) fn secure(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        self.acceptor().secure(listener)
    }

    pub(crate) fn acceptor(&self) -> Arc<Acceptor> {
        Arc::clone(&self.inner.acceptor)
    }

    /// Counts the reloads that failed.
    pub(crate) fn refused(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.inner.refused)
    }

    /// Looks at the files now.
    pub(crate) async fn reload(&self) {
        self.inner.reload().await;
    }
}

impl Drop for Certificates {
    fn drop(&mut self) {
        self.watch.abort();
    }
}

impl Inner {
    async fn reload(&self) {
        let mut known = self.known.lock().await;
        let replaced = match read(&self.env, &self.config).await {
            Ok(new) if new == *known => return,
            Ok(new) => {
                let replaced = self.acceptor.replace(new.identity(), new.clients(&self.config));
                let replaced = replaced.and_then(|()| match &self.peers {
                    Some(peers) => new.replace_peers(peers),
                    None => Ok(()),
                });
                // A bad one is told of once.
                *known = new;
                replaced.map_err(|error| unfit(&self.config, &error))
            }
            Err(error) => Err(error),
        };
        match replaced {
            Ok(()) => tracing::info!("new connections get the new certificate"),
            Err(error) => {
                self.refused.fetch_add(1, Relaxed);
                tracing::error!(%error, "the certificate stays as it was");
            }
        }
    }
}

impl Pem {
    fn identity(&self) -> Identity<'_> {
        Identity { certificates: &self.certificates, key: &self.key }
    }

    /// Brokers show certificates when they are called. They know each other by the cluster's secret.
    fn peers(&self, env: &Env) -> Result<SecuredNet, BadPem> {
        let acceptor = Arc::new(Acceptor::new(self.identity(), Clients::Anyone)?);
        let connector = Connector::new(Trust::Only(&self.roots), None)?;
        Ok(SecuredNet::new(Arc::clone(&env.net), acceptor, connector))
    }

    fn replace_peers(&self, peers: &SecuredNet) -> Result<(), BadPem> {
        peers.replace(self.identity(), Connector::new(Trust::Only(&self.roots), None)?)
    }

    fn clients(&self, config: &Config) -> Clients<'_> {
        match config.ssl_client_auth.as_str() {
            "required" => Clients::MustHave(&self.roots),
            "requested" => Clients::MayHave(&self.roots),
            _ => Clients::Anyone,
        }
    }
}

fn unfit(config: &Config, error: &BadPem) -> CertificateError {
    let files = [&config.ssl_certificate_location, &config.ssl_key_location, &config.ssl_ca_location];
    let files: Vec<_> = files.into_iter().filter(|file| !file.is_empty()).map(String::as_str).collect();
    CertificateError(format!("{}: {error}", files.join(", ")))
}

async fn read(env: &Env, config: &Config) -> Result<Pem, CertificateError> {
    let read = async |file: &str| match file {
        "" => Ok(Vec::new()),
        file => {
            let bytes = env.disk.read(Path::new(file)).await;
            bytes.map_err(|error| CertificateError(format!("can't read {file}: {error}")))
        }
    };
    Ok(Pem {
        certificates: read(&config.ssl_certificate_location).await?,
        key: read(&config.ssl_key_location).await?,
        roots: read(&config.ssl_ca_location).await?,
    })
}
