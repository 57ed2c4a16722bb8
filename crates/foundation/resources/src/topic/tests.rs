//! Table tests of the topic planner.

use serde_json::{Value, json};

use super::*;

/// Checks the plan for a replicated topic with 3 partitions, whose configuration `config` is written as `key=value key=value`.
fn check(spec: Value, managed: &[&str], config: &str, expected: &str) {
    let number = |field: &str| spec[field].as_i64().map(|number| number as i32);
    let entries = spec["config"].as_object().into_iter().flatten();
    let entries = entries.map(|(key, value)| (key.clone(), value.to_string().trim_matches('"').to_owned()));
    let desired = DesiredTopic {
        partitions: number("partitions"),
        replicas: number("replicas"),
        config: entries.collect(),
    };
    let pairs = config.split_whitespace().filter_map(|pair| pair.split_once('='));
    let config: BTreeMap<String, String> = pairs.map(|(key, value)| (key.into(), value.into())).collect();
    let storage_class = config.get(STORAGE_CLASS_KEY).cloned().unwrap_or("replicated".into());
    let replicas =
        config.get(REPLICATION_FACTOR_KEY).map_or(3, |factor| factor.parse::<i32>().unwrap().min(3));
    let observed = ObservedTopic { partitions: 3, replicas, storage_class, config };
    let managed: Vec<_> = managed.iter().map(|key| key.to_string()).collect();
    let plan = plan(&desired, &managed, Some(&observed));
    let steps = plan.steps.iter().map(|step| step.describe("t").1);
    let all: Vec<_> =
        steps.chain(plan.too_many_partitions.map(|_| "TooManyPartitions".into())).chain(plan.notes).collect();
    assert_eq!(all.join("; "), expected, "{spec}");
}

#[test]
fn creates_a_missing_topic() {
    assert_eq!(plan(&DesiredTopic::default(), &[], None).steps, [Step::Create]);
}

#[test]
fn partitions_only_grow() {
    check(json!({}), &[], "", "");
    check(json!({ "partitions": 3 }), &[], "", "");
    check(json!({ "partitions": 4 }), &[], "", "raised the partitions to 4");
    check(json!({ "partitions": 2, "config": { "a": 1 } }), &[], "", "set a=1; TooManyPartitions");
}

#[test]
fn resets_only_keys_that_it_set() {
    check(json!({ "config": { "retention.ms": 5 } }), &[], "retention.ms=6", "set retention.ms=5");
    check(json!({}), &["retention.ms"], "retention.ms=-1", "reset retention.ms");
    check(json!({}), &["retention.ms"], "", "");
    check(json!({}), &[], "retention.ms=-1", "set outside this resource and left alone: retention.ms");
}

#[test]
fn canonical_values_are_not_drift() {
    for (key, wanted, actual, expected) in [
        ("retention.ms", " +05", "5", true),
        ("retention.ms", "9223372036854775806", "9223372036854775807", false),
        ("retention.ms", "5.0", "5", false),
        ("preallocate", "True", "true", true),
        ("compression.type", "GZIP", "gzip", false),
        ("min.cleanable.dirty.ratio", "0.0001", "1.0E-4", true),
        ("min.cleanable.dirty.ratio", "1", "1.0", true),
        ("cleanup.policy", "delete , compact,delete", "delete,compact", true),
        ("cleanup.policy", "compact", "delete,compact", false),
        ("klamm.sql.schema", "a INT, b INT", "b INT, a INT", false),
    ] {
        assert_eq!(is_same_config_value(key, wanted, actual), expected, "{key}={wanted}");
    }
}

#[test]
fn changes_storage_class_only_when_requested() {
    check(json!({ "config": { STORAGE_CLASS_KEY: "replicated", FORK_KEY: "other" } }), &[], "", "");
    check(json!({ "config": { STORAGE_CLASS_KEY: "object" } }), &[], "", "set klamm.storage.class=object");
    check(json!({}), &[STORAGE_CLASS_KEY], "klamm.storage.class=object klamm.replication.factor=1", "");
}

#[test]
fn replicas_set_the_factor() {
    check(json!({ "replicas": 2 }), &[], "", "");
    check(json!({ "replicas": 1 }), &[], "", "set klamm.replication.factor=1");
    check(json!({ "replicas": 1 }), &[], "klamm.replication.factor=1", "");
    check(json!({ "replicas": 2 }), &[], "klamm.replication.factor=1", "set klamm.replication.factor=3");
    let lacking = "it has 3 replica(s) and not 5: it is being copied, or brokers are lacking";
    check(json!({ "replicas": 5 }), &[], "klamm.replication.factor=5", lacking);
    let no_effect = "spec.replicas has no effect in the storage class object";
    check(json!({ "replicas": 1 }), &[], "klamm.storage.class=object", no_effect);
}
