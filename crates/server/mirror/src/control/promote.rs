//! Promotes mirrored topics: checks that all records are copied and equal, copies the metadata one last time, checks that the user has
//! accepted each difference that remains, seals the partitions, and makes the topics writable.
//!
//! Invariant: a topic becomes writable only once all its partitions are sealed. Once the cluster's metadata marks a topic as being
//! promoted, any controller can finish the promotion.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use klamm_api::mirror::{Failure, Gap, MirrorState, Promotion};
use klamm_broker::mirror::ChangeError;
use klamm_client::{At, Client, TopicPartition};
use klamm_cluster::{MirrorChange, MirrorPhase, MirroredTopic};
use klamm_env::Backoff;
use klamm_model::Offset;
use tokio::time::{sleep, timeout};

use super::{MirrorController, status::POLL_TIMEOUT, unavailable};
use crate::{
    error::SyncError,
    findings::Acceptance,
    peer::{EndOffsets, PeerCall},
    stored::StoredMirror,
    sync::{RoundPurpose, SyncState, coverage::missing_topics, summarize_names, truncate_messages},
};

/// The source counts as idle if its end offsets do not change for this long.
const SOURCE_IDLE_TIME: Duration = Duration::from_secs(2);
/// The timeout of the last sync round before a forced promotion.
const FORCED_SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for a broker to seal its partitions.
const SEAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff before the request to seal the remaining partitions is retried.
const SEAL_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(200));

type OffsetsByPartition = BTreeMap<TopicPartition, Offset>;
type MirroredTopics = Vec<(String, MirroredTopic)>;

