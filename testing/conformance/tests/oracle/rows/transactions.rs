//! Transactions: of clients that add partitions and keep their epoch, and of newer ones (KIP-890).

use std::time::{SystemTime, UNIX_EPOCH};

use klamm_records::{BatchBuilder, Codec, Compression};
use klamm_testing::wait_until;
use serde_json::{Value, json};

use super::UNKNOWN_ID;
use crate::run::Run;

/// Runs all rows of this module.
pub(crate) fn rows(run: &mut Run) {
    refused(run);
    old_client(run);
    new_client(run);
    offsets_by_id(run);
    competing_offsets(run);
    beginning_again(run);
    by_hand(run);
    recreated_topic(run);
}

/// A producer with a transactional id.
#[derive(Clone)]
pub(crate) struct Producer {
    pub(crate) name: String,
    pub(crate) id: i64,
    pub(crate) epoch: i64,
}

fn begin(run: &mut Run, name: &str) -> Producer {
    let name = run.name(name);
    run.prepare("FindCoordinator", 4, json!({"keyType": 1, "coordinatorKeys": [name]}));
    let response =
        run.prepare("InitProducerId", 4, json!({"transactionalId": name, "transactionTimeoutMs": 60000}));
    assert_eq!(response["errorCode"], "NONE", "{response}");
    Producer { name, id: number(&response["producerId"]), epoch: number(&response["producerEpoch"]) }
}

pub(crate) fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_else(|| panic!("{value} is no number"))
}

/// Waits until all know of the end of the last transaction.
pub(crate) fn settle(run: &mut Run, producer: &Producer) {
    let request = json!({"transactionalIds": [producer.name]});
    wait_until(&format!("the transaction of {} ends", producer.name), || {
        let described = run.prepare("DescribeTransactions", 0, request.clone());
        described["transactionStates"][0]["transactionState"]
            .as_str()
            .is_some_and(|state| !state.starts_with("Prepare"))
    });
}

impl Producer {
    fn with(&self, id: i64, epoch: i64) -> Self {
        Self { id: self.id + id, epoch: self.epoch + epoch, ..self.clone() }
    }

    pub(crate) fn add(&self, topics: Value) -> Value {
        json!({
            "v3AndBelowTransactionalId": self.name, "v3AndBelowProducerId": self.id,
            "v3AndBelowProducerEpoch": self.epoch, "v3AndBelowTopics": topics,
        })
    }

    pub(crate) fn add_group(&self, group: &str) -> Value {
        json!({"transactionalId": self.name, "producerId": self.id, "producerEpoch": self.epoch, "groupId": group})
    }

    pub(crate) fn end(&self, committed: bool) -> Value {
        json!({"transactionalId": self.name, "producerId": self.id, "producerEpoch": self.epoch, "committed": committed})
    }

    pub(crate) fn commit(&self, group: &str, topic: &str, offset: i64, more: Value) -> Value {
        let partition = json!({"partitionIndex": 0, "committedOffset": offset, "committedMetadata": "m"});
        let mut request = json!({
            "transactionalId": self.name, "groupId": group, "producerId": self.id, "producerEpoch": self.epoch,
            "topics": [{"name": topic, "partitions": [partition]}],
        });
        request.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
        request
    }

    pub(crate) fn produce(&self, run: &Run, topic: &str, sequence: i32, is_transactional: bool) -> Value {
        let epoch = i16::try_from(self.epoch).expect("an epoch");
        let mut batch = BatchBuilder::new(Compression::of(Codec::None)).producer(self.id, epoch, sequence);
        if is_transactional {
            batch = batch.transactional();
        }
        // An old timestamp would have Kafka begin a new segment with the marker, and a fetch gives the records of one.
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis();
        batch.push(now_ms as i64, None, Some(b"v"), &[]);
        let partition = json!({"index": 0, "records": batch.build().expect("a batch").to_vec()});
        let topic = json!({"name": topic, "topicId": run.id(topic), "partitionData": [partition]});
        json!({"transactionalId": self.name, "acks": -1, "timeoutMs": 10000, "topicData": [topic]})
    }
}

fn read(topic: &str, isolation: i8) -> Value {
    let partition = json!({"partition": 0, "fetchOffset": 0, "partitionMaxBytes": 100_000});
    json!({"maxWaitMs": 0, "minBytes": 1, "maxBytes": 1_000_000, "isolationLevel": isolation,
        "topics": [{"topic": topic, "partitions": [partition]}]})
}

