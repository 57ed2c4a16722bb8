//! Tests of `klamm topic copy`, `klamm topic redrive` and the ranges of `klamm consume`. The suite `mirror` kills copies, and uses Kafka.

use super::Broker;

fn sorted(broker: &Broker, topic: &str, format: &str) -> Vec<String> {
    let mut lines = Vec::from_iter(
        broker.run_ok(&format!("consume|{topic}|-e|-f|{format}\\n"), "").lines().map(str::to_owned),
    );
    lines.sort();
    lines
}

#[test]
fn records_are_placed_by_key_or_keep_their_partitions() {
    let (broker, input) =
        (Broker::start(), String::from_iter((0..60).map(|number| format!("key{number}:{number}\n"))));
    for (topic, partitions) in [("three", 3), ("two", 2), ("expected", 2), ("wide", 5)] {
        broker.run_ok(&format!("topic|create|{topic}|-p|{partitions}"), "");
    }
    for topic in ["three", "expected"] {
        broker.run_ok(&format!("produce|{topic}|-K|:|-H|a=b"), &input);
    }
    assert!(broker.run_err("topic|copy|three|two|--keep-partitions").contains("has no partition 2"));
    broker.run_ok("topic|copy|three|two", "");
    assert_eq!(sorted(&broker, "two", "%p %k %s %h"), sorted(&broker, "expected", "%p %k %s %h"));
    broker.run_ok("topic|copy|three|wide|--keep-partitions", "");
    assert_eq!(sorted(&broker, "wide", "%p %o %T %k %s %h"), sorted(&broker, "three", "%p %o %T %k %s %h"));
}

#[test]
fn consume_and_copy_select_the_same_ranges() {
    let (broker, times) = (Broker::start(), [1, 4, 2, 5, 3]);
    broker.run_ok("topic|create|t|-c|retention.ms=-1", "");
    let line = |day: i64| format!("{{\"value\":\"{day}\",\"timestamp\":{}}}\n", day * 86_400_000);
    broker.run_ok("produce|t|--json", times.map(line).concat());
    let ranges = [
        ("--since|1970-01-04", "4\n5\n3\n"),
        ("--since|1970-01-03|--until|1970-01-05", "2\n3\n"),
        ("-o|1|--until-offset|3", "4\n2\n"),
        ("-o|-3|--where|value != '5'", "2\n3\n"),
        ("--since|2h", ""),
    ];
    for (index, (range, expected)) in ranges.into_iter().enumerate() {
        assert_eq!(broker.run_ok(&format!("consume|t|-e|{range}"), ""), expected, "{range}");
        broker.run_ok(&format!("topic|copy|t|t{index}|{range}"), "");
        assert_eq!(broker.run_ok(&format!("consume|t{index}|-e"), ""), expected, "{range}");
    }
    for range in ["-o|9", "-o|3|--until-offset|1", "--since|1h|--until|2h", "-p|1"] {
        broker.run_err(&format!("topic|copy|t|never|{range}"));
    }
    broker.run_ok("topic|copy|t|never|--dry-run", "");
    assert!(!broker.run_ok("topic|list", "").contains("never"));
}

#[test]
fn a_rerun_adds_only_new_records_while_both_topics_last() {
    let broker = Broker::start();
    let copy = |flags: &str| {
        broker.run_ok(&format!("topic|copy|a|b|{flags}"), "");
        broker.run_ok("consume|b|-e", "").replace('\n', "")
    };
    broker.run_ok("produce|a", "1\n2\n");
    assert_eq!([copy(""), copy("")], ["12", "12"]);
    broker.run_ok("produce|a", "3\n");
    assert_eq!([copy(""), copy("--again"), copy("")], ["123", "123123", "123123"]);
    broker.run_ok("topic|delete|b", "");
    assert_eq!(copy(""), "123");
    broker.run_ok("topic|delete|a", "");
    broker.run_ok("produce|a", "4\n");
    assert_eq!(copy(""), "1234");
}

#[test]
fn a_refused_record_fails_the_copy_until_the_target_takes_it() {
    let broker = Broker::start();
    broker.run_ok("topic|create|small|-c|max.message.bytes=1000", "");
    let input = format!("first\n{}\nlast\n", "x".repeat(5000));
    broker.run_ok("produce|t", &input);
    assert!(broker.run_err("topic|copy|t|small|-z|none").contains("offset 1 of t[0]"));
    broker.run_ok("topic|alter|small|--delete-config|max.message.bytes", "");
    broker.run_ok("topic|copy|t|small|-z|none", "");
    assert_eq!(broker.run_ok("consume|small|-e", ""), input);
}

