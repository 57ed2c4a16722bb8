//! Authenticates gRPC callers, and creates the in-process Kafka client that acts on a caller's behalf.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use klamm_broker::{IN_PROCESS_ADDRESS, Identity, LoginError};
use klamm_client::{Client, Options};
use tokio::sync::Mutex;
use tonic::Status;

use crate::Service;

/// The request timeout of the in-process Kafka client.
const KAFKA_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a login is cached. After that the credentials are verified in full, because a token's signing key may have been revoked.
const LOGIN_CACHE_TTL: Duration = Duration::from_secs(60);

/// The client side of one gRPC connection.
pub(crate) struct Peer {
    address: SocketAddr,
    login: Mutex<Option<CachedLogin>>,
    has_called: AtomicBool,
}

/// The connection's last credentials, with the identity and the Kafka client that belong to them.
struct CachedLogin {
    authorization: Option<String>,
    identity: Identity,
    client: Client,
    expires_at: Duration,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, login: Mutex::default(), has_called: AtomicBool::new(false) }
    }

    /// Records that the peer has made an admitted call, so that its connection is not closed as unused.
    pub(crate) fn record_admitted_call(&self) {
        self.has_called.store(true, Ordering::Relaxed);
    }

    /// Returns whether the peer has ever made an admitted call.
    pub(crate) fn has_called(&self) -> bool {
        self.has_called.load(Ordering::Relaxed)
    }
}

impl Service {
    /// Authenticates a caller from its `authorization` header. Returns the identity, and a client that acts for the caller on this broker
    /// and, through it, on all others.
    pub(crate) async fn authenticate(
        &self,
        peer: &Peer,
        authorization: Option<&str>,
    ) -> Result<(Identity, Client), Status> {
        let mut login = peer.login.lock().await;
        let now = self.clock.monotonic();
        if let Some(login) = login
            .as_ref()
            .filter(|login| login.authorization.as_deref() == authorization && login.expires_at > now)
            && let Some(identity) = self.broker.access.reauthenticate(&login.identity)
        {
            return Ok((identity, login.client.clone()));
        }
        let identity = self
            .broker
            .access
            .authenticate_header(authorization, peer.address)
            .await
            .inspect_err(|error| self.broker.access.audit_missing_login(error, peer.address))
            .map_err(unauthenticated)?;
        peer.record_admitted_call();
        let options = Options {
            bootstrap: vec![IN_PROCESS_ADDRESS.to_owned()],
            client_id: "grpc".to_owned(),
            timeout: KAFKA_REQUEST_TIMEOUT,
            ..Options::default()
        };
        let client =
            Client::new(self.broker.in_process_env(identity.principal.clone(), peer.address.ip()), options);
        *login = Some(CachedLogin {
            authorization: authorization.map(str::to_owned),
            identity: identity.clone(),
            client: client.clone(),
            expires_at: now + LOGIN_CACHE_TTL,
        });
        Ok((identity, client))
    }
}

/// Returns the Kafka client that acts for the caller of this request.
pub(crate) fn client<T>(request: &tonic::Request<T>) -> Client {
    request.extensions().get::<Client>().expect("every authenticated call has this extension").clone()
}

/// Returns the authenticated identity of the caller of this request.
pub(crate) fn identity<T>(request: &tonic::Request<T>) -> Identity {
    request.extensions().get::<Identity>().expect("every authenticated call has this extension").clone()
}

/// Converts a login error to a status. Unlike `PERMISSION_DENIED`, `UNAUTHENTICATED` makes clients fetch a new token.
pub(crate) fn unauthenticated(error: LoginError) -> Status {
    let how = r#"log in: metadata authorization with "Basic BASE64(USER:PASSWORD)" or "Bearer TOKEN""#;
    match error {
        LoginError::Required => Status::unauthenticated(how),
        LoginError::KeysUnavailable => Status::unavailable(error.to_string()),
        _ => Status::unauthenticated(error.to_string()),
    }
}