/// Reads the topic at both isolation levels.
fn look(run: &mut Run, when: &str, topic: &str) {
    for (isolation, who) in [(0, "all"), (1, "committed")] {
        run.call(&format!("{when}, {who}"), "Fetch", 11..=12, read(topic, isolation));
        for time in [-1, 0] {
            let end = json!({"replicaId": -1, "isolationLevel": isolation,
                "topics": [{"name": topic, "partitions": [{"partitionIndex": 0, "timestamp": time}]}]});
            run.call(&format!("{when}, {who}, from {time}"), "ListOffsets", 5..=7, end);
        }
    }
}

fn refused(run: &mut Run) {
    let topic = run.topic("refused", 1);
    let known = begin(run, "known");
    let unknown = Producer { name: run.name("unknown"), ..known.clone() };
    let empty = Producer { name: String::new(), ..known.clone() };
    let topics = json!([{"name": topic, "partitions": [0]}]);
    for (who, producer) in [
        ("an unknown transactional id", &unknown),
        ("an empty transactional id", &empty),
        ("another producer id", &known.with(1000, 0)),
        ("a higher epoch", &known.with(0, 1)),
    ] {
        run.call(who, "AddPartitionsToTxn", 0..=3, producer.add(topics.clone()));
        run.call(who, "AddOffsetsToTxn", .., producer.add_group("g"));
        run.call(who, "EndTxn", .., producer.end(true));
    }
    run.call("nothing was begun", "EndTxn", .., known.end(true));
    run.call("nothing was begun, and it is aborted", "EndTxn", 0..=4, known.end(false));
    let partly =
        json!([{"name": topic, "partitions": [0, 1]}, {"name": run.name("absent"), "partitions": [0]}]);
    run.call("partitions that are not there", "AddPartitionsToTxn", 0..=3, known.add(partly));
    run.call("no partitions", "AddPartitionsToTxn", 0..=3, known.add(json!([])));
    for timeout in [0, -1, 900_001] {
        let request = json!({"transactionalId": known.name, "transactionTimeoutMs": timeout});
        run.call(&format!("a timeout of {timeout}"), "InitProducerId", .., request);
    }
    run.call("a transaction that was not begun", "Produce", 9..=13, known.produce(run, &topic, 0, true));
    run.call("an unknown id", "DescribeTransactions", 0, json!({"transactionalIds": [unknown.name, ""]}));
}

fn old_client(run: &mut Run) {
    let (topic, group) = (run.topic("old", 2), run.name("old"));
    let me = begin(run, "old");
    run.call("a new transactional id", "DescribeTransactions", 0, json!({"transactionalIds": [me.name]}));
    run.call("a partition", "AddPartitionsToTxn", 0..=3, me.add(json!([{"name": topic, "partitions": [0]}])));
    run.call("an open transaction", "DescribeTransactions", 0, json!({"transactionalIds": [me.name]}));
    run.call("a batch", "Produce", 9, me.produce(run, &topic, 0, true));
    run.call("the same again", "Produce", 10, me.produce(run, &topic, 0, true));
    run.call("a batch outside of the transaction", "Produce", 9, me.produce(run, &topic, 1, false));
    run.call("a batch of an older epoch", "Produce", 9, me.with(0, -1).produce(run, &topic, 1, true));
    look(run, "while it is open", &topic);
    let producers = json!({"topics": [{"name": topic, "partitionIndexes": [0]}]});
    run.call("with an open transaction", "DescribeProducers", 0, producers);
    run.call("a group", "AddOffsetsToTxn", .., me.add_group(&group));
    run.prepare("FindCoordinator", 4, json!({"keyType": 0, "coordinatorKeys": [group]}));
    run.call("offsets", "TxnOffsetCommit", 0..=4, me.commit(&group, &topic, 5, json!({})));
    run.call(
        "offsets of no member",
        "TxnOffsetCommit",
        3..=4,
        me.commit(&group, &topic, 5, json!({"generationId": 3, "memberId": "m"})),
    );
    run.call(
        "offsets of another producer",
        "TxnOffsetCommit",
        2..=4,
        me.with(1000, 0).commit(&group, &topic, 5, json!({})),
    );
    let of_group = json!({"groupId": group, "topics": [{"name": topic, "partitionIndexes": [0, 1]}], "requireStable": true});
    run.call("unstable offsets", "OffsetFetch", 7, of_group.clone());
    run.call("its commit", "EndTxn", 3, me.end(true));
    settle(run, &me);
    run.call("its commit again", "EndTxn", 0..=4, me.end(true));
    run.call("its abort after the commit", "EndTxn", 0..=4, me.end(false));
    run.call("a committed one", "DescribeTransactions", 0, json!({"transactionalIds": [me.name]}));
    look(run, "after its commit", &topic);
    run.call("stable offsets", "OffsetFetch", 7, of_group);
    run.call("a batch after the end", "Produce", 9, me.produce(run, &topic, 1, true));

    run.prepare("AddPartitionsToTxn", 3, me.add(json!([{"name": topic, "partitions": [0, 1]}])));
    run.call("a batch of the next", "Produce", 9, me.produce(run, &topic, 1, true));
    run.call("its abort", "EndTxn", 3, me.end(false));
    settle(run, &me);
    run.call("its abort again", "EndTxn", 0..=4, me.end(false));
    look(run, "after an abort", &topic);
    for states in [json!(["CompleteAbort"]), json!(["Ongoing"]), json!(["None"]), json!([])] {
        let filter = json!({"stateFilters": states, "producerIdFilters": [me.id], "durationFilter": -1});
        run.call(&format!("in {states}"), "ListTransactions", .., filter);
    }
    for pattern in ["old.*", "ol", "", "("] {
        let filter =
            json!({"producerIdFilters": [me.id], "transactionalIdPattern": pattern, "durationFilter": -1});
        run.call(&format!("of the pattern {pattern:?}"), "ListTransactions", 2, filter);
    }
}

