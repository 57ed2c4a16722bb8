//! Tests that the format level can be raised only when all brokers support it, and that older brokers are rejected afterwards.

use bytes::Bytes;
use klamm_machine::{Format as _, Machine, PayloadReader, Record};
use klamm_model::{BrokerId, FormatLevel, NEWER_RELEASE_PHRASE, Replica, ShardId};

use super::Harness;
use crate::{
    BlockingBroker, BrokerStatus, Cluster, ClusterFormat, ClusterRecord, Command, RaiseError, Registration,
    Reply, version_with_levels,
};

const OLD: FormatLevel = FormatLevel::OLDEST_SERVED;
const NEW: FormatLevel = FormatLevel::NEWEST;

fn at_oldest_level() -> Harness {
    let mut harness = Harness::initialized();
    raise(&mut harness, OLD).unwrap();
    harness
}

/// Returns the registration of a broker that supports the levels up to `level_max`.
fn broker(id: BrokerId, level_max: FormatLevel) -> Registration {
    Registration {
        id,
        incarnation: [level_max.0 as u8; 16],
        host: "here".to_owned(),
        port: 9000 + id as u16,
        peer: format!("here:{id}"),
        rack: None,
        version: version_with_levels("0.2.0", OLD..=level_max),
        listeners: Vec::new(),
    }
}

fn raise(harness: &mut Harness, level: FormatLevel) -> Result<(), RaiseError> {
    match harness.submit(Command::RaiseFormatLevel(level)) {
        Reply::FormatLevelRaised(result) => result,
        other => panic!("{other:?}"),
    }
}

fn blocked(broker: BrokerId, is_live: bool, level_max: Option<FormatLevel>) -> Result<(), RaiseError> {
    Err(RaiseError::Blocked(vec![BlockingBroker { broker, is_live, level_max }]))
}

#[test]
fn supported_levels_are_encoded_in_the_version() {
    for (level_max, version) in [(OLD, "0.2.0+levels.4-4"), (NEW, "0.2.0+levels.4-5")] {
        let received: Registration =
            ClusterFormat::from_bytes(ClusterFormat::to_bytes(&broker(1, level_max)).into()).unwrap();
        assert_eq!((received.version.as_str(), received.format_levels()), (version, OLD..=level_max));
    }
}

#[test]
fn an_old_broker_blocks_the_raise_until_it_is_upgraded_or_unregistered() {
    let mut harness = at_oldest_level();
    harness.submit(Command::Register(broker(1, NEW)));
    harness.submit(Command::Register(broker(2, OLD)));
    assert_eq!(raise(&mut harness, NEW), blocked(2, true, Some(OLD)));
    harness.submit(Command::Register(broker(2, NEW)));
    assert_eq!(harness.0.check_level_raise(NEW), Ok(()));
    // Broker 2 is downgraded again, and then stops.
    harness.submit(Command::Register(broker(2, OLD)));
    harness.submit(Command::SetBrokerStatus { id: 2, incarnation: [4; 16], status: BrokerStatus::Fenced });
    assert_eq!(raise(&mut harness, NEW), blocked(2, false, Some(OLD)));
    let message = harness.0.check_level_raise(NEW).unwrap_err().to_string();
    assert!(message.contains("broker 2 is fenced and supports up to level 4"), "{message}");
    assert_eq!(harness.0.format_level(), OLD);
    harness.submit(Command::Unregister(2));
    assert_eq!(raise(&mut harness, NEW), Ok(()));
    assert_eq!(harness.0.format_level(), NEW);
}

#[test]
fn an_unregistered_voter_blocks_the_raise() {
    let mut harness = at_oldest_level();
    harness.submit(Command::Register(broker(1, NEW)));
    let replicas = [1, 2].map(|broker| Replica { broker, is_in_sync: true }).to_vec();
    harness.submit(Command::SetReplicas(vec![(ShardId::CLUSTER, replicas)]));
    assert_eq!(raise(&mut harness, NEW), blocked(2, false, None));
    harness.submit(Command::Register(broker(2, NEW)));
    assert_eq!(raise(&mut harness, NEW), Ok(()));
}

#[test]
fn a_raised_level_rejects_old_brokers_and_cannot_be_lowered() {
    let mut harness = at_oldest_level();
    harness.submit(Command::Register(broker(1, NEW)));
    assert_eq!([raise(&mut harness, NEW), raise(&mut harness, NEW)], [Ok(()), Ok(())]);
    let raised = harness.0.clone();
    for id in [1, 2] {
        let Reply::Unsupported(error) = harness.submit(Command::Register(broker(id, OLD))) else {
            panic!("broker {id} is registered")
        };
        assert!(error.to_string().contains(NEWER_RELEASE_PHRASE), "{error}");
    }
    assert_eq!(raise(&mut harness, OLD), Err(RaiseError::Lower(NEW)));
    assert_eq!(raise(&mut harness, FormatLevel(FormatLevel::NEWEST.0 + 1)), Err(RaiseError::Unknown));
    assert_eq!(harness.0, raised);
}

#[test]
fn a_snapshot_starts_with_the_level() {
    let harness = at_oldest_level();
    let (pairs, mut restored) = (harness.0.snapshot(), Cluster::default());
    assert_eq!(pairs[0].0[0], 18, "an earlier release stops at the first pair");
    pairs.into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, harness.0);
}

#[test]
fn the_registrations_of_old_brokers_do_not_block_the_migration() {
    let mut harness = Harness::initialized();
    let old = Registration { version: "0.1.0".to_owned(), ..broker(1, OLD) };
    assert_eq!(harness.submit(Command::Register(old)), Reply::Registered(Ok(1)));
    assert!(matches!(harness.submit(Command::Register(broker(2, NEW))), Reply::Unsupported(_)));
    assert_eq!(raise(&mut harness, OLD), Ok(()));
    assert_eq!(raise(&mut harness, NEW), blocked(1, true, Some(FormatLevel::FIRST)));
    harness.submit(Command::Register(broker(1, NEW)));
    assert_eq!(raise(&mut harness, NEW), Ok(()));
}

#[test]
fn unknown_levels_records_and_keys_are_reported_as_newer_data() {
    let next = FormatLevel::NEWEST.0 as u8 + 1;
    for record in [vec![26, 0, 0, 0, next], vec![200]] {
        let error = ClusterRecord::decode(&mut PayloadReader::new(record.into())).unwrap_err();
        assert!(error.is_newer() && error.to_string().contains(NEWER_RELEASE_PHRASE), "{error}");
    }
    for (key, value) in [(18, vec![1, 0, 0, 0, next]), (200, vec![1]), (0, vec![2])] {
        let error = Cluster::default().restore(Bytes::from(vec![key]), value.into()).unwrap_err();
        assert!(error.is_newer() && error.to_string().contains(NEWER_RELEASE_PHRASE), "{error}");
    }
}
