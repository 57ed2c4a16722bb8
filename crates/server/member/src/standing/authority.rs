//! The consequences of the brokers' standings: whom the controller fences, and who replaces the controller.

use std::{collections::BTreeSet, time::Duration};

use klamm_cluster::{Cluster, Registration};
use klamm_model::{BrokerId, ShardId};

use super::{
    Received, Standing,
    report::{Report, Symptom, process_id},
};
use crate::timing::SUSPECT_BROKER_AFTER;

/// Returns whether a withdrawn broker must stay registered, because partitions would go offline without it.
fn is_needed(image: &Cluster, id: BrokerId, cause: Symptom) -> bool {
    let has_metadata = match cause {
        Symptom::Disk => false,
        Symptom::Store => !image.replicas(ShardId::CLUSTER).is_empty(),
        _ => true,
    };
    has_metadata && image.completes_a_quorum(id)
}

impl Standing {
    /// Returns the symptom for which this broker has reported its withdrawal.
    pub(crate) fn withdrawal(&self) -> Option<Symptom> {
        self.gossip.last(self.own)?.report.withdrawal()
    }

    pub(crate) fn withdrawn(&self, now: Duration) -> BTreeSet<BrokerId> {
        self.brokers_with(now, |report| !report.is_serving())
    }

    /// Returns whether another broker may still act on a report of this broker's withdrawal, without waiting for its lease.
    pub(crate) fn may_seem_withdrawn(&self, now: Duration) -> bool {
        self.withdrawn_at.is_some_and(|at| now < at + 2 * self.timeout)
    }

    /// Returns whether this broker can't follow the metadata, while it has withdrawn or most of the `running` brokers are out of its reach.
    pub(crate) fn is_outdated(&self, running: &[BrokerId], now: Duration) -> bool {
        let Some(Received { report, .. }) = self.gossip.last(self.own) else { return false };
        let is_beyond_reach = |id: &&BrokerId| {
            report.silence_of(**id) >= self.timeout && self.gossip.current(**id, now).is_none()
        };
        let is_outnumbered = 2 * running.iter().filter(is_beyond_reach).count() > running.len();
        let is_stale = match report.is_controller {
            true => Symptom::SLOWNESS.into_iter().any(|symptom| report.has(symptom)),
            false => report.has(Symptom::Metadata),
        };
        (is_stale || report.has(Symptom::Disk)) && (is_outnumbered || !report.is_serving())
    }

    /// Returns whether this broker, which is fenced, should register again.
    pub(crate) fn may_register(&self, image: &Cluster) -> bool {
        self.cause().is_none_or(|cause| is_needed(image, self.own, cause))
    }

    fn last_of(&self, broker: &Registration) -> Option<&Received> {
        self.gossip.last(broker.id).filter(|last| last.report.process == process_id(broker.incarnation))
    }

    fn current_report_of(&self, broker: &Registration, now: Duration) -> Option<&Report> {
        self.last_of(broker).and(self.gossip.current(broker.id, now)).map(|last| &last.report)
    }

    /// Returns whether a broker has reported within the last second.
    pub(crate) fn is_running(&self, broker: &Registration, now: Duration) -> bool {
        self.last_of(broker).is_some_and(|last| now < last.made_at + SUSPECT_BROKER_AFTER)
    }

    /// Returns whether the controller should fence a broker whose last heartbeat was `silence` ago.
    pub(crate) fn should_fence(
        &self,
        image: &Cluster,
        broker: &Registration,
        silence: Duration,
        now: Duration,
    ) -> bool {
        match self.current_report_of(broker, now).map(Report::withdrawal) {
            Some(Some(cause)) => silence > self.timeout || !is_needed(image, broker.id, cause),
            // The fault may be the controller's, so the two get time to decide which one withdraws.
            Some(None) => silence > 2 * self.timeout,
            // The majority gets time to take over from a controller that is cut off. Fencing would empty their memory topics.
            None if self.has_lost_majority(&Vec::from_iter(image.live_brokers_from(0)), now) => {
                silence > 2 * self.timeout
            }
            // A new controller has not waited for heartbeats for long, but it knows the broker's last report.
            None => {
                let is_gone = self.last_of(broker).is_some_and(|last| now > last.made_at + self.timeout);
                silence > if is_gone { SUSPECT_BROKER_AFTER } else { self.timeout }
            }
        }
    }

    pub(super) fn has_lost_majority(&self, live: &[BrokerId], now: Duration) -> bool {
        let is_silent =
            |id: &&BrokerId| self.gossip.last(**id).is_some_and(|last| now > last.made_at + self.timeout / 2);
        2 * live.iter().filter(is_silent).count() > live.len()
    }

    /// Returns whether a controller has withdrawn and given up its role, in a report that it made after `since`.
    pub(crate) fn has_resigned(&self, controller: BrokerId, since: Duration, now: Duration) -> bool {
        self.gossip.current(controller, now).is_some_and(|last| {
            last.made_at > since && !last.report.is_serving() && !last.report.is_controller
        })
    }

    /// Returns whether a broker has stopped reporting.
    pub(crate) fn has_fallen_silent(&self, id: BrokerId, now: Duration) -> bool {
        self.gossip.last(id).is_some() && self.gossip.current(id, now).is_none()
    }

    /// Returns whether this broker is the first of a majority that has no contact with the controller at all.
    pub(crate) fn outvotes(&self, image: &Cluster, controller: BrokerId, now: Duration) -> bool {
        let cut_off = self
            .brokers_with(now, |report| report.is_serving() && report.silence_of(controller) >= self.timeout);
        let all = BTreeSet::from_iter(image.live_brokers_from(0).chain(self.gossip.remembered()));
        self.gossip.current(controller, now).is_none()
            && cut_off.first() == Some(&self.own)
            && 2 * cut_off.len() > all.len()
    }

    /// Returns the shards that a broker fails to load, unless a shared failure explains that.
    pub(crate) fn failed_shards(&self, now: Duration) -> BTreeSet<(ShardId, BrokerId)> {
        let reports = self.gossip.present(now).filter(|_| now >= self.excused_until(Symptom::Load));
        reports
            .flat_map(|Received { report, .. }| {
                report.failed_shards.iter().map(|id| (ShardId(*id), report.broker))
            })
            .collect()
    }
}
