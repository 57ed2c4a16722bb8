//! The APIs of transactions, at their coordinator and at the other brokers.

use serde_json::{Value, json};

use super::survey::{Role, Survey, await_state};
use super::{groups, partitions};
use crate::rows::transactions::{Producer, number, settle};

/// FindCoordinator's key type for transactional ids.
pub(crate) const KEY_TYPE: i8 = 1;

fn init_request(id: &str) -> Value {
    json!({"transactionalId": id, "transactionTimeoutMs": 600_000})
}

fn producer(name: String, initialized: &Value) -> Producer {
    assert_eq!(initialized["errorCode"], "NONE", "{initialized}");
    Producer { name, id: number(&initialized["producerId"]), epoch: number(&initialized["producerEpoch"]) }
}

/// Opens a transaction with one record in `topic`. The broker with that role must lead the topic, and becomes the coordinator.
pub(crate) fn begin_at(survey: &mut Survey, role: Role, topic: &str) -> Producer {
    let name = survey.coordinated_by(role, KEY_TYPE, &format!("producer of {topic}"));
    let run = survey.at(role);
    let initialized = run.prepare("InitProducerId", 4, init_request(&name));
    let producer = producer(name, &initialized);
    let batch = producer.produce(run, topic, 0, true);
    let response = run.prepare("Produce", 12, batch);
    assert_eq!(response["responses"][0]["partitionResponses"][0]["errorCode"], "NONE", "{response}");
    producer
}

fn describe_and_list(survey: &mut Survey, what: &str, producer: &Producer) {
    survey.describe(what, "DescribeTransactions", json!({"transactionalIds": [producer.name]}));
    survey.describe(what, "ListTransactions", json!({"producerIdFilters": [producer.id]}));
}

pub(crate) fn after_failover(survey: &mut Survey, producer: &Producer) {
    let what = "a transaction that failed over";
    settle(survey.at(Role::Leader), producer);
    survey.call_all(what, "FindCoordinator", groups::find_coordinator(KEY_TYPE, &producer.name));
    describe_and_list(survey, what, producer);
    survey.call_all(what, "EndTxn", producer.end(true));
    settle(survey.at(Role::Leader), producer);
}

pub(crate) fn rows(survey: &mut Survey) {
    let (what, topic) = ("an open transaction", survey.topic("transactions", &survey.roles()));
    let name = survey.coordinated_by(Role::Leader, KEY_TYPE, "producer");
    let group = survey.coordinated_by(Role::Leader, groups::KEY_TYPE, "transactional");
    // Kafka's brokers report that they are loading until they have their first block of producer ids.
    for role in survey.live_roles() {
        survey.at(role).producer();
    }
    let idempotent = json!({"transactionalId": null, "transactionTimeoutMs": 60000});
    survey.describe("an idempotent producer", "InitProducerId", idempotent);
    survey.at(Role::Leader).prepare("DescribeTransactions", 0, json!({"transactionalIds": [name]}));
    survey.call_all("a transactional id", "FindCoordinator", groups::find_coordinator(KEY_TYPE, &name));
    let initialized = survey.call_all("a transactional id", "InitProducerId", init_request(&name));
    let producer = producer(name, &initialized);
    survey.call_all_in(
        3,
        what,
        "AddPartitionsToTxn",
        producer.add(json!([{"name": topic, "partitions": [0]}])),
    );
    let batch = producer.produce(survey.at(Role::Leader), &topic, 0, true);
    survey.call_all_in(11, what, "Produce", batch);
    survey.call_all(what, "AddOffsetsToTxn", producer.add_group(&group));
    survey.call_all_in(4, what, "TxnOffsetCommit", producer.commit(&group, &topic, 1, json!({})));
    describe_and_list(survey, what, &producer);
    survey.describe(what, "DescribeProducers", partitions::describe_producers(&topic));
    survey.call_all_in(4, what, "EndTxn", producer.end(true));
    settle(survey.at(Role::Leader), &producer);
    describe_and_list(survey, "a committed transaction", &producer);
    groups::delete(survey, "a group with transactional offsets", &group);
    abort_by_marker(survey);
}

/// Aborts a transaction in its partition, as an administrator does with one that hangs.
fn abort_by_marker(survey: &mut Survey) {
    let (what, topic) = ("an abort without the coordinator", survey.topic("hanging", &survey.roles()));
    let producer = begin_at(survey, Role::Leader, &topic);
    let marker = json!({"producerId": producer.id, "producerEpoch": producer.epoch, "transactionResult": false,
        "coordinatorEpoch": 0, "topics": [{"name": topic, "partitionIndexes": [0]}]});
    survey.call_all_in(1, what, "WriteTxnMarkers", json!({"markers": [marker]}));
    survey.describe(what, "DescribeProducers", partitions::describe_producers(&topic));
    await_state("the end of the transaction", || {
        let response = survey.at(Role::Leader).prepare("EndTxn", 5, producer.end(false));
        if response["errorCode"] == "NONE" { Ok(()) } else { Err(response) }
    });
}
