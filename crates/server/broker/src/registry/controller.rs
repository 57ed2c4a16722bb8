//! The registry's calls to the controller, which may be this broker, and the controller's responses. Since format level 2.
//!
//! Contract: both calls give a revision, and return once this broker's image has it. They are repeated through a change of the controller
//! for [`WAIT_MAX`], so a command may be decided twice.

use std::time::Duration;

use bytes::Bytes;
use klamm_cluster::Reply;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_registry::{Command, Outcome};
use klamm_registry_api::HostError;
use tokio::time::{sleep, timeout};

use crate::{
    Broker,
    cluster::peer_rpc::{REGISTRY_REVISION, REGISTRY_SUBMIT},
};

/// How long a call is repeated. It covers a failover, and the controller's wait for a follower that has ended.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// The pause after a call that failed.
const PAUSE: Duration = Duration::from_millis(100);

/// The first byte of a response to [`REGISTRY_SUBMIT`].
const DECIDED: u8 = 0;
const REFUSED: u8 = 1;

/// A command's outcome and the revision after it, or why the controller refuses it.
type Decided = Result<(Outcome, u64), String>;

fn finish(out: PayloadWriter) -> Bytes {
    out.finish().concat().into()
}

fn encode_decided(decided: &Decided) -> Bytes {
    let mut out = PayloadWriter::default();
    match decided {
        Ok((outcome, revision)) => {
            out.u8(DECIDED);
            out.u64(*revision);
            outcome.encode(&mut out);
        }
        Err(why) => {
            out.u8(REFUSED);
            out.bytes(why.as_bytes());
        }
    }
    finish(out)
}

fn decode_decided(response: Bytes) -> Result<Decided, Corrupt> {
    let mut input = PayloadReader::new(response);
    match input.u8()? {
        DECIDED => {
            let revision = input.u64()?;
            Ok(Ok((Outcome::decode(&mut input)?, revision)))
        }
        REFUSED => input.text().map(Err),
        _ => Err(Corrupt("an unknown kind of response to a command of the registry")),
    }
}

/// Repeats an attempt until it succeeds, or [`WAIT_MAX`] is over. `hint` ends the error.
async fn persist<T, F: Future<Output = Result<T, String>>>(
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
            sleep(PAUSE).await;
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
        let allowed = self.parts.image.load().check_registry_level();
        allowed.map_err(|error| HostError::Refused(error.to_string()))?;
        let decided =
            persist(|| self.try_submit(&command), "the change may have been made; try again").await?;
        decided.map(|(outcome, _)| outcome).map_err(HostError::Refused)
    }

    /// Waits until this broker's image has all changes of the registry that any broker has acknowledged.
    pub(crate) async fn catch_up_with_registry(&self) -> Result<(), HostError> {
        // Nobody else can have the metadata, and its image is published before a change is acknowledged.
        if self.parts.others().is_none() {
            return Ok(());
        }
        persist(|| self.try_catch_up(), "try again").await
    }

    async fn try_submit(&self, command: &Command) -> Result<Decided, String> {
        if self.parts.cluster().is_ok() {
            return self.decide_for_registry(command.clone()).await;
        }
        let mut out = PayloadWriter::default();
        command.encode(&mut out);
        let response = self.call_controller(REGISTRY_SUBMIT, finish(out)).await?;
        let decided = decode_decided(response).map_err(|corrupt| corrupt.to_string())?;
        if let Ok((_, revision)) = &decided {
            self.await_revision(*revision).await;
        }
        Ok(decided)
    }

    async fn try_catch_up(&self) -> Result<(), String> {
        if self.parts.cluster().is_ok() {
            return self.proven_revision().await.map(drop);
        }
        // The registry is empty, and the controller may not know the call. A raise of the level waits for all brokers that are in touch.
        if self.parts.image.load().check_registry_level().is_err() {
            return if self.parts.is_cut_off() { Err("this broker is cut off".to_owned()) } else { Ok(()) };
        }
        let response = self.call_controller(REGISTRY_REVISION, Bytes::new()).await?;
        let revision = PayloadReader::new(response).u64().map_err(|corrupt| corrupt.to_string())?;
        self.await_revision(revision).await;
        Ok(())
    }

    async fn call_controller(&self, kind: u16, body: Bytes) -> Result<Bytes, String> {
        let image = self.parts.image.load();
        let controller = image.controller().filter(|id| *id != self.id());
        let (Some(others), Some(controller)) = (self.parts.others(), controller) else {
            return Err("there is no controller".to_owned());
        };
        // A controller that stands still may hold a call for long after it was replaced.
        let replaced = async {
            let mut changes = self.parts.image.changes();
            while self.parts.image.load().controller() == Some(controller) && changes.changed().await.is_ok()
            {
            }
        };
        tokio::select! { biased;
            response = others.call(&image, controller, kind, body, WAIT_MAX) => response.map_err(|error| error.to_string()),
            () = replaced => Err("the controller has changed".to_owned()),
        }
    }

    async fn await_revision(&self, revision: u64) {
        let mut changes = self.parts.image.changes();
        while self.parts.image.load().registry().revision() < revision && changes.changed().await.is_ok() {}
    }

    /// At the controller. The followers are waited for, so that any of them knows an id that a producer is about to use.
    async fn decide_for_registry(&self, command: Command) -> Result<Decided, String> {
        let cluster = self.parts.cluster().map_err(|_| "the controller has changed".to_owned())?;
        let reply = cluster.ask(klamm_cluster::Command::Registry(command)).await;
        Ok(match reply.map_err(|error| error.to_string())? {
            Reply::Registry { outcome, revision } => {
                self.followers.have(cluster.durable()).await;
                Ok((outcome, revision))
            }
            Reply::LevelTooLow(error) => Err(error.to_string()),
            Reply::Full => Err("the store of the cluster's metadata is full; make room".to_owned()),
            other => Err(format!("the controller refused the change: {other:?}")),
        })
    }

    /// At the controller: the registry's revision, once it is certain that no other broker has acknowledged a higher one.
    async fn proven_revision(&self) -> Result<u64, String> {
        let proven = self.freshness.prove_metadata(self).await;
        proven.map_err(|error| format!("the controller may have changed: {error}"))?;
        Ok(self.parts.image.load().registry().revision())
    }

    /// Responds to [`REGISTRY_SUBMIT`].
    pub(crate) async fn answer_registry_submit(&self, body: Bytes) -> Result<Bytes, String> {
        let command =
            Command::decode(&mut PayloadReader::new(body)).map_err(|corrupt| corrupt.to_string())?;
        Ok(encode_decided(&self.decide_for_registry(command).await?))
    }

    /// Responds to [`REGISTRY_REVISION`].
    pub(crate) async fn answer_registry_revision(&self) -> Result<Bytes, String> {
        let mut out = PayloadWriter::default();
        out.u64(self.proven_revision().await?);
        Ok(finish(out))
    }
}
