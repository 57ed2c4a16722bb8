//! The controller's role in a mirror: starts and stops the mirror, and runs the rounds of `sync` periodically.
//!
//! Invariant: changes to a mirror are serialized by `MirrorController::sync_state`. An API call that needs this lock cancels the periodic
//! round that holds it.
//!
//! Code map: `status` polls the brokers, `promote` ends the mirroring and makes topics writable, and `verify` compares the two clusters.
//! `records` compares one partition, for `verify` and for `unverified`, which covers the rest before a promotion.

mod promote;
mod records;
mod status;
mod unverified;
mod verify;

use std::{sync::Arc, time::Duration};

use klamm_api::mirror::{Failure, FailureKind, MirrorState, Plan, Settings, Verification};
use klamm_broker::mirror::Host;
use klamm_client::{Client, Metadata};
use klamm_cluster::{MirrorChange, MirrorPhase, MirroredTopic};
use klamm_env::{Backoff, Env};
use klamm_model::TopicId;
use klamm_protocol::Uuid;
use parking_lot::Mutex;
use tokio::{
    sync::{MutexGuard, Notify, watch},
    time::sleep,
};

use self::{records::RecordChecks, status::ObservedStatus};
use crate::{
    error::SyncError,
    patterns::is_topic_selected,
    peer::Peers,
    source::{self, TokenProvider},
    stored::StoredMirror,
    sync::{RoundOutcome, RoundPurpose, SyncRound, SyncState, audit_topic::is_audit_topic},
    task::ScopedTask,
};

/// The schema registry is synchronized once in this many rounds.
const ROUNDS_PER_SCHEMA_SYNC: u64 = 6;
/// The maximum backoff after a round that failed or was cancelled.
const ROUND_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(2));
/// The base delay between rounds while committed offsets at the source are ahead of the copied records. Four times the last round's
/// duration is added, so that rounds take at most a fifth of the time.
const CATCH_UP_DELAY: Duration = Duration::from_millis(250);
/// The warning, added to every plan, that lists the state that no mirror copies.
const NEVER_COPIED_WARNING: &str = "transactional ids, delegation tokens, and the configurations of brokers are never copied, \
                            nor are those of groups other than streams groups; clients must be restarted when they move";

/// The controller's state for one mirror. It is also created for a mirror that is not started yet.
pub(crate) struct MirrorController {
    name: String,
    host: Host,
    env: Env,
    tokens: Arc<dyn TokenProvider>,
    /// A client of this cluster with all permissions.
    target: Client,
    peers: Peers,
    sync_state: tokio::sync::Mutex<SyncState>,
    /// Its receiver count is the number of API calls that are waiting to lock `sync_state`.
    callers: watch::Sender<()>,
    /// Notified when an API call needs `sync_state`, to cancel the round that holds the lock.
    cancel: Notify,
    /// Notified when the mirror's settings change, so that the next round starts at once.
    settings_changed: Notify,
    observed: Mutex<ObservedStatus>,
    verification: Mutex<Option<(Arc<Mutex<Verification>>, ScopedTask)>>,
    record_checks: RecordChecks,
}

fn unavailable(reason: impl ToString) -> Failure {
    FailureKind::Unavailable.because(reason)
}

impl MirrorController {
    pub(crate) fn new(
        name: &str,
        host: Host,
        env: Env,
        tokens: Arc<dyn TokenProvider>,
        target: &Client,
    ) -> Self {
        Self {
            name: name.to_owned(),
            host,
            env,
            tokens,
            target: target.apart(),
            peers: Peers::new(target),
            sync_state: Default::default(),
            callers: watch::Sender::new(()),
            cancel: Notify::new(),
            settings_changed: Notify::new(),
            observed: Mutex::default(),
            verification: Mutex::default(),
            record_checks: RecordChecks::default(),
        }
    }

