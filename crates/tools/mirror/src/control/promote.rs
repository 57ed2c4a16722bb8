//! Promotes topics: checks that nothing is left behind, copies the offsets a last time, seals the partitions, and makes them writable.
//!
//! Invariant: a topic is writable only once all its partitions are sealed. What the cluster has recorded as being promoted, any controller
//! finishes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use klamm_broker::mirror::ChangeError;
use klamm_client::{At, Client, TopicPartition};
use klamm_cluster::{MirrorChange, MirrorPhase, MirroredTopic};
use klamm_env::Backoff;
use klamm_mirror_api::{Failure, Gap, MirrorState, Promotion};
use klamm_model::Offset;
use tokio::time::{sleep, timeout};

use super::{Control, status::POLL_MAX, unavailable};
use crate::{
    error::SyncError,
    peer::{Ends, PeerCall},
    stored::Stored,
    sync::{Memory, Purpose, shorten, some_of},
};

/// The source is quiet if its ends stand still for so long.
const QUIET: Duration = Duration::from_secs(2);
/// How long a forced promotion tries to hear from the source.
const FORCED_SYNC_MAX: Duration = Duration::from_secs(10);
/// How long brokers may take to seal.
const SEAL_MAX: Duration = Duration::from_secs(5);
/// The delay before the brokers are asked again to seal the remaining partitions.
const SEAL_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(200));

