//! Tests of shard assignment, with clusters written as text. A broker is its `ID` followed by its rack, and by `!` if it is leaving. A
//! shard is `ID:LOAD@OWNER`, followed by `~` and its preferred rack or broker, or by `~=1,2` for the only brokers that may own it. An
//! expected move is `SHARD>BROKER`.

use super::*;

fn brokers(text: &str) -> Vec<Broker> {
    let create = |word: &str| {
        let name = word.trim_end_matches('!');
        let (id, rack) = name.split_at(name.find(char::is_alphabetic).unwrap_or(name.len()));
        let rack = (!rack.is_empty()).then(|| rack.into());
        Broker { id: id.parse().expect("an id"), rack, is_leaving: word != name }
    };
    text.split_whitespace().map(create).collect()
}

fn shards(text: &str) -> Vec<Shard> {
    let create = |word: &str| {
        let (word, prefers) =
            word.split_once('~').map_or((word, None), |(word, preference)| (word, Some(preference)));
        let (word, owner) = word.split_once('@').map_or((word, None), |(word, owner)| (word, Some(owner)));
        let (id, load) = word.split_once(':').expect("a load");
        let preference = |preference: &str| match preference.strip_prefix('=') {
            Some(ids) => {
                OwnerPreference::OneOf(ids.split(',').map(|id| id.parse().expect("an id")).collect())
            }
            None => preference
                .parse()
                .map_or_else(|_| OwnerPreference::Rack(preference.into()), OwnerPreference::Broker),
        };
        Shard {
            id: ShardId(id.parse().expect("an id")),
            load: load.parse().expect("a number"),
            owner: owner.map(|owner| owner.parse().expect("an id")),
            prefers: prefers.map(preference),
        }
    };
    text.split_whitespace().map(create).collect()
}

fn check(case: &str, cluster: &str, given: &str, expected: &str) {
    let changes = assign(&brokers(cluster), &shards(given), usize::MAX);
    let changes: Vec<_> = changes.iter().map(|(shard, owner)| format!("{shard}>{owner}")).collect();
    assert_eq!(changes.join(" "), expected, "{case}: {cluster}; {given}");
}

#[test]
fn shards_get_owners() {
    check("nobody is there", "", "1:5 2:5@1", "");
    check("a first broker takes all", "1", "0:5@1 1:5 2:5", "1>1 2>1");
    check("shards are shared out", "1 2 3", "1:5 2:5 3:5 4:5 5:5 6:5", "1>1 2>2 3>3 4>1 5>2 6>3");
    check("the largest first", "1 2", "1:1 2:1 3:1 4:3", "1>2 2>2 3>2 4>1");
    check("a dead owner is replaced", "1 2", "1:5@1 2:5@2 3:5@9", "3>1");
    check("a broker leaves", "1 2 3!", "1:5@1 2:5@2 3:5@3 4:5@3", "3>1 4>2");
    check("all leave: they keep theirs", "1! 2!", "1:5@1 2:5@1 3:5@1 4:5@9", "4>2");
    check("shard 0 stays, and counts", "1 2", "0:5@1 1:5", "1>2");
    check("shard 0 is not assigned", "1 2", "0:5@9 1:5@1 2:5@2", "");
    check("idle shards are shared out, too", "1 2", "1:0 2:0 3:0 4:0", "1>1 2>2 3>1 4>2");
}

#[test]
fn racks_share_the_shards() {
    check("one in each rack", "1a 2a 3b 4b 5c 6c", "1:5 2:5 3:5", "1>1 2>3 3>5");
    check("two in a rack: one moves", "1a 2a 3b 4b", "1:5@1 2:5@2", "1>3");
    check("full racks do not matter", "1a 2a 3b", "1:5@1 2:5@2 3:5@3", "");
}

#[test]
fn moves_shards_only_for_a_clear_gain() {
    check("as equal as can be", "1 2", "1:5@1 2:5@1 3:5@2", "");
    check("two too many", "1 2", "1:5@1 2:5@1 3:5@1 4:5@2", "1>2");
    check("a small difference", "1 2", "1:50@1 2:50@1 3:2@1 4:48@2 5:50@2", "");
    check("one move that does it", "1 2", "1:10@1 2:20@1 3:30@1 4:40@1 5:1@2", "4>2");
    check("a new broker", "1 2 3", "1:5@1 2:5@1 3:5@1 4:5@2 5:5@2 6:5@2", "1>3 4>3");
    check("a hot shard is left alone", "1 2", "1:100@1 2:5@2 3:5@2", "");
}

