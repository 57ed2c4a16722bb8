//! Calls the controller, and retries while the controller changes.

use std::time::Duration;

use klamm_client::{Client, JsonRequest};
use serde::de::DeserializeOwned;

use crate::{API, Failure, FailureKind, MirrorStatus, Plan, Promotion, Request, Settings, Verification};

/// ApiVersions names the API only to clients with this id.
pub const CLIENT_ID: &str = "klamm-mirror";

/// How long one call may take.
const CALL_MAX: Duration = Duration::from_secs(120);

/// Why a call failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The cluster refused it.
    #[error(transparent)]
    Refused(#[from] Failure),
    /// The cluster did not respond.
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
    /// The cluster is no Klamm, or an earlier release.
    #[error(
        "the cluster at {0} has no mirrors; name the Klamm to copy to, and upgrade it if it is an earlier release"
    )]
    NotServed(String),
}

/// The mirrors of a cluster. All calls may be repeated.
#[derive(Clone)]
pub struct Mirrors(Client);

impl Mirrors {
    /// Those of the cluster that `client` talks to, with that client's rights.
    pub fn of(client: &Client) -> Self {
        Self(client.with_id(CLIENT_ID))
    }

    /// Starts a mirror, or gives it other settings; failed topics are tried again. With `dry_run` nothing changes.
    pub async fn start(&self, name: &str, settings: Settings, dry_run: bool) -> Result<Plan, Error> {
        self.call(&Request::Start { name: name.to_owned(), settings: Box::new(settings), dry_run }).await
    }

    /// All mirrors, by name.
    pub async fn list(&self) -> Result<Vec<MirrorStatus>, Error> {
        self.call(&Request::List).await
    }

    /// One mirror.
    pub async fn status(&self, name: &str) -> Result<MirrorStatus, Error> {
        self.call(&Request::Status { name: name.to_owned() }).await
    }

    /// Begins to compare the topics that match these patterns, or all, in place of an earlier comparison. [`Self::verification`] has
    /// the result.
    pub async fn verify(&self, name: &str, topics: &[String]) -> Result<Verification, Error> {
        self.call(&Request::Verify { name: name.to_owned(), topics: topics.to_vec() }).await
    }

    /// The last comparison. It is not found after a change of the controller.
    pub async fn verification(&self, name: &str) -> Result<Verification, Error> {
        self.call(&Request::Verification { name: name.to_owned() }).await
    }

    /// Makes the topics that match these patterns writable, unless there are obstacles. Without patterns it promotes all, and the
    /// mirror ends. With `force` there are no obstacles.
    pub async fn promote(&self, name: &str, topics: &[String], force: bool) -> Result<Promotion, Error> {
        self.call(&Request::Promote { name: name.to_owned(), topics: topics.to_vec(), force }).await
    }

    /// Stops a mirror. Returns the topics that stay read-only; if there are none, the mirror is gone.
    pub async fn stop(&self, name: &str) -> Result<Vec<String>, Error> {
        self.call(&Request::Stop { name: name.to_owned() }).await
    }

    async fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Error> {
        self.0.call_controller_json(request, CALL_MAX).await
    }

    /// Calls one broker, once.
    pub async fn call_broker<T: DeserializeOwned>(
        &self,
        broker: i32,
        request: &Request,
        within: Duration,
    ) -> Result<T, Error> {
        self.0.call_broker_json(broker, request, within).await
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