    /// Runs the periodic sync rounds and polls the brokers, until the task is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.run_sync_rounds(), self.run_status_polling());
    }

    /// Locks `sync_state` for an API call, cancelling any periodic round that holds the lock.
    async fn cancel_round_and_lock(&self) -> MutexGuard<'_, SyncState> {
        let _waiting = self.callers.subscribe();
        self.cancel.notify_waiters();
        self.sync_state.lock().await
    }

    fn round<'a>(
        &'a self,
        stored: &'a StoredMirror,
        source: &'a Client,
        purpose: RoundPurpose,
    ) -> SyncRound<'a> {
        SyncRound { name: &self.name, stored, host: &self.host, source, target: &self.target, purpose }
    }

    fn source_client(&self, stored: &StoredMirror) -> Result<Client, Failure> {
        source::client(&self.env, &*self.tokens, &stored.settings.source)
            .map_err(|reason| FailureKind::Invalid.because(reason))
    }

    async fn run_sync_rounds(&self) {
        let mut connected = None;
        for number in 0.. {
            let mut sync_state = self.sync_state.lock().await;
            let cancelled = self.cancel.notified();
            let purpose = RoundPurpose::Follow { with_schemas: number % ROUNDS_PER_SCHEMA_SYNC == 0 };
            let delay = match self.callers.receiver_count() {
                0 => tokio::select! { biased;
                    () = cancelled => ROUND_BACKOFF.initial(),
                    delay = Box::pin(self.sync_once(&mut connected, &mut sync_state, purpose)) => delay,
                },
                _ => ROUND_BACKOFF.initial(),
            };
            drop(sync_state);
            tokio::select! { biased;
                () = self.settings_changed.notified() => {}
                () = sleep(delay) => {}
            }
        }
    }

    /// Runs one sync round, and returns the delay until the next. `connected` caches the source's client while its settings are unchanged.
    async fn sync_once(
        &self,
        connected: &mut Option<(klamm_api::mirror::Source, Client)>,
        sync_state: &mut SyncState,
        purpose: RoundPurpose,
    ) -> Duration {
        // First finish any promotion that an earlier controller started.
        let promotion_error = self.finish_promotion(sync_state).await.err().map(|error| error.to_string());
        let stored = StoredMirror::find(&self.host.image(), &self.name).map(|(_, stored)| stored);
        let Some(stored) = stored.ok().filter(|stored| stored.state == MirrorState::Running) else {
            (*connected, sync_state.schemas) = (None, None);
            self.observed.lock().error = promotion_error;
            return ROUND_BACKOFF.initial();
        };
        if let Err(denied) = stored.authorize_owner(self.host.broker()) {
            let error = format!(
                "the mirror is paused, because {denied}; repeat `klamm mirror start` to take it over"
            );
            if self.observed.lock().error.replace(error.clone()).is_none() {
                tracing::warn!(mirror = self.name, error, "a mirror can't sync with its source; retrying");
            }
            return ROUND_BACKOFF.initial();
        }
        let settings = &stored.settings.source;
        let known = connected.take().filter(|(known, _)| known == settings).map(|(_, source)| source);
        let started_ms = self.env.clock.wall_ms();
        let result = match known.map_or_else(|| source::client(&self.env, &*self.tokens, settings), Ok) {
            Ok(source) => {
                *connected = Some((settings.clone(), source.clone()));
                self.round(&stored, &source, purpose).run(sync_state).await
            }
            Err(error) => Err(SyncError::InvalidSource(error)),
        };
        match self.record_round_outcome(started_ms, &result) {
            true if result.is_ok_and(|outcome| outcome.has_clamped_offsets) => {
                let elapsed =
                    Duration::from_millis((self.env.clock.wall_ms() - started_ms).max(0).unsigned_abs());
                stored.sync_interval().min(CATCH_UP_DELAY + 4 * elapsed)
            }
            true => stored.sync_interval(),
            false => stored.sync_interval().min(ROUND_BACKOFF.initial()),
        }
    }

    /// Records a round's warnings and error for the mirror's status. Returns true if the round was complete.
    fn record_round_outcome(&self, started_ms: i64, result: &Result<RoundOutcome, SyncError>) -> bool {
        let mut observed = self.observed.lock();
        let error = match result {
            Ok(outcome) => {
                observed.warnings.clone_from(&outcome.plan.warnings);
                observed.selected_topics.clone_from(&outcome.selected_topics);
                (!outcome.errors.is_empty()).then(|| crate::sync::summarize_names(&outcome.errors))
            }
            Err(error) => Some(error.to_string()),
        };
        observed.schema_progress = result.as_ref().ok().and_then(|outcome| outcome.schema_progress.clone());
        match &error {
            None if observed.schema_progress.is_some() => {}
            None => observed.synced_at_ms = Some(started_ms),
            Some(error) if observed.error.is_none() => {
                tracing::warn!(mirror = self.name, error, "a mirror can't sync with its source; retrying");
            }
            Some(_) => {}
        }
        observed.error = error;
        observed.error.is_none() && observed.schema_progress.is_none()
    }

    pub(crate) async fn start(
        &self,
        settings: Settings,
        owner: Option<String>,
        dry_run: bool,
    ) -> Result<Plan, Failure> {
        let conflict = |reason: String| FailureKind::Conflict.because(reason);
        let mut stored =
            StoredMirror::new(settings).map_err(|reason| FailureKind::Invalid.because(reason))?;
        stored.owner = owner;
        if let Some(registry) = &stored.settings.registry {
            klamm_registry_client::check_url(&registry.url.0)
                .map_err(|reason| FailureKind::Invalid.because(reason))?;
        }
        let (source, image) = (self.source_client(&stored)?, self.host.image());
        let metadata = source
            .refresh(Some(&[]), false)
            .await
            .map_err(|error| FailureKind::Source.because(source::describe_error(&error)))?;
        stored.cluster_id = metadata.cluster_id.clone().unwrap_or_default();
        if image.id().is_some_and(|id| Uuid(id).to_string() == stored.cluster_id) {
            return Err(conflict(
                "the source is this very cluster; -b names the cluster to copy to".to_owned(),
            ));
        }
        // If the source does not tell, the topic stays selected, and the plan says that it is not mirrored.
        let mut exclusion = None;
        if let Some(name) = self.host.broker().audit.audit_topic()
            && is_topic_selected(&stored.settings, name)
            && is_audit_topic(&source, name).await.unwrap_or(false)
        {
            stored.settings.exclude_topics.push(name.to_owned());
            exclusion =
                Some(format!("topic {name} is left out, because it is the audit topic of both clusters"));
        }
        let planned = self.round(&stored, &source, RoundPurpose::Plan).run(&mut SyncState::default()).await;
        let RoundOutcome { mut plan, errors, .. } =
            planned.map_err(|reason| FailureKind::Source.because(reason))?;
        plan.warnings.extend(errors.into_iter().chain(exclusion));

        let guard = if dry_run { None } else { Some(self.cancel_round_and_lock().await) };
        let (image, mut changes) = (self.host.image(), vec![stored.change()]);
        if let Ok((mirror, old)) = StoredMirror::find(&image, &self.name) {
            if old.cluster_id != stored.cluster_id {
                return Err(conflict(format!(
                    "mirror {} copies cluster {}, and this source is {}; give it another name, or remove the mirror first",
                    self.name, old.cluster_id, stored.cluster_id
                )));
            }
            for (name, topic) in &mirror.topics {
                let id = match (&topic.phase, image.topic(topic.id)) {
                    (MirrorPhase::Failed(_), _) => topic.id,
                    // The promoted topic was deleted. No topic has this random id, so the next round creates the topic again.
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
        if guard.is_some() {
            self.host.change(&self.name, changes).await.map_err(unavailable)?;
            *self.observed.lock() = ObservedStatus::from_plan(&plan);
            self.settings_changed.notify_one();
        }
        plan.warnings.push(NEVER_COPIED_WARNING.to_owned());
        Ok(plan)
    }

    /// Stops the mirror, and removes it if it has no unpromoted topics. Returns the unpromoted topics, which stay read-only.
    pub(crate) async fn stop(&self) -> Result<Vec<String>, Failure> {
        let mut sync_state = self.cancel_round_and_lock().await;
        self.finish_promotion(&mut sync_state).await.map_err(unavailable)?;
        let image = self.host.image();
        let (mirror, stored) = StoredMirror::find(&image, &self.name)?;
        let is_read_only =
            |topic: &MirroredTopic| topic.phase != MirrorPhase::Promoted && image.topic(topic.id).is_some();
        let read_only: Vec<_> = mirror
            .topics
            .iter()
            .filter(|(_, topic)| is_read_only(topic))
            .map(|(name, _)| name.clone())
            .collect();
        let change = if read_only.is_empty() { MirrorChange::Remove } else { stored.stopped().change() };
        self.host.change(&self.name, vec![change]).await.map_err(unavailable)?;
        self.verification
            .lock()
            .take_if(|(verification, _)| verification.lock().is_running || read_only.is_empty());
        // The source's logs may be replaced while no mirror watches them.
        sync_state.comparison = None;
        self.record_checks.lock().clear();
        self.settings_changed.notify_one();
        self.host.erase_old_settings(&self.name).await;
        Ok(read_only)
    }

    /// Returns the topics that match `patterns` and still follow the source. Each other unpromoted topic has a finding.
    fn following_topics(
        &self,
        patterns: &[String],
        source: &Metadata,
    ) -> Result<Vec<(String, MirroredTopic)>, Failure> {
        let mut topics = self.matching_topics(patterns)?;
        topics.retain(|(name, topic)| {
            topic.phase == MirrorPhase::Mirroring && source.topics.contains_key(name)
        });
        Ok(topics)
    }

    /// Returns the mirror's existing topics that match `patterns`. Fails if a pattern matches no topic.
    fn matching_topics(&self, patterns: &[String]) -> Result<Vec<(String, MirroredTopic)>, Failure> {
        let image = self.host.image();
        let (mirror, _) = StoredMirror::find(&image, &self.name)?;
        let all = || mirror.topics.iter().filter(|(_, topic)| image.topic(topic.id).is_some());
        for pattern in patterns {
            crate::patterns::validate_pattern(pattern)
                .map_err(|reason| FailureKind::Invalid.because(reason))?;
            if !all().any(|(name, _)| crate::patterns::matches(pattern, name)) {
                return Err(FailureKind::NotFound
                    .because(format!("no topic of mirror {} matches {pattern}", self.name)));
            }
        }
        let chosen = all().filter(|(name, _)| crate::patterns::matches_any_or_empty(patterns, name));
        Ok(chosen.map(|(name, topic)| (name.clone(), topic.clone())).collect())
    }
}