#[test]
fn preferences_only_break_ties() {
    check("back to its broker", "1 2 3", "1:5~3 2:5~2 3:5~1", "1>3 2>2 3>1");
    check("to its rack", "1a 2b", "1:5~b 2:5~a", "1>2 2>1");
    check("but not out of balance", "1 2", "1:5~1 2:5~1 3:5~1 4:5~1", "1>1 2>2 3>1 4>2");
    check("no move of its own", "1 2", "1:5@1~2 2:5@2~1", "");
    check(
        "a broker that is back gets its own",
        "1 2 3",
        "1:5@1 2:5@1~3 3:5@1 4:5@2 5:5@2 6:5@2~3",
        "2>3 6>3",
    );
}

#[test]
fn assigns_shards_only_to_allowed_brokers() {
    check("not the emptiest broker", "1 2 3", "1:5@1~=1,2 2:5@2~=1,2 3:5~=1,2", "3>1");
    check("an owner without a replica", "1 2 3", "1:5@3~=1,2 2:5@1", "1>2");
    check("no balance without a replica", "1 2", "1:5@1~=1 2:5@1~=1", "");
    check("balance among replicas", "1 2", "1:5@1~=1 2:5@1~=1,2", "2>2");
    check("no replica takes shards", "1! 2", "1:5@1~=1,9", "1>2");
    check("and the stand-in keeps it", "1! 2 3", "1:5@3~=1,9", "");
}

#[test]
fn limits_balancing_moves_per_round() {
    let (cluster, mut given) = (brokers("1 2"), shards("1:5@1 2:5@1 3:5@1 4:5@1 5:5@1 6:5@1 7:5@9 8:5@9"));
    for expected in [&[(ShardId(1), 2), (ShardId(7), 2), (ShardId(8), 2)][..], &[(ShardId(2), 2)], &[]] {
        let changes = assign(&cluster, &given, 1);
        assert_eq!(changes, expected);
        apply(&mut given, &changes);
    }
}

fn apply(shards: &mut [Shard], changes: &[(ShardId, BrokerId)]) {
    for shard in shards {
        shard.owner =
            changes.iter().find(|change| change.0 == shard.id).map_or(shard.owner, |change| Some(change.1));
    }
}

/// A seeded random number generator (SplitMix64).
struct Rng(u64);

impl Rng {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }

    fn brokers(&mut self) -> Vec<Broker> {
        let (racks, count) = (1 + self.below(4), 1 + self.below(12));
        let create = |id| Broker {
            id,
            rack: Some(format!("r{}", self.below(racks)).into()),
            is_leaving: self.below(8) == 0,
        };
        (1..=count as i32).map(create).collect()
    }

    /// Generates shards whose loads are all equal, all similar, or far apart. Each owner is live, gone or absent.
    fn shards(&mut self) -> Vec<Shard> {
        let (kind, count) = (self.below(3), self.below(80));
        let create = |id| Shard {
            id: ShardId(id),
            load: match kind {
                0 => 100,
                1 => 50 + self.below(100),
                _ => 1 << self.below(50),
            },
            owner: (self.below(5) > 0).then(|| self.below(16) as i32),
            prefers: match self.below(4) {
                0 => Some(OwnerPreference::Broker(self.below(16) as i32)),
                1 => Some(OwnerPreference::Rack(format!("r{}", self.below(4)).into())),
                _ => None,
            },
        };
        (0..count as u32).map(create).collect()
    }
}

/// Returns the load of each broker that is not leaving, with the weight of its smallest movable shard, and the plan's slack.
fn loads(brokers: &[Broker], shards: &[Shard]) -> (Vec<(i128, i128)>, i128) {
    let plan = Plan::new(brokers.iter().filter(|broker| !broker.is_leaving).collect(), shards);
    let smallest = |node| {
        let own =
            plan.items.iter().filter(|item| item.node == Some(node) && item.shard.id != ShardId::CLUSTER);
        own.map(|item| item.weight).min().unwrap_or(i128::MAX / 2)
    };
    let nodes = plan.nodes.iter().enumerate();
    (nodes.map(|(at, node)| (node.load, smallest(at))).collect(), plan.slack)
}