/// Why a promotion can't be checked or finished.
#[derive(Debug, thiserror::Error)]
pub(super) enum PromoteError {
    #[error("the mirror is stopped, so the source can't be checked; start it again, or use --force")]
    Stopped,
    #[error("{0}; --force promotes without the source")]
    SourceUnavailable(SyncError),
    /// A request to this cluster failed.
    #[error(transparent)]
    Target(klamm_client::Error),
    /// The mirror's settings or the call's topic patterns were rejected.
    #[error(transparent)]
    Refused(#[from] Failure),
    #[error("the promotion goes on once these partitions have a leader here: {}", summarize_names(.partitions))]
    Unsealed { partitions: Vec<String> },
    /// This cluster's metadata can't be changed.
    #[error(transparent)]
    Host(#[from] ChangeError),
}

/// Lists the partitions of `left` that `right` lacks, or whose two offsets satisfy `differs`. Returns None if there are none.
fn differing_partitions(
    left: &OffsetsByPartition,
    right: &OffsetsByPartition,
    differs: impl Fn(Offset, Offset) -> bool,
) -> Option<String> {
    let found = left.iter().filter(|(topic_partition, left_offset)| {
        right.get(*topic_partition).is_none_or(|right_offset| differs(**left_offset, *right_offset))
    });
    let found: Vec<_> = found.map(|(topic_partition, _)| topic_partition.to_string()).collect();
    (!found.is_empty()).then(|| summarize_names(&found))
}

fn flatten_end_offsets(ends: BTreeMap<i32, EndOffsets>) -> impl Iterator<Item = (TopicPartition, Offset)> {
    let of_topic = |(topic, ends): (String, BTreeMap<i32, Offset>)| {
        ends.into_iter().map(move |(index, end)| (TopicPartition::new(&topic, index), end))
    };
    ends.into_values().flatten().flat_map(of_topic)
}

impl MirrorController {
    pub(crate) async fn promote(
        &self,
        patterns: &[String],
        accept: &[String],
        force: bool,
    ) -> Result<Promotion, Failure> {
        let acceptance = Acceptance::new(accept)?;
        let mut sync_state = self.cancel_round_and_lock().await;
        // Finish an interrupted promotion first, so that a retried call sees its topics as promoted.
        self.finish_promotion(&mut sync_state).await.map_err(unavailable)?;
        let (_, stored) = StoredMirror::find(&self.host.image(), &self.name)?;
        let is_done = stored.state == MirrorState::Promoted
            || (!patterns.is_empty()
                && self.unpromoted_topics(patterns)?.is_empty()
                && (force || !self.has_missing_topics(patterns, &stored)));
        let mut promotion = Promotion::default();
        if !is_done {
            if force {
                self.sync_before_forced_promotion(&stored, &mut sync_state, &mut promotion).await;
            } else if let Err(reason) = Box::pin(self.find_promotion_obstacles(
                patterns,
                &acceptance,
                &stored,
                &mut sync_state,
                &mut promotion,
            ))
            .await
            {
                promotion.obstacles.push(reason.to_string());
            }
            if !promotion.obstacles.is_empty() {
                truncate_messages(&mut promotion.obstacles);
                return Ok(promotion);
            }
            self.execute_promotion(patterns, stored, &mut sync_state, &mut promotion).await?;
        }
        let (topics, mut is_unknown) = (self.matching_topics(patterns)?, false);
        for topic_partition in self.partitions(&topics) {
            let source_end = sync_state.ends.get(&topic_partition).copied();
            match sync_state.sealed.get(&topic_partition) {
                // Report a gap if the source ends beyond the sealed offset. If the source's end is unknown, report one only for a forced
                // promotion: otherwise an earlier controller checked the source.
                Some(&from) if source_end.map_or(force, |end| end > from) => {
                    promotion.missing.push(Gap {
                        topic: topic_partition.topic,
                        partition: topic_partition.partition,
                        from,
                        source_end,
                    });
                }
                Some(_) => {}
                None => is_unknown = true,
            }
        }
        if is_unknown && force {
            promotion.warnings.push(
                "an earlier controller has promoted some of these topics; its log says what they lack"
                    .to_owned(),
            );
        }
        promotion.promoted = topics.into_iter().map(|(name, _)| name).collect();
        Ok(promotion)
    }

    /// Returns the topics that match `patterns` and are not promoted yet.
    fn unpromoted_topics(&self, patterns: &[String]) -> Result<MirroredTopics, Failure> {
        Ok(self
            .matching_topics(patterns)?
            .into_iter()
            .filter(|(_, topic)| topic.phase != MirrorPhase::Promoted)
            .collect())
    }

    /// Returns true if the mirror is running, and lacks a selected topic that matches `patterns`.
    fn has_missing_topics(&self, patterns: &[String], stored: &StoredMirror) -> bool {
        let missing = missing_topics(&self.host.image(), &self.name, &self.observed.lock().selected_topics);
        stored.state == MirrorState::Running
            && missing.iter().any(|name| crate::patterns::matches_any_or_empty(patterns, name))
    }

    fn partitions(&self, topics: &MirroredTopics) -> Vec<TopicPartition> {
        let image = self.host.image();
        let count =
            |topic: &MirroredTopic| image.topic(topic.id).map_or(0, |topic| topic.partitions.len() as i32);
        topics
            .iter()
            .flat_map(|(name, topic)| (0..count(topic)).map(move |index| TopicPartition::new(name, index)))
            .collect()
    }

    /// Checks that the topics can be promoted without loss, and adds each problem to `promotion.obstacles`. The caller treats an error as
    /// an obstacle too.
    async fn find_promotion_obstacles(
        &self,
        patterns: &[String],
        acceptance: &Acceptance,
        stored: &StoredMirror,
        sync_state: &mut SyncState,
        promotion: &mut Promotion,
    ) -> Result<(), PromoteError> {
        if stored.state == MirrorState::Stopped {
            return Err(PromoteError::Stopped);
        }
        let source = self.source_client(stored)?;
        let source_unavailable = PromoteError::SourceUnavailable;
        // Run a round first, to pick up topics and partitions that are new at the source.
        self.round(stored, &source, RoundPurpose::Follow { with_schemas: false })
            .run(sync_state)
            .await
            .map_err(source_unavailable)?;
        let (topics, obstacles) =
            (self.following_topics(patterns, &source.known())?, &mut promotion.obstacles);
        let partitions = self.partitions(&topics);
        let ends =
            async |client: &Client, committed| client.offsets(&partitions, At::Latest, committed).await;
        let source_ends = async |committed| {
            ends(&source, committed).await.map_err(|error| source_unavailable(SyncError::Source(error)))
        };
        let before = source_ends(false).await?;
        self.round(stored, &source, RoundPurpose::BeforePromotion)
            .run_final_schema_pass(&before, sync_state)
            .await;
        sleep(SOURCE_IDLE_TIME).await;
        let stable = source_ends(true).await?;
        self.target.refresh(None, false).await.map_err(PromoteError::Target)?;
        let here = ends(&self.target, false).await.map_err(PromoteError::Target)?;
        let checked = self
            .partitions_to_check(self.matching_topics(patterns)?, &source)
            .await
            .map_err(source_unavailable)?;
        if before == here && stable == here {
            self.compare_unverified_records(&checked, acceptance, &source, sync_state).await;
        }
        // The final round runs after the local end offsets are read, so that no committed offset is clamped too low. It runs before the
        // source's final end offsets are read, so that no committed offset exceeds them.
        let started_ms = self.env.clock.wall_ms();
        let last = self.round(stored, &source, RoundPurpose::BeforePromotion).run(sync_state).await;
        self.record_round_outcome(started_ms, &last);
        let (mut last, after) = (last.map_err(source_unavailable)?, source_ends(false).await?);

        if let Some(listed) = differing_partitions(&before, &after, |before, after| before != after) {
            obstacles.push(format!("the source is still written to; stop its producers: {listed}"));
        } else if let Some(listed) = differing_partitions(&after, &stable, |end, stable| stable < end) {
            obstacles.push(format!("the source has an open transaction; let it end, or abort it: {listed}"));
        } else if let Some(listed) = differing_partitions(&after, &here, |end, here| end != here) {
            obstacles.push(format!("the lag is not zero yet: {listed}"));
        }
        let is_caught_up = obstacles.is_empty();
        if self.partitions(&self.following_topics(patterns, &source.known())?) != partitions {
            obstacles.push("the source's topics or partitions have changed just now; try again".to_owned());
        }
        // Equal end offsets are not enough: the source's log may have been replaced by another of the same length.
        obstacles.extend(self.stalled_or_unchecked_topics(&topics).await);
        let names: BTreeSet<&String> = topics.iter().map(|(name, _)| name).collect();
        let active =
            last.active_groups.iter().filter(|(_, topics)| topics.iter().any(|topic| names.contains(topic)));
        let active: Vec<_> = active.map(|(group, _)| group).collect();
        if !active.is_empty() {
            obstacles.push(format!(
                "groups have members at the source; stop them, and let their sessions end: {}",
                summarize_names(&active)
            ));
        }
        obstacles.extend(last.errors);
        last.findings.extend(self.record_findings(&checked, is_caught_up));
        let review = acceptance.review(&last.findings, patterns);
        obstacles.extend(
            review
                .unaccepted
                .iter()
                .map(|one| format!("the difference {} is not accepted: {}", one.name, one.reason)),
        );
        (promotion.discrepancies, promotion.accepted) = (review.unaccepted, review.accepted);
        promotion.warnings = [last.plan.warnings, review.warnings].concat();
        sync_state.ends.extend(after);
        Ok(())
    }

    /// Prepares a forced promotion: runs a last sync round if the source is still reachable, and adds warnings about data that could not be
    /// copied.
    async fn sync_before_forced_promotion(
        &self,
        stored: &StoredMirror,
        sync_state: &mut SyncState,
        promotion: &mut Promotion,
    ) {
        let reported =
            self.peers.call_all(&PeerCall::SourceEnds { mirror: self.name.clone() }, POLL_TIMEOUT).await;
        for (topic_partition, end) in flatten_end_offsets(reported) {
            sync_state
                .ends
                .entry(topic_partition)
                .and_modify(|known| *known = end.max(*known))
                .or_insert(end);
        }
        let result = match (stored.state, self.source_client(stored)) {
            (MirrorState::Running, Ok(source)) => {
                let round = self.round(stored, &source, RoundPurpose::Follow { with_schemas: true });
                let timed_out = |_| Err(SyncError::TimedOut);
                timeout(FORCED_SYNC_TIMEOUT, round.run(sync_state)).await.unwrap_or_else(timed_out)
            }
            _ => Err(SyncError::Stopped),
        };
        match result {
            Ok(outcome) => {
                promotion.warnings = [outcome.errors, outcome.plan.warnings].concat();
                // The round reports a running pass only if it is the first, or has begun to copy.
                if let (None, Some(import)) = (outcome.schema_progress, &sync_state.schemas) {
                    promotion.warnings.extend(import.progress_message());
                }
            }
            Err(reason) => {
                let age = self
                    .observed
                    .lock()
                    .synced_at_ms
                    .map(|at_ms| (self.env.clock.wall_ms() - at_ms).max(0) / 1000);
                let when = age.map_or("at an unknown time".to_owned(), |seconds| format!("{seconds} s ago"));
                promotion.warnings.push(format!(
                    "{reason}; topics, offsets of groups, ACLs and schemas were last copied {when}, and the source may have newer records \
                     than this cluster has seen"
                ));
            }
        }
    }

    async fn execute_promotion(
        &self,
        patterns: &[String],
        stored: StoredMirror,
        sync_state: &mut SyncState,
        promotion: &mut Promotion,
    ) -> Result<(), Failure> {
        sync_state.comparison = None;
        let (topics, mut changes) = (self.unpromoted_topics(patterns)?, Vec::new());
        for (name, topic) in &topics {
            if let MirrorPhase::Failed(reason) = &topic.phase {
                promotion.warnings.push(format!("topic {name} had failed: {reason}"));
            }
            changes.push(MirrorChange::Topic(
                name.clone(),
                MirroredTopic { phase: MirrorPhase::Promoting, ..topic.clone() },
            ));
        }
        if patterns.is_empty() && stored.state == MirrorState::Running {
            changes.push(StoredMirror { state: MirrorState::Promoted, ..stored }.change());
        }
        self.host.change(&self.name, changes).await.map_err(unavailable)?;
        self.finish_promotion(sync_state).await.map_err(unavailable)
    }

    /// Finishes the promotion of each topic that the cluster's metadata marks as being promoted.
    pub(super) async fn finish_promotion(&self, sync_state: &mut SyncState) -> Result<(), PromoteError> {
        let mut topics = self.matching_topics(&[]).unwrap_or_default();
        topics.retain(|(_, topic)| topic.phase == MirrorPhase::Promoting);
        if topics.is_empty() {
            return Ok(());
        }
        for (topic_partition, from) in self.seal(&topics).await? {
            if let Some(source_end) = sync_state.ends.get(&topic_partition).filter(|end| **end > from) {
                tracing::warn!(mirror = self.name, partition = %topic_partition, from, source_end, "a promoted partition lacks records of the source");
            }
            sync_state.sealed.insert(topic_partition, from);
        }
        let promoted = |(name, topic)| {
            MirrorChange::Topic(name, MirroredTopic { phase: MirrorPhase::Promoted, ..topic })
        };
        Ok(self.host.change(&self.name, topics.into_iter().map(promoted).collect()).await?)
    }

    /// Seals all partitions of `topics`, and returns the offset at which the copied records end in each. Retries for long enough to cover a
    /// failover.
    async fn seal(&self, topics: &MirroredTopics) -> Result<OffsetsByPartition, PromoteError> {
        let (partitions, mut sealed) = (self.partitions(topics), OffsetsByPartition::new());
        let deadline = self.env.clock.monotonic() + 2 * SEAL_TIMEOUT;
        loop {
            for (topic_partition, end) in flatten_end_offsets(
                self.peers.call_all(&PeerCall::Seal { mirror: self.name.clone() }, SEAL_TIMEOUT).await,
            ) {
                sealed.entry(topic_partition).or_insert(end);
            }
            let unsealed: Vec<_> = partitions
                .iter()
                .filter(|topic_partition| !sealed.contains_key(*topic_partition))
                .map(ToString::to_string)
                .collect();
            if unsealed.is_empty() {
                return Ok(sealed);
            }
            if self.env.clock.monotonic() >= deadline || !self.host.is_controller() {
                return Err(PromoteError::Unsealed { partitions: unsealed });
            }
            sleep(SEAL_BACKOFF.initial()).await;
        }
    }
}
