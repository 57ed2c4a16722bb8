//! Admits groups, their members and their offsets, in the task of their coordinator.
//!
//! Each admitted request adds its estimate to the shard's lease. A measurement of all groups replaces that sum from time to time.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use klamm_cluster::Team;
use klamm_env::{Clock, StateKind, StateLease, StateMemory};
use klamm_group::{Coordinator, Event, Growth};
use klamm_shard::Image;

use super::error::{LimitError, require_under_cap};
use crate::{Coordinators, LocalShards};

const MEASUREMENT_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Routine measurements take at most one part in this many of the task's time.
const ROUTINE_COST_DIVISOR: u32 = 200;
/// The same for measurements before a refusal.
const REFUSAL_COST_DIVISOR: u32 = 10;

/// Estimates the memory of a transactional id.
pub(crate) fn transactional_id_bytes(id: &str) -> usize {
    800 + 3 * id.len()
}

/// Returns the number of a team's groups that this broker has stored.
pub(super) fn stored_groups(shards: &LocalShards, prefixes: &[String]) -> u64 {
    let count = |image: Arc<Coordinators>| -> usize {
        prefixes.iter().map(|prefix| image.groups.count_with_prefix(prefix)).sum()
    };
    shards.groups().values().map(|shard| count(shard.image()) as u64).sum()
}

/// The admission of one shard's groups.
pub(crate) struct GroupAdmission {
    shards: LocalShards,
    image: Arc<Image<Coordinators>>,
    clock: Arc<dyn Clock>,
    lease: Arc<StateLease>,
    members: StateLease,
    number: u64,
    measured_at: Duration,
    measurement_cost: Duration,
    /// True if the groups may have changed since the last measurement.
    is_stale: bool,
}

impl GroupAdmission {
    pub(crate) fn new(
        shards: LocalShards,
        image: Arc<Image<Coordinators>>,
        clock: Arc<dyn Clock>,
        lease: Arc<StateLease>,
    ) -> Self {
        let (number, measured_at, measurement_cost) =
            (shards.ledger().next_coordinator(), Duration::ZERO, Duration::ZERO);
        let members = shards.ledger().memory.lease(StateKind::Members);
        Self { shards, image, clock, lease, members, number, measured_at, measurement_cost, is_stale: true }
    }

    /// Decides whether the coordinator may handle an event.
    pub(crate) fn admit(&mut self, coordinator: &Coordinator, event: &Event) -> Result<(), LimitError> {
        // Heartbeats of a stable group change nothing.
        self.is_stale |= !matches!(event, Event::Heartbeat(..));
        let Some(growth) = coordinator.growth(event, &self.image.load().groups) else { return Ok(()) };
        match self.try_admit(&growth) {
            Err(_)
                if self.clock.monotonic()
                    >= self.measured_at + self.measurement_cost * REFUSAL_COST_DIVISOR =>
            {
                self.measure(coordinator);
                self.is_stale = true;
                self.try_admit(&growth)
            }
            result => result,
        }
    }

    fn try_admit(&self, &Growth { group, is_new, is_routine, bytes }: &Growth<'_>) -> Result<(), LimitError> {
        let ledger = self.shards.ledger();
        let require = if is_routine { StateMemory::require_growth } else { StateMemory::require };
        require(&ledger.memory, StateKind::Groups, bytes.stored)?;
        require(&ledger.memory, StateKind::Members, bytes.members)?;
        let teams = is_new.then(|| ledger.capped_teams(&self.shards.image.load())).flatten();
        let owns = |team: &&Team| team.caps.groups.is_some() && team.owns_group(group.as_str());
        let mut owners = teams.as_deref().unwrap_or_default().iter().filter(owns).peekable();
        if owners.peek().is_some() {
            let mut pending = ledger.pending_groups.lock();
            for team in owners {
                let images = Vec::from_iter(self.shards.groups().values().map(|shard| shard.image()));
                let is_unstored =
                    |id: &str| id != group.as_str() && !images.iter().any(|image| image.groups.contains(id));
                let unstored = pending
                    .keys()
                    .filter(|id| team.owns_group(id.as_str()) && is_unstored(id.as_str()))
                    .count();
                let elsewhere = ledger.meter(team).groups_elsewhere.load(Relaxed);
                let used = || unstored as u64 + stored_groups(&self.shards, &team.group_prefixes) + elsewhere;
                require_under_cap(&team.name, "groups", team.caps.groups, 1, used)?;
            }
            pending.insert(group.clone(), self.number);
        }
        self.lease.add(bytes.stored);
        self.members.add(bytes.members);
        Ok(())
    }

    /// Schedules a measurement for after the new transactional id is stored.
    pub(crate) fn expect_transactional_id(&mut self) {
        if !std::mem::replace(&mut self.is_stale, true) {
            self.measured_at = self.clock.monotonic();
        }
    }

    /// Returns the time until the next measurement, if one is needed.
    pub(crate) fn next_measurement(&self) -> Option<Duration> {
        let interval = MEASUREMENT_INTERVAL_MIN.max(self.measurement_cost * ROUTINE_COST_DIVISOR);
        self.is_stale.then(|| (self.measured_at + interval).saturating_sub(self.clock.monotonic()))
    }

    /// Replaces the sum of the estimates with the memory that the groups and transactional ids have now.
    pub(crate) fn measure(&mut self, coordinator: &Coordinator) {
        let (started, image) = (self.clock.monotonic(), self.image.load());
        let transactions: usize =
            image.transactions.iter().map(|(id, _)| transactional_id_bytes(id.as_str())).sum();
        let bytes = coordinator.memory_bytes(&image.groups);
        self.lease.set(bytes.stored + transactions);
        self.members.set(bytes.members);
        self.shards.ledger().pending_groups.lock().retain(|id, number| {
            *number != self.number || coordinator.has_group(id) && !image.groups.contains(id.as_str())
        });
        // Transactional ids expire in another task.
        (self.measured_at, self.is_stale) = (self.clock.monotonic(), transactions > 0);
        self.measurement_cost = self.measured_at - started;
    }
}

impl Drop for GroupAdmission {
    fn drop(&mut self) {
        self.lease.set(0);
        self.shards.ledger().pending_groups.lock().retain(|_, number| *number != self.number);
    }
}
