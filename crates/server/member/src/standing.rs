//! Decides whether this broker serves or withdraws, from the reports of all brokers (`docs/adr/0085`). It is pure.
//!
//! ```text
//! Serving --- a symptom that the others lack ---> Withdrawn --- no symptom for the backoff ---> Returning
//!    ^                                                                                              |
//!    +----------------------------------- the controller confirms it ------------------------------+
//! ```
//!
//! Each broker decides only about itself, and publishes the result in its report. The controller, its election and Raft all follow those
//! reports (`authority`).
//!
//! Invariants, once the reports have spread: all links between serving brokers work, and at least one broker serves.

mod authority;
mod clique;
mod diagnosis;
mod gossip;
pub(crate) mod report;
#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use klamm_env::Backoff;
use klamm_model::BrokerId;

use self::{
    gossip::{Gossip, Received},
    report::{Report, Symptom},
};

const BACKOFF_MAX: Duration = Duration::from_secs(600);
/// How long a withdrawn broker must be free of symptoms. The count of withdrawals starts again after `BACKOFF_MAX` of service.
const RETURN_BACKOFF: Backoff = Backoff::exponential(Duration::from_secs(2), BACKOFF_MAX);
/// The same after slow commits. Their cause may show only under load, so a return is an experiment on the clients.
const UNVERIFIED_RETURN_BACKOFF: Backoff = Backoff::exponential(Duration::from_secs(30), BACKOFF_MAX);
/// How long a shared failure still explains symptoms after its end. A call from that time may wait for its deadline of 10 s.
const SHARED_FAILURE_AFTERMATH: Duration = Duration::from_secs(12);
const STORAGE_SYMPTOMS: [Symptom; 7] = [
    Symptom::Disk,
    Symptom::Store,
    Symptom::Replication,
    Symptom::Commit,
    Symptom::Metadata,
    Symptom::Load,
    Symptom::Read,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving { since: Duration },
    Withdrawn { cause: Symptom, until: Duration },
    Returning,
}

/// The facts from the metadata that a step needs.
pub(crate) struct Roles {
    /// The brokers whose disks vote on the metadata. Empty on a shared store.
    pub(crate) voters: BTreeSet<BrokerId>,
}

impl Roles {
    fn has_quorum(&self, brokers: &BTreeSet<BrokerId>) -> bool {
        self.voters.is_empty() || 2 * self.voters.intersection(brokers).count() > self.voters.len()
    }
}

/// This broker's standing in the cluster, and its knowledge of the others'.
pub(crate) struct Standing {
    own: BrokerId,
    /// The fencing timeout.
    timeout: Duration,
    pub(crate) gossip: Gossip,
    phase: Phase,
    withdrawals: u32,
    sequence: u64,
    /// The last time at which this broker reported a withdrawal.
    withdrawn_at: Option<Duration>,
    /// The serving brokers at the last step, and the time of their last change.
    last_serving: (BTreeSet<BrokerId>, Duration),
    /// The last time at which each symptom was too common to be one broker's fault.
    shared_at: BTreeMap<Symptom, Duration>,
    /// The last time at which each kind of slowness went on after its broker had withdrawn. It is forgotten when the slowness ends.
    slowness_moved_at: BTreeMap<Symptom, Duration>,
}

impl Standing {
    pub(crate) fn new(own: BrokerId, timeout: Duration) -> Self {
        Self {
            own,
            timeout,
            gossip: Gossip::new(own, timeout),
            phase: Phase::Returning,
            withdrawals: 0,
            sequence: 0,
            withdrawn_at: None,
            last_serving: Default::default(),
            shared_at: BTreeMap::new(),
            slowness_moved_at: BTreeMap::new(),
        }
    }

    /// Records that this broker is a live member.
    pub(crate) fn on_confirmed(&mut self, now: Duration) {
        if self.phase == Phase::Returning {
            self.phase = Phase::Serving { since: now };
        }
    }

    /// Records that the controller has fenced this broker.
    pub(crate) fn on_fenced(&mut self, now: Duration) {
        if matches!(self.phase, Phase::Serving { .. }) {
            self.withdraw(Symptom::Fenced, now);
        }
    }

