//! A controller looks at its cluster once a second, while brokers come and load changes.

use std::time::Duration;

use klamm_model::{BrokerId, ShardId};

use super::Story;
use crate::{
    Command,
    balancing::{Balancer, Policy, CounterReading},
};

const SHARDS: [ShardId; 3] = [ShardId(1), ShardId(4), ShardId(5)];
const BUSY: u64 = 10 << 20;

struct Controller {
    story: Story,
    balancer: Balancer,
    policy: Policy,
    now: Duration,
    counters: [u64; 3],
    /// A broker whose reports do not arrive.
    silent: Option<BrokerId>,
}

impl Controller {
    /// Broker 1 had all three shards, and broker 2 has joined.
    fn of_two() -> Self {
        let (balancer, policy, now, counters, silent) = Default::default();
        let mut controller =
            Self { story: Story::with_three_shards(), balancer, policy, now, counters, silent };
        assert_eq!(controller.run(5, [0; 3]), [1, 1, 1]);
        controller.story.join(2);
        assert_eq!(controller.run(5, [0; 3]), [2, 1, 1]);
        controller
    }

    /// Time passes, in which the shards are written to at these rates. Returns their owners afterwards.
    fn run(&mut self, seconds: u64, rates: [u64; 3]) -> [BrokerId; 3] {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            let cluster = &self.story.0;
            for ((shard, counter), rate) in SHARDS.into_iter().zip(&mut self.counters).zip(rates) {
                *counter += rate;
                let (owner, epoch) = cluster.owner(shard).expect("it is served");
                if self.silent != Some(owner) {
                    self.balancer.report(
                        cluster,
                        owner,
                        shard,
                        CounterReading { epoch, bytes: *counter, at: self.now },
                    );
                }
            }
            let mut changes = self.balancer.plan_assignments(cluster, &self.policy, self.now);
            if changes.is_empty() {
                changes = self.balancer.plan_load_moves(cluster, &self.policy, self.now);
            }
            self.story.hand_over(&changes);
        }
        SHARDS.map(|shard| self.story.0.owner(shard).expect("it is served").0)
    }
}

#[test]
fn new_brokers_get_their_share_at_once() {
    let mut controller = Controller::of_two();
    controller.story.join(3);
    assert_eq!(controller.run(1, [0; 3]), [2, 3, 1]);
    assert_eq!(controller.run(600, [BUSY, 0, 0]), [2, 3, 1]);
}

#[test]
fn lasting_load_moves_a_shard_and_nothing_moves_it_back() {
    let mut controller = Controller::of_two();
    assert_eq!(controller.run(600, [0, 1 << 20, 1 << 20]), [2, 1, 1], "little load");
    assert_eq!(controller.run(60, [0, BUSY, BUSY]), [2, 1, 1], "not yet");
    assert_eq!(controller.run(120, [0, BUSY, BUSY]), [2, 2, 1]);
    assert_eq!(controller.run(600, [0; 3]), [2, 2, 1], "the load is over");
    controller.balancer = Balancer::default();
    assert_eq!(controller.run(600, [0; 3]), [2, 2, 1], "another controller");
}

#[test]
fn the_switch_a_pin_or_a_missing_report_holds_shards() {
    let held = |change: fn(&mut Controller)| {
        let mut controller = Controller::of_two();
        change(&mut controller);
        controller.run(600, [0, BUSY, BUSY]) == [2, 1, 1]
    };
    assert!(!held(|_| {}));
    assert!(held(|controller| controller.policy.is_enabled = false));
    assert!(held(|controller| controller.silent = Some(2)));
    assert!(held(|controller| {
        controller.story.tell(Command::PinShards(vec![(ShardId(4), 1), (ShardId(5), 1)]));
    }));
}

#[test]
fn a_pinned_shard_goes_to_its_broker() {
    let mut controller = Controller::of_two();
    controller.story.tell(Command::PinShards(vec![(ShardId(5), 2)]));
    assert_eq!(controller.run(600, [0; 3]), [2, 1, 2]);
}
