//! The command line tools with groups of the consumer protocol, static members and share groups.

use serde_json::{Value, json};

use super::Broker;

fn json_of(broker: &Broker, line: &str) -> Value {
    serde_json::from_str(&broker.run_ok(&format!("{line}|-o|json"), "")).unwrap()
}

#[test]
fn a_static_member_resumes_in_both_protocols() {
    let broker = Broker::start();
    broker.run_ok("produce|t|-q", "1\n2\n3\n");
    for protocol in ["classic", "consumer"] {
        let consume =
            format!("consume|t|-g|{protocol}|--group-protocol|{protocol}|--instance-id|a|--from-beginning");
        assert_eq!(broker.run_ok(&format!("{consume}|-c|1"), ""), "1\n");
        assert_eq!(broker.run_ok(&format!("{consume}|-e"), ""), "2\n3\n");
        let group = json_of(&broker, &format!("group|describe|{protocol}"));
        assert_eq!((&group["kind"], &group["members"][0]["instance"]), (&json!(protocol), &json!("a")));
        let listed = json_of(&broker, &format!("group|list|--type|{protocol}"));
        assert_eq!((&listed[0]["group"], &listed[1]), (&json!(protocol), &Value::Null));
        let refusal = broker.run_err(&format!("group|delete-offsets|{protocol}|-t|t"));
        assert!(refusal.contains("GROUP_SUBSCRIBED_TO_TOPIC"), "{refusal}");
    }
}

#[test]
fn a_static_member_with_another_topic_gets_that_topic() {
    let broker = Broker::start();
    for topic in ["a", "b"] {
        broker.run_ok(&format!("produce|{topic}|-q"), format!("of {topic}\n"));
        let consume = format!("consume|{topic}|-g|g|--instance-id|x|--from-beginning|-c|1");
        assert_eq!(broker.run_ok(&consume, ""), format!("of {topic}\n"));
    }
}

#[test]
fn a_share_group_redelivers_unread_records() {
    let broker = Broker::start();
    broker.run_ok("produce|t|-q", "1\n2\n3\n4\n5\n");
    assert!(broker.run_err("consume|t|--share-group|g|--from-beginning").contains("group reset g --share"));
    broker.run_ok("group|reset|g|--share|-t|t|--to|earliest|--execute", "");
    let (out, err, succeeded) =
        broker.shell("klamm consume t --share-group g --max-records 4 | head -2", b"");
    assert!(succeeded && out == "1\n2\n", "{out} {err}");
    assert_eq!(broker.run_ok("consume|t|--share-group|g|-e", ""), "3\n4\n5\n");
    let group = json_of(&broker, "group|describe|g");
    assert_eq!((&group["kind"], &group["members"]), (&json!("share"), &json!([])));
    assert_eq!(group["offsets"], json!([{"topic": "t", "partition": 0, "committed": 5, "end": 5, "lag": 0}]));

    assert!(broker.run_err("group|delete-offsets|g|-t|t|-p|0").contains("leave out -p"));
    broker.run_ok("group|delete-offsets|g|-t|t", "");
    assert_eq!(json_of(&broker, "group|lag|g"), json!([]));
    broker.run_ok("group|reset|classic|-t|t|--to|earliest|--execute", "");
    assert!(broker.run_err("group|reset|classic|--share|-t|t|--to|earliest").contains("not a share group"));
}

#[test]
fn a_share_consumer_ends_although_it_feeds_its_own_topic() {
    let broker = Broker::start();
    broker.run_ok("produce|t|-q", "1\n2\n3\n");
    broker.run_ok("group|config|set|g|share.auto.offset.reset=earliest", "");
    assert!(broker.shell("timeout 60 klamm consume t -e --share-group g | klamm produce t", b"").2);
    assert!((6..100).contains(&broker.run_ok("consume|t|-e", "").lines().count()));
}
