//! Damage in the metadata and in the groups, and whole shards that are missing: the other shards agree with what is left.

use std::fs;

use super::{Site, committed, flip_text, read, section};
use crate::members::Worker;

/// Three topics with two records each, and a group that has read one of them.
fn three_topics() -> Site {
    Site::after(
        "for name in one two three; do \
           klamm topic create topic-$name && printf 'a\\nb\\n' | klamm produce topic-$name -q && \
           klamm group reset group-$name --topic topic-$name --to offset 1 --execute || exit 1; \
         done",
    )
}

#[test]
fn damaged_groups_lose_only_the_damaged_commit() {
    let site = three_topics();
    flip_text(&site.path("data/shard-0003/journal/00000000000000000000.log"), "group-two");
    site.check_refused();
    let report = site.salvage();
    let at_risk = section(&report, "May be lost");
    assert!(at_risk[0].starts_with("shard 3: groups that were created between "), "{report}");
    assert!(at_risk[1].starts_with("group group-one: offsets committed between "), "{report}");

    let broker = site.start();
    assert!(!broker.run("klamm group list").contains("group-two"));
    assert_eq!(
        [committed(&broker, "group-one", "topic-one"), committed(&broker, "group-three", "topic-three")],
        [1, 1]
    );
    assert_eq!(broker.run("klamm consume topic-three --group group-three -c 1 2> /dev/null"), "b\n");
}

#[test]
fn a_topic_that_the_metadata_lost_is_adopted() {
    let site = three_topics();
    flip_text(&site.path("data/shard-0000/journal/00000000000000000000.log"), "topic-two");
    site.check_refused();
    let report = site.salvage();
    assert_eq!(
        section(&report, "Lost"),
        ["topic topic-two: its configuration, unless the topic was deleted"]
    );

    let broker = site.start();
    for topic in ["topic-one", "topic-two", "topic-three"] {
        broker.run(&format!("echo c | klamm produce {topic} -q"));
        assert_eq!(read(&broker, topic), "a\nb\nc\n");
    }
    broker.run("klamm topic delete topic-two && klamm topic create topic-four");
}

#[test]
fn a_missing_shard_is_begun_anew() {
    let whole = three_topics();
    let without = |shards: &[&str]| {
        let site = whole.copy();
        shards.iter().for_each(|shard| fs::remove_dir_all(site.path("data").join(shard)).unwrap());
        site.check_refused();
        (site.salvage(), site)
    };

    let (report, site) = without(&["shard-0001"]);
    let lost = "topic-one-0: all records; offsets from 0 on will be assigned again";
    assert!(section(&report, "Lost").contains(&lost), "{report}");
    let broker = site.start();
    assert_eq!(committed(&broker, "group-one", "topic-one"), 0);
    broker.run("echo c | klamm produce topic-one -q");
    assert_eq!(broker.run("klamm consume topic-one -e -f '%o %s\\n' 2> /dev/null"), "0 c\n");
    drop(broker);

    // Nothing is left that has the topics' names.
    let (report, site) = without(&["shard-0000", "shard-0003"]);
    let lost = section(&report, "Lost");
    let names: Vec<_> =
        lost.iter().filter_map(|line| line.strip_prefix("topic ")?.split(':').next()).collect();
    assert_eq!(names.len(), 3, "{report}");
    let broker = site.start();
    for name in names {
        assert!(name.starts_with("recovered-"), "{report}");
        broker.run(&format!("echo c | klamm produce {name} -q"));
        assert_eq!(read(&broker, name), "a\nb\nc\n");
    }
}

#[test]
fn a_share_group_gets_the_records_at_offsets_that_are_assigned_again() {
    let site = Site::new();
    let broker = site.start();
    let _gone = Worker::half_done(&broker);
    drop(broker); // killed
    fs::remove_dir_all(site.path("data/shard-0001")).unwrap();
    let report = site.salvage();
    let lost = "jobs-0: offsets 0 to 9, which share group workers has taken";
    assert!(section(&report, "Lost").contains(&lost), "{report}");

    let broker = site.start();
    broker.run("seq 8 | klamm produce jobs -q");
    assert_eq!(Worker::join(&broker).take(0), [0, 1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn the_format_level_stays() {
    let whole = three_topics();
    let format = fs::read(whole.path("data/format")).unwrap();
    for lost in ["data/format", "data/shard-0000"] {
        let site = whole.copy();
        fs::remove_file(site.path(lost)).or_else(|_| fs::remove_dir_all(site.path(lost))).unwrap();
        site.salvage();
        assert_eq!(fs::read(site.path("data/format")).unwrap(), format, "{lost}");
        let told = site.start().run("klamm cluster upgrade --dry-run -o json");
        assert!(told.contains("unchanged"), "{lost}: {told}");
    }
}