fn new_client(run: &mut Run) {
    let (topic, group) = (run.topic("new", 1), run.name("new"));
    let me = begin(run, "new");
    run.call("a batch that adds its partition", "Produce", 12, me.produce(run, &topic, 0, true));
    run.prepare("FindCoordinator", 4, json!({"keyType": 0, "coordinatorKeys": [group]}));
    run.call("offsets that add their group", "TxnOffsetCommit", 5, me.commit(&group, &topic, 5, json!({})));
    let response = run.call("a commit", "EndTxn", 5, me.end(true));
    settle(run, &me);
    let next = Producer { epoch: number(&response["producerEpoch"]), ..me.clone() };
    run.call("a commit whose answer was lost", "EndTxn", 5, me.end(true));
    run.call("an abort after a commit", "EndTxn", 5, me.end(false));
    run.call("a batch of the epoch before", "Produce", 12, me.produce(run, &topic, 1, true));
    look(run, "after a commit", &topic);
    run.call("the commit of nothing", "EndTxn", 5, next.end(true));
    let response = run.call("the abort of nothing", "EndTxn", 5, next.end(false));
    settle(run, &me);
    let next = Producer { epoch: number(&response["producerEpoch"]), ..me.clone() };
    run.call("a batch of the next", "Produce", 12..=13, next.produce(run, &topic, 0, true));
    run.call("an abort", "EndTxn", 5, next.end(false));
    settle(run, &me);
    look(run, "after the second", &topic);
}

/// KIP-1319, beside the last version that names topics.
fn offsets_by_id(run: &mut Run) {
    let (topic, group) = (run.topic("by-id", 1), run.name("by-id"));
    let (me, id) = (begin(run, "by-id"), run.id(&topic));
    run.prepare("FindCoordinator", 4, json!({"keyType": 0, "coordinatorKeys": [group]}));
    let of = |topic_id: &str, indexes: &[i32]| {
        let partitions: Vec<_> =
            indexes.iter().map(|index| json!({"partitionIndex": index, "committedOffset": 5})).collect();
        let topics = json!([{"name": topic, "topicId": topic_id, "partitions": partitions}]);
        me.commit(&group, &topic, 5, json!({"topics": topics}))
    };
    let mut of_member = of(&id, &[0]);
    of_member["generationId"] = json!(3);
    of_member["memberId"] = json!("m");
    for (row, request) in [
        ("a member of an unknown group", of_member),
        ("an unknown topic id", of(UNKNOWN_ID, &[0])),
        ("no topic id", of("AAAAAAAAAAAAAAAAAAAAAA", &[0])),
        ("a partition out of range", of(&id, &[7])),
        ("no partitions", of(&id, &[])),
        ("a topic with its id", of(&id, &[0])),
    ] {
        run.call(row, "TxnOffsetCommit", 5..=6, request);
    }
    run.call("a commit of offsets by id", "EndTxn", 5, me.end(true));
    settle(run, &me);
    let committed = json!({"groupId": group, "topics": [{"name": topic, "partitionIndexes": [0]}]});
    run.call("offsets that were committed by id", "OffsetFetch", 7, committed);
}

