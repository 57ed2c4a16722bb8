//! Transactions that write records and offsets, and stay open across other steps.

use serde_json::{Value, json};

use super::records::{RECORDS_PER_BATCH, batch_builder};
use super::session::{Session, integer};
use super::state::{Partition, Producer};
use super::steps::{Step, TOPICS};

/// The only producer that adds partitions and groups to its transactions explicitly. The others use KIP-890.
const OLD_PRODUCER: usize = 0;

impl Producer {
    pub(super) fn has_offset(&self, partition: Partition) -> bool {
        self.offsets.contains_key(&partition)
    }

    pub(super) fn is_superseded(&self, partition: Partition) -> bool {
        self.offsets.get(&partition) == Some(&true)
    }

    fn request(&self, mut fields: Value) -> Value {
        fields["transactionalId"] = json!(self.transactional_id);
        fields["producerId"] = json!(self.id);
        fields["producerEpoch"] = json!(self.epoch);
        fields
    }
}

impl Session {
    fn start_producer(&mut self, index: usize) -> Producer {
        let transactional_id = self.run.name(&format!("producer{index}"));
        self.run.prepare("FindCoordinator", 4, json!({"keyType": 1, "coordinatorKeys": [transactional_id]}));
        let request = json!({"transactionalId": transactional_id, "transactionTimeoutMs": 600_000});
        let response = self.poll("InitProducerId", 4, request, |response| response["errorCode"] == "NONE");
        let (id, epoch) = (integer(&response["producerId"]), integer(&response["producerEpoch"]));
        Producer { transactional_id, id, epoch, ..Producer::default() }
    }

    fn take_producer(&mut self, index: usize) -> Producer {
        self.producers[index].take().unwrap_or_else(|| self.start_producer(index))
    }

    pub(super) fn restart_producer(&mut self, index: usize) {
        let new = self.start_producer(index);
        if let Some(mut old) = self.producers[index].replace(new) {
            self.await_markers(&mut old);
        }
    }

    pub(super) fn produce_in_transaction(&mut self, step: Step) {
        if step.partition >= self.topics[step.topic].partition_count {
            return;
        }
        let (mut producer, topic) = (self.take_producer(step.client), self.topics[step.topic].name.clone());
        if step.client == OLD_PRODUCER {
            let request = json!({
                "v3AndBelowTransactionalId": producer.transactional_id, "v3AndBelowProducerId": producer.id,
                "v3AndBelowProducerEpoch": producer.epoch, "v3AndBelowTopics": [{"name": topic, "partitions": [step.partition]}],
            });
            self.run.call("a partition", "AddPartitionsToTxn", 3, request);
        }
        let sequence = producer.sequences.entry((step.topic, step.partition)).or_default();
        let batch = batch_builder().producer(producer.id, producer.epoch as i16, *sequence).transactional();
        *sequence += RECORDS_PER_BATCH;
        let (version, id) = (if step.client == OLD_PRODUCER { 9 } else { 12 }, &producer.transactional_id);
        let response =
            self.send_batch((&topic, step.partition), batch, self.timestamp(step), version, Some(id));
        self.keep("Produce in a transaction", json!([response["errorCode"], response["baseOffset"]]));
        self.topics[step.topic].is_changed = true;
        producer.topics.push(step.topic);
        self.producers[step.client] = Some(producer);
    }

    pub(super) fn commit_in_transaction(&mut self, step: Step) {
        let mut producer = self.take_producer(step.client);
        if step.client == OLD_PRODUCER {
            self.run.call(
                "the group",
                "AddOffsetsToTxn",
                3,
                producer.request(json!({"groupId": self.group})),
            );
        }
        let (id, epoch) = self.committer(step.choose(0, &[0, 1, 2]));
        let topics = self
            .partition_of(step, json!({"partitionIndex": step.partition, "committedOffset": step.offset}));
        let request = producer
            .request(json!({"groupId": self.group, "memberId": id, "generationId": epoch, "topics": topics}));
        let version = if step.client == OLD_PRODUCER { 3 } else { 5 };
        let response = self.run.call("an offset", "TxnOffsetCommit", version, request);
        if response["topics"][0]["partitions"][0]["errorCode"] == "NONE" {
            producer.offsets.insert((step.topic, step.partition), false);
        }
        self.producers[step.client] = Some(producer);
    }

    pub(super) fn end_transaction(&mut self, index: usize, is_committed: bool) {
        let mut producer = self.take_producer(index);
        let version = if index == OLD_PRODUCER { 3 } else { 5 };
        let response =
            self.run.prepare("EndTxn", version, producer.request(json!({"committed": is_committed})));
        self.keep("EndTxn", response["errorCode"].clone());
        if index != OLD_PRODUCER && response["errorCode"] == "NONE" {
            producer.epoch = integer(&response["producerEpoch"]);
            producer.sequences.clear();
        }
        if is_committed {
            producer.offsets.keys().for_each(|&partition| self.supersede_pending_offsets(partition));
        }
        self.await_markers(&mut producer);
        self.producers[index] = Some(producer);
    }

    /// Commits the transactions that wrote to a deleted topic, before it is created again (`transactions/recreated-topic` in
    /// `testing/conformance/differences.md`).
    pub(super) fn end_transactions_with_topic(&mut self, topic: usize) {
        for index in 0..TOPICS {
            let Some(producer) = &mut self.producers[index] else { continue };
            producer.sequences.retain(|&(written, _), _| written != topic);
            if producer.topics.contains(&topic) {
                self.end_transaction(index, true);
            }
        }
    }

    pub(super) fn supersede_pending_offsets(&mut self, partition: Partition) {
        for producer in self.producers.iter_mut().flatten() {
            producer.offsets.entry(partition).and_modify(|is_superseded| *is_superseded = true);
        }
    }

    /// Waits until the partitions and the group know the end of the producer's transaction. Both brokers notify them after their response.
    fn await_markers(&mut self, producer: &mut Producer) {
        let request = json!({"transactionalIds": [producer.transactional_id]});
        let state = |response: &Value| response["transactionStates"][0]["transactionState"].clone();
        let response = self.poll("DescribeTransactions", 0, request, |response| {
            state(response).as_str().is_some_and(|state| !state.starts_with("Prepare"))
        });
        self.keep("the transaction's state", state(&response));
        producer.offsets.clear();
        producer.topics.drain(..).for_each(|topic| self.topics[topic].is_changed = true);
    }
}
