//! The other end of a connection, and its last login.
//!
//! Verifying a password takes thousands of hashes, so a connection that repeats its credentials is not verified again for a while. A
//! password that was changed or deleted, and a token that has expired, end that at once.

use std::{net::SocketAddr, time::Duration};

use klamm_broker::{Broker, Identity, LoginError};
use tokio::sync::Mutex;

/// Credentials are verified in full again after this time: the key of a token may have been withdrawn.
const KNOWN_MAX: Duration = Duration::from_secs(60);

/// The other end of a connection.
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    known: Mutex<Option<Known>>,
}

/// The last credentials that were verified.
struct Known {
    authorization: String,
    identity: Identity,
    /// By the monotonic clock.
    until: Duration,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, known: Mutex::default() }
    }

    /// Logs a request in by its header `Authorization`. `address` is the client's, which differs between the requests of a proxy.
    pub(crate) async fn log_in(
        &self,
        broker: &Broker,
        authorization: Option<&str>,
        address: SocketAddr,
        now: Duration,
    ) -> Result<Identity, LoginError> {
        let Some(shown) = authorization else { return broker.authenticate_header(None, address).await };
        let mut known = self.known.lock().await;
        if let Some(known) =
            known.as_ref().filter(|known| now < known.until && is_same(&known.authorization, shown))
            && known.identity.address.ip() == address.ip()
            && let Some(identity) = broker.reauthenticate(&known.identity)
        {
            return Ok(identity);
        }
        let identity = broker.authenticate_header(authorization, address).await?;
        *known = Some(Known {
            authorization: shown.to_owned(),
            identity: identity.clone(),
            until: now + KNOWN_MAX,
        });
        Ok(identity)
    }
}

/// Takes as long wherever the texts differ: the users of a proxy share its connections.
fn is_same(known: &str, shown: &str) -> bool {
    let differences = known.bytes().zip(shown.bytes()).fold(0, |all, (one, other)| all | (one ^ other));
    known.len() == shown.len() && differences == 0
}
