//! The planner: chooses the single next step from the spec and the observed state. It does no I/O and keeps no state, so an operator that
//! starts in the middle of a change makes the same decision as its predecessor would have.
//!
//! Invariants:
//! - A ready broker is stopped only while all other brokers are ready, and all replicas are in sync.
//! - If a broker fails with the current spec, the spec is not rolled out to the other brokers.
//! - A cluster on its own disks is bootstrapped once, and never if a claim or the status shows an earlier bootstrap.
//! - A claim is deleted only after its disk has been removed from the cluster.

use super::claims::Membership;
use super::names::ClusterNames;
use super::observed::{ObservedBroker, ObservedCluster, PodState, StatefulSetState};
use super::spec::{BrokerId, ClusterSpec};

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Creates a PersistentVolumeClaim for a cluster that has not been bootstrapped yet.
    CreateClaim(BrokerId),
    /// Creates a claim for a new broker of a running cluster. Any earlier disk of that broker id is retired first.
    AddDisk(BrokerId),
    /// Retires the disk of a broker whose claim was lost, and creates a new claim.
    ReplaceDisk(BrokerId),
    MarkClaim(BrokerId, Membership),
    DeleteClaim(BrokerId),
    CreateStatefulSet(BrokerId),
    /// Updates a StatefulSet to the current pod template, without restarting its pod.
    UpdateStatefulSet(BrokerId),
    DeleteStatefulSet(BrokerId),
    /// Restarts a ready pod by eviction, if the PodDisruptionBudget allows it.
    Evict(BrokerId),
    /// Restarts a pod that is not ready.
    DeletePod(BrokerId),
    Bootstrap,
    /// Moves a broker's replicas to the other brokers, and then marks its claim as removed.
    Drain(BrokerId),
    /// Removes a broker whose disk is unavailable from the cluster.
    RemoveWithoutDisk(BrokerId),
    /// Unregisters the departed brokers of a cluster on a shared store, and raises the format level to `level` if it is lower.
    Upgrade {
        level: i32,
        unregister: Vec<BrokerId>,
    },
}

/// The planner's result. `Wait` and `Stall` hold the reason and the message of a status condition.
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    Take(Step),
    Wait(&'static str, String),
    /// No progress is possible without manual intervention.
    Stall(&'static str, String),
    Done,
}

use Decision::{Done, Stall, Take, Wait};

pub fn plan(names: &ClusterNames, spec: &ClusterSpec, observed: &ObservedCluster) -> Decision {
    let planner = Planner { names, spec, observed };
    let phases = [
        Planner::clean_up_broker_objects,
        Planner::start_brokers,
        Planner::restart_unready_brokers,
        Planner::bootstrap,
        Planner::add_or_replace_disk,
        Planner::scale_in,
        Planner::remove_late_joiner,
        Planner::await_health,
        Planner::rolling_restart,
        Planner::upgrade,
        Planner::await_volume_expansion,
    ];
    phases.iter().find_map(|phase| phase(&planner)).unwrap_or(Done)
}

struct Planner<'a> {
    names: &'a ClusterNames,
    spec: &'a ClusterSpec,
    observed: &'a ObservedCluster,
}