/// Two open transactions commit an offset for one partition, and end in the opposite order.
fn competing_offsets(run: &mut Run) {
    let (topic, group) = (run.topic("competing", 1), run.name("competing"));
    let (first, second) = (begin(run, "competing-first"), begin(run, "competing-second"));
    run.prepare("TxnOffsetCommit", 5, first.commit(&group, &topic, 1, json!({})));
    run.prepare("TxnOffsetCommit", 5, second.commit(&group, &topic, 2, json!({})));
    let fetch = json!({"groupId": group, "topics": [{"name": topic, "partitionIndexes": [0]}], "requireStable": true});
    for (row, producer) in [("a superseded pending offset", second), ("the offset written last", first)] {
        run.prepare("EndTxn", 5, producer.end(true));
        settle(run, &producer);
        run.call(row, "OffsetFetch", 7, fetch.clone());
    }
}

fn beginning_again(run: &mut Run) {
    let topic = run.topic("again", 1);
    let old = begin(run, "again");
    let init = |producer: &Producer, is_known: bool| {
        let (id, epoch) = if is_known { (producer.id, producer.epoch) } else { (-1, -1) };
        json!({"transactionalId": producer.name, "transactionTimeoutMs": 60000, "producerId": id, "producerEpoch": epoch})
    };
    let response = run.call("a second producer", "InitProducerId", 4, init(&old, false));
    let new = Producer { epoch: number(&response["producerEpoch"]), ..old.clone() };
    run.call("the first goes on", "InitProducerId", 3..=4, init(&old, true));
    run.call("the second goes on", "InitProducerId", 4, init(&new, true));
    run.call("the second goes on, and the answer was lost", "InitProducerId", 4, init(&new, true));
    run.call("another producer id goes on", "InitProducerId", 4, init(&new.with(1000, 0), true));
    run.call(
        "the first adds a partition",
        "AddPartitionsToTxn",
        0..=3,
        old.add(json!([{"name": topic, "partitions": [0]}])),
    );
    run.call("the first adds a group", "AddOffsetsToTxn", .., old.add_group("g"));
    run.call("the first ends", "EndTxn", .., old.end(true));
}

/// Ends a hanging transaction directly in its partition.
fn by_hand(run: &mut Run) {
    let topic = run.topic("hanging", 1);
    let me = begin(run, "hanging");
    run.prepare("AddPartitionsToTxn", 3, me.add(json!([{"name": topic, "partitions": [0]}])));
    run.prepare("Produce", 9, me.produce(run, &topic, 0, true));
    let marker = |epoch: i64, partitions: Value, name: &str| {
        json!({"markers": [{"producerId": me.id, "producerEpoch": epoch, "transactionResult": false, "coordinatorEpoch": 0,
            "topics": [{"name": name, "partitionIndexes": partitions}]}]})
    };
    let absent = run.name("absent");
    run.call("an unknown topic", "WriteTxnMarkers", 1, marker(me.epoch, json!([0]), &absent));
    run.call("an unknown partition", "WriteTxnMarkers", 1, marker(me.epoch, json!([7]), &topic));
    run.call("an open transaction", "WriteTxnMarkers", 1, marker(me.epoch, json!([0]), &topic));
    look(run, "ended by hand", &topic);
}

/// A topic is deleted and created again between two batches of a transaction.
fn recreated_topic(run: &mut Run) {
    let topic = run.topic("recreated", 1);
    let me = begin(run, "recreated");
    run.prepare("AddPartitionsToTxn", 3, me.add(json!([{"name": topic, "partitions": [0]}])));
    run.prepare("Produce", 9, me.produce(run, &topic, 0, true));
    run.delete(&topic);
    run.topic("recreated", 1);
    run.call("a batch for a recreated topic", "Produce", 9, me.produce(run, &topic, 1, true));
    run.call("an abort with a recreated topic", "EndTxn", 3, me.end(false));
    settle(run, &me);
}
