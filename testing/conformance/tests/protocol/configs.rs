//! DescribeConfigs, AlterConfigs and IncrementalAlterConfigs.

use std::time::Duration;

use klamm_conformance::{Raw, Server, batch, unique};
use klamm_protocol::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult,
};
use klamm_protocol::{
    AlterConfigsRequest, ApiVersionsRequest, DescribeConfigsRequest, ErrorCode,
    GetTelemetrySubscriptionsRequest, IncrementalAlterConfigsRequest, Uuid, alter_configs,
    incremental_alter_configs as incremental,
};
use klamm_testing::wait_until;

use crate::pair;

pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const SET: i8 = 0;
pub(crate) const DELETE: i8 = 1;
const LOGGER: i8 = 8;
pub(crate) const APPEND: i8 = 2;
pub(crate) const SUBTRACT: i8 = 3;

pub(crate) fn describe(
    raw: &mut Raw,
    version: i16,
    kind: i8,
    name: &str,
    keys: Option<&[&str]>,
) -> DescribeConfigsResult<'static> {
    let resource = DescribeConfigsResource {
        resource_type: kind,
        resource_name: name.to_owned().into(),
        configuration_keys: keys.map(|keys| keys.iter().map(|key| (*key).to_owned().into()).collect()),
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        include_documentation: version >= 3,
    };
    raw.call(version, &request).results.remove(0)
}

fn row(raw: &mut Raw, topic: &str, key: &str) -> DescribeConfigsResourceResult<'static> {
    describe(raw, 4, TOPIC, topic, Some(&[key])).configs.remove(0)
}

pub(crate) fn value(raw: &mut Raw, topic: &str, key: &str) -> String {
    row(raw, topic, key).value.expect("a value").into_owned()
}

type AlterResult = (ErrorCode, Option<String>);

fn change_as(
    raw: &mut Raw,
    version: i16,
    resource: (i8, &str),
    configs: &[(&str, i8, Option<&str>)],
    validate_only: bool,
) -> AlterResult {
    let config = |(name, config_operation, value): &(&str, i8, Option<&str>)| incremental::AlterableConfig {
        name: (*name).to_owned().into(),
        config_operation: *config_operation,
        value: value.map(|value| value.to_owned().into()),
    };
    let resource = incremental::AlterConfigsResource {
        resource_type: resource.0,
        resource_name: resource.1.into(),
        configs: configs.iter().map(config).collect(),
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only };
    let response = raw.call(version, &request).responses.remove(0);
    (response.error_code, response.error_message.map(Into::into))
}

pub(crate) fn change(raw: &mut Raw, topic: &str, configs: &[(&str, i8, Option<&str>)]) -> AlterResult {
    change_as(raw, 1, (TOPIC, topic), configs, false)
}

fn replace(
    raw: &mut Raw,
    version: i16,
    resource: (i8, &str),
    configs: &[(&str, Option<&str>)],
) -> AlterResult {
    let config = |(name, value): &(&str, Option<&str>)| alter_configs::AlterableConfig {
        name: (*name).to_owned().into(),
        value: value.map(|value| value.to_owned().into()),
    };
    let resource = alter_configs::AlterConfigsResource {
        resource_type: resource.0,
        resource_name: resource.1.into(),
        configs: configs.iter().map(config).collect(),
    };
    let request = AlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response = raw.call(version, &request).responses.remove(0);
    (response.error_code, response.error_message.map(Into::into))
}

/// DescribeConfigs, what every version can.
pub(crate) fn describe_every_version(raw: &mut Raw, topic: &str, version: i16, what: &str) {
    let all = describe(raw, version, TOPIC, topic, None);
    assert!(all.error_code.is_ok() && all.configs.len() > 30, "{what}: {all:?}");
    let bytes = all.configs.iter().find(|c| c.name == "max.message.bytes").expect("the configuration");
    assert_eq!((bytes.value.as_deref(), bytes.config_source), (Some("1048588"), 5), "{what}");
    assert_eq!(bytes.synonyms[0].name, "message.max.bytes", "{what}");
    assert_eq!(bytes.config_type, if version >= 3 { 3 } else { 0 }, "{what}");
    assert_eq!(bytes.documentation.as_deref().unwrap_or_default().is_empty(), version < 3, "{what}");
    let unknown = describe(raw, version, TOPIC, "not-there", None);
    assert_eq!(unknown.error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "{what}");
}

