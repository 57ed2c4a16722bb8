//! Tests of the balancer, with a controller that runs one round each second while brokers join and the load changes.

use std::{collections::BTreeSet, time::Duration};

use klamm_model::{BrokerId, ShardId, StorageClass};

use super::Harness;
use crate::{
    BrokerStatus, Command, ShardRole,
    balancing::{Balancer, ConsolidationPolicy, CounterReading, Policy},
};

const SHARDS: [ShardId; 3] = [ShardId(1), ShardId(4), ShardId(5)];
const BUSY: u64 = 10 << 20;

struct Controller {
    harness: Harness,
    balancer: Balancer,
    policy: Policy,
    consolidation: ConsolidationPolicy,
    now: Duration,
    counters: [u64; 3],
    /// A broker whose load reports never arrive.
    silent_broker: Option<BrokerId>,
}

impl Controller {
    /// Creates a cluster in which broker 1 owned all three shards, and broker 2 has joined and received one.
    fn with_two_brokers() -> Self {
        let (balancer, policy, consolidation, now, counters, silent_broker) = Default::default();
        let mut controller = Self {
            harness: Harness::with_three_shards(),
            balancer,
            policy,
            consolidation,
            now,
            counters,
            silent_broker,
        };
        assert_eq!(controller.run(5, [0; 3]), [1, 1, 1]);
        controller.harness.join(2);
        assert_eq!(controller.run(5, [0; 3]), [2, 1, 1]);
        controller
    }

    /// Creates a cluster of three brokers, with one shard in an object store for each. They are consolidated up to [`BUSY`].
    fn with_object_store() -> Self {
        let mut controller = Self::with_two_brokers();
        for id in SHARDS {
            controller.harness.0.shards.get_mut(&id).unwrap().role =
                ShardRole::Partitions(StorageClass::Object);
        }
        controller.harness.join(3);
        assert_eq!(controller.run(1, [0; 3]), [2, 3, 1]);
        controller.consolidation = ConsolidationPolicy { bytes_per_s_max: BUSY, includes_groups: true };
        controller
    }

    fn count_owners(&mut self, seconds: u64, rate: u64) -> usize {
        BTreeSet::from(self.run(seconds, [rate / 3; 3])).len()
    }

    /// Simulates `seconds` of writes to the shards at these rates. Returns the shards' owners afterwards.
    fn run(&mut self, seconds: u64, rates: [u64; 3]) -> [BrokerId; 3] {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            let cluster = &self.harness.0;
            for ((shard, counter), rate) in SHARDS.into_iter().zip(&mut self.counters).zip(rates) {
                *counter += rate;
                let Some((owner, epoch)) = cluster.owner(shard) else { continue };
                if self.silent_broker != Some(owner) {
                    self.balancer.report(
                        cluster,
                        owner,
                        shard,
                        CounterReading { epoch, bytes: *counter, at: self.now },
                    );
                }
            }
            self.balancer.consolidate(cluster, self.consolidation);
            let mut changes = self.balancer.plan_assignments(cluster, &self.policy, self.now);
            if changes.is_empty() {
                changes = self.balancer.plan_load_moves(cluster, &self.policy, self.now);
            }
            self.harness.hand_over(&changes);
        }
        SHARDS.map(|shard| self.harness.0.owner(shard).expect("it is served").0)
    }
}

#[test]
fn new_brokers_get_their_share_at_once() {
    let mut controller = Controller::with_two_brokers();
    controller.harness.join(3);
    assert_eq!(controller.run(1, [0; 3]), [2, 3, 1]);
    assert_eq!(controller.run(600, [BUSY, 0, 0]), [2, 3, 1]);
}

#[test]
fn lasting_load_moves_a_shard_and_nothing_moves_it_back() {
    let mut controller = Controller::with_two_brokers();
    assert_eq!(controller.run(600, [0, 1 << 20, 1 << 20]), [2, 1, 1], "little load");
    assert_eq!(controller.run(60, [0, BUSY, BUSY]), [2, 1, 1], "not yet");
    assert_eq!(controller.run(120, [0, BUSY, BUSY]), [2, 2, 1]);
    assert_eq!(controller.run(600, [0; 3]), [2, 2, 1], "the load is over");
    controller.balancer = Balancer::default();
    assert_eq!(controller.run(600, [0; 3]), [2, 2, 1], "another controller");
}

