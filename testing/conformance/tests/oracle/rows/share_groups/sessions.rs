//! Share sessions and acknowledgements. The member of a session need not have joined its group.

use serde_json::{Value, json};

use super::{HEARTBEAT, LEAVE_EPOCH, heartbeat, ready_group, with};
use crate::run::{Line, Run};

const FETCH: &str = "ShareFetch";
const ACKNOWLEDGE: &str = "ShareAcknowledge";
const FINAL_EPOCH: i64 = -1;

const GAP: i8 = 0;
pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// A member's session, on a connection of its own.
pub(super) struct Session {
    line: Line,
    group: String,
    member: String,
    topic_id: String,
    epoch: i64,
    /// The partition that its requests name.
    pub(super) partition: i32,
    version: i16,
}

impl Session {
    pub(super) fn new(run: &Run, group: &str, member: &str, topic: &str) -> Session {
        let (group, member) = (group.to_owned(), member.to_owned());
        Session {
            line: run.line(),
            group,
            member,
            topic_id: run.id(topic),
            epoch: 0,
            partition: 0,
            version: 2,
        }
    }

    /// A row that waits for records; `more` replaces fields.
    pub(super) fn fetch(&mut self, run: &mut Run, row: &str, more: Value) {
        let limits = json!({"maxWaitMs": 10000, "minBytes": 1, "maxBytes": 1_000_000, "maxRecords": 500, "batchSize": 500});
        self.send(run, row, FETCH, json!([]), with(limits, more));
    }

    /// A row with a fetch that acknowledges `batches`, and does not wait long.
    pub(super) fn fetch_briefly(&mut self, run: &mut Run, row: &str, batches: Value, more: Value) {
        let limits = json!({"maxWaitMs": 100, "minBytes": 1, "maxBytes": 1_000_000, "maxRecords": 500, "batchSize": 500});
        self.send(run, row, FETCH, batches, with(limits, more));
    }

    /// A row that only acknowledges.
    pub(super) fn acknowledge(&mut self, run: &mut Run, row: &str, batches: Value) {
        self.send(run, row, ACKNOWLEDGE, batches, json!({}));
    }

    /// Each of `batches` is [first offset, last offset, types]. An error of the whole request leaves the epoch as it is.
    fn send(&mut self, run: &mut Run, row: &str, api: &'static str, batches: Value, more: Value) {
        let batch = |each: &Value| json!({"firstOffset": each[0], "lastOffset": each[1], "acknowledgeTypes": each[2]});
        let batches: Vec<Value> = batches.as_array().expect("batches").iter().map(batch).collect();
        let partition = json!({"partitionIndex": self.partition, "acknowledgementBatches": batches});
        let request = json!({
            "groupId": self.group, "memberId": self.member, "shareSessionEpoch": self.epoch,
            "topics": [{"topicId": self.topic_id, "partitions": [partition]}],
        });
        let request = with(request, more);
        let epoch = request["shareSessionEpoch"].as_i64().expect("an epoch");
        run.start(&mut self.line, row, api, self.version, request);
        if run.finish(&mut self.line)["errorCode"] == "NONE" {
            self.epoch = epoch + 1;
        }
    }
}

/// Partition 0 of `topic` has two batches of five records, partition 1 is empty.
pub(super) fn rows(run: &mut Run, topic: &str) {
    opening(run, topic);
    malformed(run, topic);
    record_states(run, topic);
    renewal(run, topic);
    closing(run, topic);
}