/// AlterConfigs, what every version can.
pub(crate) fn alter_every_version(raw: &mut Raw, version: i16, what: &str) {
    let name = unique("altered");
    raw.create(&name, 1, &[]);
    assert_eq!(
        replace(raw, version, (TOPIC, &name), &[("retention.ms", Some("77"))]).0,
        ErrorCode::NONE,
        "{what}"
    );
    wait_until("the configuration takes effect", || value(raw, &name, "retention.ms") == "77");
    let bad = replace(raw, version, (TOPIC, &name), &[("no.such", Some("77"))]);
    assert_eq!((bad.0, bad.1.is_some()), (ErrorCode::INVALID_CONFIG, true), "{what}");
}

/// IncrementalAlterConfigs, what every version can.
pub(crate) fn change_every_version(raw: &mut Raw, version: i16, what: &str) {
    let name = unique("changed");
    raw.create(&name, 1, &[]);
    let set: &[_] = &[("retention.ms", SET, Some("77"))];
    assert_eq!(change_as(raw, version, (TOPIC, &name), set, true).0, ErrorCode::NONE, "{what}");
    assert_eq!(row(raw, &name, "retention.ms").config_source, 5, "{what}: only validated");
    assert_eq!(change_as(raw, version, (TOPIC, &name), set, false).0, ErrorCode::NONE, "{what}");
    wait_until("the configuration takes effect", || value(raw, &name, "retention.ms") == "77");
    let bad = change_as(raw, version, (TOPIC, &name), &[("no.such", SET, Some("77"))], false);
    assert_eq!((bad.0, bad.1.is_some()), (ErrorCode::INVALID_CONFIG, true), "{what}");
}

#[test]
fn topic_configuration_is_described() {
    let (_broker, mut raw) = pair();
    let name = unique("reported");
    raw.create(&name, 1, &[("max.message.bytes", "5000")]);
    let own = row(&mut raw, &name, "max.message.bytes");
    assert_eq!((own.value.as_deref(), own.config_source, own.read_only), (Some("5000"), 1, false));
    let synonyms: Vec<_> = own.synonyms.iter().map(|s| (&*s.name, s.value.as_deref(), s.source)).collect();
    let expected = [("max.message.bytes", Some("5000"), 1), ("message.max.bytes", Some("1048588"), 5)];
    assert_eq!(synonyms, expected);
    let kinds = [
        ("preallocate", 1),
        ("compression.type", 2),
        ("min.insync.replicas", 3),
        ("retention.ms", 5),
        ("min.cleanable.dirty.ratio", 6),
        ("cleanup.policy", 7),
        ("leader.replication.throttled.replicas", 7),
    ];
    for (key, kind) in kinds {
        let row = row(&mut raw, &name, key);
        assert_eq!((row.config_type, row.is_sensitive), (kind, false), "{key}");
    }
    for (key, synonyms) in
        [("retention.ms", 0), ("flush.ms", 0), ("segment.bytes", 1), ("remote.storage.enable", 0)]
    {
        assert_eq!(row(&mut raw, &name, key).synonyms.len(), synonyms, "{key}");
    }
    assert!(describe(&mut raw, 4, TOPIC, &name, Some(&["no.such"])).configs.is_empty());
    assert!(describe(&mut raw, 4, TOPIC, &name, Some(&[])).configs.len() > 30, "no keys are all keys");
    let code = |raw: &mut Raw, kind, name: &str| describe(raw, 4, kind, name, None).error_code;
    assert_eq!(code(&mut raw, TOPIC, "no/slash"), ErrorCode::INVALID_TOPIC_EXCEPTION);
    assert_eq!(code(&mut raw, 77, "x"), ErrorCode::INVALID_REQUEST);
    assert_eq!(code(&mut raw, BROKER, "99"), ErrorCode::INVALID_REQUEST);
    assert_eq!(code(&mut raw, BROKER, "x"), ErrorCode::INVALID_REQUEST);
}

