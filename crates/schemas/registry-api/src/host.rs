//! What the API needs of a broker.

use async_trait::async_trait;
use klamm_registry::{Command, Outcome, Registry};

use crate::cache::SchemaCache;

/// What a caller wants to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Read schemas or settings, or test a schema against them.
    Read,
    /// Register a schema.
    Write,
    /// Delete versions.
    Delete,
    /// Change a compatibility level or a mode.
    Configure,
}

/// Why the broker can't reach the registry's state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// No controller responded in time. A command may have been carried out.
    #[error("{0}")]
    Unavailable(String),
    /// The command was not carried out, and a retry will not help: the store is full, or the format level is too low.
    #[error("{0}")]
    Refused(String),
}

/// A broker, acting for one caller.
#[async_trait]
pub trait Host: Send + Sync {
    /// This broker's image of the registry.
    fn registry(&self) -> Registry;
    /// This broker's parsed schemas.
    fn schemas(&self) -> &SchemaCache;
    /// Waits until [`Self::registry`] has all changes that any broker has acknowledged.
    async fn catch_up(&self) -> Result<(), HostError>;
    /// Has the controller decide a command. Afterwards, [`Self::registry`] has its change, or the state that refused it. It may be decided twice.
    async fn submit(&self, command: Command) -> Result<Outcome, HostError>;
    /// Runs `job` once. By default it runs off the I/O threads, which needs a Tokio runtime.
    async fn offload(&self, job: &mut (dyn FnMut() + Send)) {
        klamm_env::offload(job).await;
    }
    /// Whether the caller may do this to a subject, given without its context. None stands for the whole registry or a whole context.
    fn may(&self, action: Action, subject: Option<&str>) -> bool;
    /// Writes the audit line of a request that was denied, and returns the reason, which names the missing right.
    fn deny(&self, action: Action, subject: Option<&str>) -> String;
    /// Writes the audit line of a change.
    fn audit(&self, change: &str, subject: &str);
    /// The wall clock, in milliseconds.
    fn now_ms(&self) -> i64;
    /// The cluster's id, for `/v1/metadata/id`.
    fn cluster_id(&self) -> Option<String> {
        None
    }
}

/// [`Host::offload`] for work that has a result.
pub(crate) async fn offload<T: Send>(host: &dyn Host, work: impl FnOnce() -> T + Send) -> T {
    let (mut work, mut result) = (Some(work), None);
    host.offload(&mut || result = work.take().map(|work| work())).await;
    result.expect("the host runs the job once")
}