#[test]
fn a_dead_letter_returns_as_its_original_record() {
    let broker = Broker::start();
    broker.run_ok("topic|create|jobs|-p|3", "");
    broker.run_ok("topic|create|dlq.jobs|-c|errors.deadletterqueue.group.enable=true", "");
    broker.run_ok(
        "group|config|set|g|errors.deadletterqueue.topic.name=dlq.jobs|share.auto.offset.reset=earliest",
        "",
    );
    broker.run_ok("produce|jobs|-K|:|-p|2|-H|trace=7", "a:gone\nb:kept\n");
    broker.run_err("consume|jobs|--share-group|g|--decode|-e");
    broker.run_ok("produce|dlq.jobs", "no origin\n");
    let (out, err, succeeded) = broker.run("topic|redrive|dlq.jobs|-o|1", b"");
    assert!(!succeeded && out == "returned 1 record to jobs\n" && err.contains("offset 2"), "{out}{err}");
    assert_eq!(broker.run_ok("consume|jobs|-p|2|-o|2|-e|-f|%k %s %h", ""), "b kept trace=7");
    assert_eq!(broker.run_ok("topic|redrive|dlq.jobs|--to|jobs", ""), "returned 2 records to jobs\n");
}

#[test]
fn a_letter_is_not_mistaken_for_a_record_of_a_later_topic() {
    for (copies, expected) in [(false, "second\nsecond\n"), (true, "second\nfirst\nsecond\n")] {
        let broker = Broker::start();
        broker.run_ok("topic|create|dlq.t|-c|errors.deadletterqueue.group.enable=true", "");
        let keys = format!(
            "errors.deadletterqueue.topic.name=dlq.t|errors.deadletterqueue.copy.record.enable={copies}"
        );
        broker.run_ok(&format!("group|config|set|g|share.auto.offset.reset=earliest|{keys}"), "");
        for value in ["first", "second"] {
            broker.run_ok("topic|delete|t|--if-exists", "");
            broker.run_ok("topic|create|t|-c|retention.ms=-1", "");
            broker.run_ok("produce|t|--json", format!(r#"{{"value":"{value}","timestamp":1000}}"#));
            broker.run_err("consume|t|--share-group|g|--decode|-e");
        }
        assert_eq!(broker.run("topic|redrive|dlq.t", b"").2, copies);
        assert_eq!(broker.run_ok("consume|t|-e", ""), expected);
    }
}

#[test]
fn a_rerun_copies_the_records_that_have_become_old_enough() {
    let broker = Broker::start();
    let now_ms = || klamm::Env::os().clock.wall_ms();
    let line = |(value, ms)| format!("{{\"value\":\"{value}\",\"timestamp\":{ms}}}\n");
    let (old_ms, young_ms) = (now_ms() - 7_200_000, now_ms() - 3_597_000);
    broker.run_ok(
        "produce|t|--json",
        [("a", old_ms), ("b", young_ms), ("c", old_ms), ("d", now_ms())].map(line).concat(),
    );
    let copy = || {
        broker.run_ok("topic|copy|t|archive|--until|1h", "");
        sorted(&broker, "archive", "%s").concat()
    };
    assert!(["ac", "abc"].contains(&&*copy()));
    klamm_testing::wait_until("b is an hour old", || now_ms() > young_ms + 3_600_000);
    assert_eq!([copy(), copy()], ["abc", "abc"]);
}

#[test]
fn a_new_target_keeps_what_the_source_keeps() {
    let (broker, other) = (Broker::with(&["-c", "log.retention.ms=-1"]), Broker::start());
    broker.run_ok(
        "topic|create|t|-c|min.compaction.lag.ms=77|-c|segment.ms=88|-c|message.timestamp.type=LogAppendTime",
        "",
    );
    assert!(broker.run_err("topic|copy|t|t").contains("--again"));
    assert!(broker.run("topic|copy|t|near", b"").1.contains("keys of t: message.timestamp.type\n"));
    assert!(
        broker.run_ok("topic|describe|near", "").ends_with("\nmin.compaction.lag.ms=77\nsegment.ms=88\n")
    );
    broker.run_ok(&format!("topic|copy|t|far|--to-bootstrap|{}", other.address), "");
    let far = other.run_ok("topic|describe|far", "");
    assert!(far.contains("\nretention.ms=-1\n") && far.contains("lag.ms=77\n"), "{far}");
}

#[test]
fn a_rerun_keeps_its_placement_and_does_not_replay_a_replay() {
    let (broker, input) = (Broker::start(), String::from_iter((0..30).map(|number| format!("{number}:x\n"))));
    broker.run_ok("topic|create|t|-p|2", "");
    broker.run_ok("topic|create|wide|-p|3", "");
    for partitions in [2, 3] {
        broker.run(&format!("topic|alter|t|-p|{partitions}"), b"");
        broker.run_ok("produce|t|-K|:|-p|0", &input);
        broker.run_ok(
            &format!("topic|copy|t|wide|{}", if partitions == 2 { "--partitioner=java" } else { "" }),
            "",
        );
    }
    let mut places = sorted(&broker, "wide", "%k %p");
    places.dedup();
    assert_eq!(places.len(), 30);

    (0..3).for_each(|_| drop(broker.run_ok("topic|copy|t|t|--since|1h", "")));
    assert_eq!(sorted(&broker, "t", "%k").len(), 120);
    broker.run_ok("topic|copy|t|last|-o|-2", "");
    broker.run_ok("produce|t|-p|0", "1\n2\n3\n");
    assert!(broker.run("topic|copy|t|last|-o|-2", b"").1.contains("begins 1 offsets behind"));
}

#[test]
fn a_made_up_letter_does_not_move_a_foreign_record() {
    let broker = Broker::start();
    broker.run_ok("topic|create|retry", "");
    broker.run_ok("topic|create|dlq.t|-c|errors.deadletterqueue.group.enable=true", "");
    broker.run_ok(
        "group|config|set|g|errors.deadletterqueue.topic.name=dlq.t|share.auto.offset.reset=earliest",
        "",
    );
    for topic in ["t", "payroll"] {
        broker.run_ok(&format!("produce|{topic}"), topic);
    }
    broker.run_err("consume|t|--share-group|g|--decode|-e");
    let headers =
        ["topic=payroll", "partition=0", "offset=0", "group=g"].map(|one| format!("|-H|__dlq.errors.{one}"));
    broker.run_ok(&format!("produce|dlq.t|--json{}", headers.concat()), r#"{"value":null}"#);
    assert!(broker.run("topic|redrive|dlq.t|--to|retry", b"").1.contains("can only return to payroll[0]"));
    assert_eq!(broker.run_ok("consume|retry|-e", ""), "t\n");
}

#[test]
fn a_condition_sees_decoded_records_and_reports_the_others() {
    let http = klamm_testing::free_address();
    let broker = Broker::with(&["-c", &format!("http={http}")]);
    broker.run_ok(
        "schema|register|t-value|-|--type|avro",
        r#"{"type":"record","name":"R","fields":[{"name":"n","type":"int"}]}"#,
    );
    broker.run_ok("produce|t|--encode", "{\"n\":4711}\n{\"n\":5}\n");
    assert_eq!(broker.run_ok("topic|copy|t|a|--where|value.n > 9", ""), "copied 1 record to a\n");
    let body = r#"{"to":"b","range":{"where":"value like '%4711%'"}}"#;
    let step = broker
        .shell(&format!("curl -s --noproxy '*' --json @- {http}/api/v1/topics/t/copy"), body.as_bytes())
        .0;
    assert!(step.contains(r#""records":{"b":1}"#), "{step}");

    broker.run_ok("produce|t", b"\0\0\0\0\x09\x02");
    let (_, err, succeeded) = broker.run("topic|copy|t|a|--where|value.n > 9", b"");
    assert!(!succeeded && err.contains("t[0] at 2"), "{err}");
    broker.run_ok("produce|t", b"\0\0\0\0\x01\xff");
    let (_, err, succeeded) = broker.run("topic|copy|t|c|-o|3|--where|value.n > 9", b"");
    assert!(!succeeded && err.contains("offset 3 of t[0]"), "{err}");
}
