//! The controller's part of a mirror: it starts and stops it, and repeats the rounds of `sync`.
//!
//! Invariant: one change of a mirror at a time has the turn. A call cancels a round that has it.
//!
//! Code map: `status` polls the brokers, `promote` ends the mirroring, and `verify` compares both sides.

mod promote;
mod status;
mod verify;

use std::{sync::Arc, time::Duration};

use klamm_broker::mirror::Host;
use klamm_client::Client;
use klamm_cluster::{MirrorChange, MirrorPhase, MirroredTopic};
use klamm_env::{Backoff, Env};
use klamm_mirror_api::{Failure, FailureKind, MirrorState, Plan, Settings, Verification};
use klamm_model::{FormatLevel, TopicId};
use klamm_protocol::Uuid;
use parking_lot::Mutex;
use tokio::{
    sync::{MutexGuard, Notify, watch},
    time::sleep,
};

use self::status::Observed;
use crate::{
    error::SyncError,
    peer::Peers,
    source,
    stored::Stored,
    sync::{Memory, Outcome, Purpose, Round},
    task::Task,
};

/// Every so many rounds compare the schemas.
const SCHEMAS_EVERY: u64 = 6;
/// The longest delay after a round that failed or was cancelled.
const ROUND_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(2));
/// While groups are ahead of the copy, rounds come after this time, and take a fifth of the time at most.
const CATCH_UP_AFTER: Duration = Duration::from_millis(250);
/// What no mirror copies.
const NEVER_COPIED: &str = "transactional ids, delegation tokens, and the configurations of groups and brokers are never copied; \
                            clients must be restarted when they move";

/// One mirror, at the controller. It need not exist yet.
pub(crate) struct Control {
    name: String,
    host: Host,
    env: Env,
    /// A client of this cluster that may do everything.
    target: Client,
    peers: Peers,
    turn: tokio::sync::Mutex<Memory>,
    /// Has a receiver for each call that waits for the turn.
    callers: watch::Sender<()>,
    /// A call wants the turn.
    cancel: Notify,
    /// The settings have changed.
    restarted: Notify,
    observed: Mutex<Observed>,
    verification: Mutex<Option<(Arc<Mutex<Verification>>, Task)>>,
}

fn unavailable(why: impl ToString) -> Failure {
    FailureKind::Unavailable.because(why)
}

impl Control {
    pub(crate) fn new(name: &str, host: Host, env: Env, target: &Client) -> Self {
        Self {
            name: name.to_owned(),
            host,
            env,
            target: target.apart(),
            peers: Peers::new(target),
            turn: Default::default(),
            callers: watch::Sender::new(()),
            cancel: Notify::new(),
            restarted: Notify::new(),
            observed: Mutex::default(),
            verification: Mutex::default(),
        }
    }

