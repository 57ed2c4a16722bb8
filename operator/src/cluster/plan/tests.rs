//! Table tests of the cluster planner.

use serde_json::json;

use super::*;
use crate::cluster::error::ObserveError;
use crate::cluster::observed::{BrokerRegistration, FormatLevels, Overview, Pod, VolumeClaimState};

/// Runs the planner on a cluster described as `FACTS: BROKER, BROKER, …`, where each part is a list of keywords.
///
/// The facts start with `spec.replicas`. By default, the cluster has its own disks and is healthy, broker 1 is the controller, and each
/// broker has a claim marked as a member, the current template and a ready pod.
fn decide(cluster: &str) -> Decision {
    let (facts, brokers) = cluster.split_once(':').unwrap();
    let fact = |word: &str| facts.split(' ').any(|one| one == word);
    let number =
        |prefix: &str| facts.split(' ').find_map(|one| one.strip_prefix(prefix)?.parse::<i32>().ok());
    let storage = (!fact("shared")).then(|| json!({ "size": "1Gi", "deleteClaims": fact("delete-claims") }));
    let spec = json!({ "image": "klamm", "replicas": number(""), "storage": storage, "formatLevel": number("want=") });
    let mut registered = Vec::new();
    let brokers = (1..).zip(brokers.split(',')).map(|(id, words)| {
        let (broker, state) = broker(words, fact("shared"));
        registered.extend(state.map(|state| BrokerRegistration { id, state: state.to_owned() }));
        (id, broker)
    });
    let brokers = brokers.collect();
    let overview = Overview {
        cluster_id: None,
        controller: number("controller=").unwrap_or(1),
        offline_partitions: fact("offline").into(),
        under_replicated_partitions: fact("behind").into(),
        brokers: registered,
    };
    let observed = ObservedCluster {
        brokers,
        overview: if fact("silent") { Err(ObserveError::NoBrokerReady) } else { Ok(overview) },
        levels: Ok(FormatLevels {
            level: number("level=").unwrap_or(2),
            target_level: number("target=").unwrap_or(2),
        }),
        has_cluster_id: fact("begun"),
    };
    let names = ClusterNames { cluster: "demo".into(), namespace: "prod".into(), uid: String::new() };
    plan(&names, &serde_json::from_value(spec).unwrap(), &observed)
}

/// Builds a broker from its keywords. Also returns the state that the cluster reports for it, if it is registered.
fn broker(words: &str, is_shared: bool) -> (ObservedBroker, Option<&'static str>) {
    let claim =
        VolumeClaimState { membership: Membership::Member, is_terminating: false, is_undersized: false };
    let mut broker = ObservedBroker {
        claim: (!is_shared).then_some(claim),
        set: Some(StatefulSetState::Current),
        pod: Some(Pod { is_current: true, state: PodState::Ready, is_overdue: false }),
        pending_service: None,
    };
    let mut registration = None;
    for word in words.split_whitespace() {
        let (claim, pod) = (broker.claim.as_mut(), broker.pod.as_mut());
        match word {
            "ok" => {}
            "none" => (broker, registration) = (ObservedBroker::default(), Some(None)),
            "old" => (pod.unwrap().is_current, broker.set) = (false, Some(StatefulSetState::Outdated)),
            "updating" => (pod.unwrap().is_current, broker.set) = (false, Some(StatefulSetState::Updating)),
            "old-pod" => pod.unwrap().is_current = false,
            "old-set" => broker.set = Some(StatefulSetState::Outdated),
            "starting" => pod.unwrap().state = PodState::Starting,
            "alive" => pod.unwrap().state = PodState::Alive,
            "warming" => pod.unwrap().state = PodState::Warming,
            "failing" => pod.unwrap().state = PodState::Failing("it exits".to_owned()),
            "stopping" => pod.unwrap().state = PodState::Terminating,
            "unscheduled" => pod.unwrap().state = PodState::Unscheduled("has no node".to_owned()),
            "overdue" => pod.unwrap().is_overdue = true,
            "no-pod" => broker.pod = None,
            "no-set" => broker.set = None,
            "stopped" => (broker.set, broker.pod) = (None, None),
            "no-address" => broker.pending_service = Some("demo-outside".to_owned()),
            "no-claim" => broker.claim = None,
            "fresh" => claim.unwrap().membership = Membership::Unknown,
            "leaving" => claim.unwrap().membership = Membership::Leaving,
            "removed" => claim.unwrap().membership = Membership::Removed,
            "doomed" => claim.unwrap().is_terminating = true,
            "small" => claim.unwrap().is_undersized = true,
            "gone" => registration = Some(Some("gone")),
            "unregistered" => registration = Some(None),
            _ => panic!("unknown word {word}"),
        }
    }
    let registration = registration.unwrap_or(Some(if broker.is_ready() { "ready" } else { "gone" }));
    (broker, registration)
}

