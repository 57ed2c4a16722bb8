//! Lists, describes and aborts transactions, and finds the open ones that block a topic's consumers (KIP-664).

use klamm_protocol::{
    DescribeProducersRequest, DescribeTransactionsRequest, ErrorCode, InitProducerIdRequest,
    ListTransactionsRequest, WriteTxnMarkersRequest,
    describe_producers::TopicRequest,
    write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic},
};

use crate::{Client, Error, Result, TopicPartition, coordinator::CoordinatorKey};

/// A transactional id, as ListTransactions reports it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedTransaction {
    /// The transactional id.
    pub id: String,
    /// The producer id that is assigned to the transactional id.
    pub producer: i64,
    /// The transaction's state: Empty, Ongoing, CompleteCommit, ….
    pub state: String,
}

/// The state of a transactional id and of its current transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The transaction's state, such as Ongoing.
    pub state: String,
    /// The producer id that is assigned to the transactional id.
    pub producer: i64,
    /// The producer's epoch.
    pub epoch: i16,
    /// The transaction timeout, in milliseconds.
    pub timeout_ms: i32,
    /// The start time of the transaction, in milliseconds since 1970; -1 if there is none.
    pub started_ms: i64,
    /// The partitions that were added to the transaction.
    pub partitions: Vec<TopicPartition>,
}

/// A transaction that is open in a partition. Consumers with `read_committed` are blocked at its first record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The partition's index.
    pub partition: i32,
    /// The id of the transaction's producer.
    pub producer: i64,
    /// The producer's epoch.
    pub epoch: i16,
    /// The epoch of the coordinator that ended the producer's last transaction, or -1.
    pub coordinator_epoch: i32,
    /// The offset of the transaction's first record.
    pub first_offset: i64,
    /// The timestamp of the producer's last write, in milliseconds since 1970.
    pub last_ms: i64,
}

impl Client {
    /// Returns the transactional ids of all brokers, sorted by id.
    pub async fn transactions(&self) -> Result<Vec<ListedTransaction>> {
        let metadata = self.refresh(Some(&[]), false).await?;
        let request = ListTransactionsRequest { duration_filter: -1, ..Default::default() };
        let mut all = Vec::new();
        for broker in metadata.brokers.keys() {
            let raw_response =
                self.broker_connection(*broker).await?.request(&request, i16::MAX, self.timeout()).await?;
            let response = raw_response.get()?;
            Error::check(response.error_code, None, || {
                format!("listing the transactions of broker {broker}")
            })?;
            all.extend(response.transaction_states.into_iter().map(|one| ListedTransaction {
                id: one.transactional_id.into_owned(),
                producer: one.producer_id,
                state: one.transaction_state.into_owned(),
            }));
        }
        all.sort();
        Ok(all)
    }

    /// Describes the transaction of a transactional id. Returns `None` if there is no such id.
    pub async fn describe_transaction(&self, id: &str) -> Result<Option<TransactionDescription>> {
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
        let code = |response: &klamm_protocol::DescribeTransactionsResponse<'_>| {
            response.transaction_states.first().map_or(ErrorCode::NONE, |one| one.error_code)
        };
        let raw_response =
            self.send_to_coordinator(CoordinatorKey::Transaction(id), &request, i16::MAX, code).await?;
        let Some(described) = raw_response.get()?.transaction_states.into_iter().next() else {
            return Ok(None);
        };
        if described.error_code == ErrorCode::TRANSACTIONAL_ID_NOT_FOUND {
            return Ok(None);
        }
        Error::check(described.error_code, None, || format!("describing transactional id {id}"))?;
        let partitions = described.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| TopicPartition::new(&*topic.topic, *partition))
        });
        Ok(Some(TransactionDescription {
            state: described.transaction_state.to_string(),
            producer: described.producer_id,
            epoch: described.producer_epoch,
            timeout_ms: described.transaction_timeout_ms,
            started_ms: described.transaction_start_time_ms,
            partitions: partitions.collect(),
        }))
    }

    /// Returns the transactions that are open in a topic's partitions, sorted by partition and offset.
    pub async fn open_transactions(&self, topic: &str) -> Result<Vec<OpenTransaction>> {
        let metadata = self.topic(topic, false).await?;
        let partitions: Vec<_> =
            metadata.partitions.iter().map(|one| TopicPartition::new(topic, one.index)).collect();
        let mut open = Vec::new();
        for (leader, partitions) in self.group_by_leader(&partitions) {
            let Some(leader) = leader else { continue };
            let partition_indexes = partitions.iter().map(|tp| tp.partition).collect();
            let topics = vec![TopicRequest { name: topic.into(), partition_indexes }];
            let request = DescribeProducersRequest { topics };
            let raw_response =
                self.broker_connection(leader).await?.request(&request, i16::MAX, self.timeout()).await?;
            for result in raw_response.get()?.topics.iter().flat_map(|topic| &topic.partitions) {
                let what = || format!("describing the producers of {topic}[{}]", result.partition_index);
                Error::check(result.error_code, result.error_message.as_deref(), what)?;
                let with_transaction = |one: &&klamm_protocol::describe_producers::ProducerState| {
                    one.current_txn_start_offset >= 0
                };
                open.extend(result.active_producers.iter().filter(with_transaction).map(|one| {
                    OpenTransaction {
                        partition: result.partition_index,
                        producer: one.producer_id,
                        epoch: i16::try_from(one.producer_epoch).unwrap_or(i16::MAX),
                        coordinator_epoch: one.coordinator_epoch,
                        first_offset: one.current_txn_start_offset,
                        last_ms: one.last_timestamp,
                    }
                }));
            }
        }
        open.sort_by_key(|one| (one.partition, one.first_offset));
        Ok(open)
    }

    /// Aborts a transactional id's open transaction, if there is one, and fences its producer.
    pub async fn abort_transaction(&self, id: &str) -> Result<()> {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let code = |response: &klamm_protocol::InitProducerIdResponse| response.error_code;
        let raw_response =
            self.send_to_coordinator(CoordinatorKey::Transaction(id), &request, i16::MAX, code).await?;
        Error::check(raw_response.get()?.error_code, None, || format!("aborting the transaction of {id}"))
    }

    /// Aborts a transaction in one partition, bypassing the coordinator. Use this for a hanging transaction that no coordinator tracks any
    /// more.
    pub async fn abort_in_partition(&self, topic: &str, open: &OpenTransaction) -> Result<()> {
        let tp = TopicPartition::new(topic, open.partition);
        let marker = WritableTxnMarker {
            producer_id: open.producer,
            producer_epoch: open.epoch,
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic {
                name: topic.into(),
                partition_indexes: vec![open.partition],
            }],
            coordinator_epoch: open.coordinator_epoch.max(0),
            transaction_version: 0,
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker] };
        let leader = self.group_by_leader([&tp]).into_keys().next().flatten().unwrap_or(-1);
        let raw_response =
            self.broker_connection(leader).await?.request(&request, i16::MAX, self.timeout()).await?;
        for result in
            raw_response.get()?.markers.iter().flat_map(|one| &one.topics).flat_map(|one| &one.partitions)
        {
            Error::check(result.error_code, None, || format!("aborting a transaction in {tp}"))?;
        }
        Ok(())
    }
}