#[test]
fn broker_configuration_is_described() {
    let (_broker, mut raw) = pair();
    let id = raw.topic("not-there").error_code; // A connection that works.
    assert!(id.is_err());
    let all = describe(&mut raw, 4, BROKER, "1", None);
    let listed = all.configs.iter().find(|c| c.name == "message.max.bytes").expect("the key");
    assert_eq!((listed.value.as_deref(), listed.config_source, listed.config_type), (Some("1048588"), 5, 3));
    assert!(listed.documentation.is_some(), "{listed:?}");
    for (key, value, kind) in [
        ("broker.id", "1", 3),
        ("log.retention.hours", "168", 3),
        ("log.retention.bytes", "-1", 5),
        ("log.cleanup.policy", "delete", 7),
        ("log.segment.bytes", "1073741824", 3),
        ("compression.type", "producer", 2),
        ("log.message.timestamp.before.max.ms", "9223372036854775807", 5),
    ] {
        let row = all.configs.iter().find(|c| c.name == key).expect(key);
        assert_eq!(
            (row.value.as_deref(), row.config_type, row.is_sensitive),
            (Some(value), kind, false),
            "{key}"
        );
    }
    for key in ["log.retention.ms", "log.retention.minutes"] {
        let row = all.configs.iter().find(|c| c.name == key).expect(key);
        assert_eq!((row.value.as_deref(), row.config_source, row.synonyms.len()), (None, 5, 0), "{key}");
    }
    assert!(
        all.configs.iter().any(|c| c.name == "listeners") && all.configs.iter().any(|c| c.name == "log.dirs")
    );
}

#[test]
fn groups_and_subscriptions_are_described() {
    let (_broker, mut raw) = pair();
    for kind in [32, 16] {
        assert_eq!(describe(&mut raw, 4, kind, "somebody", None).error_code, ErrorCode::NONE, "{kind}");
        assert_eq!(describe(&mut raw, 4, kind, "", None).error_code, ErrorCode::INVALID_REQUEST, "{kind}");
    }
}

/// It logs a line when it gets one.
#[test]
fn librdkafka_gets_no_instance_id_without_a_metrics_subscription() {
    let server = Server::start(&[]);
    let gets_id = |name: &str, version: &str| {
        let mut raw = Raw::connect(server.addr());
        let mut hello = ApiVersionsRequest::default();
        (hello.client_software_name, hello.client_software_version) = (name.into(), version.into());
        assert_eq!(raw.call(3, &hello).error_code, ErrorCode::NONE);
        raw.call(0, &GetTelemetrySubscriptionsRequest::default()).client_instance_id != Uuid::ZERO
    };
    assert!(gets_id("apache-kafka-java", "4.4.0"));
    assert!(!gets_id("librdkafka", "2.16.0") && !gets_id("confluent-kafka-python", "2.16.1-rdkafka-2.16.0"));
    let mut raw = Raw::connect(server.addr());
    assert_eq!(change_as(&mut raw, 1, (16, "all"), &[("metrics", SET, Some("*"))], false).0, ErrorCode::NONE);
    wait_until("the configuration takes effect", || gets_id("librdkafka", "2.16.0"));
}

#[test]
fn a_topic_inherits_the_static_broker_configuration() {
    let server = Server::start(&["-c", "message.max.bytes=3000"]);
    let mut raw = Raw::connect(server.addr());
    let name = unique("given");
    raw.create(&name, 1, &[]);
    let given = row(&mut raw, &name, "max.message.bytes");
    assert_eq!((given.value.as_deref(), given.config_source), (Some("3000"), 4));
    let synonyms: Vec<_> = given.synonyms.iter().map(|s| (&*s.name, s.value.as_deref(), s.source)).collect();
    let expected = [("message.max.bytes", Some("3000"), 4), ("message.max.bytes", Some("1048588"), 5)];
    assert_eq!(synonyms, expected);
    let class = row(&mut raw, &name, "klamm.storage.class");
    assert_eq!((class.value.as_deref(), class.read_only), (Some("disk"), true));
    let result = change(&mut raw, &name, &[("klamm.storage.class", SET, Some("object"))]);
    assert_eq!(result.0, ErrorCode::INVALID_CONFIG, "there is no such store: {result:?}");
    assert_eq!(change(&mut raw, &name, &[("klamm.storage.class", SET, Some("disk"))]).0, ErrorCode::NONE);
}

/// MirrorMaker copies every configuration that is neither read-only nor sensitive nor from the broker's start.
#[test]
fn mirror_maker_copies_only_configurations_that_kafka_knows() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    let name = unique("mirrored");
    raw.create(
        &name,
        1,
        &[("klamm.storage.class", "memory"), ("klamm.sql.format", "json"), ("retention.ms", "77")],
    );
    let all = describe(&mut raw, 4, TOPIC, &name, None).configs;
    let copied: Vec<&str> = all.iter().filter(|row| !row.read_only).map(|row| &*row.name).collect();
    assert!(
        copied.contains(&"retention.ms") && !copied.iter().any(|key| key.starts_with("klamm.")),
        "{copied:?}"
    );
    // Klamm's own are still reported as the topic's, and can be changed.
    assert_eq!(row(&mut raw, &name, "klamm.storage.class").config_source, 1);
    assert_eq!(change(&mut raw, &name, &[("klamm.sql.format", SET, Some("csv"))]).0, ErrorCode::NONE);
    wait_until("the configuration takes effect", || value(&mut raw, &name, "klamm.sql.format") == "csv");
}

