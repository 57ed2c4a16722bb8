//! The registry's calls to the controller, which may be this broker, and the controller's responses. Since format level 2.
//!
//! Contract: both calls give a revision, and return once this broker's image has it. They are repeated through a change of the controller
//! for [`WAIT_MAX`], so a command may be decided twice.

use std::time::Duration;

use klamm_cluster::Reply;
use klamm_env::Backoff;
use klamm_peer::{Call, PeerError, Refusal};
use klamm_registry::{Command, Outcome};
use klamm_registry_api::HostError;
use klamm_shard::ShardError;
use tokio::time::{sleep, timeout};

use crate::{
    Broker,
    cluster::calls::{RegistryDecision, GetRegistryRevision, Kind, SubmitToRegistry},
};

/// How long a call is repeated. It covers a failover, and the controller's wait for a follower that has ended.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// The delay after a call that failed.
const BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(100));

/// Why one attempt to reach the controller failed.
#[derive(Debug, thiserror::Error)]
enum AttemptError {
    #[error("there is no controller")]
    NoController,
    #[error("the controller has changed")]
    ControllerChanged,
    #[error("the controller may have changed: {0}")]
    Unproven(ShardError),
    #[error("this broker is cut off")]
    CutOff,
    #[error(transparent)]
    Shard(#[from] ShardError),
    #[error(transparent)]
    Peer(#[from] PeerError),
}

/// Repeats an attempt until it succeeds, or [`WAIT_MAX`] is over. `hint` ends the error.
async fn persist<T, F: Future<Output = Result<T, AttemptError>>>(
    attempt: impl Fn() -> F,
    hint: &str,
) -> Result<T, HostError> {
    let mut last = None;
    let attempts = async {
        loop {
            match Box::pin(attempt()).await {
                Ok(done) => return done,
                Err(why) => last = Some(why),
            }
            sleep(BACKOFF.initial()).await;
        }
    };
    let done = timeout(WAIT_MAX, attempts).await;
    done.map_err(|_| {
        let (seconds, why) = (WAIT_MAX.as_secs(), last.map(|why| format!(" ({why})")).unwrap_or_default());
        HostError::Unavailable(format!(
            "the cluster's metadata could not be reached for {seconds} s{why}; {hint}"
        ))
    })
}

impl Broker {
    /// Has the controller decide a command. Afterwards this broker's image has its change, or the state that refused it. So do the
    /// images of the other brokers, unless they are late.
    pub(crate) async fn submit_to_registry(&self, command: Command) -> Result<Outcome, HostError> {
        let allowed = self.local_shards.image.load().check_registry_level();
        allowed.map_err(|error| HostError::Refused(error.to_string()))?;
        let decided =
            persist(|| self.try_submit(&command), "the change may have been made; try again").await?;
        match decided {
            RegistryDecision::Applied { outcome, .. } => Ok(outcome),
            RegistryDecision::Refused(message) => Err(HostError::Refused(message)),
        }
    }

    /// Waits until this broker's image has all changes of the registry that any broker has acknowledged.
    pub(crate) async fn catch_up_with_registry(&self) -> Result<(), HostError> {
        // Nobody else can have the metadata, and its image is published before a change is acknowledged.
        if self.local_shards.peers().is_none() {
            return Ok(());
        }
        persist(|| self.try_catch_up(), "try again").await
    }

    async fn try_submit(&self, command: &Command) -> Result<RegistryDecision, AttemptError> {
        if self.local_shards.cluster().is_ok() {
            return self.decide_for_registry(command.clone()).await;
        }
        let decided = self.call_controller(SubmitToRegistry, command).await?;
        if let RegistryDecision::Applied { revision, .. } = &decided {
            self.await_revision(*revision).await;
        }
        Ok(decided)
    }

    async fn try_catch_up(&self) -> Result<(), AttemptError> {
        if self.local_shards.cluster().is_ok() {
            return self.proven_revision().await.map(drop);
        }
        // The registry is empty, and the controller may not know the call. A raise of the level waits for all brokers that are in touch.
        if self.local_shards.image.load().check_registry_level().is_err() {
            return if self.local_shards.is_cut_off() { Err(AttemptError::CutOff) } else { Ok(()) };
        }
        let revision = self.call_controller(GetRegistryRevision, &()).await?;
        self.await_revision(revision).await;
        Ok(())
    }

    async fn call_controller<C: Call<Service = Kind>>(
        &self,
        call: C,
        request: &C::Request,
    ) -> Result<C::Response, AttemptError> {
        let image = self.local_shards.image.load();
        let controller = image.controller().filter(|id| *id != self.id());
        let (Some(others), Some(controller)) = (self.local_shards.peers(), controller) else {
            return Err(AttemptError::NoController);
        };
        // A controller that stands still may hold a call for long after it was replaced.
        let replaced = async {
            let mut changes = self.local_shards.image.changes();
            while self.local_shards.image.load().controller() == Some(controller) && changes.changed().await.is_ok()
            {
            }
        };
        tokio::select! { biased;
            response = others.call(call, &image, controller, request, WAIT_MAX) => response.map_err(AttemptError::Peer),
            () = replaced => Err(AttemptError::ControllerChanged),
        }
    }

    async fn await_revision(&self, revision: u64) {
        let mut changes = self.local_shards.image.changes();
        while self.local_shards.image.load().registry().revision() < revision && changes.changed().await.is_ok() {}
    }

    /// At the controller. The followers are waited for, so that any of them knows an id that a producer is about to use.
    async fn decide_for_registry(&self, command: Command) -> Result<RegistryDecision, AttemptError> {
        let cluster = self.local_shards.cluster().map_err(|_| AttemptError::ControllerChanged)?;
        let reply = cluster.ask(klamm_cluster::Command::Registry(command)).await;
        Ok(match reply? {
            Reply::Registry { outcome, revision } => {
                self.followers.have(cluster.durable()).await;
                RegistryDecision::Applied { outcome, revision }
            }
            Reply::LevelTooLow(error) => RegistryDecision::Refused(error.to_string()),
            Reply::Full => {
                RegistryDecision::Refused("the store of the cluster's metadata is full; make room".to_owned())
            }
            other => RegistryDecision::Refused(format!("the controller refused the change: {other:?}")),
        })
    }

    /// At the controller: the registry's revision, once it is certain that no other broker has acknowledged a higher one.
    async fn proven_revision(&self) -> Result<u64, AttemptError> {
        let proven = self.freshness.prove_metadata(self).await;
        proven.map_err(AttemptError::Unproven)?;
        Ok(self.local_shards.image.load().registry().revision())
    }

    /// Serves [`SubmitToRegistry`].
    pub(crate) async fn answer_registry_submit(&self, command: Command) -> Result<RegistryDecision, Refusal> {
        Ok(self.decide_for_registry(command).await?)
    }

    /// Serves [`GetRegistryRevision`].
    pub(crate) async fn answer_registry_revision(&self) -> Result<u64, Refusal> {
        Ok(self.proven_revision().await?)
    }
}