#[test]
fn random_clusters_converge_to_a_balanced_assignment() {
    for seed in 0..3000 {
        let mut rng = Rng(seed);
        let (brokers, mut shards) = (rng.brokers(), rng.shards());
        let staying = |id| brokers.iter().any(|broker| broker.id == id && !broker.is_leaving);
        if !brokers.iter().any(|broker| staying(broker.id)) {
            continue;
        }
        let changes = assign(&brokers, &shards, usize::MAX);
        let mut shuffled = shards.clone();
        shuffled.sort_by_cached_key(|_| rng.below(1000));
        assert_eq!(
            assign(&brokers, &shuffled, usize::MAX),
            changes,
            "seed {seed}: the order does not matter"
        );

        // Apply the moves both in small rounds and all at once. Every shard must have a live owner, and the moves must converge.
        let mut rounds = shards.clone();
        let first = assign(&brokers, &rounds, 0);
        apply(&mut rounds, &first);
        for round in 0.. {
            let owned = |shard: &Shard| shard.id == ShardId::CLUSTER || shard.owner.is_some_and(staying);
            assert!(rounds.iter().all(owned), "seed {seed}, round {round}");
            let changes = assign(&brokers, &rounds, 2);
            assert!(changes.len() <= 2 && round < 100, "seed {seed}, round {round}: {changes:?}");
            if changes.is_empty() {
                break;
            }
            apply(&mut rounds, &changes);
        }
        apply(&mut shards, &changes);
        assert_eq!(assign(&brokers, &shards, usize::MAX), [], "seed {seed}: what is balanced stays");

        // A broker's load exceeds the lowest load by at most its smallest movable shard plus the slack.
        for shards in [&shards, &rounds] {
            let (loads, slack) = loads(&brokers, shards);
            let least = loads.iter().map(|(load, _)| *load).min().expect("somebody stays");
            for (load, smallest) in loads {
                assert!(load - least <= smallest + slack, "seed {seed}: {load} {least} {smallest} {slack}");
            }
        }
    }
}

/// Uses shards of equal load and no racks. With racks, one or two more shards may move to balance the racks.
#[test]
fn a_joining_or_leaving_broker_moves_only_its_share() {
    for seed in 0..1000 {
        let mut rng = Rng(seed);
        let (mut brokers, mut shards) = (rng.brokers(), rng.shards());
        for broker in &mut brokers {
            (broker.rack, broker.is_leaving) = (None, false);
        }
        shards.iter_mut().for_each(|shard| shard.load = 100);
        let changes = assign(&brokers, &shards, usize::MAX);
        apply(&mut shards, &changes);

        brokers.push(Broker { id: 99, rack: None, is_leaving: false });
        let changes = assign(&brokers, &shards, usize::MAX);
        let share = shards.len().div_ceil(brokers.len());
        let is_share = changes.len() <= share && changes.iter().all(|(_, owner)| *owner == 99);
        assert!(is_share, "seed {seed}, a broker comes: {changes:?}");
        apply(&mut shards, &changes);

        let gone = brokers.remove(rng.below(brokers.len() as u64) as usize).id;
        let own = shards.iter().filter(|shard| shard.owner == Some(gone) && shard.id != ShardId::CLUSTER);
        let own: Vec<_> = own.map(|shard| shard.id).collect();
        let moved: Vec<_> =
            assign(&brokers, &shards, usize::MAX).into_iter().map(|(shard, _)| shard).collect();
        assert_eq!(moved, own, "seed {seed}, broker {gone} goes");
    }
}

#[test]
fn an_idle_broker_gets_a_shard_through_a_chain_of_moves() {
    let brokers = [1, 2, 3].map(|id| Broker { id, rack: None, is_leaving: false });
    let shards = [(1, 1, [1, 2]), (2, 1, [1, 2]), (3, 2, [2, 3])].map(|(id, owner, allowed)| Shard {
        id: ShardId(id),
        load: 1,
        owner: Some(owner),
        prefers: Some(OwnerPreference::OneOf(allowed.into())),
    });
    assert_eq!(assign(&brokers, &shards, 1), [(ShardId(1), 2), (ShardId(3), 3)]);
}
