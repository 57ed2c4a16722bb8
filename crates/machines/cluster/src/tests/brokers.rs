//! Brokers come and go, and own shards.

use klamm_machine::Machine;
use klamm_model::{BrokerId, Epoch, ShardId};

use super::Story;
use crate::{Cluster, Command, IdTaken, Registration, Reply, BrokerStatus, UnregisterError};

fn broker(id: BrokerId, start: u8) -> Registration {
    Registration {
        id,
        incarnation: [start; 16],
        host: "here".to_owned(),
        port: 9000 + u16::from(start),
        peer: format!("here:{start}"),
        rack: (start == 2).then(|| "a".to_owned()),
        version: "1".to_owned(),
        listeners: Vec::new(),
    }
}

impl Story {
    fn register(&mut self, id: BrokerId, start: u8) -> Result<BrokerId, IdTaken> {
        match self.tell(Command::Register(broker(id, start))) {
            Reply::Registered(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn stand(&mut self, id: BrokerId, start: u8, status: BrokerStatus) {
        self.tell(Command::SetBrokerStatus { id, incarnation: [start; 16], status });
    }
}

#[test]
fn an_id_has_one_live_broker() {
    let mut story = Story::begin();
    assert_eq!(story.register(-1, 1), Ok(1));
    assert_eq!(story.register(7, 2), Ok(7));
    assert_eq!(story.register(-1, 3), Ok(8), "nobody had it");
    assert_eq!(story.register(7, 2), Ok(7), "it asks again");
    assert_eq!(story.register(7, 4), Err(IdTaken { peer: "here:2".to_owned() }));
    story.stand(7, 9, BrokerStatus::Fenced);
    assert!(story.register(7, 4).is_err(), "another start was fenced");
    story.stand(7, 2, BrokerStatus::Fenced);
    assert_eq!(story.register(7, 4), Ok(7));
}

#[test]
fn a_broker_that_starts_again_has_its_id_at_once() {
    let mut story = Story::begin();
    assert_eq!((story.register(-1, 1), story.register(-1, 2)), (Ok(1), Ok(2)));
    for id in [2, -1] {
        let again = Registration { incarnation: [9; 16], ..broker(id, 2) };
        assert_eq!(story.tell(Command::Register(again)), Reply::Registered(Ok(2)));
    }
}

/// What the first owner knows is old when it has the shard again.
#[test]
fn handovers_are_counted() {
    let mut story = Story::begin();
    for owner in [1, 1, 2, 1] {
        story.tell(Command::Assign(vec![(ShardId(1), owner)]));
    }
    assert_eq!(story.0.shards().find(|(id, _)| *id == ShardId(1)).unwrap().1.handovers, 3);
}

#[test]
fn only_a_broker_that_is_gone_is_forgotten() {
    let mut story = Story::begin();
    story.register(1, 1).unwrap();
    let forget = |story: &mut Story| match story.tell(Command::Unregister(1)) {
        Reply::Unregistered(result) => result,
        other => panic!("{other:?}"),
    };
    assert_eq!(forget(&mut story), Err(UnregisterError::Live));
    story.stand(1, 1, BrokerStatus::Fenced);
    assert_eq!(forget(&mut story), Ok(()));
    assert_eq!(forget(&mut story), Err(UnregisterError::Unknown));
    assert_eq!(story.0.brokers().count(), 0);
}

/// A Java client that has a connection to a node keeps it when the node's id gets another address, and somebody answers at the old one.
#[test]
fn no_id_is_given_to_another_address() {
    let mut story = Story::begin();
    assert_eq!((story.register(-1, 1), story.register(-1, 2)), (Ok(1), Ok(2)));
    story.stand(1, 1, BrokerStatus::Fenced);
    assert_eq!(story.register(-1, 3), Ok(3));
    let again = Registration { port: 9001, ..broker(-1, 4) };
    assert_eq!(story.tell(Command::Register(again)), Reply::Registered(Ok(1)), "it was here before");
    for (id, start) in [(1, 4), (2, 2), (3, 3)] {
        story.stand(id, start, BrokerStatus::Fenced);
        story.tell(Command::Unregister(id));
    }
    assert_eq!(story.register(-1, 5), Ok(4));
}

/// It has no peers, and unregisters what its folder has of its last start.
#[test]
fn a_broker_that_is_always_alone_is_the_first() {
    let mut story = Story::begin();
    for start in 1..4 {
        let alone = Registration { peer: String::new(), ..broker(-1, start) };
        assert_eq!(story.tell(Command::Register(alone)), Reply::Registered(Ok(1)));
        story.stand(1, start, BrokerStatus::Fenced);
        story.tell(Command::Unregister(1));
    }
}

#[test]
fn a_shard_is_served_once_its_owner_says_so() {
    let mut story = Story::begin();
    story.register(1, 1).unwrap();
    story.register(2, 2).unwrap();
    story.tell(Command::SetController { controller: 2, secret: [5; 32] });
    story.tell(Command::SetController { controller: 1, secret: [6; 32] });
    assert_eq!((story.0.controller(), story.0.secret()), (Some(1), Some([5; 32])));
    let shard = ShardId(1);
    story.tell(Command::Assign(vec![(shard, 2), (ShardId(2), 1)]));
    assert_eq!(story.0.owner(shard), None);
    let serving = |owner, epoch, handovers| {
        let epoch = Epoch(epoch);
        Command::Serving { shard, owner, epoch, handovers }
    };
    story.tell(serving(1, 8, 1));
    assert_eq!(story.0.owner(shard), None, "it is another's");
    story.tell(serving(2, 9, 1));
    story.tell(serving(2, 8, 1));
    assert_eq!(story.0.owner(shard), Some((2, Epoch(9))));
    let mut restored = Cluster::default();
    for (key, value) in story.0.snapshot() {
        for end in 0..value.len() {
            assert!(restored.clone().restore(key.clone(), value.slice(..end)).is_err());
        }
        restored.restore(key, value).unwrap();
    }
    assert_eq!(restored, story.0);
    for owner in [1, 2] {
        story.tell(Command::Assign(vec![(shard, owner)]));
    }
    story.tell(serving(2, 9, 1));
    assert_eq!(story.0.owner(shard), None, "that was before another one had it");
    story.tell(serving(2, 11, 3));
    assert_eq!(story.0.owner(shard), Some((2, Epoch(11))));
    story.stand(2, 2, BrokerStatus::Fenced);
    assert_eq!(story.0.owner(shard), None);
}

/// A broker that starts again fences its last incarnation before it registers.
#[test]
fn a_start_needs_no_free_space() {
    let fence = Command::SetBrokerStatus { id: 1, incarnation: [1; 16], status: BrokerStatus::Fenced };
    let (register, lead) =
        (Command::Register(broker(1, 2)), Command::SetController { controller: 1, secret: [0; 32] });
    for command in [fence, Command::Unregister(1), register, lead, Command::Assign(Vec::new())] {
        assert_eq!(Cluster::space_bytes(&command), None, "{command:?}");
    }
}