    /// Takes this broker's observations, decides its standing, and makes both its next report.
    pub(crate) fn step(&mut self, mut observed: Report, roles: &Roles, now: Duration) {
        self.gossip.forget_silent(now);
        observed.withdrawn_for = self.cause().map(i32::from);
        self.publish(observed.clone(), now);
        let serving = self.serving(now);
        if serving != self.last_serving.0 {
            self.last_serving = (serving, now);
        }
        self.record_shared_failures(roles, now);
        let is_alone = self.gossip.present(now).count() == 1;
        match self.cause() {
            // It serves if the others are dead. If it is cut off instead, its backoff starts when they are back.
            Some(cause) if is_alone => self.withdraw(cause, now),
            _ => self.decide(roles, now),
        }
        observed.withdrawn_for = self.cause().filter(|_| !is_alone).map(i32::from);
        if !observed.is_serving() {
            self.withdrawn_at = Some(now);
        }
        self.publish(observed, now);
    }

    fn record_shared_failures(&mut self, roles: &Roles, now: Duration) {
        for symptom in Symptom::SLOWNESS {
            if self.has_slowness_moved(symptom, now) {
                self.slowness_moved_at.insert(symptom, now);
            } else if now >= self.excused_until(symptom) {
                self.slowness_moved_at.remove(&symptom);
            }
        }
        for symptom in self.root_symptoms(now) {
            if self.is_shared(symptom, roles, now) {
                self.shared_at.insert(symptom, now);
            }
        }
    }

    fn publish(&mut self, report: Report, now: Duration) {
        self.sequence += 1;
        self.gossip.record(Report { broker: self.own, sequence: self.sequence, ..report }, now);
    }

    fn decide(&mut self, roles: &Roles, now: Duration) {
        let own = self.gossip.last(self.own).expect("the step has published it");
        let fit = self.brokers_with(now, |report| report.is_serving() || report.storage_failure().is_none());
        let clique = self.best_clique(&fit, roles, now);
        let others = clique.intersection(&self.last_serving.0).filter(|id| **id != self.own).count();
        let is_dispensable = others > 0 && 2 * others >= fit.len();
        let symptom = match self.phase {
            _ if fit.is_empty() => None,
            Phase::Withdrawn { .. } if !clique.contains(&self.own) => {
                own.report.storage_failure().or(Some(Symptom::Link))
            }
            Phase::Withdrawn { .. } => {
                [Symptom::Bandwidth, Symptom::Metadata].into_iter().find(|symptom| own.report.has(*symptom))
            }
            _ if clique.iter().any(|other| self.is_link_down(own, *other)) => Some(Symptom::Link),
            _ => self.root_symptoms(now).into_iter().find(|symptom| self.is_at_fault(own, *symptom, now)),
        };
        match (symptom, self.phase) {
            (Some(failure @ (Symptom::Disk | Symptom::Store | Symptom::Link)), _) => {
                self.withdraw(failure, now)
            }
            // A slow or flapping broker is better than too few.
            _ if !is_dispensable => self.end_withdrawal(),
            (Some(symptom), _) => self.withdraw(symptom, now),
            (None, Phase::Withdrawn { until, .. }) if now >= until => self.end_withdrawal(),
            (None, _) => {}
        }
    }

    fn withdraw(&mut self, cause: Symptom, now: Duration) {
        let mut until = now;
        match self.phase {
            Phase::Serving { since } if now > since + BACKOFF_MAX => self.withdrawals = 1,
            Phase::Serving { .. } => self.withdrawals += 1,
            Phase::Withdrawn { until: earlier, .. } => until = earlier,
            Phase::Returning => self.withdrawals = self.withdrawals.max(1),
        }
        let backoff =
            if Symptom::SLOWNESS.contains(&cause) { UNVERIFIED_RETURN_BACKOFF } else { RETURN_BACKOFF };
        self.phase = Phase::Withdrawn { cause, until: until.max(now + backoff.delay(self.withdrawals)) };
    }

    fn end_withdrawal(&mut self) {
        if self.cause().is_some() {
            self.phase = Phase::Returning;
        }
    }

    fn cause(&self) -> Option<Symptom> {
        if let Phase::Withdrawn { cause, .. } = self.phase { Some(cause) } else { None }
    }

    fn brokers_with(&self, now: Duration, condition: impl Fn(&Report) -> bool) -> BTreeSet<BrokerId> {
        self.gossip
            .present(now)
            .filter(|last| condition(&last.report))
            .map(|last| last.report.broker)
            .collect()
    }

    /// Returns the brokers that report, and have not withdrawn.
    pub(crate) fn serving(&self, now: Duration) -> BTreeSet<BrokerId> {
        self.brokers_with(now, Report::is_serving)
    }