#[test]
fn a_brokers_configuration_changes_while_it_runs() {
    let mut server = Server::start(&["-c", "num.partitions=2"]);
    let mut raw = Raw::connect(server.addr());
    let set = |raw: &mut Raw, of: (i8, &str), key: &str, value: Option<&str>| {
        change_as(raw, 1, of, &[(key, if value.is_some() { SET } else { DELETE }, value)], false).0
    };
    let partitions = |raw: &mut Raw| {
        let all = describe(raw, 4, BROKER, "1", Some(&["num.partitions"]));
        let row = &all.configs[0];
        (row.value.as_deref().unwrap().to_owned(), row.config_source, row.synonyms.len())
    };
    assert_eq!(partitions(&mut raw), ("2".to_owned(), 4, 2));
    for (of, value, result) in [
        (("", "3"), Some("3"), ("3", 3, 3)),
        (("1", "5"), Some("5"), ("5", 2, 4)),
        (("", ""), None, ("5", 2, 3)),
        (("1", ""), None, ("2", 4, 2)),
    ] {
        assert_eq!(set(&mut raw, (BROKER, of.0), "num.partitions", value), ErrorCode::NONE);
        wait_until("the configuration takes effect", || {
            partitions(&mut raw) == (result.0.to_owned(), result.1, result.2)
        });
        let made = unique("made");
        raw.create(&made, -1, &[]);
        assert_eq!(raw.topic(&made).partitions.len().to_string(), result.0);
    }
    for (key, value) in [("listen", "127.0.0.1:1"), ("num.partitions", "0"), ("no.such", "1")] {
        assert_eq!(set(&mut raw, (BROKER, "1"), key, Some(value)), ErrorCode::INVALID_REQUEST, "{key}");
    }
    // An override survives a restart.
    assert_eq!(set(&mut raw, (BROKER, ""), "max.connections.per.ip", Some("3")), ErrorCode::NONE);
    server.restart();
    let others: Vec<_> = (0..3).map(|_| Raw::connect(server.addr())).collect();
    wait_until("the configuration takes effect", || {
        Raw::connect(server.addr()).is_closed_within(Duration::from_millis(200))
    });
    drop(others);
}

#[test]
fn dynamic_keys_of_kafka_are_stored_with_a_warning_or_refused() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    let set = |raw: &mut Raw, key: &str, value: &str| {
        change_as(raw, 1, (BROKER, "1"), &[(key, SET, Some(value))], false).0
    };
    for (key, value) in [("num.io.threads", "16"), ("sasl.kerberos.min.time.before.relogin", "45000")] {
        assert_eq!(set(&mut raw, key, value), ErrorCode::NONE, "{key}");
        wait_until("the configuration takes effect", || {
            let row = describe(&mut raw, 4, BROKER, "1", Some(&[key])).configs.remove(0);
            (row.value.as_deref(), row.config_source, row.read_only) == (Some(value), 2, false)
        });
        wait_until("the configuration takes effect", || {
            server.whole_log().contains(&format!("has no effect key={key}"))
        });
    }
    for (key, value) in [
        ("num.io.threads", "0"),
        ("max.connection.creation.rate", "10"),
        ("sasl.kerberos.service.name", "kafka"),
        ("principal.builder.class", "com.example.Builder"),
        ("ssl.client.auth", "required"),
    ] {
        assert_eq!(set(&mut raw, key, value), ErrorCode::INVALID_REQUEST, "{key}");
    }
}

#[test]
fn the_log_of_a_broker_changes_while_it_runs() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    let level = |raw: &mut Raw, name: &str| {
        let all = describe(raw, 4, LOGGER, "1", None);
        all.configs
            .iter()
            .find(|row| row.name == name)
            .and_then(|row| row.value.as_deref())
            .map(str::to_owned)
    };
    let has_debug = |server: &Server| server.whole_log().contains("DEBUG klamm_net");
    assert_eq!(level(&mut raw, "klamm_net").as_deref(), Some("INFO"));
    assert_eq!(
        change_as(&mut raw, 1, (LOGGER, "1"), &[("klamm_net", SET, Some("DEBUG"))], false).0,
        ErrorCode::NONE
    );
    assert_eq!(level(&mut raw, "klamm_net").as_deref(), Some("DEBUG"));
    wait_until("the configuration takes effect", || {
        drop(Raw::connect(server.addr()));
        has_debug(&server)
    });
    for (name, level) in [("klamm_net", "LOUD"), ("nothing", "INFO")] {
        let result = change_as(&mut raw, 1, (LOGGER, "1"), &[(name, SET, Some(level))], false);
        assert_eq!(result.0, ErrorCode::INVALID_CONFIG, "{result:?}");
    }
}

