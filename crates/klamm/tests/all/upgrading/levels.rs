//! Tests that a cluster stays at its format level until it is raised, and that a raise needs the support of all its brokers.

use std::fs;

use klamm_testing::{Broker, Launched};
use serde_json::{Value, json};

use super::{AT_PREVIOUS_LEVEL, Site, UP_TO_PREVIOUS_LEVEL, wait_for_text};
use crate::common::stores::consume_numbers;

/// Runs `klamm cluster upgrade`, which must succeed, and returns its JSON output.
fn upgrade(broker: &Broker, flags: &str) -> Value {
    serde_json::from_str(&broker.run(&format!("klamm cluster upgrade -o json {flags}"))).unwrap()
}

/// Runs `klamm cluster upgrade`, and returns `[result, level]` from its output.
fn outcome(broker: &Broker, flags: &str) -> Value {
    let output = upgrade(broker, flags);
    json!([output["result"], output["level"]])
}

fn format(site: &Site, id: u32) -> String {
    fs::read_to_string(site.data(id).join("format")).unwrap()
}

#[test]
fn new_cluster_starts_at_the_newest_level() {
    let site = Site::new("");
    let broker = site.start(1, "");
    let brokers =
        json!([{"broker": 1, "address": broker.address, "state": "live", "min_level": 4, "max_level": 5}]);
    let expected = json!({"result": "unchanged", "level": 5, "previous_level": 5, "target_level": 5, "brokers": brokers});
    assert_eq!(upgrade(&broker, ""), expected);
    assert_eq!(format(&site, 1), "klamm data format 6\n");
}

#[test]
fn single_broker_can_be_downgraded_until_the_level_is_raised() {
    let site = Site::new("");
    site.start(1, AT_PREVIOUS_LEVEL).run("seq 1 3 | klamm produce numbers -q");

    let secured = Site::new("-c authorization=acls");
    drop(secured.start(1, AT_PREVIOUS_LEVEL));
    let broker = secured.start(1, "");
    let output = broker.run("! klamm cluster upgrade 2>&1");
    assert!(output.contains("CLUSTER_AUTHORIZATION_FAILED"), "{output}");
    drop(broker);

    let broker = site.start(1, "");
    assert_eq!(outcome(&broker, "--dry-run"), json!(["possible", 4]));
    let output = broker.run("! klamm cluster upgrade --level 3 2>&1");
    assert!(output.contains("can't be lowered"), "{output}");
    assert_eq!(format(&site, 1), "klamm data format 5\n");
    drop(broker);

    let broker = site.start(1, UP_TO_PREVIOUS_LEVEL);
    let output = broker.run("! klamm cluster upgrade 2>&1");
    assert!(output.contains("broker 1 supports up to level 4"), "{output}");
    drop(broker);

    let broker = site.start(1, "");
    assert_eq!(outcome(&broker, ""), json!(["raised", 5]));
    wait_for_text("feature changed feature=klamm.format.level version=5 principal=", || site.log(1));
    wait_for_text("klamm data format 6", || format(&site, 1));
    drop(broker);

    site.check_start_fails_on_newer_data(1, UP_TO_PREVIOUS_LEVEL);
    let broker = site.start(1, AT_PREVIOUS_LEVEL);
    assert_eq!(outcome(&broker, ""), json!(["unchanged", 5]));
    assert_eq!(consume_numbers(&broker), [1, 2, 3]);
}

#[test]
fn old_broker_blocks_the_raise_even_while_it_is_down() {
    let site = Site::replicated(3);
    let launched = [
        site.launch(1, AT_PREVIOUS_LEVEL),
        site.launch(2, AT_PREVIOUS_LEVEL),
        site.launch(3, UP_TO_PREVIOUS_LEVEL),
    ];
    let [one, two, old] = launched.map(Launched::ready);
    one.run("klamm topic create numbers -p 3 && seq 1 30 | klamm produce numbers -q");
    // Retry the command, because it fails with an unrelated error if the controller changes while it runs.
    let attempt = || two.run("klamm cluster upgrade 2>&1 || true");
    wait_for_text("broker 3 supports up to level 4", attempt);
    drop(old);
    wait_for_text("broker 3 is fenced and supports up to level 4", attempt);
    assert_eq!([1, 2, 3].map(|id| format(&site, id)), ["klamm data format 5\n"; 3]);

    let three = site.start(3, "");
    wait_for_text("can be raised from 4 to 5", || two.run("klamm cluster upgrade --dry-run 2>&1 || true"));
    wait_for_text("at format level 5", attempt);
    for id in 1..=3 {
        wait_for_text("klamm data format 6", || format(&site, id));
    }
    three.stop();
    site.check_start_fails_on_newer_data(3, UP_TO_PREVIOUS_LEVEL);
    let mut numbers = consume_numbers(&site.start(3, ""));
    numbers.dedup();
    assert_eq!(numbers, (1..=30).collect::<Vec<u32>>());
}
