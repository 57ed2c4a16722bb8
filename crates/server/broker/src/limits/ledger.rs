//! The figures by which a broker admits state: the memory of the metadata, the capped teams, and what is admitted but not stored yet.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use klamm_cluster::{Caps, Cluster, Team};
use klamm_env::{StateKind, StateLease, StateMemory};
use klamm_group::GroupId;
use klamm_model::{BrokerId, TopicName};
use parking_lot::Mutex;

/// The estimated memory of a partition on its leader.
pub(super) const PARTITION_BYTES: usize = 1000;
/// The same in the metadata, which each broker has.
pub(super) const PARTITION_METADATA_BYTES: usize = 100;
pub(super) const TOPIC_BYTES: usize = 1500;

/// A team's use of the things that are spread over the brokers.
#[derive(Default)]
pub(super) struct TeamMeter {
    /// The last measurement of the whole cluster, plus what this broker has admitted since.
    pub(super) stored_bytes: AtomicU64,
    /// The monotonic time until which `stored_bytes` may include admitted bytes that were not stored after all.
    pub(super) uncertain_until: Mutex<Duration>,
    pub(super) groups_elsewhere: AtomicU64,
    /// The last measurement of the whole cluster, plus the producers that this broker has added since.
    pub(super) producers: AtomicU64,
}

/// The capped teams of one metadata image.
#[derive(Default)]
struct CappedTeams {
    image: Weak<Cluster>,
    teams: Arc<[Team]>,
}

/// One broker's figures.
pub(crate) struct Ledger {
    pub(crate) memory: Arc<StateMemory>,
    topics: StateLease,
    schemas: StateLease,
    capped: ArcSwap<CappedTeams>,
    pub(super) meters: ArcSwap<BTreeMap<String, Arc<TeamMeter>>>,
    /// The topics that are being created or extended, each with the partitions that it will have.
    pub(super) pending_topics: Mutex<Vec<(TopicName, usize)>>,
    /// The new groups of capped teams that the images may lack, each with the number of its coordinator.
    pub(super) pending_groups: Mutex<BTreeMap<GroupId, u64>>,
    last_coordinator: AtomicU64,
    /// Held from the admission of a capped team's schema until it is stored.
    pub(super) capped_registration: tokio::sync::Mutex<()>,
}

impl Default for Ledger {
    fn default() -> Self {
        Self::new(StateMemory::new(usize::MAX))
    }
}

/// Returns the most partitions that one broker has, or would get if another one failed.
fn partitions_per_broker(image: &Cluster, total: usize) -> usize {
    let mut owned = BTreeMap::<BrokerId, usize>::new();
    for (owner, partitions) in image.shards().filter_map(|(_, shard)| Some((shard.owner?, shard.partitions)))
    {
        *owned.entry(owner).or_default() += partitions as usize;
    }
    let survivors = image.brokers().count().saturating_sub(1).max(1);
    owned.into_values().max().unwrap_or_default().max(total / survivors)
}

impl Ledger {
    pub(crate) fn new(memory: Arc<StateMemory>) -> Self {
        Self {
            topics: memory.lease(StateKind::Topics),
            schemas: memory.lease(StateKind::Schemas),
            memory,
            capped: ArcSwap::default(),
            meters: ArcSwap::default(),
            pending_topics: Mutex::default(),
            pending_groups: Mutex::default(),
            last_coordinator: AtomicU64::new(0),
            capped_registration: tokio::sync::Mutex::default(),
        }
    }

    /// Charges the metadata of an image. The cost grows only with the shards.
    pub(super) fn measure_metadata(&self, image: &Cluster) {
        let total = image.shards().map(|(_, shard)| shard.partitions as usize).sum();
        self.topics.set(
            partitions_per_broker(image, total) * PARTITION_BYTES
                + total * PARTITION_METADATA_BYTES
                + image.topic_count() * TOPIC_BYTES
                + image.configs_memory_bytes(),
        );
        self.schemas.set(image.registry().memory_bytes());
    }

    /// Returns the teams that have caps, or None if no cap applies. None does while a backup of the cluster is restored.
    pub(super) fn capped_teams(&self, image: &Arc<Cluster>) -> Option<Arc<[Team]>> {
        if image.caps().is_empty() || image.restoring_backup().is_some() {
            return None;
        }
        let cached = self.capped.load();
        if std::ptr::eq(cached.image.as_ptr(), Arc::as_ptr(image)) {
            return Some(Arc::clone(&cached.teams));
        }
        let teams: Arc<[Team]> =
            image.teams().into_iter().filter(|team| team.caps != Caps::default()).collect();
        self.capped.store(Arc::new(CappedTeams { image: Arc::downgrade(image), teams: Arc::clone(&teams) }));
        Some(teams)
    }

    pub(super) fn meter(&self, team: &Team) -> Arc<TeamMeter> {
        if let Some(meter) = self.meters.load().get(&team.name) {
            return Arc::clone(meter);
        }
        let mut meter = Arc::default();
        self.meters.rcu(|meters| {
            let mut meters = BTreeMap::clone(meters);
            meter = Arc::clone(meters.entry(team.name.clone()).or_default());
            meters
        });
        meter
    }

    pub(super) fn next_coordinator(&self) -> u64 {
        self.last_coordinator.fetch_add(1, Relaxed)
    }
}
