//! The interface through which the API uses the broker.

use async_trait::async_trait;
use klamm_registry::{Command, Outcome, Registry};

use crate::cache::SchemaCache;

/// An operation that the caller must be authorized for.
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

/// The reason why the broker cannot read or change the registry's state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// No controller responded in time. A submitted command may still have been applied.
    #[error("{0}")]
    Unavailable(String),
    /// The command was not applied, and a retry will not help: the store is full, or the format level is too low.
    #[error("{0}")]
    Refused(String),
}

/// The broker's services for the API, bound to the identity of one caller.
#[async_trait]
pub trait Host: Send + Sync {
    /// Returns this broker's image of the registry, which may lag behind the controller.
    fn registry(&self) -> Registry;
    /// Returns this broker's cache of parsed schemas.
    fn schemas(&self) -> &SchemaCache;
    /// Waits until [`Self::registry`] has all changes that any broker has acknowledged.
    async fn catch_up(&self) -> Result<(), HostError>;
    /// Submits a command to the controller. When this returns, [`Self::registry`] contains the command's change, or the state that refused
    /// it. A retry may cause the command to be decided twice.
    async fn submit(&self, command: Command) -> Result<Outcome, HostError>;
    /// Runs `job` once. By default it runs off the I/O threads, which needs a Tokio runtime.
    async fn offload(&self, job: &mut (dyn FnMut() + Send)) {
        klamm_env::offload(job).await;
    }
    /// Returns whether the caller may perform `action` on `subject`, which is given without its context. `None` stands for the whole
    /// registry or a whole context.
    fn may(&self, action: Action, subject: Option<&str>) -> bool;
    /// Records a denied request in the audit log, and returns the reason for the denial, which names the missing permission.
    fn deny(&self, action: Action, subject: Option<&str>) -> String;
    /// Records a successful change in the audit log.
    fn audit(&self, change: &str, subject: &str);
    /// Returns the wall-clock time in milliseconds.
    fn now_ms(&self) -> i64;
    /// Returns the cluster id, which `/v1/metadata/id` reports.
    fn cluster_id(&self) -> Option<String> {
        None
    }
}

/// Runs `work` through [`Host::offload`], and returns its result.
pub(crate) async fn offload<T: Send>(host: &dyn Host, work: impl FnOnce() -> T + Send) -> T {
    let (mut work, mut result) = (Some(work), None);
    host.offload(&mut || result = work.take().map(|work| work())).await;
    result.expect("the host runs the job once")
}