type Offsets = BTreeMap<TopicPartition, Offset>;
type Topics = Vec<(String, MirroredTopic)>;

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
    /// The mirror's settings or the call's patterns are refused.
    #[error(transparent)]
    Refused(#[from] Failure),
    #[error("the promotion goes on once these partitions have a leader here: {}", some_of(.partitions))]
    Unsealed { partitions: Vec<String> },
    /// This cluster's metadata can't be changed.
    #[error(transparent)]
    Host(#[from] ChangeError),
}

/// The partitions in which two sets of offsets differ in this way.
fn differing(ones: &Offsets, others: &Offsets, differs: impl Fn(Offset, Offset) -> bool) -> Option<String> {
    let found = ones.iter().filter(|(of, one)| others.get(*of).is_none_or(|other| differs(**one, *other)));
    let found: Vec<_> = found.map(|(of, _)| of.to_string()).collect();
    (!found.is_empty()).then(|| some_of(&found))
}

fn flatten(ends: BTreeMap<i32, Ends>) -> impl Iterator<Item = (TopicPartition, Offset)> {
    let of_topic = |(topic, ends): (String, BTreeMap<i32, Offset>)| {
        ends.into_iter().map(move |(index, end)| (TopicPartition::new(&topic, index), end))
    };
    ends.into_values().flatten().flat_map(of_topic)
}

impl Control {
    pub(crate) async fn promote(&self, patterns: &[String], force: bool) -> Result<Promotion, Failure> {
        let mut memory = self.take_turn().await;
        // A call that is repeated finds its own work.
        self.finish_promotion(&mut memory).await.map_err(unavailable)?;
        let (_, stored) = Stored::find(&self.host.image(), &self.name)?;
        let is_done = stored.state == MirrorState::Promoted
            || (!patterns.is_empty() && self.pending(patterns)?.is_empty());
        let mut promotion = Promotion::default();
        if !is_done {
            if force {
                self.salvage(&stored, &mut memory, &mut promotion).await;
            } else if let Err(why) =
                Box::pin(self.check(patterns, &stored, &mut memory, &mut promotion)).await
            {
                promotion.obstacles.push(why.to_string());
            }
            if !promotion.obstacles.is_empty() {
                shorten(&mut promotion.obstacles);
                return Ok(promotion);
            }
            self.carry_out(patterns, stored, &mut memory, &mut promotion).await?;
        }
        let (topics, mut is_unknown) = (self.chosen(patterns)?, false);
        for of in self.partitions(&topics) {
            let source_end = memory.ends.get(&of).copied();
            match memory.sealed.get(&of) {
                // An earlier controller has checked the source, unless the promotion is forced.
                Some(&from) if source_end.map_or(force, |end| end > from) => {
                    promotion.missing.push(Gap {
                        topic: of.topic,
                        partition: of.partition,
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

    /// The chosen topics that are not promoted yet.
    fn pending(&self, patterns: &[String]) -> Result<Topics, Failure> {
        Ok(self
            .chosen(patterns)?
            .into_iter()
            .filter(|(_, topic)| topic.phase != MirrorPhase::Promoted)
            .collect())
    }

    fn partitions(&self, topics: &Topics) -> Vec<TopicPartition> {
        let image = self.host.image();
        let count =
            |topic: &MirroredTopic| image.topic(topic.id).map_or(0, |topic| topic.partitions.len() as i32);
        topics
            .iter()
            .flat_map(|(name, topic)| (0..count(topic)).map(move |index| TopicPartition::new(name, index)))
            .collect()
    }

    /// Finds the obstacles. The error is one, too.
    async fn check(
        &self,
        patterns: &[String],
        stored: &Stored,
        memory: &mut Memory,
        promotion: &mut Promotion,
    ) -> Result<(), PromoteError> {
        if stored.state == MirrorState::Stopped {
            return Err(PromoteError::Stopped);
        }
        let source = self.source(stored)?;
        let lost = PromoteError::SourceUnavailable;
        // For topics and partitions that are new.
        self.round(stored, &source, Purpose::Follow { with_schemas: false })
            .run(memory)
            .await
            .map_err(lost)?;
        let topics = self.pending(patterns)?;
        let (obstacles, known) = (&mut promotion.obstacles, source.known());
        for (name, topic) in &topics {
            match &topic.phase {
                MirrorPhase::Failed(why) => {
                    obstacles.push(format!("topic {name} has failed: {why}; delete it, or use --force"))
                }
                _ if !known.topics.contains_key(name) => {
                    obstacles.push(format!(
                        "the source no longer has topic {name}; delete it, or promote it with --force"
                    ));
                }
                _ => {}
            }
        }
        if !obstacles.is_empty() {
            return Ok(());
        }
        let partitions = self.partitions(&topics);
        let ends =
            async |client: &Client, committed| client.offsets(&partitions, At::Latest, committed).await;
        let source_ends =
            async |committed| ends(&source, committed).await.map_err(|error| lost(SyncError::Source(error)));
        let before = source_ends(false).await?;
        sleep(QUIET).await;
        let stable = source_ends(true).await?;
        self.target.refresh(None, false).await.map_err(PromoteError::Target)?;
        let here = ends(&self.target, false).await.map_err(PromoteError::Target)?;
        // After the ends here, so that no offset is cut short; before the source's last ends, so that none is beyond them.
        let began_ms = self.env.clock.wall_ms();
        let last = self.round(stored, &source, Purpose::Last).run(memory).await;
        self.note_round(began_ms, &last);
        let (last, after) = (last.map_err(lost)?, source_ends(false).await?);

        if let Some(some) = differing(&before, &after, |before, after| before != after) {
            obstacles.push(format!("the source is still written to; stop its producers: {some}"));
        } else if let Some(some) = differing(&after, &stable, |end, stable| stable < end) {
            obstacles.push(format!("the source has an open transaction; let it end, or abort it: {some}"));
        } else if let Some(some) = differing(&after, &here, |end, here| end != here) {
            obstacles.push(format!("the lag is not zero yet: {some}"));
        }
        if self.partitions(&self.pending(patterns)?) != partitions {
            obstacles.push("the source has got new topics or partitions just now; try again".to_owned());
        }
        // A log that was replaced may have the same end.
        obstacles.extend(self.unconfirmed(&topics).await);
        let names: BTreeSet<&String> = topics.iter().map(|(name, _)| name).collect();
        let active =
            last.active_groups.iter().filter(|(_, topics)| topics.iter().any(|topic| names.contains(topic)));
        let active: Vec<_> = active.map(|(group, _)| group).collect();
        if !active.is_empty() {
            obstacles.push(format!(
                "groups have members at the source; stop them, and let their sessions end: {}",
                some_of(&active)
            ));
        }
        obstacles.extend(last.errors);
        promotion.warnings = last.plan.warnings;
        memory.ends.extend(after);
        Ok(())
    }

    /// Gets what can still be had of the source, and says what can't.
    async fn salvage(&self, stored: &Stored, memory: &mut Memory, promotion: &mut Promotion) {
        let heard = self.peers.ask(&PeerCall::SourceEnds { mirror: self.name.clone() }, POLL_MAX).await;
        for (of, end) in flatten(heard) {
            memory.ends.entry(of).and_modify(|known| *known = end.max(*known)).or_insert(end);
        }
        let result = match (stored.state, self.source(stored)) {
            (MirrorState::Running, Ok(source)) => {
                let round = self.round(stored, &source, Purpose::Follow { with_schemas: true });
                let late = |_| Err(SyncError::TimedOut);
                timeout(FORCED_SYNC_MAX, round.run(memory)).await.unwrap_or_else(late)
            }
            _ => Err(SyncError::Stopped),
        };
        match result {
            Ok(outcome) => promotion.warnings = [outcome.errors, outcome.plan.warnings].concat(),
            Err(why) => {
                let age = self
                    .observed
                    .lock()
                    .synced_at_ms
                    .map(|at_ms| (self.env.clock.wall_ms() - at_ms).max(0) / 1000);
                let when = age.map_or("at an unknown time".to_owned(), |seconds| format!("{seconds} s ago"));
                promotion.warnings.push(format!(
                    "{why}; topics, offsets of groups, ACLs and schemas were last copied {when}, and the source may have later records \
                     than were heard of"
                ));
            }
        }
    }

    async fn carry_out(
        &self,
        patterns: &[String],
        stored: Stored,
        memory: &mut Memory,
        promotion: &mut Promotion,
    ) -> Result<(), Failure> {
        let (topics, mut changes) = (self.pending(patterns)?, Vec::new());
        for (name, topic) in &topics {
            if let MirrorPhase::Failed(why) = &topic.phase {
                promotion.warnings.push(format!("topic {name} had failed: {why}"));
            }
            changes.push(MirrorChange::Topic(
                name.clone(),
                MirroredTopic { phase: MirrorPhase::Promoting, ..topic.clone() },
            ));
        }
        if patterns.is_empty() && stored.state == MirrorState::Running {
            changes.push(Stored { state: MirrorState::Promoted, ..stored }.change());
        }
        self.host.change(&self.name, changes).await.map_err(unavailable)?;
        self.finish_promotion(memory).await.map_err(unavailable)
    }

    /// Finishes the promotions that the cluster has recorded.
    pub(super) async fn finish_promotion(&self, memory: &mut Memory) -> Result<(), PromoteError> {
        let mut topics = self.chosen(&[]).unwrap_or_default();
        topics.retain(|(_, topic)| topic.phase == MirrorPhase::Promoting);
        if topics.is_empty() {
            return Ok(());
        }
        for (of, from) in self.seal(&topics).await? {
            if let Some(source_end) = memory.ends.get(&of).filter(|end| **end > from) {
                tracing::warn!(mirror = self.name, partition = %of, from, source_end, "a promoted partition lacks records of the source");
            }
            memory.sealed.insert(of, from);
        }
        let promoted = |(name, topic)| {
            MirrorChange::Topic(name, MirroredTopic { phase: MirrorPhase::Promoted, ..topic })
        };
        Ok(self.host.change(&self.name, topics.into_iter().map(promoted).collect()).await?)
    }

    /// Returns where the source's offsets end in each partition. It tries again for as long as a failover takes.
    async fn seal(&self, topics: &Topics) -> Result<Offsets, PromoteError> {
        let (partitions, mut sealed) = (self.partitions(topics), Offsets::new());
        let deadline = self.env.clock.monotonic() + 2 * SEAL_MAX;
        loop {
            for (of, end) in
                flatten(self.peers.ask(&PeerCall::Seal { mirror: self.name.clone() }, SEAL_MAX).await)
            {
                sealed.entry(of).or_insert(end);
            }
            let open: Vec<_> =
                partitions.iter().filter(|of| !sealed.contains_key(*of)).map(ToString::to_string).collect();
            if open.is_empty() {
                return Ok(sealed);
            }
            if self.env.clock.monotonic() >= deadline || !self.host.is_controller() {
                return Err(PromoteError::Unsealed { partitions: open });
            }
            sleep(SEAL_BACKOFF.initial()).await;
        }
    }
}
