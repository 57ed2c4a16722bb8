//! The caps of a team hold on all brokers, and spare other teams.

use klamm_testing::Launched;
use serde_json::{Value, json};

use super::{LOGINS, assert_refused, create_teams, run_as, try_as};
use crate::upgrading::{Site, wait_for_text};

#[test]
fn partitions_classes_retention_and_schemas_are_capped() {
    let site = Site::new(LOGINS);
    let broker = site.start(1, "");
    create_teams(&broker);
    run_as(&broker, "alice", "klamm topic create shop.old -p 2 -c retention.ms=-1");
    assert_refused(&broker, "alice", "klamm team cap shop --partitions 99", "lacks the right");
    assert_refused(&broker, "admin", "klamm team cap shops --partitions 5", "there is no team shops");
    assert_refused(&broker, "admin", "klamm team cap shop --classes tape", "not a storage class");
    assert_refused(&broker, "admin", "klamm team cap shop --classes object", "none of these storage classes");
    run_as(
        &broker,
        "admin",
        "klamm team cap shop --partitions 5 --classes disk && klamm team cap shop --retention 7d --schemas 1",
    );
    broker.stop();

    let broker = site.start(1, "");
    let register =
        |subject: &str| format!(r#"echo '"string"' | klamm schema register {subject} - --type avro"#);
    run_as(
        &broker,
        "alice",
        &format!("klamm topic create shop.a -p 2 && {0} && {0}", register("shop.a-value")),
    );
    run_as(&broker, "alice", "klamm topic alter shop.old -c max.message.bytes=1000");
    for (line, message) in [
        ("klamm topic create shop.b -p 2", "cap of 5"),
        ("klamm topic alter shop.a -p 4", "cap of 5"),
        ("klamm topic fork shop.a shop.b", "cap of 5"),
        ("klamm topic create shop.b -c klamm.storage.class=memory", "may not use the storage class memory"),
        ("klamm topic alter shop.a -c klamm.storage.class=memory", "may not use the storage class memory"),
        ("klamm topic create shop.b -c retention.ms=-1", "at most 604800000 ms"),
        ("klamm topic alter shop.a -c retention.ms=8d", "at most 604800000 ms"),
        (&register("shop.b-value"), "cap of 1"),
        (&register(":.other:shop.b-value"), "cap of 1"),
    ] {
        assert_refused(&broker, "alice", line, message);
    }
    run_as(
        &broker,
        "alice",
        "klamm topic create shop.x-repartition -p 1 -c retention.ms=-1 && klamm topic delete shop.x-repartition",
    );
    run_as(&broker, "bob", &format!("klamm topic create staff.a -p 9 && {}", register("staff.a-value")));
    let own: Value = serde_json::from_str(&run_as(&broker, "alice", "klamm team list -o json")).unwrap();
    let expected = json!({"team": "shop", "prefixes": ["shop."], "partitions": 4, "partitions_cap": 5, "bytes": 0, "bytes_cap": null,
        "groups": 0, "groups_cap": null, "schemas": 1, "schemas_cap": 1, "producers": 0, "producers_cap": null,
        "retention_ms_cap": 604_800_000, "classes": ["disk"]});
    assert_eq!(own, json!([expected]));

    run_as(&broker, "alice", "for n in 1 2 3 4 5 6; do klamm topic create shop.race$n -p 1 & done; wait");
    assert!(run_as(&broker, "admin", "klamm team list").contains("5 of 5"));
    run_as(
        &broker,
        "admin",
        "klamm role delete shop && klamm team create shop && klamm topic create shop.free -p 9",
    );
}

#[test]
fn bytes_and_groups_are_capped_across_brokers() {
    let site = Site::replicated(3);
    let brokers = [1, 2, 3].map(|id| site.launch(id, LOGINS)).map(Launched::ready);
    let broker = &brokers[0];
    create_teams(broker);
    let fill = "head -c 450000 /dev/urandom | base64 -w 1000 | klamm produce shop.a -q";
    let commit = |group: &str| format!("klamm group reset {group} --topic shop.a --to earliest --execute");
    run_as(broker, "alice", &format!("klamm topic create shop.a -p 3 && {fill} && {}", commit("shop.one")));
    run_as(broker, "admin", "klamm team cap shop --bytes 1500kB --partitions 3");
    // The refused fork counts against the bytes until the next measurement, which must fail no producer.
    assert_refused(broker, "alice", "klamm topic fork shop.a shop.b", "cap of 3");
    run_as(broker, "alice", fill);
    run_as(broker, "admin", "klamm team cap shop --bytes 1MB --groups 2 --partitions none");
    assert_refused(broker, "alice", "klamm topic fork shop.a shop.b", "stored bytes");
    wait_for_text("cap of 1000000", || try_as(broker, "alice", fill));
    run_as(broker, "alice", &commit("shop.two"));
    wait_for_text("2 of 2", || run_as(broker, "admin", "klamm team list"));
    wait_for_text("olicy", || {
        try_as(broker, "alice", &format!("{} && klamm group delete shop.three", commit("shop.three")))
    });
    run_as(
        broker,
        "alice",
        &format!("{} && klamm topic delete shop.a && klamm topic create shop.a", commit("shop.one")),
    );
    wait_for_text("accepted", || try_as(broker, "alice", fill));
}

#[test]
fn a_mirror_warns_of_the_caps_that_it_meets() {
    let sites = [Site::new(""), Site::new(LOGINS)];
    let [source, broker] = sites.each_ref().map(|site| site.start(1, ""));
    let start = format!("klamm mirror start --from {} --sync-interval 100ms", source.address);
    create_teams(&broker);
    source.run("klamm topic create shop.a -p 3 && echo pen | klamm produce shop.a -q");
    run_as(&broker, "admin", "klamm team cap shop --partitions 2 --retention 7d");
    let plan = try_as(&broker, "admin", &format!("{start} --dry-run"));
    assert!(plan.contains("topic shop.a can't be created: team shop has 0 partitions"), "{plan}");

    run_as(&broker, "admin", &format!("klamm team cap shop --partitions 3 && {start}"));
    wait_for_text("pen", || try_as(&broker, "alice", "klamm consume shop.a -e"));
    source.run("klamm topic alter shop.a -c retention.ms=8d");
    wait_for_text("topic shop.a keeps its source's retention", || {
        try_as(&broker, "admin", "klamm mirror status")
    });
    assert!(run_as(&broker, "alice", "klamm topic describe shop.a").contains("691200000"));
}

#[test]
fn producers_are_capped_across_brokers_and_known_ones_continue() {
    let site = Site::replicated(3);
    let brokers = [1, 2, 3].map(|id| site.launch(id, LOGINS)).map(Launched::ready);
    let broker = &brokers[0];
    create_teams(broker);
    let produce = |partition: i32| format!("echo pen | klamm produce shop.a -p {partition} -q");
    run_as(broker, "alice", &format!("klamm topic create shop.a -p 3 && {} && {}", produce(0), produce(1)));
    run_as(broker, "admin", "klamm team cap shop --producers 3");
    // This producer is the third, and sends its second record at the cap.
    let script = "(echo one; until klamm team list | grep -q '3 of 3'; do sleep 0.2; done; echo two)";
    run_as(broker, "alice", &format!("{script} | klamm produce shop.a -p 2 -q"));
    for partition in 0..3 {
        wait_for_text("cap of 3", || try_as(broker, "alice", &produce(partition)));
    }
    run_as(broker, "bob", "klamm topic create staff.a && echo ink | klamm produce staff.a -q");
    run_as(broker, "alice", "klamm topic delete shop.a && klamm topic create shop.a");
    wait_for_text("accepted", || try_as(broker, "alice", &produce(0)));
}
