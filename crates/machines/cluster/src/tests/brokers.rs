//! Tests of broker registration, fencing and shard ownership.

use klamm_machine::Machine;
use klamm_model::{BrokerId, Epoch, ShardId};

use super::Harness;
use crate::{BrokerStatus, Cluster, Command, IdTaken, Registration, Reply, UnregisterError};

fn broker(id: BrokerId, incarnation: u8) -> Registration {
    Registration {
        id,
        incarnation: [incarnation; 16],
        host: "here".to_owned(),
        port: 9000 + u16::from(incarnation),
        peer: format!("here:{incarnation}"),
        rack: (incarnation == 2).then(|| "a".to_owned()),
        version: "1".to_owned(),
        listeners: Vec::new(),
    }
}

impl Harness {
    fn register(&mut self, id: BrokerId, incarnation: u8) -> Result<BrokerId, IdTaken> {
        match self.submit(Command::Register(broker(id, incarnation))) {
            Reply::Registered(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn set_status(&mut self, id: BrokerId, incarnation: u8, status: BrokerStatus) {
        self.submit(Command::SetBrokerStatus { id, incarnation: [incarnation; 16], status });
    }
}

#[test]
fn an_id_has_one_live_broker() {
    let mut harness = Harness::initialized();
    assert_eq!(harness.register(-1, 1), Ok(1));
    assert_eq!(harness.register(7, 2), Ok(7));
    assert_eq!(harness.register(-1, 3), Ok(8), "nobody had it");
    assert_eq!(harness.register(7, 2), Ok(7), "it asks again");
    assert_eq!(harness.register(7, 4), Err(IdTaken { peer: "here:2".to_owned() }));
    harness.set_status(7, 9, BrokerStatus::Fenced);
    assert!(harness.register(7, 4).is_err(), "another start was fenced");
    harness.set_status(7, 2, BrokerStatus::Fenced);
    assert_eq!(harness.register(7, 4), Ok(7));
}

#[test]
fn a_restarted_broker_gets_its_id_back_immediately() {
    let mut harness = Harness::initialized();
    assert_eq!((harness.register(-1, 1), harness.register(-1, 2)), (Ok(1), Ok(2)));
    for id in [2, -1] {
        let restarted = Registration { incarnation: [9; 16], ..broker(id, 2) };
        assert_eq!(harness.submit(Command::Register(restarted)), Reply::Registered(Ok(2)));
    }
}

/// The count shows that the first owner's state is stale when it gets the shard back.
#[test]
fn handovers_are_counted() {
    let mut harness = Harness::initialized();
    for owner in [1, 1, 2, 1] {
        harness.submit(Command::Assign(vec![(ShardId(1), owner)]));
    }
    assert_eq!(harness.0.shards().find(|(id, _)| *id == ShardId(1)).unwrap().1.handovers, 3);
}

#[test]
fn only_a_fenced_broker_can_be_unregistered() {
    let mut harness = Harness::initialized();
    harness.register(1, 1).unwrap();
    let unregister = |harness: &mut Harness| match harness.submit(Command::Unregister(1)) {
        Reply::Unregistered(result) => result,
        other => panic!("{other:?}"),
    };
    assert_eq!(unregister(&mut harness), Err(UnregisterError::Live));
    harness.set_status(1, 1, BrokerStatus::Fenced);
    assert_eq!(unregister(&mut harness), Ok(()));
    assert_eq!(unregister(&mut harness), Err(UnregisterError::Unknown));
    assert_eq!(harness.0.brokers().count(), 0);
}

/// A Java client keeps its connection to a node when the node's id gets another address, as long as a broker responds at the old one.
#[test]
fn no_id_is_given_to_another_address() {
    let mut harness = Harness::initialized();
    assert_eq!((harness.register(-1, 1), harness.register(-1, 2)), (Ok(1), Ok(2)));
    harness.set_status(1, 1, BrokerStatus::Fenced);
    assert_eq!(harness.register(-1, 3), Ok(3));
    let restarted = Registration { port: 9001, ..broker(-1, 4) };
    assert_eq!(harness.submit(Command::Register(restarted)), Reply::Registered(Ok(1)), "it was here before");
    for (id, incarnation) in [(1, 4), (2, 2), (3, 3)] {
        harness.set_status(id, incarnation, BrokerStatus::Fenced);
        harness.submit(Command::Unregister(id));
    }
    assert_eq!(harness.register(-1, 5), Ok(4));
}

/// Such a broker has no peer address, and unregisters the previous incarnation that it finds in its data directory.
#[test]
fn a_standalone_broker_always_gets_id_1() {
    let mut harness = Harness::initialized();
    for incarnation in 1..4 {
        let alone = Registration { peer: String::new(), ..broker(-1, incarnation) };
        assert_eq!(harness.submit(Command::Register(alone)), Reply::Registered(Ok(1)));
        harness.set_status(1, incarnation, BrokerStatus::Fenced);
        harness.submit(Command::Unregister(1));
    }
}

#[test]
fn a_shard_is_served_once_its_owner_reports_it() {
    let mut harness = Harness::initialized();
    harness.register(1, 1).unwrap();
    harness.register(2, 2).unwrap();
    harness.submit(Command::SetController { controller: 2, secret: [5; 32] });
    harness.submit(Command::SetController { controller: 1, secret: [6; 32] });
    assert_eq!((harness.0.controller(), harness.0.secret()), (Some(1), Some([5; 32])));
    let shard = ShardId(1);
    harness.submit(Command::Assign(vec![(shard, 2), (ShardId(2), 1)]));
    assert_eq!(harness.0.owner(shard), None);
    let serving = |owner, epoch, handovers| {
        let epoch = Epoch(epoch);
        Command::Serving { shard, owner, epoch, handovers }
    };
    harness.submit(serving(1, 8, 1));
    assert_eq!(harness.0.owner(shard), None, "it is another's");
    harness.submit(serving(2, 9, 1));
    harness.submit(serving(2, 8, 1));
    assert_eq!(harness.0.owner(shard), Some((2, Epoch(9))));
    let mut restored = Cluster::default();
    for (key, value) in harness.0.snapshot() {
        for end in 0..value.len() {
            assert!(restored.clone().restore(key.clone(), value.slice(..end)).is_err());
        }
        restored.restore(key, value).unwrap();
    }
    assert_eq!(restored, harness.0);
    for owner in [1, 2] {
        harness.submit(Command::Assign(vec![(shard, owner)]));
    }
    harness.submit(serving(2, 9, 1));
    assert_eq!(harness.0.owner(shard), None, "that was before another one had it");
    harness.submit(serving(2, 11, 3));
    assert_eq!(harness.0.owner(shard), Some((2, Epoch(11))));
    harness.set_status(2, 2, BrokerStatus::Fenced);
    assert_eq!(harness.0.owner(shard), None);
}

/// A restarting broker fences its previous incarnation before it registers.
#[test]
fn starting_a_broker_needs_no_free_space() {
    let fence = Command::SetBrokerStatus { id: 1, incarnation: [1; 16], status: BrokerStatus::Fenced };
    let (register, lead) =
        (Command::Register(broker(1, 2)), Command::SetController { controller: 1, secret: [0; 32] });
    for command in [fence, Command::Unregister(1), register, lead, Command::Assign(Vec::new())] {
        assert_eq!(Cluster::space_bytes(&command), None, "{command:?}");
    }
}
