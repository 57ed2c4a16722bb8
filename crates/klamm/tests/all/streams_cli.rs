//! `klamm group` with a streams group.

use klamm_testing::{Broker, TempDir};
use serde_json::{Value, json};

use crate::{common::stores::start_over, members::MEMBER, streams_member::StreamsMember};

fn json_of(broker: &Broker, arguments: &str) -> Value {
    serde_json::from_str(&broker.run(&format!("klamm group {arguments} -o json"))).unwrap()
}

#[test]
fn a_streams_group_is_described_and_changed_once_it_is_empty() {
    let folder = TempDir::new();
    let store = format!("file:{}", folder.file("data").display());
    let broker = start_over(&[store.clone(), store.clone(), store]).unwrap();
    let member = StreamsMember::running(&broker);

    let listed = json!([{"group": "counts", "state": "Stable", "kind": "streams", "protocol": "streams"}]);
    assert_eq!(json_of(&broker, "list --type streams"), listed);
    let group = json_of(&broker, "describe counts");
    assert_eq!(group["members"][0]["process"], "first", "{group}");
    assert_eq!(group["topology"]["subtopologies"][1]["changelogs"], json!(["counts-changelog"]));
    let offset =
        json!({"topic": "clicks", "partition": 0, "committed": 7, "end": 10, "lag": 3, "member": MEMBER});
    assert_eq!((&group["offsets"][0], &group["offsets"][1]["committed"]), (&offset, &json!(-1)));
    let text = broker.run("klamm group describe counts");
    for part in ["counts: Stable, streams group\n", "localhost:7070  0_0,0_1,1_0,1_1  -", "clicks,views"] {
        assert!(text.contains(part), "no {part} in\n{text}");
    }

    let reset = "klamm group reset counts --topic clicks --to earliest --execute";
    assert!(broker.run(&format!("! {reset} 2>&1")).contains("has 1 member"));
    assert!(broker.run("! klamm group delete counts 2>&1").contains("NON_EMPTY_GROUP"));
    member.leave();
    broker.run(reset);
    assert_eq!(json_of(&broker, "lag counts")[0]["lag"], 10);
    broker.run("klamm group delete-offsets counts --topic clicks");
    assert_eq!(json_of(&broker, "describe counts")["offsets"], json!([]));
    broker.run("klamm group delete counts");
    assert_eq!(json_of(&broker, "list"), json!([]));
}