fn opening(run: &mut Run, topic: &str) {
    let group = ready_group(run, "opening", topic, &[]);
    let mut a = Session::new(run, &group, "a", topic);
    for (row, more) in [
        ("a null group id", json!({"groupId": null})),
        ("a null member id", json!({"memberId": null})),
        ("an empty member id", json!({"memberId": ""})),
        ("a member id of 37 characters", json!({"memberId": "x".repeat(37)})),
        ("no session", json!({"shareSessionEpoch": 1})),
        ("no session to close", json!({"shareSessionEpoch": FINAL_EPOCH})),
        ("no session, and an epoch of -2", json!({"shareSessionEpoch": -2})),
    ] {
        a.fetch_briefly(run, row, json!([]), more.clone());
        a.send(run, row, ACKNOWLEDGE, json!([]), more);
    }
    a.acknowledge(run, "it cannot open a session", json!([]));
    a.fetch_briefly(run, "acknowledgements in an opening request", json!([[0, 0, [ACCEPT]]]), json!({}));
    a.fetch(run, "it opens a session", json!({}));
    for epoch in [5, -2] {
        let (row, more) = (format!("the wrong epoch {epoch}"), json!({"shareSessionEpoch": epoch}));
        a.fetch_briefly(run, &row, json!([]), more.clone());
        a.send(run, &row, ACKNOWLEDGE, json!([]), more);
    }
    a.fetch_briefly(run, "nothing is new", json!([]), json!({}));
    a.acknowledge(run, "no batches", json!([]));
    a.partition = 9;
    a.acknowledge(run, "an unknown partition", json!([[0, 0, [ACCEPT]]]));

    let mut b = Session::new(run, &group, "b", topic);
    b.fetch_briefly(run, "all records are acquired", json!([]), json!({}));
    b.fetch_briefly(
        run,
        "it opens again without topics",
        json!([]),
        json!({"shareSessionEpoch": 0, "topics": []}),
    );
    for partition in [9, -1] {
        b.partition = partition;
        b.fetch_briefly(
            run,
            &format!("the unknown partition {partition}"),
            json!([]),
            json!({"shareSessionEpoch": 0}),
        );
    }
}

/// None of these changes a record.
fn malformed(run: &mut Run, topic: &str) {
    let group = ready_group(run, "malformed", topic, &[]);
    let mut a = Session::new(run, &group, "a", topic);
    a.fetch(run, "records for malformed acknowledgements", json!({}));
    for (row, batches) in [
        ("a descending range", json!([[3, 1, [ACCEPT]]])),
        ("overlapping ranges", json!([[0, 2, [ACCEPT]], [1, 3, [ACCEPT]]])),
        ("ranges that share an offset", json!([[5, 6, [ACCEPT]], [6, 7, [ACCEPT]]])),
        ("ranges out of order", json!([[4, 4, [ACCEPT]], [2, 2, [ACCEPT]]])),
        ("no types", json!([[0, 0, []]])),
        ("two types for three offsets", json!([[0, 2, [ACCEPT, ACCEPT]]])),
        ("the type 5", json!([[0, 0, [5]]])),
        ("the type -1", json!([[0, 0, [-1]]])),
        ("a renewal without its flag", json!([[0, 0, [RENEW]]])),
        ("negative offsets", json!([[-3, -1, [ACCEPT]]])),
        ("a range that ends beyond the acquired records", json!([[8, 12, [ACCEPT]]])),
        ("a range up to the largest offset", json!([[0, i64::MAX, [ACCEPT]]])),
        ("a good range, and one beyond the acquired records", json!([[0, 0, [ACCEPT]], [20, 22, [ACCEPT]]])),
    ] {
        a.acknowledge(run, row, batches.clone());
        a.fetch_briefly(run, row, batches, json!({}));
    }
    a.acknowledge(run, "all records are still acquired", json!([[0, 9, [RELEASE]]]));
    a.fetch(run, "all records come again", json!({}));
}

