//! Measures the stored bytes, groups and producers of teams, which are spread over the brokers, and admits records against those figures.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;
use klamm_cluster::{Team, Topic};
use klamm_env::StateKind;
use klamm_model::{BrokerId, PartitionId};
use klamm_peer::Repeated;
use tokio::time::sleep;

use super::{
    error::{LimitError, require_under_cap},
    groups::stored_groups,
};
use crate::{
    LimitService,
    cluster::calls::{MeasureNames, NameSelector},
};

const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// A team's stored bytes, groups and producers.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SpreadUsage {
    pub(crate) stored_bytes: u64,
    pub(crate) groups: u64,
    pub(crate) producers: u64,
}

fn selectors(team: &Team) -> impl Iterator<Item = NameSelector> {
    let topics = team.topic_prefixes.iter().cloned().map(NameSelector::TopicPrefix);
    let groups = team.group_prefixes.iter().cloned().map(NameSelector::GroupPrefix);
    topics.chain(groups).chain(team.topic_prefixes.iter().cloned().map(NameSelector::Producers))
}

/// Divides the figures for the [`selectors`] of these teams among them.
fn by_team(teams: &[Team], figures: Vec<u64>) -> Vec<SpreadUsage> {
    let mut figures = figures.into_iter();
    let mut sum = |prefixes: &[String]| figures.by_ref().take(prefixes.len()).sum();
    teams
        .iter()
        .map(|team| SpreadUsage {
            stored_bytes: sum(&team.topic_prefixes),
            groups: sum(&team.group_prefixes),
            producers: sum(&team.topic_prefixes),
        })
        .collect()
}

impl LimitService {
    /// Returns the name, the use and the limit of each part of the memory that the broker itself accounts for.
    pub fn memory_usage(&self) -> Vec<(&'static str, usize, usize)> {
        let (memory, (used, limit)) = (&self.local_shards.ledger().memory, self.response_memory.usage());
        let state = StateKind::ALL.map(|kind| (kind.name(), memory.used(kind), memory.allowed(kind)));
        [("responses", used, limit)].into_iter().chain(state).collect()
    }