    /// Follows the source, and watches the brokers.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.follow(), self.watch());
    }

    /// The turn, for a call.
    async fn take_turn(&self) -> MutexGuard<'_, Memory> {
        let _waiting = self.callers.subscribe();
        self.cancel.notify_waiters();
        self.turn.lock().await
    }

    fn round<'a>(&'a self, stored: &'a Stored, source: &'a Client, purpose: Purpose) -> Round<'a> {
        Round { name: &self.name, stored, host: &self.host, source, target: &self.target, purpose }
    }

    fn source(&self, stored: &Stored) -> Result<Client, Failure> {
        source::client(&self.env, &stored.settings.source).map_err(|why| FailureKind::Invalid.because(why))
    }

    async fn follow(&self) {
        let mut connected = None;
        for number in 0.. {
            let mut memory = self.turn.lock().await;
            let cancelled = self.cancel.notified();
            let purpose = Purpose::Follow { with_schemas: number % SCHEMAS_EVERY == 0 };
            let pause = match self.callers.receiver_count() {
                0 => tokio::select! { biased;
                    () = cancelled => ROUND_BACKOFF.initial(),
                    pause = Box::pin(self.follow_once(&mut connected, &mut memory, purpose)) => pause,
                },
                _ => ROUND_BACKOFF.initial(),
            };
            drop(memory);
            tokio::select! { biased;
                () = self.restarted.notified() => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// Returns the time until the next round. `connected` keeps the source's client while its settings are the same.
    async fn follow_once(
        &self,
        connected: &mut Option<(klamm_mirror_api::Source, Client)>,
        memory: &mut Memory,
        purpose: Purpose,
    ) -> Duration {
        // A promotion that an earlier controller began.
        let unsealed = self.finish_promotion(memory).await.err().map(|error| error.to_string());
        let stored = Stored::find(&self.host.image(), &self.name).map(|(_, stored)| stored);
        let Some(stored) = stored.ok().filter(|stored| stored.state == MirrorState::Running) else {
            *connected = None;
            self.observed.lock().error = unsealed;
            return ROUND_BACKOFF.initial();
        };
        let settings = &stored.settings.source;
        let known = connected.take().filter(|(known, _)| known == settings).map(|(_, source)| source);
        let began_ms = self.env.clock.wall_ms();
        let result = match known.map_or_else(|| source::client(&self.env, settings), Ok) {
            Ok(source) => {
                *connected = Some((settings.clone(), source.clone()));
                self.round(&stored, &source, purpose).run(memory).await
            }
            Err(error) => Err(SyncError::InvalidSource(error)),
        };
        match self.note_round(began_ms, &result) {
            true if result.is_ok_and(|outcome| outcome.has_cut_offsets) => {
                let took = Duration::from_millis((self.env.clock.wall_ms() - began_ms).max(0).unsigned_abs());
                stored.sync_interval().min(CATCH_UP_AFTER + 4 * took)
            }
            true => stored.sync_interval(),
            false => stored.sync_interval().min(ROUND_BACKOFF.initial()),
        }
    }

    /// Whether the round was complete.
    fn note_round(&self, began_ms: i64, result: &Result<Outcome, SyncError>) -> bool {
        let mut observed = self.observed.lock();
        let error = match result {
            Ok(outcome) => {
                observed.warnings.clone_from(&outcome.plan.warnings);
                (!outcome.errors.is_empty()).then(|| crate::sync::some_of(&outcome.errors))
            }
            Err(error) => Some(error.to_string()),
        };
        match &error {
            None => observed.synced_at_ms = Some(began_ms),
            Some(error) if observed.error.is_none() => {
                tracing::warn!(mirror = self.name, error, "a mirror can't follow its source; trying again");
            }
            Some(_) => {}
        }
        observed.error = error;
        observed.error.is_none()
    }

    pub(crate) async fn start(&self, settings: Settings, dry_run: bool) -> Result<Plan, Failure> {
        let conflict = |why: String| FailureKind::Conflict.because(why);
        let mut stored = Stored::new(settings).map_err(|why| FailureKind::Invalid.because(why))?;
        if let Some(registry) = &stored.settings.registry {
            klamm_registry_client::check_url(&registry.url.0)
                .map_err(|why| FailureKind::Invalid.because(why))?;
        }
        let (source, image) = (self.source(&stored)?, self.host.image());
        image
            .format_level()
            .require(FormatLevel::MIRRORS, "a mirror")
            .map_err(|error| conflict(error.to_string()))?;
        let known = source
            .refresh(Some(&[]), false)
            .await
            .map_err(|error| FailureKind::Source.because(source::describe(&error)))?;
        stored.cluster_id = known.cluster_id.clone().unwrap_or_default();
        if image.id().is_some_and(|id| Uuid(id).to_string() == stored.cluster_id) {
            return Err(conflict(
                "the source is this very cluster; -b names the cluster to copy to".to_owned(),
            ));
        }
        let planned = self.round(&stored, &source, Purpose::Plan).run(&mut Memory::default()).await;
        let Outcome { mut plan, errors, .. } = planned.map_err(|why| FailureKind::Source.because(why))?;
        plan.warnings.extend(errors);

        let turn = if dry_run { None } else { Some(self.take_turn().await) };
        let (image, mut changes) = (self.host.image(), vec![stored.change()]);
        if let Ok((mirror, old)) = Stored::find(&image, &self.name) {
            if old.cluster_id != stored.cluster_id {
                return Err(conflict(format!(
                    "mirror {} copies cluster {}, and this source is {}; give it another name, or remove the mirror first",
                    self.name, old.cluster_id, stored.cluster_id
                )));
            }
            for (name, topic) in &mirror.topics {
                let id = match (&topic.phase, image.topic(topic.id)) {
                    (MirrorPhase::Failed(_), _) => topic.id,
                    // No topic has this id, so the next round creates one.
                    (MirrorPhase::Promoting | MirrorPhase::Promoted, None) => {
                        TopicId(self.env.entropy.bytes16())
                    }
                    _ => continue,
                };
                changes.push(MirrorChange::Topic(
                    name.clone(),
                    MirroredTopic { id, phase: MirrorPhase::Mirroring, ..*topic },
                ));
            }
        }
        if turn.is_some() {
            self.host.change(&self.name, changes).await.map_err(unavailable)?;
            *self.observed.lock() = Observed::of_plan(&plan);
            self.restarted.notify_one();
        }
        plan.warnings.push(NEVER_COPIED.to_owned());
        Ok(plan)
    }

    /// Returns the topics that stay read-only.
    pub(crate) async fn stop(&self) -> Result<Vec<String>, Failure> {
        let mut memory = self.take_turn().await;
        self.finish_promotion(&mut memory).await.map_err(unavailable)?;
        let image = self.host.image();
        let (mirror, stored) = Stored::find(&image, &self.name)?;
        let is_held =
            |topic: &MirroredTopic| topic.phase != MirrorPhase::Promoted && image.topic(topic.id).is_some();
        let held: Vec<_> =
            mirror.topics.iter().filter(|(_, topic)| is_held(topic)).map(|(name, _)| name.clone()).collect();
        let change = if held.is_empty() { MirrorChange::Remove } else { stored.stopped().change() };
        self.host.change(&self.name, vec![change]).await.map_err(unavailable)?;
        self.verification
            .lock()
            .take_if(|(verification, _)| verification.lock().is_running || held.is_empty());
        self.restarted.notify_one();
        self.host.erase_old_settings(&self.name).await;
        Ok(held)
    }

    /// The mirror's topics that exist and match the patterns. Each pattern must match one.
    fn chosen(&self, patterns: &[String]) -> Result<Vec<(String, MirroredTopic)>, Failure> {
        let image = self.host.image();
        let (mirror, _) = Stored::find(&image, &self.name)?;
        let all = || mirror.topics.iter().filter(|(_, topic)| image.topic(topic.id).is_some());
        for pattern in patterns {
            crate::patterns::check(pattern).map_err(|why| FailureKind::Invalid.because(why))?;
            if !all().any(|(name, _)| crate::patterns::matches(pattern, name)) {
                return Err(FailureKind::NotFound
                    .because(format!("no topic of mirror {} matches {pattern}", self.name)));
            }
        }
        let chosen = all().filter(|(name, _)| crate::patterns::includes(patterns, name));
        Ok(chosen.map(|(name, topic)| (name.clone(), topic.clone())).collect())
    }
}