fn record_states(run: &mut Run, topic: &str) {
    let group = ready_group(run, "states", topic, &[]);
    let (mut a, mut b) = (Session::new(run, &group, "a", topic), Session::new(run, &group, "b", topic));
    a.version = 1;
    a.fetch(run, "records in the first version", json!({}));
    b.fetch_briefly(run, "a second member", json!([]), json!({}));
    b.acknowledge(run, "records of another member", json!([[0, 0, [ACCEPT]]]));
    for (row, batches) in [
        ("a renewal before its version", json!([[0, 0, [RENEW]]])),
        ("one record", json!([[3, 3, [ACCEPT]]])),
        ("an accepted record", json!([[3, 3, [ACCEPT]]])),
        ("a range with an accepted record", json!([[2, 4, [ACCEPT]]])),
        ("the first records", json!([[0, 1, [ACCEPT]]])),
        ("below the start offset", json!([[0, 1, [ACCEPT]]])),
        ("partly below the start offset", json!([[0, 2, [ACCEPT]]])),
        ("a type for each offset", json!([[4, 8, [GAP, RELEASE, REJECT, RELEASE, ACCEPT]]])),
        ("a released record", json!([[5, 5, [ACCEPT]]])),
        ("a rejected record", json!([[6, 6, [RELEASE]]])),
    ] {
        a.acknowledge(run, row, batches);
    }
    b.fetch(run, "the released records", json!({}));
    b.fetch_briefly(
        run,
        "it only acknowledges",
        json!([[5, 5, [RELEASE]], [7, 7, [ACCEPT]]]),
        json!({"maxRecords": 0}),
    );
    a.fetch(run, "a third delivery", json!({}));

    let group = ready_group(run, "expiry", topic, &[("share.record.lock.duration.ms", "1000")]);
    let (mut a, mut b) = (Session::new(run, &group, "a", topic), Session::new(run, &group, "b", topic));
    a.fetch(run, "short locks", json!({}));
    b.fetch(run, "it waits until the locks expire", json!({}));
    a.acknowledge(run, "expired locks", json!([[0, 9, [ACCEPT]]]));
}

fn renewal(run: &mut Run, topic: &str) {
    let (first, flag) = (json!([[0, 0, [RENEW]]]), json!({"isRenewAck": true}));
    let group = ready_group(run, "renewal", topic, &[]);
    let mut a = Session::new(run, &group, "a", topic);
    a.fetch(run, "records to renew", json!({}));
    a.send(run, "a renewal", ACKNOWLEDGE, first.clone(), flag.clone());
    a.send(run, "a renewal among other types", ACKNOWLEDGE, json!([[1, 2, [RENEW, ACCEPT]]]), flag.clone());
    a.send(run, "a renewal of an accepted record", ACKNOWLEDGE, json!([[2, 2, [RENEW]]]), flag.clone());
    a.fetch_briefly(run, "a renewal that asks for records", first.clone(), flag.clone());
    a.send(run, "a renewal", FETCH, first.clone(), json!({"isRenewAck": true, "maxBytes": 0}));

    let group = ready_group(run, "no-renewal", topic, &[("share.renew.acknowledge.enable", "false")]);
    let mut a = Session::new(run, &group, "a", topic);
    a.fetch(run, "records that cannot be renewed", json!({}));
    a.send(run, "renewal is disabled", ACKNOWLEDGE, first, flag);
}

/// The end of a session releases its records, and their delivery counts stay. Leaving the group releases nothing.
fn closing(run: &mut Run, topic: &str) {
    let group = ready_group(run, "closing", topic, &[]);
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|member| Session::new(run, &group, member, topic));
    let last = json!({"shareSessionEpoch": FINAL_EPOCH});
    a.fetch(run, "records before closing", json!({"maxRecords": 5}));
    run.prepare(HEARTBEAT, 1, heartbeat(&group, "a", LEAVE_EPOCH));
    a.acknowledge(run, "after leaving the group", json!([[0, 0, [ACCEPT]]]));
    b.fetch(run, "only the records that were never acquired", json!({}));
    a.send(run, "it closes the session", ACKNOWLEDGE, json!([[1, 1, [ACCEPT]]]), last.clone());
    a.fetch_briefly(run, "a closed session", json!([]), json!({"shareSessionEpoch": 3}));
    c.fetch(run, "the records of a closed session", json!({}));
    b.fetch_briefly(run, "it closes the session", json!([[5, 9, [ACCEPT]]]), last);
    c.acknowledge(run, "before the connection is lost", json!([[2, 3, [ACCEPT]]]));
    drop(c);
    a.fetch(run, "the record of a lost connection", json!({}));
}