#[test]
fn changes() {
    let (_broker, mut raw) = pair();
    let name = unique("changed");
    raw.create(&name, 1, &[("retention.ms", "1000")]);
    let result = change(
        &mut raw,
        &name,
        &[("cleanup.policy", APPEND, Some("compact")), ("retention.ms", DELETE, None)],
    );
    assert_eq!(result, (ErrorCode::NONE, None));
    wait_until("the configuration takes effect", || {
        value(&mut raw, &name, "cleanup.policy") == "delete,compact"
    });
    assert_eq!(row(&mut raw, &name, "retention.ms").config_source, 5);
    assert_eq!(change(&mut raw, &name, &[("cleanup.policy", SUBTRACT, Some("delete"))]).0, ErrorCode::NONE);
    wait_until("the configuration takes effect", || value(&mut raw, &name, "cleanup.policy") == "compact");

    let refused = |raw: &mut Raw, configs: &[(&str, i8, Option<&str>)]| change(raw, &name, configs);
    let invalid = |why: &str| (ErrorCode::INVALID_CONFIG, Some(why.to_owned()));
    assert_eq!(
        refused(&mut raw, &[("no.such", SET, Some("1"))]),
        invalid("Unknown topic config name: no.such")
    );
    assert_eq!(
        refused(&mut raw, &[("retention.ms", APPEND, Some("1"))]),
        invalid("Can't APPEND to key retention.ms because its type is not LIST.")
    );
    let set = |raw: &mut Raw, key, value| change_as(raw, 1, (TOPIC, &name), &[(key, SET, Some(value))], true);
    for (key, value, why) in [
        ("retention.ms", "x", "Not a number of type LONG"),
        ("retention.ms", "-2", "Value must be at least -1"),
        ("segment.bytes", "99999999999", "Not a number of type INT"),
        ("preallocate", "yes", "Expected value to be either true or false"),
        ("message.timestamp.type", "x", "String must be one of: CreateTime, LogAppendTime"),
        ("compression.gzip.level", "0", "Value must be between 1 and 9 or equal to -1"),
        ("compression.zstd.level", "23", "Value must be no more than 22"),
    ] {
        let why = format!("Invalid value {value} for configuration {key}: {why}");
        assert_eq!(set(&mut raw, key, value), invalid(&why));
    }
    assert_eq!(set(&mut raw, "remote.storage.enable", "true").0, ErrorCode::INVALID_CONFIG);
    for (key, value) in [("retention.ms", " 5 "), ("cleanup.policy", ""), ("preallocate", "TRUE")] {
        assert_eq!(set(&mut raw, key, value), (ErrorCode::NONE, None), "{key} {value:?}");
    }
    let crossed: &[_] =
        &[("min.compaction.lag.ms", SET, Some("50")), ("max.compaction.lag.ms", SET, Some("5"))];
    assert_eq!(
        refused(&mut raw, crossed),
        invalid("conflict topic config setting min.compaction.lag.ms (50) > max.compaction.lag.ms (5)")
    );
    assert_eq!(refused(&mut raw, &[("cleanup.policy", APPEND, Some("shred"))]).0, ErrorCode::INVALID_CONFIG);
    let request = |why: &str| (ErrorCode::INVALID_REQUEST, Some(why.to_owned()));
    assert_eq!(
        refused(&mut raw, &[("retention.ms", SET, None)]),
        request("Null value not supported for : retention.ms")
    );
    assert_eq!(
        refused(&mut raw, &[("retention.ms", SET, Some("1")), ("retention.ms", DELETE, None)]),
        request("Error due to duplicate config keys")
    );
    assert!(refused(&mut raw, &[("retention.ms", 9, Some("1"))]).0.is_err(), "no such operation");
    assert_eq!(
        change(&mut raw, "not-there", &[("retention.ms", SET, Some("1"))]),
        (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some("The topic 'not-there' does not exist.".to_owned()))
    );
    let twice = || incremental::AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: name.as_str().into(),
        configs: vec![],
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![twice(), twice()], validate_only: false };
    let response = raw.call(1, &request);
    let codes: Vec<_> = response.responses.iter().map(|r| r.error_code).collect();
    assert!(codes.iter().all(|code| *code == ErrorCode::INVALID_REQUEST) && !codes.is_empty(), "{codes:?}");
    assert_eq!(value(&mut raw, &name, "cleanup.policy"), "compact", "nothing else was changed");
}

