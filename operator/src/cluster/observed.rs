//! The observed state of a cluster that the planner works from, and its derivation from Kubernetes objects. Does no I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{self as core, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use serde::Deserialize;

use super::claims::{self, Membership};
use super::error::ObserveError;
use super::names::REVISION_ANNOTATION;
use super::spec::{BrokerId, ClusterSpec};

/// A pod that has not started after this many seconds is reported as failing, and needs manual intervention.
const POD_START_TIMEOUT_S: i64 = 600;
/// A pod that is unready for more seconds than this is overdue. A restart, a new volume or a new node usually takes less.
const POD_UNREADY_TIMEOUT_S: i64 = 180;
/// Most storage drivers expand a mounted file system within this many seconds. The others need a pod restart.
const VOLUME_RESIZE_TIMEOUT_S: i64 = 180;

pub struct ObservedCluster {
    /// The brokers in the spec, and any other broker that still has Kubernetes objects or is still registered.
    pub brokers: BTreeMap<BrokerId, ObservedBroker>,
    /// The cluster's state as the brokers report it, or the reason that it is unavailable.
    pub overview: Result<Overview, ObserveError>,
    /// The cluster's format levels. They are requested only while all pods are ready and up to date.
    pub levels: Result<FormatLevels, ObserveError>,
    /// True if the status has a cluster id, which proves that the cluster was bootstrapped.
    pub has_cluster_id: bool,
}

#[derive(Default)]
pub struct ObservedBroker {
    pub claim: Option<VolumeClaimState>,
    pub set: Option<StatefulSetState>,
    pub pod: Option<Pod>,
    /// The name of a Service whose address the broker must advertise, but which has no address yet.
    pub pending_service: Option<String>,
}

pub struct VolumeClaimState {
    pub membership: Membership,
    pub is_terminating: bool,
    pub is_undersized: bool,
}

/// The state of a broker's StatefulSet relative to the desired pod template.
#[derive(Clone, Copy, PartialEq)]
pub enum StatefulSetState {
    Outdated,
    /// The StatefulSet controller has not observed the new template yet, and would create a pod from the old one.
    Updating,
    Current,
}

pub struct Pod {
    /// False if the pod needs a restart, to get the current template or to finish a volume resize.
    pub is_current: bool,
    pub state: PodState,
    /// True if the pod has been unready for longer than a restart usually takes.
    pub is_overdue: bool,
}

#[derive(Debug, PartialEq)]
pub enum PodState {
    /// The pod has no node yet, for the given reason. This is normal while a volume is provisioned or a node is added.
    Unscheduled(String),
    Starting,
    /// The broker responds to `/livez`, so its image and configuration work. It is still loading, or waiting for its peers.
    Alive,
    /// Ready for less than `minReadySeconds`.
    Warming,
    Ready,
    Failing(String),
    Terminating,
}

/// The part of `/api/v1/overview` that the operator needs.
#[derive(Deserialize)]
pub struct Overview {
    pub cluster_id: Option<String>,
    pub controller: BrokerId,
    pub offline_partitions: u64,
    pub under_replicated_partitions: u64,
    pub brokers: Vec<BrokerRegistration>,
}

#[derive(Deserialize)]
pub struct BrokerRegistration {
    pub id: BrokerId,
    /// The broker's state according to the cluster: `ready`, `unready`, `unresponsive`, `gone` or `unknown`.
    pub state: String,
}

/// The format levels in the JSON output of `klamm cluster upgrade`.
#[derive(Clone, Copy, Deserialize)]
pub struct FormatLevels {
    pub level: i32,
    /// The newest format level that the `klamm` binary or any broker supports.
    pub target_level: i32,
}

impl ObservedBroker {
    pub fn is_ready(&self) -> bool {
        matches!(self.state(), Some(PodState::Ready | PodState::Warming))
    }

    pub fn is_alive(&self) -> bool {
        self.is_ready() || self.state() == Some(&PodState::Alive)
    }

    /// Returns true if the broker is unlikely to become ready without intervention.
    pub fn needs_intervention(&self) -> bool {
        self.pod.as_ref().is_none_or(|pod| pod.is_overdue || matches!(pod.state, PodState::Failing(_)))
    }

    /// Returns true if the broker runs the current spec, or will once its pod starts.
    pub fn is_current(&self) -> bool {
        self.set.is_some_and(|set| set != StatefulSetState::Outdated)
            && self.pod.as_ref().is_none_or(|pod| pod.is_current)
    }

