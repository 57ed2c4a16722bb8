//! Tests that commands say what is true, and change nothing if an argument is wrong.

use klamm_testing::TempDir;
use serde_json::{Value, json};

use super::Broker;

#[test]
fn lag_includes_uncommitted_partitions_and_no_deleted_records() {
    let http = klamm_testing::free_address();
    let broker = Broker::with(&["-c", &format!("http={http}")]);
    broker.run_ok("topic|create|t|-p|2", "");
    broker.run_ok("produce|t|-p|0", "1\n2\n3\n4\n5\n");
    broker.run_ok("consume|t|-g|g|--from-beginning|-c|1", "");
    broker.run_ok("group|delete-offsets|g|-t|t|-p|1", "");
    broker.run_ok("produce|t|-p|1", "6\n7\n");
    let curl = |arguments: &str| broker.shell(&format!("curl -s --noproxy '*' {http}{arguments}"), b"").0;
    curl(r#"/api/v1/topics/t/truncate --json '{"partitions":[{"partition":0,"before":4}],"execute":true}'"#);
    let rows: Vec<Value> = serde_json::from_str(&broker.run_ok("group|lag|g|-o|json", "")).unwrap();
    assert_eq!(
        Value::from_iter(rows.iter().map(|row| json!([row["committed"], row["lag"]]))),
        json!([[1, 1], [-1, 2]])
    );
    assert!(curl("/api/v1/groups/g/offsets").starts_with(r#"{"lag":3,"#));
    assert!(
        curl("/metrics")
            .contains(r#"kafka_consumergroup_current_offset{consumergroup="g",topic="t",partition="1"} -1"#)
    );
    assert!(curl("/metrics").contains(r#"kafka_consumergroup_lag_sum{consumergroup="g",topic="t"} 3"#));
}

#[test]
fn lag_is_complete_for_a_user_who_sees_only_some_of_the_groups_topics() {
    let broker = Broker::with(&["-c", "authorization=acls", "-c", "allow.everyone.if.no.acl.found=true"]);
    broker.run_ok("topic|create|t|-p|2", "");
    broker.run_ok("produce|t|-p|1", "1\n2\n");
    broker.run_ok("group|reset|g|-t|t|-p|0|--to|earliest|--execute", "");
    broker.run_ok("produce|other", "1\n");
    broker
        .run_ok("consume|other|-g|g|--group-protocol|consumer|--instance-id|stays|--from-beginning|-c|1", "");
    broker.run_ok("acl|allow|ann|read|topic:other", "");
    let rows: Vec<Value> = serde_json::from_str(&broker.run_ok("group|lag|g|-o|json", "")).unwrap();
    assert_eq!(Value::from_iter(rows.iter().map(|row| row["lag"].clone())), json!([0, 2]));
}

#[test]
fn one_wrong_argument_stops_the_whole_command() {
    let broker = Broker::with(&["-c", "authorization=acls", "-c", "super.users=User:ANONYMOUS"]);
    broker.run_ok("topic|create|t", "");
    broker.run_ok("role|add|r|ann", "");
    let before = broker.run_ok("export", "");
    for line in [
        "topic|delete|t|missing",
        "topic|delete|t|__consumer_offsets",
        "topic|alter|t|-p|3|-c|no.such.key=1",
        "topic|alter|t|-p|0|-c|retention.ms=1",
        "role|remove|r|ann|nobody",
        "user|set|ann|--password=",
        concat!("produce|new|-p|7|", env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"),
        "team|create|x|--member|ann|--produce|-5",
    ] {
        broker.run_err(line);
        assert_eq!(broker.run_ok("export", ""), before, "{line}");
    }
}

#[test]
fn commands_name_the_cluster_that_they_reach() {
    let (production, staging, home) = (Broker::start(), Broker::start(), TempDir::new());
    let shell = |line: &str| {
        production.shell(&format!("export XDG_CONFIG_HOME={}; {line}", home.path().display()), b"").1
    };
    let switched = shell(&format!(
        "klamm context set staging -b PLAINTEXT://{}; klamm context use staging",
        staging.address
    ));
    assert_eq!(switched.matches("KLAMM_BOOTSTRAP takes precedence").count(), 2, "{switched}");
    let named = shell("klamm topic delete t");
    assert!(named.starts_with(&format!("cluster: {}\n", production.address)), "{named}");
    let named = shell("unset KLAMM_BOOTSTRAP; klamm topic delete t");
    assert!(named.contains(&staging.address) && named.contains("staging"), "{named}");
    let registry = format!("http://{}", klamm_testing::free_address());
    let named = shell(&format!(
        "export KLAMM_REGISTRY_URL={registry}; klamm context use staging; klamm schema delete s --context staging"
    ));
    assert!(named.contains("KLAMM_REGISTRY_URL may name the registry of another cluster"), "{named}");
    let named = shell(&format!("klamm schema delete s --context staging --registry-url {registry}"));
    assert!(named.contains(&format!("registry: the schema registry at {registry}\n")), "{named}");
    assert_eq!(production.run_ok("help|topic|copy", ""), production.run_ok("topic|copy|--help", ""));
}

#[test]
fn produce_refuses_records_that_will_surprise() {
    let broker = Broker::start();
    broker.run_ok("topic|create|t|-p|3", "");
    broker.run_ok("schema|register|typed-value|-|--type|avro", r#""string""#);
    for (line, input, remedy) in [
        ("produce|t|--json", r#"{"value":"a","timestamp":1000}"#, "retention.ms"),
        ("produce|t|--json", r#"{"key":"a","partition":7,"offset":0}"#, "--keep-partitions"),
        ("produce|typed", "plain", "--encode"),
    ] {
        let (_, err, succeeded) = broker.run(line, input.as_bytes());
        assert!(!succeeded && err.contains(remedy), "{input}: {err}");
    }
}