#[test]
fn a_replaced_configuration_forgets_the_rest() {
    let (_broker, mut raw) = pair();
    let name = unique("replaced");
    raw.create(&name, 1, &[("retention.ms", "1000"), ("cleanup.policy", "compact")]);
    assert_eq!(replace(&mut raw, 2, (TOPIC, &name), &[("segment.ms", Some("99"))]), (ErrorCode::NONE, None));
    wait_until("the configuration takes effect", || value(&mut raw, &name, "segment.ms") == "99");
    assert_eq!(value(&mut raw, &name, "retention.ms"), "604800000");
    assert_eq!(value(&mut raw, &name, "cleanup.policy"), "delete");
    assert_eq!(replace(&mut raw, 2, (TOPIC, &name), &[("segment.ms", None)]).0, ErrorCode::INVALID_REQUEST);
    let double: &[_] = &[("segment.ms", Some("1")), ("segment.ms", Some("2"))];
    assert_eq!(replace(&mut raw, 2, (TOPIC, &name), double).0, ErrorCode::INVALID_REQUEST);
    assert_eq!(replace(&mut raw, 2, (TOPIC, "not-there"), &[]).0, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(value(&mut raw, &name, "segment.ms"), "99");
}

/// From the next batch on.
#[test]
fn changes_hold_at_once() {
    let (_broker, mut raw) = pair();
    let name = unique("obeyed");
    raw.create(&name, 1, &[]);
    let large = batch(&["x".repeat(2000)]);
    raw.append(&name, 0, large.clone());
    assert_eq!(change(&mut raw, &name, &[("max.message.bytes", SET, Some("1000"))]).0, ErrorCode::NONE);
    wait_until("the configuration takes effect", || {
        raw.produce(&name, 0, large.clone()).error_code == ErrorCode::MESSAGE_TOO_LARGE
    });
    let configs: &[_] =
        &[("max.message.bytes", DELETE, None), ("message.timestamp.type", SET, Some("LogAppendTime"))];
    assert_eq!(change(&mut raw, &name, configs).0, ErrorCode::NONE);
    wait_until("the configuration takes effect", || {
        raw.produce(&name, 0, large.clone()).log_append_time_ms > 0
    });
}

#[test]
fn broker_keys_are_checked_against_the_running_configuration() {
    let (min, max) = ("log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms");
    let server = Server::start(&[
        "-c",
        "socket.request.max.bytes=200MiB",
        "-c",
        &format!("{min}=50"),
        "-c",
        &format!("{max}=60"),
    ]);
    let mut raw = Raw::connect(server.addr());
    let (accepted, refused) = (ErrorCode::NONE, ErrorCode::INVALID_REQUEST);
    let set = |key: &'static str, value: &'static str| (key, SET, Some(value));
    for (broker, configs, expected) in [
        ("", vec![set("message.max.bytes", "150MiB")], accepted),
        ("", vec![set("message.max.bytes", "250MiB")], refused),
        ("", vec![set(min, "70")], refused),
        // Two keys can be valid only together.
        ("", vec![set(min, "10"), set(max, "20")], accepted),
        ("", vec![(min, DELETE, None)], refused),
        ("1", vec![set(min, "30")], refused),
        ("1", vec![set(min, "15")], accepted),
        // This conflicts only with the override of broker 1.
        ("", vec![set(max, "12")], refused),
    ] {
        for validate_only in [true, false] {
            let (code, message) = change_as(&mut raw, 1, (BROKER, broker), &configs, validate_only);
            assert_eq!(code, expected, "{broker:?} {configs:?}: {message:?}");
        }
    }
    assert_eq!(replace(&mut raw, 2, (BROKER, "1"), &[(min, Some("30"))]).0, refused);
    wait_until("the configuration takes effect", || {
        [min, max].map(|key| describe(&mut raw, 4, BROKER, "1", Some(&[key])).configs.remove(0).value)
            == [Some("15".into()), Some("20".into())]
    });
}
