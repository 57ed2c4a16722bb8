//! The client side of an HTTP connection, with a cache of its last login.
//!
//! Verifying a password takes thousands of hashes, so a connection that repeats its credentials skips the verification for a while. The
//! cached login becomes invalid at once if the password is changed or deleted, or if the token expires.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use klamm_broker::{Broker, Identity, LoginError, ResponseReader};
use tokio::sync::Mutex;

/// How long a login is cached. After that the credentials are verified in full, because a token's signing key may have been revoked.
const LOGIN_CACHE_TTL: Duration = Duration::from_secs(60);

/// The client side of one HTTP connection.
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    pub(crate) has_tls: bool,
    pub(crate) reader: Arc<ResponseReader>,
    login: Mutex<Option<CachedLogin>>,
}

/// The last credentials that were verified.
struct CachedLogin {
    authorization: String,
    identity: Identity,
    /// The time at which this entry expires, on the monotonic clock.
    expires_at: Duration,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr, has_tls: bool) -> Self {
        Self { address, has_tls, reader: Arc::default(), login: Mutex::default() }
    }

    /// Authenticates a request by its `Authorization` header. `address` is the client's, which can differ between requests on a proxy's
    /// connection.
    pub(crate) async fn log_in(
        &self,
        broker: &Broker,
        authorization: Option<&str>,
        address: SocketAddr,
        now: Duration,
    ) -> Result<Identity, LoginError> {
        let Some(presented) = authorization else {
            return broker.access.authenticate_header(None, address).await;
        };
        let mut cached = self.login.lock().await;
        if let Some(cached) = cached
            .as_ref()
            .filter(|cached| now < cached.expires_at && constant_time_eq(&cached.authorization, presented))
            && cached.identity.address.ip() == address.ip()
            && let Some(identity) = broker.access.reauthenticate(&cached.identity)
        {
            return Ok(identity);
        }
        let identity = broker.access.authenticate_header(authorization, address).await?;
        *cached = Some(CachedLogin {
            authorization: presented.to_owned(),
            identity: identity.clone(),
            expires_at: now + LOGIN_CACHE_TTL,
        });
        Ok(identity)
    }
}

/// Compares credentials in constant time, because the users behind a proxy share its connections.
fn constant_time_eq(cached: &str, presented: &str) -> bool {
    let differences = cached.bytes().zip(presented.bytes()).fold(0, |all, (one, other)| all | (one ^ other));
    cached.len() == presented.len() && differences == 0
}