#[track_caller]
fn check(table: &[(&str, &str)]) {
    for (cluster, expected) in table {
        let decided = match decide(cluster) {
            Take(step) => format!("{step:?}"),
            Wait(reason, _) => format!("wait {reason}"),
            Stall(reason, _) => format!("stall {reason}"),
            Done => "done".to_owned(),
        };
        assert_eq!(decided, *expected, "{cluster}");
    }
}

#[test]
fn creates_and_bootstraps() {
    check(&[
        ("2 silent: none, none", "CreateClaim(1)"),
        ("2 silent: fresh stopped, fresh stopped", "CreateStatefulSet(1)"),
        ("2 silent: fresh alive, fresh stopped no-address", "wait AddressPending"),
        ("2 silent: fresh alive, fresh starting", "wait BrokerNotReady"),
        ("2 silent: fresh alive, fresh unscheduled", "wait BrokerNotReady"),
        ("2 silent: fresh starting, fresh failing", "stall BrokerFailing"),
        ("2 silent: fresh alive, fresh alive", "Bootstrap"),
        ("1 silent: fresh alive, fresh alive", "DeleteStatefulSet(2)"),
        ("1 silent: fresh alive, fresh no-set stopping", "wait BrokerNotReady"),
        ("2: fresh, fresh alive", "MarkClaim(1, Member)"),
        ("2 shared silent: starting, none", "CreateStatefulSet(2)"),
        ("3: ok, ok, ok", "done"),
    ]);
}

#[test]
fn never_bootstraps_twice() {
    check(&[
        ("3 silent: alive, alive, alive", "wait BrokerNotReady"),
        ("1 silent: none, stopped", "CreateStatefulSet(2)"),
        ("2 silent: none, alive", "wait BrokerNotReady"),
        ("2 silent begun: fresh alive, fresh alive", "MarkClaim(1, Member)"),
        ("2 silent begun: no-claim starting, no-claim starting", "stall DisksLost"),
        ("3 silent begun: none, none, none", "stall DisksLost"),
    ]);
}

#[test]
fn rolls_one_broker_at_a_time() {
    check(&[
        ("3: old, old, old", "UpdateStatefulSet(3)"),
        ("3 controller=3: old, old, old", "UpdateStatefulSet(2)"),
        ("3: old, old, updating", "wait Rolling"),
        ("3 controller=3: old, old, old-pod", "Evict(3)"),
        ("3: old, old, old-pod stopping", "wait BrokerNotReady"),
        ("3: old, old, no-pod", "wait BrokerNotReady"),
        ("3: old, old, warming", "wait BrokerNotReady"),
        ("3: old, old, gone", "wait BrokerNotReady"),
        ("3 behind: old, old, ok", "wait ReplicasNotInSync"),
        ("3 offline: old, old-pod, ok", "wait ReplicasNotInSync"),
        ("3 silent: old, old, ok", "wait ClusterUnreachable"),
        ("3: old, old, ok", "UpdateStatefulSet(2)"),
        ("3: old, ok, ok", "UpdateStatefulSet(1)"),
        ("3: ok, ok, old-set", "UpdateStatefulSet(3)"),
        ("3: old, old, no-address", "wait AddressPending"),
        ("3: old, old doomed, old", "stall ClaimTerminating"),
    ]);
}

#[test]
fn rollout_of_a_bad_spec_stops_at_the_first_broker() {
    check(&[
        ("3: old, old, failing", "stall BrokerFailing"),
        ("3: old, old, starting", "wait BrokerNotReady"),
        // A second broker goes down, and the third loses its quorum. Both must recover with the old spec.
        ("3 silent: old alive, old starting, failing", "stall BrokerFailing"),
        ("3 silent: old alive, old no-pod, starting", "wait BrokerNotReady"),
        // The same, but with a new spec whose broker starts and never becomes ready.
        ("3 silent: old alive, old starting, alive overdue", "wait BrokerNotReady"),
        ("3 silent: old alive, old no-pod, alive overdue", "wait BrokerNotReady"),
        ("3 silent: old alive overdue, old alive, alive overdue", "wait BrokerNotReady"),
        ("3 shared: old, old failing, alive overdue", "stall BrokerFailing"),
        ("4: old, old, old, failing unregistered", "stall BrokerFailing"),
    ]);
}

