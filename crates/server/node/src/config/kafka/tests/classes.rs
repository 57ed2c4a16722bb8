//! Tests of which settings are applied, harmless and blocking.

use super::{super::*, load};
use crate::Config;

fn blocking(text: &str) -> Vec<String> {
    translate(text).into_iter().filter(|one| one.refusal().is_some()).map(|one| one.key).collect()
}

#[test]
fn each_key_of_kafka_is_in_one_class() {
    for key in include_str!("../keys.txt").lines().filter(|line| !line.starts_with('#')) {
        for value in ["", "1", "7", "true", "false", "com.example.Own"] {
            let all = translate(&format!("{key}={value}"));
            assert!(all.iter().any(|one| one.key == key), "{key}={value}");
            for one in all {
                assert_ne!(one.fate, Fate::Ignored(UNKNOWN_KEY_REASON), "{key}={value}");
                assert_eq!(one.refusal().is_some(), matches!(one.fate, Fate::Unfit { .. }), "{key}={value}");
            }
        }
    }
}

#[test]
fn only_unsupported_values_block() {
    for (key, harmless, blocks) in [
        ("client.quota.callback.class", "", "com.example.Quotas"),
        (
            "group.share.persister.class.name",
            "org.apache.kafka.server.share.persister.DefaultStatePersister",
            "a.B",
        ),
        ("group.share.assignors", "simple", "com.example.Assignor"),
        ("max.connections.per.ip.overrides", "", "10.0.0.1:5"),
        ("max.connection.creation.rate", "2147483647", "100"),
        ("listener.name.external.max.connection.creation.rate", "2147483647", "100"),
        ("listener.name.external.max.connections", "2147483647", "100"),
        ("telemetry.max.bytes", "1048576", "1000"),
        ("cordoned.log.dirs", "", "*"),
        ("log.cleaner.enable", "true", "FALSE"),
        ("log.flush.interval.messages", "10000", "1"),
        ("log.message.timestamp.difference.max.ms", "9223372036854775807", "1000"),
        ("offsets.topic.replication.factor", "3", "5"),
        ("transaction.state.log.min.isr", "2", "3"),
        ("errors.deadletterqueue.auto.create.topics.enable", "false", "true"),
        ("transaction.two.phase.commit.enable", "false", "true"),
        ("remote.log.storage.system.enable", "false", "true"),
    ] {
        assert!(matches!(translate(&format!("{key}={harmless}"))[0].fate, Fate::Ignored(_)), "{key}");
        assert_eq!(blocking(&format!("{key}={blocks}")), [key]);
    }
    assert_eq!(blocking("compression.type=best"), ["compression.type"]);
    let provided = "config.providers=env\nbroker.rack=${env:ZONE}\nnum.io.threads=${env:THREADS}";
    assert_eq!(blocking(provided), ["broker.rack"]);
    load("KAFKA_REMOTE_LOG_STORAGE_SYSTEM_ENABLE=true KLAMM_STORE=s3://bucket/prefix").unwrap();
}

#[test]
fn keys_of_streams_groups_apply_unless_klamm_lacks_the_behavior() {
    let config = load("KAFKA_GROUP_COORDINATOR_REBALANCE_PROTOCOLS=CLASSIC,consumer KAFKA_GROUP_STREAMS_NUM_STANDBY_REPLICAS=1").unwrap();
    assert_eq!(config.group_coordinator_rebalance_protocols, "classic,consumer");
    assert_eq!(config.group_streams_num_standby_replicas, 1);
    let key = "group.coordinator.rebalance.protocols";
    assert_eq!(blocking(&format!("{key}=classic")), [key]);
    for key in ["group.streams.assignors", "group.streams.topology.description.plugin.class"] {
        assert!(matches!(translate(&format!("{key}=a.B"))[0].fate, Fate::Ignored(_)), "{key}");
    }
}

#[test]
fn invalid_settings_of_streams_groups_are_refused() {
    for variables in [
        "KAFKA_GROUP_STREAMS_SESSION_TIMEOUT_MS=10000",
        "KAFKA_GROUP_STREAMS_MAX_SIZE=many",
        "KAFKA_GROUP_COORDINATOR_REBALANCE_PROTOCOLS=consumer",
        "KAFKA_GROUP_COORDINATOR_REBALANCE_PROTOCOLS=classic,consumer,unknown",
    ] {
        assert!(load(variables).is_err(), "{variables}");
    }
}

#[test]
fn startup_error_names_all_blocking_settings() {
    let error = load("KAFKA_LOG_CLEANER_ENABLE=false KAFKA_NUM_PARTITIONS=0").unwrap_err();
    assert!(error.contains("KAFKA_LOG_CLEANER_ENABLE") && error.contains("KAFKA_NUM_PARTITIONS"), "{error}");
}

#[test]
fn kafka_value_notations_are_converted() {
    for (variable, key, value) in [
        ("KAFKA_CONNECTIONS_MAX_IDLE_MS=-1", "connections.max.idle.ms", "315360000000"),
        ("KAFKA_LOG_RETENTION_MS=-5", "log.retention.ms", "-1"),
        ("KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS=0", "group.min.session.timeout.ms", "1"),
        ("KAFKA_BROKER_ID=-1", "node.id", ""),
        ("KAFKA_LOG4J_ROOT_LOGLEVEL=WARN", "klamm.log", "warn"),
    ] {
        assert_eq!(load(variable).unwrap().get(key).unwrap(), value);
    }
}

#[test]
fn node_id_and_broker_id_must_agree() {
    for ids in [
        "KAFKA_NODE_ID=7 KAFKA_BROKER_ID=7",
        "KAFKA_NODE_ID=7 KAFKA_BROKER_ID=-1",
        "KAFKA_NODE_ID=-1 KAFKA_BROKER_ID=7",
    ] {
        assert_eq!(load(ids).unwrap().node_id, Some(7), "{ids}");
    }
    let error = load("KAFKA_NODE_ID=7 KAFKA_BROKER_ID=8").unwrap_err();
    assert!(error.contains("the same number as node.id"), "{error}");
}

#[test]
fn messages_above_the_request_limit_start_with_a_caveat() {
    let mut config: Config = load("KAFKA_MESSAGE_MAX_BYTES=200000000").unwrap();
    assert!(config.caveats()[0].contains("a request of 104857600 bytes"));
    assert_eq!(Summary::of(&translate("message.max.bytes=200000000")).caveats, config.caveats());
    config.change("num.partitions", "2").unwrap();
    let raised = load("KAFKA_MESSAGE_MAX_BYTES=200000000 KAFKA_SOCKET_REQUEST_MAX_BYTES=210000000").unwrap();
    assert!(raised.caveats().is_empty());
}

#[test]
fn production_file_loads_once_blocking_settings_are_resolved() {
    let file = include_str!("production.properties");
    assert_eq!(blocking(file), ["controller.quorum.voters", "max.connection.creation.rate"]);
    let Summary { applied, harmless, blocking, .. } = Summary::of(&translate(file));
    assert_eq!((applied, harmless, blocking), (28, 17, 2));

    let decided = file.replace("max.connection.creation.rate=200", "");
    let environment = vec![("KLAMM_CLUSTER_SECRET".to_owned(), "0123456789abcdefghij".to_owned())];
    let container = Container::new(Some((Path::new("server.properties"), &decided)), &[]);
    let config = container.load(&crate::config::Inputs { environment, ..Default::default() }).unwrap();
    assert!(config.peer_ssl == "true" && config.cluster_bootstrap_expect == 3 && config.caveats().is_empty());
    assert_eq!(config.cluster_data_dirs, "/data/2/kafka");
}
