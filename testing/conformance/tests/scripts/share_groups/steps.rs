//! Carries out the steps of a case. The header of `cases.rs` lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use klamm_conformance::{Raw, Record, Tool, records, unique};
use klamm_protocol::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use klamm_protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use klamm_protocol::{AlterShareGroupOffsetsRequest, DeleteRecordsRequest};
use klamm_records::{BatchBuilder, Codec, Compression};
use klamm_testing::wait_until;
use serde_json::{Value, json};

use super::{GROUP_CONFIGS, acknowledging, configure, lags, poll};
use crate::script::Script;

const INVALID_RECORD_STATE: i64 = 121;

/// The topic and the group of a case.
pub(super) struct Case {
    topic: String,
    group: String,
    dead_letter_topic: String,
    /// The time of the last batch. It always advances, so that Kafka rolls the segment of a compacted topic.
    timestamp_ms: i64,
}

impl Case {
    pub(super) fn new() -> Case {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as i64;
        Case {
            topic: unique("queue"),
            group: unique("workers"),
            dead_letter_topic: unique("dlq.queue"),
            timestamp_ms: now_ms - 60_000,
        }
    }

    /// # Panics
    /// At the first step that does not go as it says.
    pub(super) fn play(&mut self, run: &mut Script, steps: &[&str]) {
        let mut raw = run.raw();
        for &step in steps {
            println!("{} {}: {step}", run.address, self.topic);
            let (first, rest) = first_word(step);
            match first {
                "create" => self.create(&mut raw, rest),
                "set" => self.set(&mut raw, rest),
                "append" => self.append(&mut raw, rest),
                "transact" => self.transact(run, &mut raw, rest),
                "compacted" => wait_until(step, || self.stored_offsets(&mut raw) == offsets(rest)),
                "trim" => self.trim(&mut raw, number(rest)),
                "start" => self.start_at(&mut raw, number(rest)),
                "lag" => wait_until(step, || lags(&mut raw, &self.group) == [number(rest)]),
                "dead" => self.expect_dead_letters(run, &mut raw, rest),
                member => self.act(run, member, rest),
            }
            run.report(step);
        }
    }

    fn create(&self, raw: &mut Raw, configs: &str) {
        // `Raw::create` takes only static names.
        let configs: &'static str = configs.to_owned().leak();
        raw.create(&self.topic, 1, &pairs(configs));
        raw.wait_for_coordinators();
        configure(raw, &self.group, &GROUP_CONFIGS);
    }

    fn set(&self, raw: &mut Raw, configs: &str) {
        if configs.contains("{d}") {
            raw.create(&self.dead_letter_topic, 1, &[("errors.deadletterqueue.group.enable", "true")]);
        }
        let configs = configs.replace("{d}", &self.dead_letter_topic);
        configure(raw, &self.group, &pairs(&configs));
    }

    fn append(&mut self, raw: &mut Raw, keys: &str) {
        self.timestamp_ms += 10;
        let mut batch = BatchBuilder::new(Compression::of(Codec::None));
        for key in keys.as_bytes().chunks(1) {
            batch.push(self.timestamp_ms, Some(key), Some(key), &[("source".as_bytes(), Some(key))]);
        }
        raw.append(&self.topic, 0, batch.build().expect("a batch"));
    }

    fn transact(&self, run: &mut Script, raw: &mut Raw, arguments: &str) {
        let (end, end_offset) = first_word(arguments);
        let how = json!({"member": self.group, "transactional_id": self.group, "end": end});
        run.client.transact(&self.topic, &Record::text(1, "transacted"), how).expect("a transaction");
        wait_until("the marker is written", || raw.end(&self.topic, 0) == number(end_offset));
    }

    /// Fetches from every offset, because a response ends with its segment.
    fn stored_offsets(&self, raw: &mut Raw) -> Vec<i64> {
        let mut stored: BTreeSet<i64> = BTreeSet::new();
        for from in 0..raw.end(&self.topic, 0) {
            stored.extend(records(&raw.fetch(&self.topic, 0, from)).into_iter().map(|(offset, _)| offset));
        }
        stored.into_iter().collect()
    }

