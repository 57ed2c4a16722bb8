//! Salvage of damaged metadata, damaged groups and missing shards. Afterwards, the other shards must be consistent with the remaining data.

use std::fs;

use super::{WorkDir, committed, flip_text, read, section};
use crate::members::Worker;

/// Creates three topics with two records each. For each topic, a group has committed offset 1.
fn three_topics() -> WorkDir {
    WorkDir::after(
        "for name in one two three; do \
           klamm topic create topic-$name && printf 'a\\nb\\n' | klamm produce topic-$name -q && \
           klamm group reset group-$name --topic topic-$name --to offset 1 --execute || exit 1; \
         done",
    )
}

#[test]
fn damaged_groups_lose_only_the_damaged_commit() {
    let work_dir = three_topics();
    flip_text(&work_dir.path("data/shard-0003/journal/00000000000000000000.log"), "group-two");
    work_dir.check_refused();
    let report = work_dir.salvage();
    let at_risk = section(&report, "May be lost");
    assert!(at_risk[0].starts_with("shard 3: groups that were created between "), "{report}");
    assert!(at_risk[1].starts_with("group group-one: offsets committed between "), "{report}");

    let broker = work_dir.start();
    assert!(!broker.run("klamm group list").contains("group-two"));
    assert_eq!(
        [committed(&broker, "group-one", "topic-one"), committed(&broker, "group-three", "topic-three")],
        [1, 1]
    );
    assert_eq!(broker.run("klamm consume topic-three --group group-three -c 1 2> /dev/null"), "b\n");
}

#[test]
fn a_topic_that_the_metadata_lost_is_adopted() {
    let work_dir = three_topics();
    flip_text(&work_dir.path("data/shard-0000/journal/00000000000000000000.log"), "topic-two");
    work_dir.check_refused();
    let report = work_dir.salvage();
    assert_eq!(
        section(&report, "Lost"),
        ["topic topic-two: its configuration, unless the topic was deleted"]
    );

    let broker = work_dir.start();
    for topic in ["topic-one", "topic-two", "topic-three"] {
        broker.run(&format!("echo c | klamm produce {topic} -q"));
        assert_eq!(read(&broker, topic), "a\nb\nc\n");
    }
    broker.run("klamm topic delete topic-two && klamm topic create topic-four");
}

#[test]
fn a_missing_shard_is_recreated_empty() {
    let intact = three_topics();
    let without = |shards: &[&str]| {
        let work_dir = intact.copy();
        shards.iter().for_each(|shard| fs::remove_dir_all(work_dir.path("data").join(shard)).unwrap());
        work_dir.check_refused();
        (work_dir.salvage(), work_dir)
    };

    let (report, work_dir) = without(&["shard-0001"]);
    let lost = "topic-one-0: all records; offsets from 0 on will be assigned again";
    assert!(section(&report, "Lost").contains(&lost), "{report}");
    let broker = work_dir.start();
    assert_eq!(committed(&broker, "group-one", "topic-one"), 0);
    broker.run("echo c | klamm produce topic-one -q");
    assert_eq!(broker.run("klamm consume topic-one -e -f '%o %s\\n' 2> /dev/null"), "0 c\n");
    drop(broker);

    // No remaining shard has the topics' names.
    let (report, work_dir) = without(&["shard-0000", "shard-0003"]);
    let lost = section(&report, "Lost");
    let names: Vec<_> =
        lost.iter().filter_map(|line| line.strip_prefix("topic ")?.split(':').next()).collect();
    assert_eq!(names.len(), 3, "{report}");
    let broker = work_dir.start();
    for name in names {
        assert!(name.starts_with("recovered-"), "{report}");
        broker.run(&format!("echo c | klamm produce {name} -q"));
        assert_eq!(read(&broker, name), "a\nb\nc\n");
    }
}

#[test]
fn a_share_group_gets_the_records_at_offsets_that_are_assigned_again() {
    let work_dir = WorkDir::new();
    let broker = work_dir.start();
    let _gone = Worker::half_done(&broker);
    drop(broker); // Kills the broker.
    fs::remove_dir_all(work_dir.path("data/shard-0001")).unwrap();
    let report = work_dir.salvage();
    let lost = "jobs-0: offsets 0 to 9, which share group workers has taken";
    assert!(section(&report, "Lost").contains(&lost), "{report}");

    let broker = work_dir.start();
    broker.run("seq 8 | klamm produce jobs -q");
    assert_eq!(Worker::join(&broker).take(0), [0, 1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn salvage_preserves_the_format_level() {
    let intact = three_topics();
    let format = fs::read(intact.path("data/format")).unwrap();
    for lost in ["data/format", "data/shard-0000"] {
        let work_dir = intact.copy();
        fs::remove_file(work_dir.path(lost)).or_else(|_| fs::remove_dir_all(work_dir.path(lost))).unwrap();
        work_dir.salvage();
        assert_eq!(fs::read(work_dir.path("data/format")).unwrap(), format, "{lost}");
        let output = work_dir.start().run("klamm cluster upgrade --dry-run -o json");
        assert!(output.contains("unchanged"), "{lost}: {output}");
    }
}
