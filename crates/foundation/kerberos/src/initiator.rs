//! The client's side of a login. It always verifies the broker, and never delegates its credentials.

use std::{sync::Arc, time::Duration};

use crate::{
    FailureKind, KerberosError,
    ffi::{Context, Credential, Name, Usage},
    token::{NO_SECURITY_LAYER, check_size},
    workers::Workers,
};

/// The source of a client's tickets.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CredentialSource {
    /// The default ticket cache, which `kinit` fills and `KRB5CCNAME` selects. It is read for each login.
    DefaultCache,
    /// The ticket cache with this path or name. It is read for each login.
    Cache(String),
    /// The keytab at this path. Tickets stay in memory, and a login replaces them after half of their lifetime.
    Keytab(String),
}

/// A client's Kerberos identity. It is cheap to clone.
#[derive(Debug, Clone)]
pub struct Initiator {
    settings: Arc<InitiatorSettings>,
    workers: Workers,
}

#[derive(Debug)]
struct InitiatorSettings {
    service_name: String,
    principal: Option<String>,
    source: CredentialSource,
}

impl InitiatorSettings {
    fn credential(&self) -> Result<Credential, KerberosError> {
        let principal = self.principal.as_deref();
        let store = match &self.source {
            CredentialSource::DefaultCache => Vec::new(),
            CredentialSource::Cache(name) => vec![(c"ccache", name.clone())],
            // A memory cache lasts as long as the process, so all initiators of one identity share it.
            CredentialSource::Keytab(path) => vec![
                (c"client_keytab", format!("FILE:{path}")),
                (c"ccache", format!("MEMORY:klamm {principal:?} {path}")),
            ],
        };
        let name = principal.map(Name::principal).transpose()?.unwrap_or_default();
        Credential::acquire(&name, Usage::Initiate, &store)
    }
}

impl Initiator {
    /// Creates an identity for brokers whose principals are `service_name/HOST`. Without a `principal`, it uses the cache's, or the keytab's
    /// first. Neither the library nor a file is opened before the first login.
    pub fn new(service_name: String, principal: Option<String>, source: CredentialSource) -> Self {
        // Calls take turns, because a renewal empties the cache that another call would be reading.
        Self {
            settings: Arc::new(InitiatorSettings { service_name, principal, source }),
            workers: Workers::new(1),
        }
    }

    /// Gets a ticket for the broker at `host`. Returns the rest of the exchange, and the first token.
    ///
    /// # Errors
    /// If the library is missing, or if no ticket can be had within `wait_max`.
    pub async fn start(
        &self,
        host: &str,
        wait_max: Duration,
    ) -> Result<(AwaitingProof, Vec<u8>), KerberosError> {
        let Self { settings, workers } = self.clone();
        let server = format!("{}@{host}", settings.service_name);
        let start = move || {
            let (credential, server) = (settings.credential()?, Name::service(&server)?);
            let (context, token) = Context::default().initiate(&credential, &server, None)?;
            Ok((AwaitingProof { context, credential, server, workers }, token))
        };
        self.workers.run(wait_max, start).await.map_err(|error| match (error, &self.settings.source) {
            (
                KerberosError::Failed {
                    kind: FailureKind::ExpiredTicket | FailureKind::NoCredentials, ..
                },
                CredentialSource::Keytab(path),
            ) => KerberosError::NoTicketFromKeytab(path.clone()),
            (error, _) => error,
        })
    }
}

/// A login that has sent its ticket.
pub struct AwaitingProof {
    context: Context,
    credential: Credential,
    server: Name,
    workers: Workers,
}

impl AwaitingProof {
    /// Verifies the broker's proof of its identity. The client then sends an empty token.
    ///
    /// # Errors
    /// If the broker does not have the service's key.
    pub async fn verify(self, proof: Vec<u8>, wait_max: Duration) -> Result<AwaitingOffer, KerberosError> {
        check_size(&proof)?;
        let Self { context, credential, server, workers } = self;
        let verify = move || Ok(AwaitingOffer(context.initiate(&credential, &server, Some(&proof))?.0));
        workers.run(wait_max, verify).await
    }
}

/// A login that has verified the broker.
pub struct AwaitingOffer(Context);

impl AwaitingOffer {
    /// Returns the last token, in response to the broker's offer of security layers.
    ///
    /// # Errors
    /// If the offer is invalid, or requires a security layer.
    pub fn finish(mut self, offer: &[u8]) -> Result<Vec<u8>, KerberosError> {
        match self.0.verify(check_size(offer)?)?[..] {
            [layers, _, _, _] if layers & NO_SECURITY_LAYER[0] != 0 => self.0.sign(&NO_SECURITY_LAYER),
            _ => Err(KerberosError::SecurityLayer),
        }
    }
}