    /// Keeps the figures for the admission of state current, until the task is aborted. Without caps, it calls no other broker.
    pub async fn track_limits(self: Arc<Self>) {
        let (mut changes, mut reported) = (self.local_shards.image.changes(), BTreeMap::new());
        loop {
            let (ledger, image) = (self.local_shards.ledger(), self.local_shards.image.load());
            ledger.measure_metadata(&image);
            let mut teams = ledger.capped_teams(&image).as_deref().unwrap_or_default().to_vec();
            teams
                .retain(|team| team.caps.stored_bytes.or(team.caps.groups).or(team.caps.producers).is_some());
            drop(image);
            if !teams.is_empty() {
                Box::pin(self.update_meters(&teams, &mut reported)).await;
                sleep(MEASUREMENT_INTERVAL).await;
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Measures the teams on all brokers. `reported` keeps each broker's last figures, which stand while it is live and does not respond.
    pub(crate) async fn update_meters(
        &self,
        teams: &[Team],
        reported: &mut BTreeMap<BrokerId, BTreeMap<String, SpreadUsage>>,
    ) {
        let responses = self.measure_elsewhere(teams.iter().flat_map(selectors).collect()).await;
        reported.retain(|id, _| responses.contains_key(id));
        for (id, figures) in responses.into_iter().filter_map(|(id, figures)| Some((id, figures?))) {
            reported.insert(
                id,
                teams.iter().map(|team| team.name.clone()).zip(by_team(teams, figures)).collect(),
            );
        }
        for (team, local) in teams.iter().zip(self.local_usage(teams)) {
            let (meter, others) = (
                self.local_shards.ledger().meter(team),
                reported.values().filter_map(|all| all.get(&team.name)),
            );
            meter
                .stored_bytes
                .store(local.stored_bytes + others.clone().map(|one| one.stored_bytes).sum::<u64>(), Relaxed);
            meter
                .producers
                .store(local.producers + others.clone().map(|one| one.producers).sum::<u64>(), Relaxed);
            meter.groups_elsewhere.store(others.map(|one| one.groups).sum(), Relaxed);
        }
    }

    /// Returns each team's use on all brokers, or None if one of them does not report it.
    pub(crate) async fn cluster_usage(&self, teams: &[Team]) -> Option<Vec<SpreadUsage>> {
        Some(by_team(teams, self.measure_everywhere(teams.iter().flat_map(selectors).collect()).await?))
    }

    fn local_usage(&self, teams: &[Team]) -> Vec<SpreadUsage> {
        by_team(teams, self.measure_names(&Vec::from_iter(teams.iter().flat_map(selectors))))
    }

    async fn measure_everywhere(&self, names: Vec<NameSelector>) -> Option<Vec<u64>> {
        let mut sums = self.measure_names(&names);
        for figures in self.measure_elsewhere(names).await.into_values() {
            sums.iter_mut().zip(figures?).for_each(|(sum, figure)| *sum += figure);
        }
        Some(sums)
    }

    /// Returns the figures of each other live broker; None for one that does not report them.
    async fn measure_elsewhere(&self, names: Vec<NameSelector>) -> BTreeMap<BrokerId, Option<Vec<u64>>> {
        let (image, names) = (self.local_shards.image.load(), Repeated(names));
        let Some(peers) = self.local_shards.peers() else { return BTreeMap::new() };
        let (image, names, peers, mut calls) = (&image, &names, &peers, Vec::new());
        for id in image.live_brokers_from(0).filter(|id| *id != self.config.id) {
            calls.push(async move {
                (
                    id,
                    peers
                        .call(MeasureNames, image, id, names, CALL_TIMEOUT)
                        .await
                        .ok()
                        .map(|figures| figures.0),
                )
            });
        }
        join_all(calls).await.into_iter().collect()
    }

    /// Serves [`MeasureNames`].
    pub(crate) fn measure_names(&self, names: &[NameSelector]) -> Vec<u64> {
        let (image, shards) = (self.local_shards.image.load(), self.local_shards.shards());
        let bytes = |topic: &Arc<Topic>| -> u64 {
            let views = (0..).zip(&topic.partitions).filter_map(|(index, partition)| {
                shards.get(&partition.shard)?.view.get(PartitionId { topic: topic.id, index })
            });
            views.map(|view| view.bytes()).sum()
        };
        let producers = |topic: &Arc<Topic>| -> u64 {
            shards.values().map(|shard| shard.view.producer_count(topic.id) as u64).sum()
        };
        let measure = |name: &NameSelector| match name {
            NameSelector::Topic(name) => image.topic_named(name).map_or(0, bytes),
            NameSelector::TopicPrefix(prefix) => image.topics_with_prefix(prefix).map(bytes).sum(),
            NameSelector::Producers(prefix) => image.topics_with_prefix(prefix).map(producers).sum(),
            NameSelector::GroupPrefix(prefix) => {
                stored_groups(&self.local_shards, std::slice::from_ref(prefix))
            }
        };
        names.iter().map(measure).collect()
    }

    /// Counts records for the teams that own their topic, unless that would exceed a cap.
    pub(crate) fn admit_stored_bytes(&self, topic: &str, bytes: u64) -> Result<(), LimitError> {
        let ledger = self.local_shards.ledger();
        let Some(teams) = ledger.capped_teams(&self.local_shards.image.load()) else { return Ok(()) };
        let owners = teams.iter().filter(|team| team.caps.stored_bytes.is_some() && team.owns_topic(topic));
        for team in owners.clone() {
            let used = || ledger.meter(team).stored_bytes.load(Relaxed);
            require_under_cap(&team.name, "stored bytes", team.caps.stored_bytes, bytes, used)?;
        }
        for meter in owners.map(|team| ledger.meter(team)) {
            meter.stored_bytes.fetch_add(bytes, Relaxed);
            *meter.uncertain_until.lock() = self.env.clock.monotonic() + MEASUREMENT_INTERVAL + CALL_TIMEOUT;
        }
        Ok(())
    }

    /// Admits the records that a fork inherits. They count in full, because the fork keeps them after its source has deleted them.
    pub(crate) async fn admit_fork(&self, source: &Topic, fork: &str) -> Result<(), LimitError> {
        let teams = self.local_shards.ledger().capped_teams(&self.local_shards.image.load());
        let is_capped = |team: &Team| team.caps.stored_bytes.is_some() && team.owns_topic(fork);
        if !teams.is_some_and(|teams| teams.iter().any(is_capped)) {
            return Ok(());
        }
        let sizes = self.measure_everywhere(vec![NameSelector::Topic(source.name.to_string())]).await;
        self.admit_stored_bytes(
            fork,
            sizes.ok_or_else(|| LimitError::UnknownSize(source.name.to_string()))?[0],
        )
    }
}
