//! The schema registry's calls to the controller, which may be this broker, and their handlers.
//!
//! Contract: both calls yield a registry revision, and return once this broker's image has reached it. They are retried for up to
//! [`RETRY_TIMEOUT`], also across a controller change, so a command may be decided twice.

use std::time::Duration;

use klamm_cluster::Reply;
use klamm_env::Backoff;
use klamm_peer::{Call, PeerError, Refusal};
use klamm_registry::{Command, Outcome};
use klamm_registry_api::HostError;
use klamm_shard::ShardError;
use tokio::time::{sleep, timeout};

use crate::{
    RegistryService,
    cluster::calls::{GetRegistryRevision, Kind, RegistryDecision, SubmitToRegistry},
};

/// The total time for which a call is retried. It covers a controller failover, and the controller's wait for a follower that has stopped.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// The delay before a failed call is retried.
const BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(100));

/// The error of one attempt to call the controller.
#[derive(Debug, thiserror::Error)]
enum ControllerCallError {
    #[error("there is no controller")]
    NoController,
    #[error("the controller has changed")]
    ControllerChanged,
    #[error("the controller may have changed: {0}")]
    Unproven(ShardError),
    #[error(transparent)]
    Shard(#[from] ShardError),
    #[error(transparent)]
    Peer(#[from] PeerError),
}

/// Retries `attempt` until it succeeds or [`RETRY_TIMEOUT`] has passed. On a timeout, `hint` is appended to the error message.
async fn retry_until_timeout<T, F: Future<Output = Result<T, ControllerCallError>>>(
    attempt: impl Fn() -> F,
    hint: &str,
) -> Result<T, HostError> {
    let mut last_error = None;
    let attempts = async {
        loop {
            match Box::pin(attempt()).await {
                Ok(done) => return done,
                Err(error) => last_error = Some(error),
            }
            sleep(BACKOFF.initial()).await;
        }
    };
    let done = timeout(RETRY_TIMEOUT, attempts).await;
    done.map_err(|_| {
        let (seconds, error) =
            (RETRY_TIMEOUT.as_secs(), last_error.map(|error| format!(" ({error})")).unwrap_or_default());
        HostError::Unavailable(format!(
            "the cluster's metadata could not be reached for {seconds} s{error}; {hint}"
        ))
    })
}

impl RegistryService {
    /// Submits a registry command to the controller. On return, this broker's image has the change, or the state that caused its refusal.
    /// So do the images of the other brokers, unless they are lagging.
    pub(crate) async fn submit_to_registry(&self, command: Command) -> Result<Outcome, HostError> {
        let decided =
            retry_until_timeout(|| self.try_submit(&command), "the change may have been made; try again")
                .await?;
        match decided {
            RegistryDecision::Applied { outcome, .. } => Ok(outcome),
            RegistryDecision::Refused(message) => Err(HostError::Refused(message)),
        }
    }

    /// Waits until this broker's image has all changes of the registry that any broker has acknowledged.
    pub(crate) async fn catch_up_with_registry(&self) -> Result<(), HostError> {
        // A standalone broker is the only owner of the metadata, and publishes its image before it acknowledges a change.
        if self.local_shards.peers().is_none() {
            return Ok(());
        }
        retry_until_timeout(|| self.try_catch_up_with_registry(), "try again").await
    }

    async fn try_submit(&self, command: &Command) -> Result<RegistryDecision, ControllerCallError> {
        if self.local_shards.cluster().is_ok() {
            return self.decide_registry_command(command.clone()).await;
        }
        let decided = self.call_controller(SubmitToRegistry, command).await?;
        if let RegistryDecision::Applied { revision, .. } = &decided {
            self.await_registry_revision(*revision).await;
        }
        Ok(decided)
    }

    async fn try_catch_up_with_registry(&self) -> Result<(), ControllerCallError> {
        if self.local_shards.cluster().is_ok() {
            return self.confirmed_registry_revision().await.map(drop);
        }
        let revision = self.call_controller(GetRegistryRevision, &()).await?;
        self.await_registry_revision(revision).await;
        Ok(())
    }

    async fn call_controller<C: Call<Service = Kind>>(
        &self,
        call: C,
        request: &C::Request,
    ) -> Result<C::Response, ControllerCallError> {
        let image = self.local_shards.image.load();
        let controller = image.controller().filter(|id| *id != self.config.id);
        let (Some(peers), Some(controller)) = (self.local_shards.peers(), controller) else {
            return Err(ControllerCallError::NoController);
        };
        // A stalled controller may leave a call pending long after it was replaced, so also watch for a controller change.
        let replaced = async {
            let mut changes = self.local_shards.image.changes();
            while self.local_shards.image.load().controller() == Some(controller)
                && changes.changed().await.is_ok()
            {}
        };
        tokio::select! { biased;
            response = peers.call(call, &image, controller, request, RETRY_TIMEOUT) => response.map_err(ControllerCallError::Peer),
            () = replaced => Err(ControllerCallError::ControllerChanged),
        }
    }

    async fn await_registry_revision(&self, revision: u64) {
        let mut changes = self.local_shards.image.changes();
        while self.local_shards.image.load().registry().revision() < revision
            && changes.changed().await.is_ok()
        {}
    }

    /// Decides a registry command on the controller. Waits for the followers, so that every broker knows a schema id before a producer uses
    /// it.
    async fn decide_registry_command(
        &self,
        command: Command,
    ) -> Result<RegistryDecision, ControllerCallError> {
        let cluster = self.local_shards.cluster().map_err(|_| ControllerCallError::ControllerChanged)?;
        let claim = match self.limits.admit_registry_command(&command).await {
            Ok(claim) => claim,
            Err(error) => return Ok(RegistryDecision::Refused(self.limits.refuse_state(&error).1)),
        };
        let reply = cluster.submit_one(klamm_cluster::Command::Registry(command)).await;
        drop(claim);
        Ok(match reply? {
            Reply::Registry { outcome, revision } => {
                self.metadata.followers.await_propagation(cluster.durable()).await;
                RegistryDecision::Applied { outcome, revision }
            }
            Reply::Full => {
                RegistryDecision::Refused("the store of the cluster's metadata is full; make room".to_owned())
            }
            other => RegistryDecision::Refused(format!("the controller refused the change: {other:?}")),
        })
    }

    /// Returns the registry's revision on the controller, after confirming that no newer controller can have acknowledged a higher one.
    async fn confirmed_registry_revision(&self) -> Result<u64, ControllerCallError> {
        let proven = self.metadata.read_barrier.confirm_metadata_ownership(&self.metadata).await;
        proven.map_err(ControllerCallError::Unproven)?;
        Ok(self.local_shards.image.load().registry().revision())
    }

    /// Serves [`SubmitToRegistry`].
    pub(crate) async fn handle_registry_submit(&self, command: Command) -> Result<RegistryDecision, Refusal> {
        Ok(self.decide_registry_command(command).await?)
    }

    /// Serves [`GetRegistryRevision`].
    pub(crate) async fn handle_registry_revision(&self) -> Result<u64, Refusal> {
        Ok(self.confirmed_registry_revision().await?)
    }
}
