//! The planner: from the spec and what is observed, the one thing to do next. Pure, and without memory, so an
//! operator that starts in the middle of a change decides as the last one would have.
//!
//! Invariants:
//! - A ready broker is stopped only while all others are ready, and all replicas are in sync.
//! - A broker that fails with the current spec keeps that spec from the others.
//! - A cluster on its own disks begins once, and not while any claim or the status says that it has.
//! - A claim is deleted only after the cluster has let its disk go.

use super::claims::Membership;
use super::names::ClusterNames;
use super::observed::{Broker, Observed, PodState, Set};
use super::spec::{BrokerId, ClusterSpec};

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Creates a claim for a cluster that has not begun.
    CreateClaim(BrokerId),
    /// Creates a claim for a running cluster, which first forgets any earlier disk of that broker.
    AddDisk(BrokerId),
    /// The same for a broker whose claim is lost.
    ReplaceDisk(BrokerId),
    Mark(BrokerId, Membership),
    DeleteClaim(BrokerId),
    CreateSet(BrokerId),
    /// Gives a StatefulSet the current template. Its pod stays.
    UpdateSet(BrokerId),
    DeleteSet(BrokerId),
    /// Restarts a ready pod, if the disruption budget allows it.
    Evict(BrokerId),
    /// Restarts a pod that is not ready.
    DeletePod(BrokerId),
    Bootstrap,
    /// Has a broker's replicas copied to others, and then marks its claim as removed.
    Drain(BrokerId),
    /// Takes a broker out of the cluster without its disk.
    Forget(BrokerId),
    /// Unregisters the brokers of a shared store that are gone, and raises the format level to `level` if it is lower.
    Upgrade {
        level: i32,
        unregister: Vec<BrokerId>,
    },
}

/// The texts are a condition's reason and its message.
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    Take(Step),
    Wait(&'static str, String),
    /// A person has to act.
    Stall(&'static str, String),
    Done,
}

use Decision::{Done, Stall, Take, Wait};

pub fn plan(names: &ClusterNames, spec: &ClusterSpec, observed: &Observed) -> Decision {
    let planner = Planner { names, spec, observed };
    let phases = [
        Planner::tidy,
        Planner::start,
        Planner::restart_broken,
        Planner::bootstrap,
        Planner::provide_disks,
        Planner::scale_in,
        Planner::forget_late_joiner,
        Planner::await_health,
        Planner::roll,
        Planner::upgrade,
        Planner::await_volumes,
    ];
    phases.iter().find_map(|phase| phase(&planner)).unwrap_or(Done)
}

struct Planner<'a> {
    names: &'a ClusterNames,
    spec: &'a ClusterSpec,
    observed: &'a Observed,
}