    pub fn state(&self) -> Option<&PodState> {
        self.pod.as_ref().map(|pod| &pod.state)
    }

    pub fn membership(&self) -> Option<Membership> {
        self.claim.as_ref().map(|claim| claim.membership)
    }

    /// Derives a broker's state from its Kubernetes objects. `revision` is the desired pod template hash; if it is `None`, every revision
    /// counts as current. `owner_uid` is the KlammCluster's UID.
    pub fn from_objects(
        objects: &BrokerObjects,
        spec: &ClusterSpec,
        owner_uid: &str,
        revision: Option<&str>,
        now: Timestamp,
    ) -> Self {
        let has_revision = |annotations: &BTreeMap<String, String>| {
            revision.is_none() || annotations.get(REVISION_ANNOTATION).map(String::as_str) == revision
        };
        let claim = objects.claim.as_ref().map(|claim| VolumeClaimState {
            membership: Membership::of(claim),
            is_terminating: claim.metadata.deletion_timestamp.is_some(),
            is_undersized: spec.storage.as_ref().is_some_and(|storage| claims::is_undersized(storage, claim)),
        });
        let set = objects.set.as_ref().map(|set| {
            let is_intact = set.spec.as_ref().is_some_and(|spec| spec.replicas == Some(1))
                && set.owner_references().iter().any(|one| one.uid == owner_uid);
            if !has_revision(set.annotations()) || (!is_intact && revision.is_some()) {
                StatefulSetState::Outdated
            } else if set.status.as_ref().and_then(|status| status.observed_generation)
                < set.metadata.generation
            {
                StatefulSetState::Updating
            } else {
                StatefulSetState::Current
            }
        });
        let pod = objects.pod.as_ref().map(|pod| Pod {
            is_current: has_revision(pod.annotations())
                && !objects.claim.as_ref().is_some_and(|claim| resize_needs_restart(claim, pod, now)),
            state: pod_state(pod, spec.min_ready_seconds.into(), now),
            is_overdue: is_overdue(pod, now),
        });
        Self { claim, set, pod, pending_service: None }
    }
}

/// A broker's Kubernetes objects, as read from the API server.
#[derive(Default)]
pub struct BrokerObjects {
    pub claim: Option<PersistentVolumeClaim>,
    pub set: Option<StatefulSet>,
    pub pod: Option<core::Pod>,
}

fn seconds_since(time: Option<&Time>, now: Timestamp) -> i64 {
    time.map_or(0, |time| now.duration_since(time.0).as_secs().max(0))
}

fn resize_needs_restart(claim: &PersistentVolumeClaim, pod: &core::Pod, now: Timestamp) -> bool {
    let conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions
        .filter(|one| one.type_ == "FileSystemResizePending" && one.status == "True")
        .map(|one| seconds_since(one.last_transition_time.as_ref(), now))
        .any(|age| {
            age > VOLUME_RESIZE_TIMEOUT_S
                && age < seconds_since(pod.metadata.creation_timestamp.as_ref(), now)
        })
}

fn condition<'a>(pod: &'a core::Pod, kind: &str) -> Option<&'a core::PodCondition> {
    pod.status.as_ref()?.conditions.iter().flatten().find(|one| one.type_ == kind)
}

/// Returns whether a pod is ready, and the seconds since its readiness last changed.
fn readiness(pod: &core::Pod, now: Timestamp) -> (bool, i64) {
    let ready = condition(pod, "Ready");
    let since =
        ready.and_then(|one| one.last_transition_time.as_ref()).or(pod.metadata.creation_timestamp.as_ref());
    (ready.is_some_and(|one| one.status == "True"), seconds_since(since, now))
}

fn is_overdue(pod: &core::Pod, now: Timestamp) -> bool {
    let (is_ready, unchanged_s) = readiness(pod, now);
    !is_ready && unchanged_s > POD_UNREADY_TIMEOUT_S
}

