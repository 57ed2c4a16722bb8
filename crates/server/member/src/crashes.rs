//! The recent evidence that other brokers have crashed, which lets a failover skip its timeouts (`docs/adr/0070`). It does no I/O.

use std::{collections::BTreeMap, time::Duration};

use klamm_cluster::{BrokerStatus, Cluster};
use klamm_model::BrokerId;

/// How long evidence of a crash is used. By then, the timeouts for a closed port have expired.
const EVIDENCE_TTL: Duration = Duration::from_millis(1500);
/// How long a broker does without its lease after a peer has stopped watching it. By then, missing heartbeats have ended the lease of a
/// broker that was replaced.
const LEASE_SUSPENSION: Duration = Duration::from_secs(2);

/// The latest observations of each other broker, with their monotonic times.
#[derive(Default)]
pub(crate) struct Crashes {
    /// The incarnations whose crash this broker has detected.
    pub(crate) detected: BTreeMap<BrokerId, ([u8; 16], Duration)>,
    /// The brokers that have lost the controller, and have asked this broker to succeed it.
    pub(crate) witnesses: BTreeMap<BrokerId, Duration>,
    /// The brokers whose crash detector has lost its connection to this broker.
    pub(crate) lost_watchers: BTreeMap<BrokerId, Duration>,
}

impl Crashes {
    /// Returns when the registered incarnation of a broker crashed, if that was recently.
    pub(crate) fn crashed_at(&self, image: &Cluster, id: BrokerId, now: Duration) -> Option<Duration> {
        let (incarnation, at) = *self.detected.get(&id)?;
        (image.broker(id)?.registration.incarnation == incarnation && now < at + EVIDENCE_TTL).then_some(at)
    }

    /// Returns the live brokers whose end this broker has not seen.
    pub(crate) fn survivors(&self, image: &Cluster) -> Vec<BrokerId> {
        let live = image.brokers().filter(|broker| broker.is_live()).map(|broker| &broker.registration);
        live.filter(|one| self.detected.get(&one.id).is_none_or(|(ended, _)| *ended != one.incarnation))
            .map(|one| one.id)
            .collect()
    }

    /// Returns the time of the latest crash, if that was recently.
    pub(crate) fn latest(&self, now: Duration) -> Option<Duration> {
        self.detected.values().map(|(_, at)| *at).max().filter(|at| now < *at + EVIDENCE_TTL)
    }

    /// Returns whether broker `own` should replace the controller now: it is the successor, and a majority has seen the crash.
    pub(crate) fn should_succeed(&self, image: &Cluster, own: BrokerId, now: Duration) -> bool {
        let is_witness =
            |id: &BrokerId| *id == own || self.witnesses.get(id).is_some_and(|at| now < *at + EVIDENCE_TTL);
        image.controller().is_some_and(|id| self.crashed_at(image, id, now).is_some())
            && successor(image) == Some(own)
            && 2 * staying_brokers(image).filter(is_witness).count() > staying_brokers(image).count()
    }

    /// Returns whether a live broker may believe that this one has crashed, as it would if a proxy between them had stopped.
    pub(crate) fn may_be_presumed_dead(&self, image: &Cluster, now: Duration) -> bool {
        self.lost_watchers.iter().any(|(id, at)| {
            now < *at + LEASE_SUSPENSION && image.broker(*id).is_some_and(|broker| broker.is_live())
        })
    }

    /// Returns whether some partitions are waiting for a new leader. Those with a single replica will not get one.
    pub(crate) fn awaits_leaders(&self, image: &Cluster, now: Duration) -> bool {
        let mut movable = image.shards().filter(|(id, shard)| shard.partitions > 0 && !id.is_single());
        movable.any(|(id, _)| {
            image.owner(id).is_none_or(|(owner, _)| self.crashed_at(image, owner, now).is_some())
        })
    }
}

/// Returns the broker that replaces the controller after a crash. A controller that is leaving chooses its successor itself.
pub(crate) fn successor(image: &Cluster) -> Option<BrokerId> {
    let controller = staying_brokers(image).find(|id| Some(*id) == image.controller())?;
    staying_brokers(image).filter(|id| *id != controller).min()
}

/// Returns the brokers that are neither fenced nor leaving.
fn staying_brokers(image: &Cluster) -> impl Iterator<Item = BrokerId> {
    image.brokers().filter(|broker| broker.status == BrokerStatus::Live).map(|broker| broker.registration.id)
}
