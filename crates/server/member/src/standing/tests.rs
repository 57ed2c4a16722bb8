//! Tests of the state machine, with brokers that exchange their reports in lockstep.

use std::ops::Range;

use super::*;

const TICK: Duration = Duration::from_millis(400);
const TIMEOUT: Duration = Duration::from_secs(3);

/// Brokers that probe each other once in each tick. Broker 0 starts as the controller.
#[derive(Default)]
struct World {
    brokers: Vec<Standing>,
    now: Duration,
    /// The start of each fault, by the caller and the callee.
    blocked: BTreeMap<(BrokerId, BrokerId), Duration>,
    symptoms: BTreeMap<(BrokerId, Symptom), Duration>,
    paused: Option<BrokerId>,
}

impl World {
    fn new(count: BrokerId) -> Self {
        let mut world =
            Self { brokers: (0..count).map(|id| Standing::new(id, TIMEOUT)).collect(), ..Self::default() };
        world.run(2);
        world
    }

    fn ids(&self) -> Range<BrokerId> {
        0..self.brokers.len() as BrokerId
    }

    fn block(&mut self, links: impl IntoIterator<Item = (BrokerId, BrokerId)>) {
        self.blocked = links.into_iter().map(|link| (link, self.now)).collect();
    }

    fn afflict(&mut self, brokers: Range<BrokerId>, symptom: Symptom) {
        self.symptoms.extend(brokers.map(|id| ((id, symptom), self.now)));
    }

    fn observe(&self, id: BrokerId) -> Report {
        let ms = |since: &Duration| (self.now - *since).as_millis() as u64;
        let blocked = self.blocked.iter().filter(|((from, _), _)| *from == id);
        let symptoms = self.symptoms.iter().filter(|((broker, _), _)| *broker == id);
        Report {
            is_controller: id == 0,
            silences_ms: blocked.map(|((_, to), since)| (*to, ms(since))).collect(),
            symptoms_ms: symptoms.map(|((_, symptom), since)| (i32::from(*symptom), ms(since))).collect(),
            stores_passed_ms: (!self.symptoms.contains_key(&(id, Symptom::Store))).then_some(0),
            ..Report::default()
        }
    }

    /// Returns the brokers that are withdrawn after this many seconds.
    fn run(&mut self, seconds: u64) -> Vec<BrokerId> {
        let (end, roles) = (self.now + Duration::from_secs(seconds), Roles { voters: [].into() });
        let running = Vec::from_iter(self.ids().filter(|id| Some(*id) != self.paused));
        while self.now < end {
            self.now += TICK;
            for id in &running {
                let observed = self.observe(*id);
                self.brokers[*id as usize].on_confirmed(self.now);
                self.brokers[*id as usize].step(observed, &roles, self.now);
            }
            let calls = running.iter().flat_map(|from| running.iter().map(|to| (*from, *to)));
            let calls = calls.filter(|call| call.0 != call.1 && !self.blocked.contains_key(call));
            for (from, to) in calls.flat_map(|(from, to)| [(from, to), (to, from)]) {
                let reports = self.brokers[from as usize].gossip.reports_for(to, self.now);
                self.brokers[to as usize].gossip.receive(reports, self.now);
            }
        }
        self.ids().filter(|id| self.brokers[*id as usize].withdrawal().is_some()).collect()
    }

    fn withdrawals(&self) -> u32 {
        self.brokers.iter().map(|broker| broker.withdrawals).sum()
    }
}

#[test]
fn a_connected_majority_serves_in_every_pattern_of_links() {
    for (count, stride) in [(3, 1), (5, 4099)] {
        let links =
            Vec::from_iter((0..count).flat_map(|a| (0..count).map(move |b| (a, b))).filter(|(a, b)| a != b));
        for pattern in (0..1u32 << links.len()).step_by(stride) {
            let blocked =
                Vec::from_iter((0..links.len()).filter(|bit| pattern >> bit & 1 == 1).map(|bit| links[bit]));
            let is_clique =
                |set: &BTreeSet<BrokerId>| !blocked.iter().any(|(a, b)| set.contains(a) && set.contains(b));
            let is_majority = |set: &BTreeSet<BrokerId>| 2 * set.len() > count as usize;
            let mut world = World::new(count);
            world.block(blocked.clone());
            let withdrawn = world.run(5);
            let views = Vec::from_iter(world.brokers.iter().map(|broker| broker.serving(world.now)));
            assert!(views.iter().all(|view| !view.is_empty() && is_clique(view)), "{blocked:?}: {views:?}");
            let subsets = (0..1 << count).map(|bits| world.ids().filter(|id| bits >> id & 1 == 1).collect());
            let exists = subsets.filter(is_majority).any(|set| is_clique(&set));
            assert_eq!(views.iter().any(is_majority), exists, "{blocked:?}: {views:?}");
            assert_eq!((world.run(4), world.withdrawals()), (withdrawn.clone(), withdrawn.len() as u32));
            world.block([]);
            assert_eq!(world.run(4), [0; 0], "{blocked:?}");
        }
    }
}

