//! Which records a fetch acquires and which batches it returns: the two acquire modes (KIP-1206), limits, and start offsets.

use serde_json::json;

use super::sessions::{ACCEPT, REJECT, RELEASE, Session};
use super::{ALTER_OFFSETS, HEARTBEAT, alter, configured_group, join, ready_group};
use crate::run::Run;

const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

pub(super) fn rows(run: &mut Run) {
    let topic = run.topic("share-batches", 1);
    for _ in 0..6 {
        run.append(&topic, 0, &["v"; 10]);
    }
    limits(run, &topic);
    redelivery(run, &topic);
    window(run);
    added_partition(run);
}

fn limits(run: &mut Run, topic: &str) {
    for (mode, records_max, batch_size) in [
        (BATCH_OPTIMIZED, 1, 1),
        (BATCH_OPTIMIZED, 15, 15),
        (BATCH_OPTIMIZED, 25, 10),
        (RECORD_LIMIT, 5, 5),
        (RECORD_LIMIT, 20, 5),
    ] {
        let group = ready_group(run, &format!("cut-{mode}-{records_max}"), topic, &[]);
        let mut a = Session::new(run, &group, "a", topic);
        let limits = json!({"shareAcquireMode": mode, "maxRecords": records_max, "batchSize": batch_size});
        for turn in ["first", "second"] {
            let row = format!("mode {mode}, {records_max} records in batches of {batch_size}, {turn}");
            a.fetch(run, &row, limits.clone());
        }
    }
    let group = configured_group(run, "inside", &[]);
    run.prepare(ALTER_OFFSETS, 0, alter(&group, topic, &[(0, 13)]));
    let mut a = Session::new(run, &group, "a", topic);
    a.fetch(run, "a start inside a batch, and one byte", json!({"maxBytes": 1}));
}

fn redelivery(run: &mut Run, topic: &str) {
    let group = ready_group(run, "redelivery", topic, &[("share.delivery.count.limit", "2")]);
    let mut a = Session::new(run, &group, "a", topic);
    let strictly = |records_max: i32| json!({"shareAcquireMode": RECORD_LIMIT, "maxRecords": records_max});
    a.fetch(run, "records to release", strictly(10));
    a.acknowledge(run, "some are released", json!([[0, 1, [ACCEPT]], [2, 4, [RELEASE]], [5, 9, [REJECT]]]));
    a.fetch(run, "a limit among released records", strictly(2));
    a.acknowledge(run, "released at the delivery limit", json!([[2, 3, [RELEASE]]]));
    a.fetch(run, "the delivery limit has archived two", strictly(1));
}

/// The limit on locks counts from the start offset, so one unacknowledged record stops the partition.
fn window(run: &mut Run) {
    let topic = run.topic("share-window", 1);
    for _ in 0..3 {
        run.append(&topic, 0, &["v"; 50]);
    }
    let group = ready_group(run, "window", &topic, &[("share.partition.max.record.locks", "100")]);
    let mut a = Session::new(run, &group, "a", &topic);
    a.fetch(run, "up to the limit on locks", json!({}));
    a.fetch_briefly(run, "all but the first are accepted", json!([[1, 99, [ACCEPT]]]), json!({}));
    a.acknowledge(run, "the first is accepted", json!([[0, 0, [ACCEPT]]]));
    a.fetch(run, "the window has moved", json!({}));
}

/// A partition that is added to a known topic starts at 0, although the group starts at the latest offset. Kafka once lost the
/// first records (KAFKA-20742).
fn added_partition(run: &mut Run) {
    let topic = run.topic("share-growing", 1);
    let group = ready_group(run, "growing", &topic, &[("share.auto.offset.reset", "latest")]);
    let grown = json!({"name": topic, "count": 2, "assignments": null});
    run.prepare("CreatePartitions", 3, json!({"timeoutMs": 10000, "topics": [grown]}));
    run.topic("share-grown-barrier", 1);
    run.append(&topic, 1, &["early"]);
    run.until(HEARTBEAT, 1, join(&group, "a", &topic), |response| {
        !response["assignment"]["topicPartitions"][0]["partitions"][1].is_null()
    });
    let mut a = Session::new(run, &group, "a", &topic);
    a.partition = 1;
    a.fetch(run, "an added partition", json!({}));
}