impl Planner<'_> {
    fn ids(&self, test: impl Fn(BrokerId, &Broker) -> bool) -> Vec<BrokerId> {
        self.observed.brokers.iter().filter(|(id, broker)| test(**id, broker)).map(|(id, _)| *id).collect()
    }

    fn first(&self, test: impl Fn(BrokerId, &Broker) -> bool) -> Option<BrokerId> {
        self.ids(test).first().copied()
    }

    fn broker(&self, id: BrokerId) -> &Broker {
        &self.observed.brokers[&id]
    }

    fn is_wanted(&self, id: BrokerId) -> bool {
        id <= self.spec.replicas
    }

    fn has_disks(&self) -> bool {
        self.spec.storage.is_some()
    }

    fn has_begun(&self) -> bool {
        let is_evidence = |broker: &Broker| broker.is_ready() || is_member(broker);
        !self.has_disks() || self.observed.has_begun || self.observed.brokers.values().any(is_evidence)
    }

    /// The state in which the cluster has a broker registered.
    fn registration(&self, id: BrokerId) -> Option<&str> {
        let brokers = &self.observed.overview.as_ref().ok()?.brokers;
        brokers.iter().find(|one| one.id == id).map(|one| one.state.as_str())
    }

    /// Finishes removals, and records which claims are members.
    fn tidy(&self) -> Option<Decision> {
        let deletes_claims = self.spec.storage.as_ref().is_some_and(|storage| storage.delete_claims);
        let step = self.observed.brokers.iter().find_map(|(&id, broker)| {
            let claim = broker.claim.as_ref()?;
            match claim.membership {
                Membership::Removed if broker.set.is_some() => Some(Step::DeleteSet(id)),
                Membership::Removed if !claim.is_terminating && (self.is_wanted(id) || deletes_claims) => {
                    Some(Step::DeleteClaim(id))
                }
                Membership::Unknown if broker.set.is_some() && self.has_begun() => {
                    Some(Step::Mark(id, Membership::Member))
                }
                _ => None,
            }
        });
        step.map(Take)
    }

    /// Runs every broker that has what it needs. A member runs even if the spec has fewer, since only it can drain.
    fn start(&self) -> Option<Decision> {
        if !self.has_begun()
            && let Some(id) = self.first(|id, broker| self.is_wanted(id) && broker.claim.is_none())
        {
            return Some(Take(Step::CreateClaim(id)));
        }
        let should_run = |id, broker: &Broker| match broker.membership() {
            None => !self.has_disks() && self.is_wanted(id),
            Some(Membership::Unknown) => self.is_wanted(id),
            Some(membership) => membership != Membership::Removed,
        };
        self.first(|id, broker| {
            broker.set.is_none() && broker.pending_service.is_none() && should_run(id, broker)
        })
        .map(|id| Take(Step::CreateSet(id)))
    }

    /// Gives the current spec to brokers that are not ready. They serve nothing, and it may be their cure.
    fn restart_broken(&self) -> Option<Decision> {
        let running = self.ids(|_, broker| broker.set.is_some());
        let is_stopping = |broker: &Broker| broker.state() == Some(&PodState::Terminating);
        let broken = self.ids(|_, broker| {
            let has_begun_restart = is_stopping(broker) && broker.set != Some(Set::Outdated);
            broker.set.is_some() && !broker.is_ready() && !broker.is_current() && !has_begun_restart
        });
        if let Some(id) = broken.iter().find(|id| self.broker(**id).set != Some(Set::Outdated)) {
            return Some(self.restart(*id));
        }
        let id = *broken.last()?;
        // A broker without a claim or an address says nothing about the spec.
        let canaries = self.ids(|id, broker| {
            let can_run = broker.pending_service.is_none() && (broker.claim.is_some() || !self.has_disks());
            running.contains(&id) && !broken.contains(&id) && !broker.is_ready() && can_run
        });
        // Without a majority of the disks no broker gets ready, so one that is alive must do as evidence that the spec works.
        // That is weak, so brokers that may get their majority back with the old spec are waited for.
        let lacks_majority =
            self.has_disks() && self.ids(|_, broker| broker.is_ready()).len() * 2 <= running.len();
        let may_recover = self.has_begun() && broken.iter().any(|id| !self.broker(*id).is_stuck());
        let works = self.observed.brokers.values().any(|broker| broker.is_current() && broker.is_alive());
        (canaries.is_empty() || (lacks_majority && works && !may_recover)).then(|| self.restart(id))
    }

    fn restart(&self, id: BrokerId) -> Decision {
        let broker = self.broker(id);
        match broker.set {
            Some(Set::Current) if broker.is_ready() => Take(Step::Evict(id)),
            Some(Set::Current) => Take(Step::DeletePod(id)),
            Some(Set::Outdated) => Take(Step::UpdateSet(id)),
            _ => Wait("Rolling", format!("Kubernetes has not seen the new template of broker {id} yet")),
        }
    }

    fn bootstrap(&self) -> Option<Decision> {
        if self.has_begun() {
            return None;
        }
        if let Some(id) = self.first(|id, broker| !self.is_wanted(id) && broker.set.is_some()) {
            return Some(Take(Step::DeleteSet(id)));
        }
        let awaited =
            self.ids(|id, broker| if self.is_wanted(id) { !broker.is_alive() } else { broker.pod.is_some() });
        Some(self.await_brokers(&awaited).unwrap_or(Take(Step::Bootstrap)))
    }

    /// Replaces a lost disk, and adds those of new brokers.
    fn provide_disks(&self) -> Option<Decision> {
        if !self.has_disks() {
            return None;
        }
        let lost = self.ids(|id, broker| {
            let is_known = match self.observed.overview {
                Ok(_) => self.registration(id).is_some_and(|state| state == "gone" || broker.set.is_some()),
                Err(_) => broker.set.is_some(),
            };
            broker.claim.is_none() && is_known
        });
        let kept = self.ids(|_, broker| is_member(broker));
        // With the StatefulSets gone too, only the status says that there were disks.
        let are_all_lost = self.observed.brokers.values().all(|broker| broker.claim.is_none());
        let lost = if are_all_lost { self.ids(|id, _| self.is_wanted(id)) } else { lost };
        if lost.len() > 1 || (lost.len() == 1 && kept.len() < 2) {
            let claims: Vec<_> = lost.iter().map(|id| self.names.claim(*id)).collect();
            return Some(Stall(
                "DisksLost",
                format!(
                    "these claims are gone, and with them perhaps most replicas of some data: {}. Restore them, or see \"Lost disks\" in docs/operate/kubernetes.md",
                    claims.join(", ")
                ),
            ));
        }
        if let Some(&id) = lost.first() {
            // A broker that is to go anyway need not be waited for.
            let unready =
                self.ids(|id, broker| self.is_wanted(id) && is_member(broker) && !broker.is_ready());
            let step = if self.is_wanted(id) { Step::ReplaceDisk(id) } else { Step::Forget(id) };
            return self.await_brokers(&unready).or_else(|| self.await_overview()).or(Some(Take(step)));
        }
        let id = self.first(|id, broker| self.is_wanted(id) && broker.claim.is_none())?;
        self.observed.overview.is_ok().then_some(Take(Step::AddDisk(id)))
    }

    fn scale_in(&self) -> Option<Decision> {
        if let Some(id) = self.first(|_, broker| broker.membership() == Some(Membership::Leaving)) {
            return Some(Take(Step::Drain(id)));
        }
        let is_departing =
            |id, broker: &Broker| !self.is_wanted(id) && broker.set.is_none() && broker.pod.is_some();
        if let Some(id) = self.first(is_departing) {
            return Some(Wait("ScalingIn", format!("broker {id} is shutting down")));
        }
        let extra = self.ids(|id, broker| !self.is_wanted(id) && broker.set.is_some());
        let id = *extra.iter().rfind(|id| !self.broker(**id).is_ready()).or(extra.last())?;
        let broker = self.broker(id);
        // The replicas of a broker that is down are not in sync, and taking it out is the cure.
        let obstacle = match broker.is_ready() {
            true => self.await_health(),
            false => self.await_brokers(&self.ids(|id, broker| self.is_wanted(id) && !broker.is_ready())),
        };
        obstacle.or_else(|| self.await_overview()).or(Some(Take(match broker.claim {
            Some(_) => Step::Mark(id, Membership::Leaving),
            None if self.has_disks() => Step::Forget(id),
            // Over a shared store, a broker drains when it gets SIGTERM.
            None => Step::DeleteSet(id),
        })))
    }

    /// A broker that was still starting when it was removed may have joined afterwards. Its replicas would never be in sync.
    fn forget_late_joiner(&self) -> Option<Decision> {
        let is_behind = self.observed.overview.as_ref().ok()?.under_replicated_partitions > 0;
        let id = self.first(|id, broker| {
            let is_removed = broker.membership() == Some(Membership::Removed) && broker.pod.is_none();
            is_removed && !self.is_wanted(id) && self.registration(id) == Some("gone")
        })?;
        is_behind.then_some(Take(Step::Forget(id)))
    }

    /// What forbids stopping a ready broker.
    fn await_health(&self) -> Option<Decision> {
        let expected = self.ids(|id, broker| self.is_wanted(id) || broker.set.is_some());
        let is_doomed = |broker: &Broker| {
            is_member(broker) && broker.claim.as_ref().is_some_and(|claim| claim.is_terminating)
        };
        if let Some(id) = self.first(|_, broker| is_doomed(broker) && broker.is_ready()) {
            let (claim, pod) = (self.names.claim(id), self.names.pod(id));
            let message = format!(
                "the claim {claim} is being deleted, so a restart would lose its disk. To replace the disk, delete the pod {pod}"
            );
            return Some(Stall("ClaimTerminating", message));
        }
        let awaited = self.ids(|id, broker| {
            expected.contains(&id)
                && (broker.state() != Some(&PodState::Ready) || broker.pending_service.is_some())
        });
        if let Some(decision) = self.await_brokers(&awaited).or_else(|| self.await_overview()) {
            return Some(decision);
        }
        // A pod's readiness may be 15 s old. `unknown` is a broker of an older release.
        if let Some(id) =
            expected.iter().find(|id| !matches!(self.registration(**id), Some("ready" | "unknown")))
        {
            let state = self.registration(*id).unwrap_or("not registered");
            return Some(Wait("BrokerNotReady", format!("the cluster reports broker {id} as {state}")));
        }
        let overview = self.observed.overview.as_ref().ok()?;
        let (offline, behind) = (overview.offline_partitions, overview.under_replicated_partitions);
        let message =
            format!("{offline} partitions have no leader, and {behind} have a replica that is not in sync");
        (offline + behind > 0).then_some(Wait("ReplicasNotInSync", message))
    }

    fn await_overview(&self) -> Option<Decision> {
        let why = self.observed.overview.as_ref().err()?;
        Some(Wait("ClusterUnreachable", format!("the operator can't ask the brokers: {why}")))
    }

    /// Says why the first of these brokers is waited for. One that fails comes before the others.
    fn await_brokers(&self, ids: &[BrokerId]) -> Option<Decision> {
        let describe = |id: &BrokerId| {
            let (broker, pod) = (self.broker(*id), self.names.pod(*id));
            if let Some(service) = &broker.pending_service {
                let message = format!(
                    "the Service {service} has no address yet; see: kubectl describe service {service}"
                );
                return Wait("AddressPending", message);
            }
            let what = match broker.state() {
                Some(PodState::Failing(problem)) if broker.claim.is_some() || !self.has_disks() => {
                    let message = format!(
                        "broker {id} does not start: {problem}. No ready broker is restarted meanwhile. Correct or revert the spec, or see: kubectl describe pod {pod}"
                    );
                    return Stall("BrokerFailing", message);
                }
                Some(PodState::Alive) => {
                    format!("runs, and is not ready; if that lasts, see: kubectl logs {pod}")
                }
                Some(PodState::Warming) => "has been ready for less than spec.minReadySeconds".to_owned(),
                Some(PodState::Unscheduled(why)) => why.clone(),
                Some(PodState::Terminating) if broker.is_stuck() => format!(
                    "is shutting down. If its node is dead, delete the Node, or run: kubectl delete pod {pod} --force"
                ),
                Some(PodState::Terminating) => "is shutting down".to_owned(),
                None if broker.set.is_some() => {
                    format!(
                        "has no pod; if that lasts, see: kubectl describe statefulset {}",
                        self.names.stateful_set(*id)
                    )
                }
                _ => "is starting".to_owned(),
            };
            Wait("BrokerNotReady", format!("broker {id} {what}"))
        };
        // A broker that is not there yet waits for those that are.
        let rank = |id: &&BrokerId| (!matches!(describe(id), Stall(..)), self.broker(**id).set.is_none());
        ids.iter().min_by_key(rank).map(describe)
    }

    /// Restarts the highest broker first and the controller last, so that the controller changes once.
    fn roll(&self) -> Option<Decision> {
        let controller = self.observed.overview.as_ref().ok()?.controller;
        let outdated = self.ids(|id, broker| self.is_wanted(id) && !broker.is_current());
        let rank = |id: &BrokerId| (self.broker(*id).set != Some(Set::Outdated), *id != controller, *id);
        outdated.into_iter().max_by_key(rank).map(|id| self.restart(id))
    }

    fn upgrade(&self) -> Option<Decision> {
        let levels = match &self.observed.levels {
            Ok(levels) => levels,
            Err(why) => {
                return Some(Wait(
                    "ClusterUnreachable",
                    format!("the operator can't read the format level: {why}"),
                ));
            }
        };
        let unregister = self
            .ids(|id, _| !self.has_disks() && !self.is_wanted(id) && self.registration(id) == Some("gone"));
        let target = levels.target_level;
        match self.spec.format_level.filter(|wanted| *wanted > levels.level) {
            Some(level) if level <= target => Some(Take(Step::Upgrade { level, unregister })),
            Some(wanted) => Some(Stall(
                "FormatLevelUnsupported",
                format!(
                    "spec.formatLevel is {wanted}, the cluster is at {}, and the newest level is {target}. Change spec.formatLevel, or the image",
                    levels.level
                ),
            )),
            None if unregister.is_empty() => None,
            None => Some(Take(Step::Upgrade { level: levels.level, unregister })),
        }
    }

    fn await_volumes(&self) -> Option<Decision> {
        let id = self.first(|id, broker| {
            self.is_wanted(id) && broker.claim.as_ref().is_some_and(|claim| claim.is_undersized)
        })?;
        let claim = self.names.claim(id);
        Some(Wait(
            "VolumeGrowing",
            format!("the claim {claim} is growing; if that lasts, see: kubectl describe pvc {claim}"),
        ))
    }
}

fn is_member(broker: &Broker) -> bool {
    matches!(broker.membership(), Some(Membership::Member | Membership::Leaving))
}

#[cfg(test)]
mod tests;
