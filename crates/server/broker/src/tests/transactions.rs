//! Tests whole transactions request by request, with the protocols from before and after KIP-890.

use std::sync::Arc;

use klamm_model::StorageClass;
use klamm_protocol::{
    self as kafka, ErrorCode, add_partitions_to_txn::AddPartitionsToTxnTopic, fetch, offset_fetch, produce,
    txn_offset_commit,
};
use klamm_records::{BatchBuilder, Codec, Compression};

use super::{Stores, TOPIC, broker, new_topic, send_request};
use crate::{Broker, NoAclAuthorizer};

/// A producer with a transactional id.
struct Client {
    broker: Arc<Broker>,
    producer: (i64, i16),
    /// Whether the producer uses the KIP-890 protocol: it gets a new epoch after each transaction, and does not add partitions explicitly.
    uses_kip_890: bool,
}

impl Client {
    async fn begin(broker: &Arc<Broker>, uses_kip_890: bool) -> Self {
        let request = kafka::InitProducerIdRequest {
            transactional_id: Some("t".into()),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let response = send_request(broker, 4, &request).await.unwrap();
        assert_eq!(response.error_code, ErrorCode::NONE);
        Self {
            broker: Arc::clone(broker),
            producer: (response.producer_id, response.producer_epoch),
            uses_kip_890,
        }
    }

    async fn add(&self, partition: i32) -> ErrorCode {
        let request = kafka::AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: "t".into(),
            v3_and_below_producer_id: self.producer.0,
            v3_and_below_producer_epoch: self.producer.1,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: "secret".into(),
                partitions: vec![partition],
            }],
            ..Default::default()
        };
        let response = send_request(&self.broker, 3, &request).await.unwrap();
        response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    }

    async fn send(&self, partition: i32, sequence: i32) -> ErrorCode {
        let (id, epoch) = self.producer;
        let mut batch =
            BatchBuilder::new(Compression::of(Codec::None)).producer(id, epoch, sequence).transactional();
        batch.push(0, None, Some(b"v"), &[]);
        let records = Some(batch.build().unwrap().into());
        let topic = produce::TopicProduceData {
            name: "secret".into(),
            partition_data: vec![produce::PartitionProduceData { index: partition, records }],
            ..Default::default()
        };
        let request = kafka::ProduceRequest {
            transactional_id: Some("t".into()),
            acks: -1,
            timeout_ms: 1000,
            topic_data: vec![topic],
        };
        let version = if self.uses_kip_890 { 12 } else { 10 };
        send_request(&self.broker, version, &request).await.unwrap().responses[0].partition_responses[0]
            .error_code
    }

    async fn commit_offset(&self, offset: i64) -> ErrorCode {
        let partition = txn_offset_commit::TxnOffsetCommitRequestPartition {
            committed_offset: offset,
            ..Default::default()
        };
        let topic = txn_offset_commit::TxnOffsetCommitRequestTopic {
            name: "secret".into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = kafka::TxnOffsetCommitRequest {
            transactional_id: "t".into(),
            group_id: "g".into(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            generation_id: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let version = if self.uses_kip_890 { 5 } else { 3 };
        send_request(&self.broker, version, &request).await.unwrap().topics[0].partitions[0].error_code
    }

    async fn end(&mut self, committed: bool) -> ErrorCode {
        let request = kafka::EndTxnRequest {
            transactional_id: "t".into(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            committed,
        };
        let response =
            send_request(&self.broker, if self.uses_kip_890 { 5 } else { 3 }, &request).await.unwrap();
        if self.uses_kip_890 && response.error_code.is_ok() {
            self.producer = (response.producer_id, response.producer_epoch);
        }
        response.error_code
    }
}

/// Fetches with `read_committed`. Returns the last stable offset, the high watermark, and the first offsets of the aborted transactions.
async fn read(broker: &Arc<Broker>, partition: i32) -> (i64, i64, Vec<i64>) {
    let partition = fetch::FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() };
    let topic =
        fetch::FetchTopic { topic: "secret".into(), partitions: vec![partition], ..Default::default() };
    let request = kafka::FetchRequest {
        replica_id: -1,
        session_epoch: -1,
        max_bytes: 1 << 20,
        isolation_level: 1,
        topics: vec![topic],
        ..Default::default()
    };
    let response = send_request(broker, 11, &request).await.unwrap();
    let partition = &response.responses[0].partitions[0];
    let aborted =
        partition.aborted_transactions.iter().flatten().map(|aborted| aborted.first_offset).collect();
    (partition.last_stable_offset, partition.high_watermark, aborted)
}

async fn committed_offset(broker: &Arc<Broker>) -> (ErrorCode, i64) {
    let topic = offset_fetch::OffsetFetchRequestTopics {
        name: "secret".into(),
        partition_indexes: vec![0],
        ..Default::default()
    };
    let group = offset_fetch::OffsetFetchRequestGroup {
        group_id: "g".into(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let request =
        kafka::OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };
    let response = send_request(broker, 8, &request).await.unwrap();
    let partition = &response.groups[0].topics[0].partitions[0];
    (partition.error_code, partition.committed_offset)
}

/// Waits until the last transaction's markers have reached its partitions.
async fn wait_for_markers(broker: &Arc<Broker>) {
    let is_ending =
        || broker.local_shards.groups().values().any(|shard| shard.image().transactions.ending().count() > 0);
    while is_ending() {
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
}

async fn start_broker() -> Arc<Broker> {
    let broker = broker(Stores::default().start().await, Arc::new(NoAclAuthorizer)).await;
    broker.controller.change_topic(TOPIC, new_topic(StorageClass::Disk, 2)).await.unwrap();
    broker
}

#[tokio::test]
async fn records_and_offsets_take_effect_together() {
    for is_new in [false, true] {
        let broker = start_broker().await;
        let mut client = Client::begin(&broker, is_new).await;
        for (round, commit) in [true, false, true].into_iter().enumerate() {
            let first = round as i64 * 2;
            if !is_new {
                assert_eq!(
                    client.send(0, round as i32).await,
                    ErrorCode::INVALID_TXN_STATE,
                    "it was not added"
                );
                assert_eq!(client.add(0).await, ErrorCode::NONE);
                let group = kafka::AddOffsetsToTxnRequest {
                    transactional_id: "t".into(),
                    producer_id: client.producer.0,
                    producer_epoch: client.producer.1,
                    group_id: "g".into(),
                };
                assert_eq!(send_request(&broker, 3, &group).await.unwrap().error_code, ErrorCode::NONE);
            }
            let sequence = if is_new { 0 } else { round as i32 };
            assert_eq!(client.send(0, sequence).await, ErrorCode::NONE);
            assert_eq!(client.commit_offset(first).await, ErrorCode::NONE);
            assert_eq!(read(&broker, 0).await.0, first, "nothing is decided");
            assert_eq!(committed_offset(&broker).await, (ErrorCode::UNSTABLE_OFFSET_COMMIT, -1));
            assert_eq!(client.end(commit).await, ErrorCode::NONE);
            wait_for_markers(&broker).await;
            assert_eq!(read(&broker, 0).await.0, first + 2);
        }
        assert_eq!(read(&broker, 0).await, (6, 6, vec![2]));
        assert_eq!(committed_offset(&broker).await, (ErrorCode::NONE, 4));
    }
}

#[tokio::test]
async fn new_producer_fences_the_old_one() {
    for is_new in [false, true] {
        let broker = start_broker().await;
        let mut old = Client::begin(&broker, is_new).await;
        assert_eq!(old.add(1).await, ErrorCode::NONE);
        assert_eq!(old.send(1, 0).await, ErrorCode::NONE);
        // InitProducerId waits until the open transaction has been aborted.
        let mut new = Client::begin(&broker, is_new).await;
        assert_eq!(read(&broker, 1).await, (2, 2, vec![0]));
        assert_eq!(old.send(1, 1).await, ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(old.end(true).await, ErrorCode::PRODUCER_FENCED);
        assert_eq!(new.add(1).await, ErrorCode::NONE);
        assert_eq!(new.send(1, 0).await, ErrorCode::NONE);
        assert_eq!(new.end(true).await, ErrorCode::NONE);
        wait_for_markers(&broker).await;
        assert_eq!(read(&broker, 1).await, (4, 4, vec![0]));
    }
}
