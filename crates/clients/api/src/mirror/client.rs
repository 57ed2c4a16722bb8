//! The client of the mirror API. It sends each request to the controller, and retries during a controller change.

use std::time::Duration;

use klamm_client::{Client, JsonRequest};
use serde::de::DeserializeOwned;

use super::{API, Failure, FailureKind, MirrorStatus, Plan, Promotion, Request, Settings, Verification};

/// The client id that callers must use: ApiVersions advertises this API only to such clients.
pub const CLIENT_ID: &str = klamm_client::PrivateApiKey::Mirror.client_name();

/// The timeout of one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The error of a call to the mirror API.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The cluster rejected the request.
    #[error(transparent)]
    Refused(#[from] Failure),
    /// The cluster did not respond.
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
    /// The cluster is not Klamm, or is an earlier release.
    #[error(
        "the cluster at {0} has no mirrors; name the Klamm to copy to, and upgrade it if it is an earlier release"
    )]
    NotServed(String),
}

/// A client that manages the mirrors of a cluster. Every call may be repeated safely.
#[derive(Clone)]
pub struct MirrorClient(Client);

impl MirrorClient {
    /// Creates a mirror client for the cluster of `client`, with that client's permissions.
    pub fn of(client: &Client) -> Self {
        Self(client.with_id(CLIENT_ID))
    }

    /// Starts a mirror, or updates its settings, and retries its failed topics. With `dry_run`, nothing is changed.
    pub async fn start(&self, name: &str, settings: Settings, dry_run: bool) -> Result<Plan, Error> {
        self.call(&Request::Start { name: name.to_owned(), settings: Box::new(settings), dry_run }).await
    }

    /// Returns the status of all mirrors, sorted by name.
    pub async fn list(&self) -> Result<Vec<MirrorStatus>, Error> {
        self.call(&Request::List).await
    }

    /// Returns the status of one mirror.
    pub async fn status(&self, name: &str) -> Result<MirrorStatus, Error> {
        self.call(&Request::Status { name: name.to_owned() }).await
    }

    /// Starts comparing the topics that match these patterns, or all topics, with the source. This replaces an earlier verification.
    /// [`Self::verification`] returns the result. `accept` has the names of the differences that do not count.
    pub async fn verify(
        &self,
        name: &str,
        topics: &[String],
        accept: &[String],
    ) -> Result<Verification, Error> {
        self.call(&Request::Verify {
            name: name.to_owned(),
            topics: topics.to_vec(),
            accept: accept.to_vec(),
        })
        .await
    }

    /// Returns the latest verification. A controller change discards it, and it is then not found.
    pub async fn verification(&self, name: &str) -> Result<Verification, Error> {
        self.call(&Request::Verification { name: name.to_owned() }).await
    }

    /// Makes the topics that match these patterns writable, unless there are obstacles. Without patterns it promotes all topics, which ends
    /// the mirror. `accept` has the names of the differences that are no obstacles, and `force` ignores all obstacles.
    pub async fn promote(
        &self,
        name: &str,
        topics: &[String],
        accept: &[String],
        force: bool,
    ) -> Result<Promotion, Error> {
        self.call(&Request::Promote {
            name: name.to_owned(),
            topics: topics.to_vec(),
            force,
            accept: accept.to_vec(),
        })
        .await
    }

    /// Stops a mirror. Returns the topics that stay read-only; if there are none, the mirror is deleted.
    pub async fn stop(&self, name: &str) -> Result<Vec<String>, Error> {
        self.call(&Request::Stop { name: name.to_owned() }).await
    }

    async fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Error> {
        self.0.call_controller_json(request, CALL_TIMEOUT).await
    }

    /// Sends a request to one broker, without retrying.
    pub async fn call_broker<T: DeserializeOwned>(
        &self,
        broker: i32,
        request: &Request,
        timeout: Duration,
    ) -> Result<T, Error> {
        self.0.call_broker_json(broker, request, timeout).await
    }
}

impl JsonRequest for Request {
    const API: (i16, i16) = API;
    const SUBJECT: Option<&'static str> = Some("mirrors");
    type Failure = Failure;
    type Error = Error;

    fn prefix(&self) -> Vec<u8> {
        vec![u8::from(self.is_read_only())]
    }

    fn is_retriable(failure: &Failure) -> bool {
        failure.kind == FailureKind::Unavailable
    }

    fn not_served(client: &Client) -> Error {
        Error::NotServed(client.bootstrap())
    }
}
