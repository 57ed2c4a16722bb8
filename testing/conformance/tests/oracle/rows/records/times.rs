//! Timestamps of records: before 1970, none at all, at the ends of 64 bits.

use std::time::Duration;

use klamm_records::{BatchBuilder, Codec, Compression, Limits, PatchedHead, single, validate};
use serde_json::{Value, json};

use super::{fetch, look, produce, to};
use crate::run::Run;

const HOUR_MS: &str = "3600000";
/// Long ago, and no clock's.
const OLD: i64 = 1_000_000_000_000;

/// A batch of records with these timestamps.
fn at(codec: Codec, timestamps: &[i64]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::of(codec));
    timestamps.iter().for_each(|timestamp| builder.push(*timestamp, None, Some(b"v"), &[]));
    builder.build().expect("a batch").to_vec()
}

/// The same, whose head claims another largest timestamp.
fn claiming(max_timestamp: i64, codec: Codec, timestamps: &[i64]) -> Vec<u8> {
    let batch = single(&at(codec, timestamps).into()).expect("a batch");
    let (head, rest) = PatchedHead::split(&validate(batch, &Limits::broker()).expect("a good one"));
    head.with_max_timestamp(max_timestamp).join(&rest).to_vec()
}

/// Appends batches to a new topic, each as a row. Then fetches them, and lists their offsets by timestamp.
fn story(run: &mut Run, about: &str, configs: Value, batches: &[Vec<u8>]) {
    let topic = run.topic_with(&format!("times-{}", about.replace([' ', ','], "-")), 1, configs);
    for (number, batch) in (1..).zip(batches) {
        let request = produce(-1, to(run, &topic, 0, json!(batch)));
        run.call(&format!("{about}: batch {number}"), "Produce", 9, request);
        // The log may stamp it: the next batch gets another millisecond on both brokers, so that one time is the latest.
        std::thread::sleep(Duration::from_millis(2));
    }
    let everything = fetch(run, &topic, json!({"fetchOffset": 0}), json!({}));
    run.call(&format!("{about}: all of it"), "Fetch", 12, everything);
    for (row, time) in
        [("from 1970 on", 0), ("from a moment later on", 1), ("from OLD on", OLD), ("the latest time", -3)]
    {
        run.call(&format!("{about}: {row}"), "ListOffsets", 9, look(&topic, 0, -1, time));
    }
}

pub(super) fn rows(run: &mut Run) {
    let (none, gzip) = (Codec::None, Codec::Gzip);
    story(run, "the first moment behind another", json!([]), &[at(none, &[OLD, i64::MIN])]);
    story(run, "the first moment behind another, compressed", json!([]), &[at(gzip, &[OLD, i64::MIN])]);
    for (about, timestamps) in [
        ("before 1970", vec![-5]),
        ("before 1970, then after", vec![-5, OLD]),
        ("after 1970, then before", vec![OLD, -5]),
        ("before 1970, then none", vec![-5, -1]),
        ("none, then before 1970", vec![-1, -5]),
        ("no time", vec![-1]),
        ("1970", vec![0]),
        ("very long ago", vec![i64::MIN + (1 << 50)]),
        ("the first moment", vec![i64::MIN]),
        ("the last moment", vec![i64::MAX]),
    ] {
        story(run, about, json!([]), &[at(none, &timestamps)]);
        story(run, &format!("{about}, gzip"), json!([]), &[at(gzip, &timestamps)]);
    }
    let batches = [vec![-5], vec![-1], vec![-7, OLD], vec![-5]].map(|timestamps| at(none, &timestamps));
    story(run, "batches before and after 1970", json!([]), &batches);
    story(run, "a batch before 1970 and one without a time", json!([]), &batches[..2]);
    for (codec, name) in [(none, "plain"), (gzip, "gzip")] {
        let claims = [(-5, vec![-5]), (-1, vec![OLD]), (-9, vec![-5, OLD]), (i64::MIN, vec![-1])];
        let claims = claims.map(|(claim, timestamps)| claiming(claim, codec, &timestamps));
        story(run, &format!("heads that claim too little, {name}"), json!([]), &claims);
        let configured = |name: &str, value: &str| json!([{"name": name, "value": value}]);
        let batches = [vec![-5], vec![-1, -5], vec![OLD, -1]].map(|timestamps| at(codec, &timestamps));
        for (about, configs) in [
            ("an hour back at most", configured("message.timestamp.before.max.ms", HOUR_MS)),
            ("any time ahead", configured("message.timestamp.after.max.ms", &i64::MAX.to_string())),
            ("stamped by the log", configured("message.timestamp.type", "LogAppendTime")),
        ] {
            story(run, &format!("{about}, {name}"), configs, &batches);
        }
    }
}
