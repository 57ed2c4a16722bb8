//! The format level rises when all brokers support it, and keeps out those that don't.

use bytes::Bytes;
use klamm_machine::{Machine, PayloadReader, Record};
use klamm_model::{BrokerId, FormatLevel, NEWER, Replica, ShardId, StorageClass, TopicId};

use super::Story;
use crate::{
    Blocker, Cluster, ClusterRecord, Command, ConfigChange, ConfigError, ConfigsChange, RaiseError,
    Registration, Reply, BrokerStatus, version_with_levels,
};

const ONE: FormatLevel = FormatLevel(1);
const TWO: FormatLevel = FormatLevel(2);

/// A start of a broker that supports the levels up to this one.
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

fn raise(story: &mut Story, level: FormatLevel) -> Result<(), RaiseError> {
    match story.tell(Command::RaiseFormatLevel(level)) {
        Reply::FormatLevelRaised(result) => result,
        other => panic!("{other:?}"),
    }
}

fn blocked(broker: BrokerId, is_live: bool, level_max: Option<FormatLevel>) -> Result<(), RaiseError> {
    Err(RaiseError::Blocked(vec![Blocker { broker, is_live, level_max }]))
}

#[test]
fn levels_travel_in_the_version() {
    for (level_max, version) in [(ONE, "0.1.0"), (TWO, "0.1.0+levels.1-2")] {
        let received = Registration::from_bytes(broker(1, level_max).to_bytes()).unwrap();
        assert_eq!((received.version.as_str(), received.format_levels()), (version, ONE..=level_max));
    }
}

#[test]
fn an_old_broker_blocks_the_raise_until_it_is_upgraded_or_unregistered() {
    let mut story = Story::begin();
    story.tell(Command::Register(broker(1, TWO)));
    story.tell(Command::Register(broker(2, ONE)));
    assert_eq!(raise(&mut story, TWO), blocked(2, true, Some(ONE)));
    story.tell(Command::Register(broker(2, TWO)));
    assert_eq!(story.0.check_raise(TWO), Ok(()));
    // It goes back, and stops.
    story.tell(Command::Register(broker(2, ONE)));
    story.tell(Command::SetBrokerStatus { id: 2, incarnation: [1; 16], status: BrokerStatus::Fenced });
    assert_eq!(raise(&mut story, TWO), blocked(2, false, Some(ONE)));
    let said = story.0.check_raise(TWO).unwrap_err().to_string();
    assert!(said.contains("broker 2 is fenced and supports up to level 1"), "{said}");
    assert_eq!(story.0.format_level(), ONE);
    story.tell(Command::Unregister(2));
    assert_eq!(raise(&mut story, TWO), Ok(()));
    assert_eq!(story.0.format_level(), TWO);
}

#[test]
fn an_unregistered_voter_blocks_the_raise() {
    let mut story = Story::begin();
    story.tell(Command::Register(broker(1, TWO)));
    let replicas = [1, 2].map(|broker| Replica { broker, is_in_sync: true }).to_vec();
    story.tell(Command::SetReplicas(vec![(ShardId::CLUSTER, replicas)]));
    assert_eq!(raise(&mut story, TWO), blocked(2, false, None));
    story.tell(Command::Register(broker(2, TWO)));
    assert_eq!(raise(&mut story, TWO), Ok(()));
}

#[test]
fn after_the_raise_there_is_no_way_back() {
    let mut story = Story::begin();
    story.tell(Command::Register(broker(1, TWO)));
    assert_eq!([raise(&mut story, TWO), raise(&mut story, TWO)], [Ok(()), Ok(())]);
    let raised = story.0.clone();
    for id in [1, 2] {
        let Reply::Unsupported(why) = story.tell(Command::Register(broker(id, ONE))) else {
            panic!("broker {id} is registered")
        };
        assert!(why.to_string().contains(NEWER), "{why}");
    }
    assert_eq!(raise(&mut story, ONE), Err(RaiseError::Lower(TWO)));
    assert_eq!(raise(&mut story, FormatLevel(FormatLevel::NEWEST.0 + 1)), Err(RaiseError::Unknown));
    assert_eq!(story.0, raised);
}

#[test]
fn snapshots_have_the_level_only_above_the_first() {
    /// The highest kind of key that commit d0f5763 reads.
    const FIRST_KEYS_MAX: u8 = 17;
    let mut story = Story::begin();
    story.tell(Command::Register(broker(1, TWO)));
    assert!(story.0.snapshot().iter().all(|(key, _)| key[0] <= FIRST_KEYS_MAX));
    raise(&mut story, TWO).unwrap();
    let (pairs, mut restored) = (story.0.snapshot(), Cluster::default());
    assert!(pairs[0].0[0] > FIRST_KEYS_MAX, "an earlier release stops at the first pair");
    pairs.into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, story.0);
}

#[test]
fn later_levels_records_and_keys_are_newer_data() {
    let next = FormatLevel::NEWEST.0 as u8 + 1;
    for record in [vec![26, 0, 0, 0, next], vec![200]] {
        let error = ClusterRecord::decode(&mut PayloadReader::new(record.into())).unwrap_err();
        assert!(error.is_newer() && error.to_string().contains(NEWER), "{error}");
    }
    for (key, value) in [(18, vec![1, 0, 0, 0, next]), (200, vec![1]), (0, vec![2])] {
        let error = Cluster::default().restore(Bytes::from(vec![key]), value.into()).unwrap_err();
        assert!(error.is_newer() && error.to_string().contains(NEWER), "{error}");
    }
}

#[test]
fn a_topic_configuration_demands_its_level() {
    let mut story = Story::begin();
    story.create("a", 1, 1, StorageClass::Disk);
    let alter = || {
        let change = ("klamm.validate.compressed".to_owned(), ConfigChange::Set("false".to_owned()));
        Command::AlterConfigs { topic: TopicId([1; 16]), change: ConfigsChange::Incremental(vec![change]) }
    };
    let why = "klamm.validate.compressed needs format level 2, and the cluster is at 1; upgrade all brokers, then run \
               `klamm cluster upgrade`";
    let Reply::Configured(Err(ConfigError::Invalid(error))) = story.tell(alter()) else {
        panic!("the change was not rejected as invalid")
    };
    assert_eq!(error.to_string(), why);
    raise(&mut story, TWO).unwrap();
    assert_eq!(story.tell(alter()), Reply::Configured(Ok(())));
}

#[test]
fn the_topic_configurations_of_kafka_4_4_demand_their_level() {
    for (name, value) in [
        ("errors.deadletterqueue.group.enable", "true"),
        ("max.decompressed.message.bytes", "1000"),
        ("remote.copy.lag.bytes", "5"),
        ("remote.copy.lag.ms", "-1"),
    ] {
        let mut story = Story::begin();
        story.create("a", 1, 1, StorageClass::Disk);
        let alter = || {
            let change = (name.to_owned(), ConfigChange::Set(value.to_owned()));
            Command::AlterConfigs { topic: TopicId([1; 16]), change: ConfigsChange::Incremental(vec![change]) }
        };
        let refused = format!("{:?}", story.tell(alter()));
        assert!(refused.contains("needs format level 2"), "{refused}");
        raise(&mut story, TWO).unwrap();
        assert_eq!(story.tell(alter()), Reply::Configured(Ok(())), "{name}");
    }
}