impl Planner<'_> {
    fn filter_brokers(&self, predicate: impl Fn(BrokerId, &ObservedBroker) -> bool) -> Vec<BrokerId> {
        self.observed
            .brokers
            .iter()
            .filter(|(id, broker)| predicate(**id, broker))
            .map(|(id, _)| *id)
            .collect()
    }

    fn find_broker(&self, predicate: impl Fn(BrokerId, &ObservedBroker) -> bool) -> Option<BrokerId> {
        self.filter_brokers(predicate).first().copied()
    }

    fn broker(&self, id: BrokerId) -> &ObservedBroker {
        &self.observed.brokers[&id]
    }

    fn is_in_spec(&self, id: BrokerId) -> bool {
        id <= self.spec.replicas
    }

    fn has_disks(&self) -> bool {
        self.spec.storage.is_some()
    }

    fn is_bootstrapped(&self) -> bool {
        let is_evidence = |broker: &ObservedBroker| broker.is_ready() || is_member(broker);
        !self.has_disks() || self.observed.has_cluster_id || self.observed.brokers.values().any(is_evidence)
    }

    /// Returns the state that the cluster reports for a broker. `None` if the broker is not registered or there is no overview.
    fn registered_state(&self, id: BrokerId) -> Option<&str> {
        let brokers = &self.observed.overview.as_ref().ok()?.brokers;
        brokers.iter().find(|one| one.id == id).map(|one| one.state.as_str())
    }

    /// Deletes the leftover objects of removed brokers, and marks the claims of cluster members.
    fn clean_up_broker_objects(&self) -> Option<Decision> {
        let deletes_claims = self.spec.storage.as_ref().is_some_and(|storage| storage.delete_claims);
        let step = self.observed.brokers.iter().find_map(|(&id, broker)| {
            let claim = broker.claim.as_ref()?;
            match claim.membership {
                Membership::Removed if broker.set.is_some() => Some(Step::DeleteStatefulSet(id)),
                Membership::Removed if !claim.is_terminating && (self.is_in_spec(id) || deletes_claims) => {
                    Some(Step::DeleteClaim(id))
                }
                Membership::Unknown if broker.set.is_some() && self.is_bootstrapped() => {
                    Some(Step::MarkClaim(id, Membership::Member))
                }
                _ => None,
            }
        });
        step.map(Take)
    }

    /// Creates the initial claims, and a StatefulSet for each broker that can run. A member runs even if it is beyond `spec.replicas`,
    /// because only a running broker can be drained.
    fn start_brokers(&self) -> Option<Decision> {
        if !self.is_bootstrapped()
            && let Some(id) = self.find_broker(|id, broker| self.is_in_spec(id) && broker.claim.is_none())
        {
            return Some(Take(Step::CreateClaim(id)));
        }
        let should_run = |id, broker: &ObservedBroker| match broker.membership() {
            None => !self.has_disks() && self.is_in_spec(id),
            Some(Membership::Unknown) => self.is_in_spec(id),
            Some(membership) => membership != Membership::Removed,
        };
        self.find_broker(|id, broker| {
            broker.set.is_none() && broker.pending_service.is_none() && should_run(id, broker)
        })
        .map(|id| Take(Step::CreateStatefulSet(id)))
    }

    /// Applies the current spec to brokers that are not ready. They serve no clients, and the new spec may fix them.
    fn restart_unready_brokers(&self) -> Option<Decision> {
        let running = self.filter_brokers(|_, broker| broker.set.is_some());
        let is_stopping = |broker: &ObservedBroker| broker.state() == Some(&PodState::Terminating);
        let broken = self.filter_brokers(|_, broker| {
            let is_restarting = is_stopping(broker) && broker.set != Some(StatefulSetState::Outdated);
            broker.set.is_some() && !broker.is_ready() && !broker.is_current() && !is_restarting
        });
        if let Some(id) = broken.iter().find(|id| self.broker(**id).set != Some(StatefulSetState::Outdated)) {
            return Some(self.restart(*id));
        }
        let id = *broken.last()?;
        // A broker that lacks a claim or an address is no evidence of whether the new spec works.
        let canaries = self.filter_brokers(|id, broker| {
            let can_run = broker.pending_service.is_none() && (broker.claim.is_some() || !self.has_disks());
            running.contains(&id) && !broken.contains(&id) && !broker.is_ready() && can_run
        });
        // No broker becomes ready without a majority of the disks, so a live broker has to count as evidence that the new spec works. That
        // evidence is weak, so keep waiting for brokers that may regain their majority with the old spec.
        let lacks_majority =
            self.has_disks() && self.filter_brokers(|_, broker| broker.is_ready()).len() * 2 <= running.len();
        let may_recover =
            self.is_bootstrapped() && broken.iter().any(|id| !self.broker(*id).needs_intervention());
        let new_spec_works =
            self.observed.brokers.values().any(|broker| broker.is_current() && broker.is_alive());
        (canaries.is_empty() || (lacks_majority && new_spec_works && !may_recover)).then(|| self.restart(id))
    }

    fn restart(&self, id: BrokerId) -> Decision {
        let broker = self.broker(id);
        match broker.set {
            Some(StatefulSetState::Current) if broker.is_ready() => Take(Step::Evict(id)),
            Some(StatefulSetState::Current) => Take(Step::DeletePod(id)),
            Some(StatefulSetState::Outdated) => Take(Step::UpdateStatefulSet(id)),
            _ => Wait("Rolling", format!("Kubernetes has not seen the new template of broker {id} yet")),
        }
    }

    fn bootstrap(&self) -> Option<Decision> {
        if self.is_bootstrapped() {
            return None;
        }
        if let Some(id) = self.find_broker(|id, broker| !self.is_in_spec(id) && broker.set.is_some()) {
            return Some(Take(Step::DeleteStatefulSet(id)));
        }
        let awaited =
            self.filter_brokers(
                |id, broker| if self.is_in_spec(id) { !broker.is_alive() } else { broker.pod.is_some() },
            );
        Some(self.await_brokers(&awaited).unwrap_or(Take(Step::Bootstrap)))
    }

    /// Replaces a lost disk, or adds a disk for a new broker.
    fn add_or_replace_disk(&self) -> Option<Decision> {
        if !self.has_disks() {
            return None;
        }
        let lost = self.filter_brokers(|id, broker| {
            let is_known = match self.observed.overview {
                Ok(_) => {
                    self.registered_state(id).is_some_and(|state| state == "gone" || broker.set.is_some())
                }
                Err(_) => broker.set.is_some(),
            };
            broker.claim.is_none() && is_known
        });
        let members = self.filter_brokers(|_, broker| is_member(broker));
        // If the StatefulSets were deleted too, only the status shows that the cluster ever had disks.
        let are_all_lost = self.observed.brokers.values().all(|broker| broker.claim.is_none());
        let lost = if are_all_lost { self.filter_brokers(|id, _| self.is_in_spec(id)) } else { lost };
        if lost.len() > 1 || (lost.len() == 1 && members.len() < 2) {
            let claims: Vec<_> = lost.iter().map(|id| self.names.volume_claim_name(*id)).collect();
            return Some(Stall(
                "DisksLost",
                format!(
                    "these claims are gone, and with them perhaps most replicas of some data: {}. Restore them, or see \"Lost disks\" in docs/operate/kubernetes.md",
                    claims.join(", ")
                ),
            ));
        }
        if let Some(&id) = lost.first() {
            // Do not wait for brokers that are being scaled away.
            let unready = self
                .filter_brokers(|id, broker| self.is_in_spec(id) && is_member(broker) && !broker.is_ready());
            let step = if self.is_in_spec(id) { Step::ReplaceDisk(id) } else { Step::RemoveWithoutDisk(id) };
            return self.await_brokers(&unready).or_else(|| self.await_overview()).or(Some(Take(step)));
        }
        let id = self.find_broker(|id, broker| self.is_in_spec(id) && broker.claim.is_none())?;
        self.observed.overview.is_ok().then_some(Take(Step::AddDisk(id)))
    }

    fn scale_in(&self) -> Option<Decision> {
        if let Some(id) = self.find_broker(|_, broker| broker.membership() == Some(Membership::Leaving)) {
            return Some(Take(Step::Drain(id)));
        }
        let is_departing = |id, broker: &ObservedBroker| {
            !self.is_in_spec(id) && broker.set.is_none() && broker.pod.is_some()
        };
        if let Some(id) = self.find_broker(is_departing) {
            return Some(Wait("ScalingIn", format!("broker {id} is shutting down")));
        }
        let extra = self.filter_brokers(|id, broker| !self.is_in_spec(id) && broker.set.is_some());
        let id = *extra.iter().rfind(|id| !self.broker(**id).is_ready()).or(extra.last())?;
        let broker = self.broker(id);
        // If the broker to remove is down, its replicas are out of sync until it is removed, so do not wait for full health.
        let blocker = match broker.is_ready() {
            true => self.await_health(),
            false => self
                .await_brokers(&self.filter_brokers(|id, broker| self.is_in_spec(id) && !broker.is_ready())),
        };
        blocker.or_else(|| self.await_overview()).or(Some(Take(match broker.claim {
            Some(_) => Step::MarkClaim(id, Membership::Leaving),
            None if self.has_disks() => Step::RemoveWithoutDisk(id),
            // On a shared store, a broker drains itself when it receives SIGTERM.
            None => Step::DeleteStatefulSet(id),
        })))
    }

    /// Removes a broker again if it was still starting during its removal, and joined afterwards. Its replicas would never be in sync.
    fn remove_late_joiner(&self) -> Option<Decision> {
        let is_under_replicated = self.observed.overview.as_ref().ok()?.under_replicated_partitions > 0;
        let id = self.find_broker(|id, broker| {
            let is_removed = broker.membership() == Some(Membership::Removed) && broker.pod.is_none();
            is_removed && !self.is_in_spec(id) && self.registered_state(id) == Some("gone")
        })?;
        is_under_replicated.then_some(Take(Step::RemoveWithoutDisk(id)))
    }

    /// Returns a `Wait` or `Stall` if it is not safe to stop a ready broker now, and `None` if the cluster is healthy.
    fn await_health(&self) -> Option<Decision> {
        let expected = self.filter_brokers(|id, broker| self.is_in_spec(id) || broker.set.is_some());
        let is_claim_terminating = |broker: &ObservedBroker| {
            is_member(broker) && broker.claim.as_ref().is_some_and(|claim| claim.is_terminating)
        };
        if let Some(id) = self.find_broker(|_, broker| is_claim_terminating(broker) && broker.is_ready()) {
            let (claim, pod) = (self.names.volume_claim_name(id), self.names.pod(id));
            let message = format!(
                "the claim {claim} is being deleted, so a restart would lose its disk. To replace the disk, delete the pod {pod}"
            );
            return Some(Stall("ClaimTerminating", message));
        }
        let awaited = self.filter_brokers(|id, broker| {
            expected.contains(&id)
                && (broker.state() != Some(&PodState::Ready) || broker.pending_service.is_some())
        });
        if let Some(decision) = self.await_brokers(&awaited).or_else(|| self.await_overview()) {
            return Some(decision);
        }
        // A pod's readiness may be 15 s stale, so check the cluster's own view too. A broker without metrics is reported as `unknown`.
        if let Some(id) =
            expected.iter().find(|id| !matches!(self.registered_state(**id), Some("ready" | "unknown")))
        {
            let state = self.registered_state(*id).unwrap_or("not registered");
            return Some(Wait("BrokerNotReady", format!("the cluster reports broker {id} as {state}")));
        }
        let overview = self.observed.overview.as_ref().ok()?;
        let (offline, behind) = (overview.offline_partitions, overview.under_replicated_partitions);
        let message =
            format!("{offline} partitions have no leader, and {behind} have a replica that is not in sync");
        (offline + behind > 0).then_some(Wait("ReplicasNotInSync", message))
    }

    fn await_overview(&self) -> Option<Decision> {
        let reason = self.observed.overview.as_ref().err()?;
        Some(Wait("ClusterUnreachable", format!("the operator can't ask the brokers: {reason}")))
    }

    /// Returns a decision that explains why the operator waits for one of these brokers, or `None` if `ids` is empty. A failing broker
    /// takes precedence.
    fn await_brokers(&self, ids: &[BrokerId]) -> Option<Decision> {
        let describe = |id: &BrokerId| {
            let (broker, pod) = (self.broker(*id), self.names.pod(*id));
            if let Some(service) = &broker.pending_service {
                let message = format!(
                    "the Service {service} has no address yet; see: kubectl describe service {service}"
                );
                return Wait("AddressPending", message);
            }
            let detail = match broker.state() {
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
                Some(PodState::Unscheduled(reason)) => reason.clone(),
                Some(PodState::Terminating) if broker.needs_intervention() => format!(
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
            Wait("BrokerNotReady", format!("broker {id} {detail}"))
        };
        // Report brokers without a StatefulSet last, because they are waiting for the existing ones.
        let rank = |id: &&BrokerId| (!matches!(describe(id), Stall(..)), self.broker(**id).set.is_none());
        ids.iter().min_by_key(rank).map(describe)
    }

    /// Takes the next step of a rolling restart. The highest broker id goes first and the controller last, so the controller moves only
    /// once.
    fn rolling_restart(&self) -> Option<Decision> {
        let controller = self.observed.overview.as_ref().ok()?.controller;
        let outdated = self.filter_brokers(|id, broker| self.is_in_spec(id) && !broker.is_current());
        let rank = |id: &BrokerId| {
            (self.broker(*id).set != Some(StatefulSetState::Outdated), *id != controller, *id)
        };
        outdated.into_iter().max_by_key(rank).map(|id| self.restart(id))
    }

    fn upgrade(&self) -> Option<Decision> {
        let levels = match &self.observed.levels {
            Ok(levels) => levels,
            Err(reason) => {
                return Some(Wait(
                    "ClusterUnreachable",
                    format!("the operator can't read the format level: {reason}"),
                ));
            }
        };
        let unregister = self.filter_brokers(|id, _| {
            !self.has_disks() && !self.is_in_spec(id) && self.registered_state(id) == Some("gone")
        });
        let target = levels.target_level;
        match self.spec.format_level.filter(|requested| *requested > levels.level) {
            Some(level) if level <= target => Some(Take(Step::Upgrade { level, unregister })),
            Some(requested) => Some(Stall(
                "FormatLevelUnsupported",
                format!(
                    "spec.formatLevel is {requested}, the cluster is at {}, and the newest level is {target}. Change spec.formatLevel, or the image",
                    levels.level
                ),
            )),
            None if unregister.is_empty() => None,
            None => Some(Take(Step::Upgrade { level: levels.level, unregister })),
        }
    }

    fn await_volume_expansion(&self) -> Option<Decision> {
        let id = self.find_broker(|id, broker| {
            self.is_in_spec(id) && broker.claim.as_ref().is_some_and(|claim| claim.is_undersized)
        })?;
        let claim = self.names.volume_claim_name(id);
        Some(Wait(
            "VolumeGrowing",
            format!("the claim {claim} is growing; if that lasts, see: kubectl describe pvc {claim}"),
        ))
    }
}

fn is_member(broker: &ObservedBroker) -> bool {
    matches!(broker.membership(), Some(Membership::Member | Membership::Leaving))
}

#[cfg(test)]
mod tests;
