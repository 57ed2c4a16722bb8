//! The broker neither acts for a user nor reveals anything to a user beyond that user's rights.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use klamm_conformance::{Server, run_klamm};
use klamm_testing::wait_until;
use serde_json::json;

use super::Fixture;

const VALIDATED: &str = "-c klamm.value.schema.validation=payload";

fn allow(broker: &Fixture, rule: &str) {
    broker.cli(&format!("acl allow alice {rule}")).expect_success(rule);
}

/// Registers the first schema, which has the id 1.
fn register_bonus(broker: &Fixture, subject: &str) {
    let schema = json!({"title": "hr.Bonus", "type": "object", "required": ["hidden_field"]}).to_string();
    broker.admin(&format!(
        "POST /subjects/{subject}/versions {}",
        json!({"schemaType": "JSON", "schema": schema})
    ));
}

/// The request that produces one record with the schema 1.
fn produce_framed(topic: &str, json: &str) -> String {
    let value = BASE64_STANDARD.encode([b"\0\0\0\0\x01", json.as_bytes()].concat());
    format!("POST /api/v1/topics/{topic}/records {}", json!({"records": [{"value_base64": value}]}))
}

#[test]
#[ignore = "needs clients: ./test main"]
fn dead_letters_need_the_rights_of_their_configurer() {
    let broker = Fixture::secured(&[]);
    broker.acls("alice", "allow", "describe:cluster alterconfigs:group");
    let set = |key: &str, value: &str| {
        let change = json!({format!("errors.deadletterqueue.{key}"): value});
        broker.http(&broker.token("alice"), &format!("PATCH /api/v1/groups/workers/configs {change}")).0
    };
    assert_eq!(set("topic.name", "dlq.jobs"), 403);
    allow(&broker, "write topic:dlq.jobs");
    assert_eq!(set("topic.name", "dlq.jobs"), 200);
    assert_eq!(set("copy.record.enable", "true"), 403);
    allow(&broker, "read group:workers");
    assert_eq!(set("copy.record.enable", "true"), 200);
    assert_eq!(set("topic.name", "dlq.other"), 403);
    assert_eq!(set("topic.name", ""), 200);
}