    /// Chooses the brokers that should serve. It also avoids links that are about to time out, so that one fault leads to one decision.
    fn best_clique(&self, fit: &BTreeSet<BrokerId>, roles: &Roles, now: Duration) -> BTreeSet<BrokerId> {
        let mut broken = BTreeSet::new();
        for Received { report, .. } in self.gossip.present(now) {
            let silent =
                report.silences_ms.keys().filter(|peer| report.silence_of(**peer) >= self.timeout / 2);
            broken.extend(silent.filter(|peer| **peer != report.broker).map(|peer| [report.broker, *peer]));
        }
        let controllers = self.brokers_with(now, |report| report.is_controller);
        let merit = |clique: &BTreeSet<BrokerId>| {
            (
                roles.has_quorum(clique),
                2 * clique.len() > fit.len(),
                clique.intersection(&self.last_serving.0).count(),
                clique.len(),
                !clique.is_disjoint(&controllers),
                Reverse(clique.clone()),
            )
        };
        clique::cliques(fit.clone(), &broken).into_iter().max_by_key(merit).unwrap_or_default()
    }

    fn is_link_down(&self, own: &Received, other: BrokerId) -> bool {
        let downtime = |other: &Received| own.downtime_to(other).max(other.downtime_to(own));
        self.gossip.last(other).is_some_and(|other| downtime(other) >= self.timeout)
    }

    /// Returns the serving brokers' symptoms of storage that none of the others explains.
    fn root_symptoms(&self, now: Duration) -> Vec<Symptom> {
        let serving = || self.gossip.present(now).filter(|last| last.report.is_serving());
        let all =
            STORAGE_SYMPTOMS.into_iter().filter(|symptom| serving().any(|last| last.report.has(*symptom)));
        all.clone().filter(|symptom| !all.clone().any(|other| other.can_cause(*symptom))).collect()
    }

    /// Returns whether so many brokers have a symptom that moving shards would not help.
    fn is_shared(&self, symptom: Symptom, roles: &Roles, now: Duration) -> bool {
        let (present, affected) =
            (self.brokers_with(now, |_| true), self.brokers_with(now, |one| one.has(symptom)));
        match symptom {
            // One broker that reaches the stores can serve all shards.
            Symptom::Store => affected == present,
            _ if self.slowness_moved_at.get(&symptom).is_some_and(|at| now < *at + BACKOFF_MAX) => true,
            _ => 2 * affected.len() > present.len() || !roles.has_quorum(&present),
        }
    }

    /// Returns whether slow commits have followed their shards to another broker. Then the store or the load is their cause.
    fn has_slowness_moved(&self, symptom: Symptom, now: Duration) -> bool {
        let is_slow = |last: &Received| {
            last.onset(symptom)
                .is_some_and(|onset| last.made_at >= onset.max(self.last_serving.1) + self.timeout)
        };
        self.gossip.present(now).any(|last| last.report.withdrawal() == Some(symptom))
            && self.gossip.present(now).any(|last| last.report.is_serving() && is_slow(last))
    }

    /// Returns the time until which a shared failure explains a symptom.
    fn excused_until(&self, symptom: Symptom) -> Duration {
        self.shared_at
            .iter()
            .filter(|(shared, _)| **shared == symptom || shared.can_cause(symptom))
            .map(|(_, at)| *at + SHARED_FAILURE_AFTERMATH)
            .max()
            .unwrap_or_default()
    }

    /// Returns whether this broker has had a symptom for too long, while the stores worked for another one.
    fn is_at_fault(&self, own: &Received, symptom: Symptom, now: Duration) -> bool {
        let Some(onset) = own.onset(symptom) else { return false };
        let onset = onset.max(self.excused_until(symptom));
        let deadline = match symptom {
            Symptom::Disk | Symptom::Store => onset + self.timeout,
            // These may be the effect of another broker's fault, which is then found first.
            Symptom::Replication | Symptom::Commit | Symptom::Metadata => {
                onset.max(self.last_serving.1) + self.timeout * 3 / 2
            }
            // The data may be damaged. A shard that does not load moves alone, and failed reads only start the checks of the stores.
            _ => return false,
        };
        let is_witness = |other: &Received| {
            let is_local = matches!(symptom, Symptom::Disk | Symptom::Replication);
            let worked_at = if is_local { Some(other.made_at) } else { other.stores_passed_at() };
            let has_passed = worked_at.is_some_and(|at| at >= onset + self.timeout / 3);
            other.report.broker != self.own && has_passed && !other.report.has(symptom)
        };
        now >= deadline && self.gossip.present(now).any(is_witness)
    }

    /// Returns whether this broker should check its remote stores, as a suspect or as a witness.
    pub(crate) fn wants_store_check(&self, now: Duration) -> bool {
        !self.root_symptoms(now).is_empty()
            || self
                .gossip
                .last(self.own)
                .is_some_and(|own| STORAGE_SYMPTOMS.iter().any(|symptom| own.report.has(*symptom)))
    }
}