#[test]
fn shards_stay_if_balancing_is_off_they_are_pinned_or_reports_are_missing() {
    let held = |change: fn(&mut Controller)| {
        let mut controller = Controller::with_two_brokers();
        change(&mut controller);
        controller.run(600, [0, BUSY, BUSY]) == [2, 1, 1]
    };
    assert!(!held(|_| {}));
    assert!(held(|controller| controller.policy.is_enabled = false));
    assert!(held(|controller| controller.silent_broker = Some(2)));
    assert!(held(|controller| {
        controller.harness.submit(Command::PinShards(vec![(ShardId(4), 1), (ShardId(5), 1)]));
    }));
}

#[test]
fn a_pinned_shard_goes_to_its_broker() {
    let mut controller = Controller::with_two_brokers();
    controller.harness.submit(Command::PinShards(vec![(ShardId(5), 2)]));
    assert_eq!(controller.run(600, [0; 3]), [2, 1, 2]);
}

#[test]
fn consolidation_follows_the_load_with_hysteresis() {
    let mut controller = Controller::with_object_store();
    assert_eq!(controller.count_owners(600, BUSY * 3 / 4), 3);
    assert_eq!(controller.count_owners(60, BUSY / 4), 3, "the load has not been light for long");
    assert_eq!(controller.count_owners(120, BUSY / 4), 1);
    let shards = controller.harness.0.shards();
    let durable = shards.filter(|(_, shard)| shard.role != ShardRole::Partitions(StorageClass::Memory));
    assert_eq!(durable.map(|(_, shard)| shard.owner).collect::<BTreeSet<_>>().len(), 1, "groups move too");
    assert_eq!(controller.count_owners(600, BUSY * 3 / 4), 1);
    assert_eq!(controller.count_owners(65, 2 * BUSY), 3);
    assert_eq!(controller.count_owners(3000, 0), 3, "the load may return");
    assert_eq!(controller.count_owners(700, 0), 1);
    controller.consolidation.bytes_per_s_max = 0;
    assert_eq!(controller.count_owners(5, 0), 3);
}

#[test]
fn consolidation_survives_new_brokers_and_the_loss_of_owner_and_controller() {
    let mut controller = Controller::with_object_store();
    let [id, ..] = controller.run(600, [0; 3]);
    controller.harness.join(4);
    assert_eq!(controller.run(5, [0; 3]), [id; 3]);
    controller.harness.submit(Command::SetBrokerStatus {
        id,
        incarnation: [0; 16],
        status: BrokerStatus::Fenced,
    });
    controller.balancer = Balancer::default();
    assert_eq!(controller.count_owners(1, 0), 1);
}

#[test]
fn consolidation_leaves_pinned_shards_and_other_classes_alone() {
    let mut controller = Controller::with_object_store();
    controller.harness.submit(Command::PinShards(vec![(ShardId(4), 3)]));
    let [first, pinned, last] = controller.run(600, [0; 3]);
    assert!(first == last && first != 3 && pinned == 3);
    controller.silent_broker = Some(3);
    let [first, _, last] = controller.run(65, [BUSY; 3]);
    assert_ne!(first, last, "a shard without reports does not hide the load of the others");
    let mut on_disks =
        Controller { consolidation: controller.consolidation, ..Controller::with_two_brokers() };
    assert_eq!(on_disks.run(600, [0; 3]), [2, 1, 1]);
}

#[test]
fn a_shard_that_does_not_load_visits_the_other_brokers_ever_more_rarely() {
    let mut controller = Controller::with_two_brokers();
    let (mut owner, mut moved_at) = (2, Vec::new());
    for second in 0..100 {
        controller.balancer.avoid(
            &controller.harness.0,
            [].into(),
            &[(SHARDS[0], owner)].into(),
            controller.now,
        );
        if std::mem::replace(&mut owner, controller.run(1, [0; 3])[0]) != owner {
            moved_at.push(second);
        }
    }
    assert_eq!(moved_at, [3, 10, 23, 48, 97]);
}

#[test]
fn a_withdrawn_broker_that_stays_registered_owns_nothing_until_it_returns() {
    let mut controller = Controller::with_two_brokers();
    for (withdrawn, owners) in [(BTreeSet::from([2]), [1, 1, 1]), (BTreeSet::new(), [2, 1, 1])] {
        controller.balancer.avoid(&controller.harness.0, withdrawn, &[].into(), controller.now);
        assert_eq!(controller.run(5, [0; 3]), owners);
    }
}