#[test]
fn the_controller_withdraws_only_if_it_has_more_broken_links() {
    for (links, withdrawn) in [([(0, 1), (1, 0)], 1), ([(1, 0), (2, 0)], 0)] {
        let mut world = World::new(3);
        world.block(links);
        assert_eq!(world.run(4), [withdrawn]);
        let faults = world.brokers[2].faults(world.now);
        assert!(faults.iter().any(|fault| fault.message == "Broker 1 can't reach the peer port of broker 0"));
    }
}

#[test]
fn a_pause_is_no_broken_link() {
    let mut world = World::new(3);
    world.paused = Some(1);
    world.block([(0, 1), (2, 1), (1, 0)]);
    world.run(10);
    world.paused = None;
    world.run(2);
    assert_eq!(world.withdrawals(), 0);
}

#[test]
fn the_backoff_outgrows_a_flapping_link() {
    let mut world = World::new(3);
    for _ in 0..20 {
        world.block([(1, 2)]);
        world.run(5);
        world.block([]);
        world.run(10);
    }
    assert_eq!(world.withdrawals(), 4);
    assert_eq!(world.run(10), [0; 0]);
}

#[test]
fn a_shared_failure_withdraws_nobody_even_if_it_ends_unevenly() {
    for symptom in STORAGE_SYMPTOMS {
        let mut world = World::new(3);
        world.afflict(0..3, symptom);
        world.run(60);
        world.symptoms.retain(|(id, _), _| *id == 1);
        world.run(10);
        assert_eq!(world.withdrawals(), 0, "{symptom:?}");
    }
}

#[test]
fn only_the_cause_withdraws_and_not_its_victims() {
    let mut world = World::new(3);
    world.afflict(0..1, Symptom::Commit);
    world.afflict(2..3, Symptom::Disk);
    assert_eq!(world.run(6), [2]);
    world.symptoms.remove(&(0, Symptom::Commit));
    assert_eq!(world.run(600), [2]);
    world.symptoms.clear();
    assert_eq!((world.run(3), world.withdrawals()), (vec![], 1));
}

#[test]
fn slowness_withdraws_at_most_half_and_a_lost_store_all_but_one() {
    let mut world = World::new(3);
    world.afflict(0..1, Symptom::Commit);
    assert_eq!(world.run(6), [0]);
    world.symptoms.clear();
    world.afflict(1..2, Symptom::Commit);
    assert_eq!(world.run(10), [0]);
    world.afflict(1..3, Symptom::Store);
    assert_eq!(world.run(5), [1, 2]);
}

#[test]
fn slowness_that_follows_its_shards_withdraws_no_second_broker() {
    let mut world = World::new(5);
    for id in 0..5 {
        world.symptoms.clear();
        world.afflict(id..id + 1, Symptom::Commit);
        world.run(20);
    }
    assert_eq!(world.withdrawals(), 1);
}

#[test]
fn slowness_is_excused_only_while_it_lasts() {
    for symptom in Symptom::SLOWNESS {
        let mut world = World::new(3);
        for (slow, seconds, withdrawn) in
            [(0..1, 6, vec![0]), (1..2, 60, vec![]), (0..0, 13, vec![]), (2..3, 6, vec![2])]
        {
            world.symptoms.clear();
            world.afflict(slow, symptom);
            assert_eq!(world.run(seconds), withdrawn, "{symptom:?}");
        }
    }
}

#[test]
fn an_outage_of_a_remote_store_hides_no_fault_of_the_replicas() {
    for symptom in [Symptom::Disk, Symptom::Replication] {
        let mut world = World::new(3);
        world.afflict(0..3, Symptom::Store);
        world.afflict(0..2, Symptom::Commit);
        world.run(10);
        world.afflict(1..2, symptom);
        assert_eq!([world.run(6), world.run(60)], [[1], [1]], "{symptom:?}");
    }
}

#[test]
fn failed_reads_are_reported_and_start_the_checks_of_the_stores() {
    let mut world = World::new(3);
    world.afflict(1..2, Symptom::Read);
    assert_eq!(world.run(20), [0; 0]);
    assert!(world.brokers.iter().all(|broker| broker.wants_store_check(world.now)));
    assert_eq!(world.brokers[0].faults(world.now)[0].message, "Broker 1 can't read stored records");
}

#[test]
fn an_isolated_controller_knows_that_it_lacks_a_majority_before_it_would_fence() {
    let mut world = World::new(3);
    world.block([(0, 1), (1, 0), (0, 2), (2, 0)]);
    world.run(2);
    let lost = world.brokers.iter().map(|broker| broker.has_lost_majority(&[0, 1, 2], world.now));
    assert_eq!(Vec::from_iter(lost), [true, false, false]);
}