    fn trim(&self, raw: &mut Raw, offset: i64) {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: self.topic.as_str().into(), partitions }];
        let response = raw.call(2, &DeleteRecordsRequest { topics, timeout_ms: 10_000 });
        assert_eq!(response.topics[0].partitions[0].low_watermark, offset, "{response:?}");
    }

    fn start_at(&self, raw: &mut Raw, start_offset: i64) {
        let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset }];
        let topics =
            vec![AlterShareGroupOffsetsRequestTopic { topic_name: self.topic.as_str().into(), partitions }];
        let response =
            raw.call(0, &AlterShareGroupOffsetsRequest { group_id: self.group.as_str().into(), topics });
        assert!(response.error_code.is_ok(), "{response:?}");
        assert!(response.responses[0].partitions[0].error_code.is_ok(), "{response:?}");
    }

    /// A dead letter has six headers of the broker, and none of its source.
    fn expect_dead_letters(&self, run: &mut Script, raw: &mut Raw, list: &str) {
        let expected: Vec<&str> = list.split(", ").collect();
        let read = run.client.consume(&self.dead_letter_topic, "earliest", expected.len());
        assert_eq!(
            (read.len(), raw.end(&self.dead_letter_topic, 0)),
            (expected.len(), expected.len() as i64)
        );
        for (letter, expected) in read.iter().zip(expected) {
            let (delivery, rest) = first_word(expected);
            let (offset, count) = delivery.split_once('#').expect("OFFSET#COUNT");
            let (cause, key) = first_word(rest);
            let message = match cause {
                "rejected" => "Offset rejected by client.",
                _ => "Offset delivery count exceeded the threshold.",
            };
            let headers = [
                ("topic", self.topic.as_str()),
                ("partition", "0"),
                ("offset", offset),
                ("group", self.group.as_str()),
                ("delivery.count", count),
                ("message", message),
            ]
            .map(|(name, value)| (format!("__dlq.errors.{name}"), Some(value.as_bytes().to_vec())));
            let copied = (key != "-").then(|| key.as_bytes().to_vec());
            let standard =
                letter.record.headers.iter().filter(|(name, _)| name != "__dlq.errors.klamm.topic.id");
            assert_eq!(Vec::from_iter(standard.cloned()), headers, "{expected}");
            assert_eq!((&letter.record.key, &letter.record.value), (&copied, &copied), "{expected}");
            assert!(letter.record.timestamp_ms > self.timestamp_ms, "it has the time of its own append");
        }
    }

    /// A step of a member.
    fn act(&self, run: &mut Script, member: &str, action: &str) {
        let (verb, rest) = first_word(action);
        match verb {
            "joins" => {
                let limit: Option<i64> = rest.parse().ok();
                run.client.call(json!({
                    "do": "share_join", "member": member, "group": self.group, "topic": self.topic, "record_limit": limit,
                }));
            }
            "leaves" => {
                run.client.call(json!({"do": "share_leave", "member": member}));
            }
            "gets" => work_through(run, member, rest),
            "holds" => {
                let (usual, in_java) = rest.split_once(", in Java also ").unwrap_or((rest, rest));
                let got = next_records(run, member);
                if run.client.tool() != Tool::Java || got != deliveries(in_java) {
                    assert_eq!(got, deliveries(usual), "{member} {action}");
                }
            }
            "sends" => {
                run.client.call(acknowledging(member, acknowledgements(rest)));
            }
            "fails" => {
                let refusal =
                    run.client.try_call(acknowledging(member, acknowledgements(rest))).expect_err(action);
                assert_eq!(refusal.code, Some(INVALID_RECORD_STATE), "{refusal:?}");
            }
            "renews" => {
                let (held, duration_ms) = first_word(rest);
                let end = Instant::now() + Duration::from_millis(number(duration_ms) as u64);
                wait_until(action, || {
                    run.client.call(acknowledging(member, acknowledgements(&format!("{held} renew"))));
                    Instant::now() >= end
                });
            }
            other => panic!("no step is called {other}"),
        }
    }
}

/// Acknowledges each delivery of `list` as it says there, in whatever polls they arrive.
fn work_through(run: &mut Script, member: &str, list: &str) {
    let mut expected: BTreeMap<(i64, i64), &str> = BTreeMap::new();
    for (range, kind) in list.split(", ").map(first_word) {
        expected.extend(deliveries(range).into_iter().map(|delivery| (delivery, kind)));
    }
    while !expected.is_empty() {
        let mut responses = vec![];
        for (offset, count) in next_records(run, member) {
            let kind = expected.remove(&(offset, count));
            assert!(kind.is_some(), "{member} got {offset}#{count}, and still expects {expected:?}");
            responses.push(json!([0, offset, kind]));
        }
        run.client.call(acknowledging(member, responses));
    }
}

/// Offset and delivery count of the records of the first poll that has any, sorted.
fn next_records(run: &mut Script, member: &str) -> Vec<(i64, i64)> {
    let mut got: Vec<(i64, i64)> = vec![];
    wait_until(&format!("{member} gets records"), || {
        got = poll(run, member).iter().map(|delivery| (delivery.offset, delivery.count)).collect();
        !got.is_empty()
    });
    got.sort();
    got
}

/// The first word, and the rest.
fn first_word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

fn number(text: &str) -> i64 {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is no number"))
}

/// Parses `a=1 b=2`.
fn pairs(text: &str) -> Vec<(&str, &str)> {
    text.split_whitespace().map(|pair| pair.split_once('=').expect("KEY=VALUE")).collect()
}

/// Parses `0,2-4`.
fn offsets(text: &str) -> Vec<i64> {
    let ranges = text.split(',').map(|range| range.split_once('-').unwrap_or((range, range)));
    ranges.flat_map(|(first, last)| number(first)..=number(last)).collect()
}

/// Parses `2-4#1`.
fn deliveries(text: &str) -> Vec<(i64, i64)> {
    let (range, count) = text.split_once('#').expect("OFFSETS#COUNT");
    offsets(range).into_iter().map(|offset| (offset, number(count))).collect()
}

/// Parses `0 accept, 2-4 release`.
fn acknowledgements(text: &str) -> Vec<Value> {
    let mut all = vec![];
    for (range, kind) in text.split(", ").map(first_word) {
        all.extend(offsets(range).into_iter().map(|offset| json!([0, offset, kind])));
    }
    all
}