/// Has the share group `workers` give up a new record of `jobs`. The consumer rejects a record that it can't decode.
fn reject(broker: &Fixture, value: &str) {
    broker.admin(&format!("POST /api/v1/topics/jobs/records {}", json!({"records": [{"value": value}]})));
    broker.cli("consume jobs --share-group workers -c 1 --decode");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn dead_letters_follow_the_current_rights_of_their_owner() {
    let broker = Fixture::secured(&[]);
    for line in [
        "topic create dlq.jobs -c errors.deadletterqueue.group.enable=true",
        "topic create jobs",
        "group config set workers share.auto.offset.reset=earliest",
    ] {
        broker.cli(line).expect_success(line);
    }
    broker.acls("alice", "allow", "describe:cluster alterconfigs:group read:group");
    allow(&broker, "write topic:dlq.jobs");
    let change = json!({
        "errors.deadletterqueue.topic.name": "dlq.jobs",
        "errors.deadletterqueue.copy.record.enable": "true",
    });
    let configure = format!("PATCH /api/v1/groups/workers/configs {change}");
    let (status, configs) = broker.http(&broker.token("alice"), &configure);
    assert!(status == 200 && !configs.contains("alice"), "{status} {configs}");
    // Neither repeating the settings nor deleting the owner's entry ends the checks.
    broker.admin(&configure);
    let removal = r#"PATCH /api/v1/groups/workers/configs {"klamm.deadletterqueue.owner":null}"#;
    broker.http(&broker.token("alice"), removal);

    let letters = || broker.admin("GET /api/v1/topics/dlq.jobs/partitions/0/records");
    let count = || letters().matches("__dlq.errors.offset").count();
    reject(&broker, "unreadable");
    wait_until("the first letter is written", || count() == 1);
    allow(&broker, "read topic:jobs");
    reject(&broker, "granted");
    wait_until("the second letter is written", || count() == 2);
    broker.acls("alice", "deny", "read:topic");
    reject(&broker, "revoked");
    wait_until("the third letter is written", || count() == 3);
    assert_eq!(
        ["unreadable", "granted", "revoked"].map(|value| letters().contains(value)),
        [false, true, false]
    );

    broker.acls("alice", "deny", "write:topic");
    reject(&broker, "unwritable");
    wait_until("the letter waits", || broker.server.whole_log().contains("may not be written by the user"));
    assert_eq!(count(), 3);
    broker.admin(&configure);
    reject(&broker, "taken over");
    wait_until("both letters are written", || count() == 5);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn dead_letters_obey_the_schema_of_their_topic() {
    let broker = Fixture::secured(&[]);
    let group = "share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true";
    for line in [
        &format!("topic create dlq.jobs {VALIDATED} -c errors.deadletterqueue.group.enable=true"),
        &format!("group config set workers {group}"),
        "topic create jobs",
    ] {
        broker.cli(line).expect_success(line);
    }
    broker.admin(r#"POST /api/v1/topics/jobs/records {"records":[{"value":"no schema"}]}"#);
    // The consumer rejects a record that it can't decode.
    broker.cli("consume jobs --share-group workers -c 1 --decode");
    let letters = || broker.admin("GET /api/v1/topics/dlq.jobs/partitions/0/records");
    wait_until("the dead letter is written", || letters().contains("__dlq.errors.offset"));
    assert!(!letters().contains("no schema"), "{}", letters());
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_refusal_shows_only_a_readable_schema() {
    let broker = Fixture::secured(&[]);
    register_bonus(&broker, "hr.Bonus");
    broker
        .cli(&format!("topic create mine {VALIDATED} -c klamm.value.subject.strategy=record"))
        .expect_success("creating");
    allow(&broker, "describe cluster");
    allow(&broker, "all topic:mine");
    let refusal = || broker.http(&broker.token("alice"), &produce_framed("mine", "{}")).1;
    let hidden = refusal();
    assert!(hidden.contains("does not fit schema 1") && !hidden.contains("hidden_field"), "{hidden}");
    allow(&broker, "describe topic:hr.Bonus");
    assert!(refusal().contains("hidden_field"));
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_record_with_an_unreadable_schema_spares_its_neighbours() {
    let broker = Fixture::secured(&[]).with_orders();
    register_bonus(&broker, "bonuses-value");
    broker.admin(&produce_framed("orders", r#"{"hidden_field":1}"#));
    allow(&broker, "describe cluster");
    allow(&broker, "read topic:orders");
    let (status, body) =
        broker.http(&broker.token("alice"), "GET /api/v1/topics/orders/partitions/0/records/decoded");
    assert!(status == 200 && body.contains("needs the right to read"), "{status} {body}");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_refusal_hides_a_referenced_schema_that_is_not_readable() {
    let broker = Fixture::secured(&[]);
    let outer = json!({"$ref": "bonus.json"}).to_string();
    let references = json!([{"name": "bonus.json", "subject": "hr.Bonus", "version": 1}]);
    register_bonus(&broker, "hr.Bonus");
    broker.admin(&format!(
        "POST /subjects/mine-value/versions {}",
        json!({"schemaType": "JSON", "schema": outer, "references": references})
    ));
    broker.cli(&format!("topic create mine {VALIDATED}")).expect_success("creating");
    allow(&broker, "describe cluster");
    allow(&broker, "all topic:mine");
    let value = BASE64_STANDARD.encode(b"\0\0\0\0\x02{}");
    let produce =
        format!("POST /api/v1/topics/mine/records {}", json!({"records": [{"value_base64": value}]}));
    let refusal = || broker.http(&broker.token("alice"), &produce).1;
    let hidden = refusal();
    assert!(hidden.contains("does not fit schema 2") && !hidden.contains("hidden_field"), "{hidden}");
    allow(&broker, "describe topic:hr.Bonus");
    assert!(refusal().contains("hidden_field"));
}

#[test]
#[ignore = "needs clients: ./test main"]
fn another_registry_has_the_same_rights_on_subjects() {
    let registry = Fixture::secured(&[]);
    register_bonus(&registry, "bonuses-value");
    let url = format!("registry.url=http://admin:secret@{}", registry.address("http"));
    let broker = Fixture::secured(&[url.as_str()]).with_orders();
    broker.admin(&produce_framed("orders", r#"{"hidden_field":1}"#));
    allow(&broker, "describe cluster");
    allow(&broker, "all topic:orders");
    let alice = broker.token("alice");
    let decode = "GET /api/v1/topics/orders/partitions/0/records/decoded";
    let encoded = json!({"encode": {"value": {"subject": "bonuses-value"}}, "records": [{"value": {"hidden_field": 2}}]});
    let encode = format!("POST /api/v1/topics/orders/records {encoded}");
    // The schema that was fetched for another user is no help.
    assert!(broker.admin(decode).contains("hidden_field"));
    let (status, body) = broker.http(&alice, decode);
    assert!(
        status == 200 && body.contains("needs the right to read") && !body.contains("hidden_field"),
        "{body}"
    );
    assert_eq!(broker.http(&alice, &encode).0, 403);
    allow(&broker, "describe topic:bonuses");
    assert!(broker.http(&alice, decode).1.contains("hidden_field"));
    assert_eq!(broker.http(&alice, &encode).0, 200);
}

fn has_text(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| has_text(&entry.path(), text)),
        Err(_) => {
            fs::read(path).is_ok_and(|bytes| bytes.windows(text.len()).any(|part| part == text.as_bytes()))
        }
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_mirrors_password_is_private_and_gone_after_its_stop() {
    const PASSWORD: &str = "password-of-the-source";
    let source = Server::start_on(
        "SASL_PLAINTEXT://127.0.0.1:0",
        &["-c", &format!("sasl.first.user=admin:{PASSWORD}")],
    );
    let target = Server::start(&[]);
    let start = ["mirror", "start", "-b", target.addr(), "--from", source.addr(), "--from-user", "admin"];
    run_klamm(&start, &[("KLAMM_MIRROR_PASSWORD", PASSWORD)]).expect_success("starting the mirror");
    assert!(has_text(&target.data(), PASSWORD));
    assert_eq!(fs::metadata(target.data()).unwrap().permissions().mode() & 0o077, 0);
    run_klamm(&["mirror", "stop", "-b", target.addr()], &[]).expect_success("stopping the mirror");
    wait_until("the password is gone", || !has_text(&target.data(), PASSWORD));
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_fork_needs_write_on_the_new_topic() {
    let broker = Fixture::secured(&[]);
    broker.cli("topic create source").expect_success("creating");
    allow(&broker, "read topic:source");
    allow(&broker, "create topic:copy");
    let request =
        format!("POST /api/v1/topics {}", json!({"name": "copy", "configs": {"klamm.fork": "source"}}));
    assert_eq!(broker.http(&broker.token("alice"), &request).0, 403);
    allow(&broker, "write topic:copy");
    assert_eq!(broker.http(&broker.token("alice"), &request).0, 201);
}