#[test]
fn restarts_broken_brokers_first() {
    check(&[
        ("3 behind: old failing, old, old", "UpdateStatefulSet(1)"),
        ("3 behind: ok, ok, old-pod failing", "DeletePod(3)"),
        ("3 behind: ok, ok, old-set no-pod", "UpdateStatefulSet(3)"),
        ("3 behind: old, old stopping, old", "UpdateStatefulSet(2)"),
        ("5: old, old, old, old failing, old-pod stopping", "stall BrokerFailing"),
        ("5: old, old, old, old alive, alive", "wait BrokerNotReady"),
        ("3 silent: old failing, old failing, old failing", "UpdateStatefulSet(3)"),
        ("3 silent: old failing, old failing, alive", "UpdateStatefulSet(2)"),
        ("3 silent: old alive overdue, old alive overdue, alive", "UpdateStatefulSet(2)"),
        ("3 silent: old-set no-pod, old-set no-pod, alive", "UpdateStatefulSet(2)"),
        ("3 shared: old failing, old failing, ok", "UpdateStatefulSet(2)"),
        ("3 silent: fresh old starting, fresh old starting, fresh alive", "UpdateStatefulSet(2)"),
        ("3 silent: fresh old failing, fresh old failing, fresh alive", "UpdateStatefulSet(2)"),
        ("3 silent: old alive, old failing, no-claim failing", "UpdateStatefulSet(2)"),
    ]);
}

#[test]
fn scales_out() {
    check(&[
        ("5: ok, ok, ok, none, none", "AddDisk(4)"),
        ("5: ok, ok, ok, stopped unregistered, none", "CreateStatefulSet(4)"),
        ("4 silent: ok, ok, ok, none", "wait BrokerNotReady"),
        ("4: ok, ok, ok, removed stopped unregistered", "DeleteClaim(4)"),
        ("4: ok, ok, ok, removed doomed stopped unregistered", "wait BrokerNotReady"),
    ]);
}

#[test]
fn drains_before_it_scales_in() {
    check(&[
        ("3: ok, ok, ok, ok, ok", "MarkClaim(5, Leaving)"),
        ("3: old, old, old, old", "MarkClaim(4, Leaving)"),
        ("3 behind: ok, ok, ok, ok", "wait ReplicasNotInSync"),
        ("3: ok, alive, ok, failing", "wait BrokerNotReady"),
        ("3 behind: ok, ok, ok, failing, ok", "MarkClaim(4, Leaving)"),
        ("3 behind: ok, ok, ok, ok, leaving", "Drain(5)"),
        ("4: ok, ok, ok, leaving", "Drain(4)"),
        ("3: ok, ok, ok, ok, removed failing", "DeleteStatefulSet(5)"),
        ("3: ok, ok, ok, ok, removed no-set stopping", "wait ScalingIn"),
        ("3: ok, ok, ok, removed stopped", "done"),
        ("3 behind: ok, ok, ok, removed stopped gone", "RemoveWithoutDisk(4)"),
        ("3 behind: ok, ok, ok, removed stopped unregistered", "wait ReplicasNotInSync"),
        ("3 delete-claims: ok, ok, ok, removed stopped", "DeleteClaim(4)"),
        ("3 behind: ok, ok, ok, no-claim failing", "RemoveWithoutDisk(4)"),
        ("3: ok, ok, ok, no-claim failing unregistered", "RemoveWithoutDisk(4)"),
        ("1 shared: ok, ok, ok", "DeleteStatefulSet(3)"),
        ("1 shared: ok, ok, no-set stopping", "wait ScalingIn"),
        ("1 shared: ok, stopped, stopped", "Upgrade { level: 2, unregister: [2, 3] }"),
        ("1 shared target=3: ok, stopped", "Upgrade { level: 2, unregister: [2] }"),
    ]);
}

#[test]
fn replaces_one_lost_disk() {
    check(&[
        ("3 behind: ok, no-claim failing, ok", "ReplaceDisk(2)"),
        ("3 behind: ok, none gone, ok", "ReplaceDisk(2)"),
        ("3 silent: alive, no-claim failing, alive", "wait BrokerNotReady"),
        ("5: ok, no-claim failing, ok, alive, ok", "wait BrokerNotReady"),
        ("5: ok, no-claim failing, ok, no-claim failing, ok", "stall DisksLost"),
        ("2 silent: alive, no-claim failing", "stall DisksLost"),
        // After `klamm cluster recover`, the cluster does not know the lost disks.
        ("3: ok, no-claim failing unregistered, no-claim failing unregistered", "AddDisk(2)"),
    ]);
}

#[test]
fn raises_the_format_level_only_as_requested() {
    check(&[
        ("1 level=1: ok", "done"),
        ("1 level=1 want=2: ok", "Upgrade { level: 2, unregister: [] }"),
        ("2 level=1 want=2: old, ok", "UpdateStatefulSet(1)"),
        ("1 want=1: ok", "done"),
        ("1 want=3: ok", "stall FormatLevelUnsupported"),
        ("1 level=1 want=2 target=3: ok", "Upgrade { level: 2, unregister: [] }"),
        ("1 shared level=1 want=2: ok, stopped", "Upgrade { level: 2, unregister: [2] }"),
    ]);
}

#[test]
fn volume_expansion_does_not_block_a_rollout() {
    check(&[("2: small, ok", "wait VolumeGrowing"), ("2: small old, ok", "UpdateStatefulSet(1)")]);
}
