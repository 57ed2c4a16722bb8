//! Who calls, and a Kafka client that acts for them.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use klamm_broker::{INSIDE, Identity, LoginError};
use klamm_client::{Client, Options};
use tokio::sync::Mutex;
use tonic::Status;

use crate::Service;

/// After this time a call gives up.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Credentials are verified in full again after this time: the key of a token may have been withdrawn.
const KNOWN_MAX: Duration = Duration::from_secs(60);

/// The other end of a connection.
pub(crate) struct Peer {
    address: SocketAddr,
    known: Mutex<Option<Known>>,
    has_called: AtomicBool,
}

/// What the last call showed, and who acts for that.
struct Known {
    shown: Option<String>,
    identity: Identity,
    client: Client,
    until: Duration,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, known: Mutex::default(), has_called: AtomicBool::new(false) }
    }

    /// Notes that it made a call that needs no login.
    pub(crate) fn calls(&self) {
        self.has_called.store(true, Ordering::Relaxed);
    }

    /// Whether it ever made a call that was let in.
    pub(crate) fn has_called(&self) -> bool {
        self.has_called.load(Ordering::Relaxed)
    }
}

impl Service {
    /// Acts for a caller at this broker, and through it at all others. `shown` is the header `authorization`.
    pub(crate) async fn act_for(
        &self,
        peer: &Peer,
        shown: Option<&str>,
    ) -> Result<(Identity, Client), Status> {
        let mut known = peer.known.lock().await;
        let now = self.clock.monotonic();
        if let Some(known) =
            known.as_ref().filter(|known| known.shown.as_deref() == shown && known.until > now)
            && let Some(identity) = self.broker.reauthenticate(&known.identity)
        {
            return Ok((identity, known.client.clone()));
        }
        let identity = self.broker.authenticate_header(shown, peer.address).await.map_err(unauthenticated)?;
        peer.calls();
        let options = Options {
            bootstrap: vec![INSIDE.to_owned()],
            client_id: "grpc".to_owned(),
            timeout: TIMEOUT,
            ..Options::default()
        };
        let client = Client::new(self.broker.inside(identity.principal.clone(), peer.address.ip()), options);
        *known = Some(Known {
            shown: shown.map(str::to_owned),
            identity: identity.clone(),
            client: client.clone(),
            until: now + KNOWN_MAX,
        });
        Ok((identity, client))
    }
}

/// The client that acts for whoever makes a call.
pub(crate) fn client<T>(request: &tonic::Request<T>) -> Client {
    request.extensions().get::<Client>().expect("each call that is let in has it").clone()
}

/// Who makes a call.
pub(crate) fn identity<T>(request: &tonic::Request<T>) -> Identity {
    request.extensions().get::<Identity>().expect("each call that is let in has it").clone()
}

/// Clients take this status, unlike `PERMISSION_DENIED`, as the cue to get a new token.
pub(crate) fn unauthenticated(error: LoginError) -> Status {
    let how = r#"log in: metadata authorization with "Basic BASE64(USER:PASSWORD)" or "Bearer TOKEN""#;
    Status::unauthenticated(if error == LoginError::Required { how.to_owned() } else { error.to_string() })
}