fn pod_state(pod: &core::Pod, min_ready_s: i64, now: Timestamp) -> PodState {
    if pod.metadata.deletion_timestamp.is_some() {
        return PodState::Terminating;
    }
    let Some(status) = &pod.status else { return PodState::Starting };
    let (is_ready, unchanged_s) = readiness(pod, now);
    if is_ready {
        return if unchanged_s >= min_ready_s { PodState::Ready } else { PodState::Warming };
    }
    if let Some(unscheduled) = condition(pod, "PodScheduled").filter(|one| one.status == "False") {
        let reason = unscheduled.message.as_deref().unwrap_or_default().trim_end_matches('.');
        let reason = format!(
            "can't be scheduled ({reason}). Brokers need a node each, unless spec.pod.shareNodes is set"
        );
        return match is_overdue(pod, now) {
            true => PodState::Failing(format!("it {reason}")),
            false => PodState::Unscheduled(reason),
        };
    }
    let container = status.container_statuses.iter().flatten().find(|one| one.name == "klamm");
    if container.is_some_and(|one| one.started == Some(true)) {
        return PodState::Alive;
    }
    if let Some(problem) = container.and_then(container_problem) {
        return PodState::Failing(problem);
    }
    match unchanged_s > POD_START_TIMEOUT_S {
        true => PodState::Failing(format!("it has not started in {} minutes", POD_START_TIMEOUT_S / 60)),
        false => PodState::Starting,
    }
}

/// Describes why a container does not run. The text is the same in every phase of a restart backoff, so the status does not flap.
fn container_problem(container: &core::ContainerStatus) -> Option<String> {
    let state = container.state.as_ref()?;
    let waiting = state.waiting.as_ref();
    match waiting.and_then(|waiting| waiting.reason.as_deref()) {
        Some("ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull") => {
            return Some(format!("the image {} can't be pulled", container.image));
        }
        Some("CreateContainerConfigError" | "CreateContainerError") => return waiting?.message.clone(),
        _ => {}
    }
    let last = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    let exit =
        state.terminated.as_ref().or(last).filter(|_| container.restart_count > 1 || waiting.is_some())?;
    let line = exit.message.as_deref().and_then(|text| text.trim().lines().next_back());
    let reason: String = line.or(exit.reason.as_deref()).unwrap_or("no message").chars().take(400).collect();
    Some(format!("it exits with status {} ({reason})", exit.exit_code))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn derives_pod_state_from_status() {
        let ready = |second| json!({ "conditions": [{ "type": "Ready", "status": "True", "lastTransitionTime": Time(at(second)) }] });
        let container = |mut fields: Value| {
            (fields["name"], fields["image"]) = (json!("klamm"), json!("klamm:9"));
            json!({ "containerStatuses": [fields] })
        };
        let waiting = |reason: &str| json!({ "waiting": { "reason": reason } });
        let exit = json!({ "terminated": { "exitCode": 2, "message": "starting\nunknown key\n" } });
        let failing = |text: &str| PodState::Failing(text.to_owned());
        for (status, expected) in [
            (ready(90), PodState::Ready),
            (ready(91), PodState::Warming),
            (container(json!({ "state": waiting("ContainerCreating") })), PodState::Starting),
            (container(json!({ "state": { "running": {} }, "started": true })), PodState::Alive),
            (
                container(json!({ "state": waiting("ErrImagePull") })),
                failing("the image klamm:9 can't be pulled"),
            ),
            (
                container(json!({ "state": waiting("CrashLoopBackOff"), "lastState": exit })),
                failing("it exits with status 2 (unknown key)"),
            ),
        ] {
            let pod = serde_json::from_value(json!({ "status": status })).unwrap();
            assert_eq!(pod_state(&pod, 10, at(100)), expected);
        }
    }

    #[test]
    fn unscheduled_pod_fails_only_when_overdue() {
        let unscheduled = json!({ "type": "PodScheduled", "status": "False", "message": "unbound claims." });
        let pod = json!({ "metadata": { "creationTimestamp": Time(at(0)) }, "status": { "conditions": [unscheduled] } });
        let pod = serde_json::from_value(pod).unwrap();
        assert!(
            matches!(pod_state(&pod, 10, at(30)), PodState::Unscheduled(reason) if reason.contains("unbound claims"))
        );
        assert!(
            matches!(pod_state(&pod, 10, at(200)), PodState::Failing(reason) if reason.contains("unbound claims"))
        );
    }

    #[test]
    fn a_pending_resize_restarts_a_pod_once() {
        let pending = json!({ "type": "FileSystemResizePending", "status": "True", "lastTransitionTime": Time(at(100)) });
        let claim = serde_json::from_value(json!({ "status": { "conditions": [pending] } })).unwrap();
        for (created, now, expected) in [(0, 110, false), (0, 400, true), (390, 900, false)] {
            let pod =
                serde_json::from_value(json!({ "metadata": { "creationTimestamp": Time(at(created)) } }))
                    .unwrap();
            assert_eq!(resize_needs_restart(&claim, &pod, at(now)), expected);
        }
    }
}
