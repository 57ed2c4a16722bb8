//! Tests that the format level can be raised only when all brokers support it, and that older brokers are rejected afterwards.

use bytes::Bytes;
use klamm_machine::{Format as _, Machine, PayloadReader, Record};
use klamm_model::{BrokerId, FormatLevel, NEWER_RELEASE_PHRASE, Replica, ShardId, StorageClass, TopicId};

use super::Harness;
use crate::{
    BlockingBroker, BrokerStatus, Cluster, ClusterFormat, ClusterRecord, Command, ConfigChange, ConfigError,
    ConfigsChange, RaiseError, Registration, Reply, version_with_levels,
};

const ONE: FormatLevel = FormatLevel(1);
const TWO: FormatLevel = FormatLevel(2);

/// Returns the registration of a broker that supports the levels up to `level_max`.
fn broker(id: BrokerId, level_max: FormatLevel) -> Registration {
    Registration {
        id,
        incarnation: [level_max.0 as u8; 16],
        host: "here".to_owned(),
        port: 9000 + id as u16,
        peer: format!("here:{id}"),
        rack: None,
        version: version_with_levels("0.1.0", ONE..=level_max),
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
    for (level_max, version) in [(ONE, "0.1.0"), (TWO, "0.1.0+levels.1-2")] {
        let received: Registration =
            ClusterFormat::from_bytes(ClusterFormat::to_bytes(&broker(1, level_max)).into()).unwrap();
        assert_eq!((received.version.as_str(), received.format_levels()), (version, ONE..=level_max));
    }
}

#[test]
fn an_old_broker_blocks_the_raise_until_it_is_upgraded_or_unregistered() {
    let mut harness = Harness::initialized();
    harness.submit(Command::Register(broker(1, TWO)));
    harness.submit(Command::Register(broker(2, ONE)));
    assert_eq!(raise(&mut harness, TWO), blocked(2, true, Some(ONE)));
    harness.submit(Command::Register(broker(2, TWO)));
    assert_eq!(harness.0.check_level_raise(TWO), Ok(()));
    // Broker 2 is downgraded again, and then stops.
    harness.submit(Command::Register(broker(2, ONE)));
    harness.submit(Command::SetBrokerStatus { id: 2, incarnation: [1; 16], status: BrokerStatus::Fenced });
    assert_eq!(raise(&mut harness, TWO), blocked(2, false, Some(ONE)));
    let message = harness.0.check_level_raise(TWO).unwrap_err().to_string();
    assert!(message.contains("broker 2 is fenced and supports up to level 1"), "{message}");
    assert_eq!(harness.0.format_level(), ONE);
    harness.submit(Command::Unregister(2));
    assert_eq!(raise(&mut harness, TWO), Ok(()));
    assert_eq!(harness.0.format_level(), TWO);
}

#[test]
fn an_unregistered_voter_blocks_the_raise() {
    let mut harness = Harness::initialized();
    harness.submit(Command::Register(broker(1, TWO)));
    let replicas = [1, 2].map(|broker| Replica { broker, is_in_sync: true }).to_vec();
    harness.submit(Command::SetReplicas(vec![(ShardId::CLUSTER, replicas)]));
    assert_eq!(raise(&mut harness, TWO), blocked(2, false, None));
    harness.submit(Command::Register(broker(2, TWO)));
    assert_eq!(raise(&mut harness, TWO), Ok(()));
}

#[test]
fn a_raised_level_rejects_old_brokers_and_cannot_be_lowered() {
    let mut harness = Harness::initialized();
    harness.submit(Command::Register(broker(1, TWO)));
    assert_eq!([raise(&mut harness, TWO), raise(&mut harness, TWO)], [Ok(()), Ok(())]);
    let raised = harness.0.clone();
    for id in [1, 2] {
        let Reply::Unsupported(error) = harness.submit(Command::Register(broker(id, ONE))) else {
            panic!("broker {id} is registered")
        };
        assert!(error.to_string().contains(NEWER_RELEASE_PHRASE), "{error}");
    }
    assert_eq!(raise(&mut harness, ONE), Err(RaiseError::Lower(TWO)));
    assert_eq!(raise(&mut harness, FormatLevel(FormatLevel::NEWEST.0 + 1)), Err(RaiseError::Unknown));
    assert_eq!(harness.0, raised);
}

#[test]
fn snapshots_have_the_level_only_above_the_first() {
    /// The highest kind of snapshot key that commit d0f5763 can read.
    const FIRST_KEYS_MAX: u8 = 17;
    let mut harness = Harness::initialized();
    harness.submit(Command::Register(broker(1, TWO)));
    assert!(harness.0.snapshot().iter().all(|(key, _)| key[0] <= FIRST_KEYS_MAX));
    raise(&mut harness, TWO).unwrap();
    let (pairs, mut restored) = (harness.0.snapshot(), Cluster::default());
    assert!(pairs[0].0[0] > FIRST_KEYS_MAX, "an earlier release stops at the first pair");
    pairs.into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, harness.0);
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

#[test]
fn a_topic_configuration_requires_its_format_level() {
    let mut harness = Harness::initialized();
    harness.create("a", 1, 1, StorageClass::Disk);
    let alter = || {
        let change = ("klamm.validate.compressed".to_owned(), ConfigChange::Set("false".to_owned()));
        Command::AlterConfigs { topic: TopicId([1; 16]), change: ConfigsChange::Incremental(vec![change]) }
    };
    let expected = "klamm.validate.compressed needs format level 2, and the cluster is at 1; upgrade all brokers, then run \
               `klamm cluster upgrade`";
    let Reply::Configured(Err(ConfigError::Invalid(error))) = harness.submit(alter()) else {
        panic!("the change was not rejected as invalid")
    };
    assert_eq!(error.to_string(), expected);
    raise(&mut harness, TWO).unwrap();
    assert_eq!(harness.submit(alter()), Reply::Configured(Ok(())));
}

#[test]
fn the_topic_configurations_of_kafka_4_4_require_their_format_level() {
    for (name, value) in [
        ("errors.deadletterqueue.group.enable", "true"),
        ("max.decompressed.message.bytes", "1000"),
        ("remote.copy.lag.bytes", "5"),
        ("remote.copy.lag.ms", "-1"),
    ] {
        let mut harness = Harness::initialized();
        harness.create("a", 1, 1, StorageClass::Disk);
        let alter = || {
            let change = (name.to_owned(), ConfigChange::Set(value.to_owned()));
            Command::AlterConfigs {
                topic: TopicId([1; 16]),
                change: ConfigsChange::Incremental(vec![change]),
            }
        };
        let Reply::Configured(Err(ConfigError::Invalid(error))) = harness.submit(alter()) else {
            panic!("{name} was not rejected as invalid")
        };
        assert!(error.to_string().contains("needs format level 2"), "{error}");
        raise(&mut harness, TWO).unwrap();
        assert_eq!(harness.submit(alter()), Reply::Configured(Ok(())), "{name}");
    }
}
