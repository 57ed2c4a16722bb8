//! Transactions: list, describe, abort; which of them hold back the readers of a topic (KIP-664).

use klamm_protocol::{
    DescribeProducersRequest, DescribeTransactionsRequest, ErrorCode, InitProducerIdRequest,
    ListTransactionsRequest, WriteTxnMarkersRequest,
    describe_producers::TopicRequest,
    write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic},
};

use crate::{Client, Error, Result, TopicPartition, coordinator::Coordinated};

/// A transactional id in a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedTransaction {
    /// The id.
    pub id: String,
    /// Its producer's id.
    pub producer: i64,
    /// Its state: Empty, Ongoing, CompleteCommit, ….
    pub state: String,
}

/// A transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionDescription {
    /// Its state.
    pub state: String,
    /// Its producer's id.
    pub producer: i64,
    /// The producer's epoch.
    pub epoch: i16,
    /// How long a transaction may take, in milliseconds.
    pub timeout_ms: i32,
    /// When the transaction began, in milliseconds; -1 if there is none.
    pub started_ms: i64,
    /// The partitions that take part.
    pub partitions: Vec<TopicPartition>,
}

/// A transaction that is open in a partition. Readers of committed records get nothing from its first record on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The partition.
    pub partition: i32,
    /// Its producer's id.
    pub producer: i64,
    /// The producer's epoch.
    pub epoch: i16,
    /// The epoch of the coordinator that ended the producer's last transaction, or -1.
    pub coordinator_epoch: i32,
    /// Its first record.
    pub first_offset: i64,
    /// When the producer last wrote, in milliseconds.
    pub last_ms: i64,
}

impl Client {
    /// The transactional ids of all brokers, by id.
    pub async fn transactions(&self) -> Result<Vec<ListedTransaction>> {
        let known = self.refresh(Some(&[]), false).await?;
        let request = ListTransactionsRequest { duration_filter: -1, ..Default::default() };
        let mut all = Vec::new();
        for broker in known.brokers.keys() {
            let answer = self.node(*broker).await?.ask(&request, i16::MAX, self.timeout()).await?;
            let told = answer.get()?;
            Error::check(told.error_code, None, || format!("listing the transactions of broker {broker}"))?;
            all.extend(told.transaction_states.into_iter().map(|one| ListedTransaction {
                id: one.transactional_id.into_owned(),
                producer: one.producer_id,
                state: one.transaction_state.into_owned(),
            }));
        }
        all.sort();
        Ok(all)
    }

    /// A transactional id's transaction; `None` if there is no such id.
    pub async fn describe_transaction(&self, id: &str) -> Result<Option<TransactionDescription>> {
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
        let code = |told: &klamm_protocol::DescribeTransactionsResponse<'_>| {
            told.transaction_states.first().map_or(ErrorCode::NONE, |one| one.error_code)
        };
        let answer = self.ask_coordinator(Coordinated::Transaction(id), &request, i16::MAX, code).await?;
        let Some(told) = answer.get()?.transaction_states.into_iter().next() else { return Ok(None) };
        if told.error_code == ErrorCode::TRANSACTIONAL_ID_NOT_FOUND {
            return Ok(None);
        }
        Error::check(told.error_code, None, || format!("describing transactional id {id}"))?;
        let partitions = told.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| TopicPartition::new(&*topic.topic, *partition))
        });
        Ok(Some(TransactionDescription {
            state: told.transaction_state.to_string(),
            producer: told.producer_id,
            epoch: told.producer_epoch,
            timeout_ms: told.transaction_timeout_ms,
            started_ms: told.transaction_start_time_ms,
            partitions: partitions.collect(),
        }))
    }

    /// The transactions that are open in the partitions of a topic, by partition and offset.
    pub async fn open_transactions(&self, topic: &str) -> Result<Vec<OpenTransaction>> {
        let known = self.topic(topic, false).await?;
        let partitions: Vec<_> =
            known.partitions.iter().map(|one| TopicPartition::new(topic, one.index)).collect();
        let mut open = Vec::new();
        for (leader, partitions) in self.by_leader(&partitions) {
            let Some(leader) = leader else { continue };
            let partition_indexes = partitions.iter().map(|of| of.partition).collect();
            let topics = vec![TopicRequest { name: topic.into(), partition_indexes }];
            let request = DescribeProducersRequest { topics };
            let answer = self.node(leader).await?.ask(&request, i16::MAX, self.timeout()).await?;
            for told in answer.get()?.topics.iter().flat_map(|topic| &topic.partitions) {
                let what = || format!("asking for the producers of {topic}[{}]", told.partition_index);
                Error::check(told.error_code, told.error_message.as_deref(), what)?;
                let with_transaction = |one: &&klamm_protocol::describe_producers::ProducerState| {
                    one.current_txn_start_offset >= 0
                };
                open.extend(told.active_producers.iter().filter(with_transaction).map(|one| {
                    OpenTransaction {
                        partition: told.partition_index,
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

    /// Aborts a transactional id's open transaction, if there is one, and shuts its producer out.
    pub async fn abort_transaction(&self, id: &str) -> Result<()> {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let code = |told: &klamm_protocol::InitProducerIdResponse| told.error_code;
        let answer = self.ask_coordinator(Coordinated::Transaction(id), &request, i16::MAX, code).await?;
        Error::check(answer.get()?.error_code, None, || format!("aborting the transaction of {id}"))
    }

    /// Aborts a transaction in one partition, without its coordinator: for what no coordinator knows any more.
    pub async fn abort_in_partition(&self, topic: &str, open: &OpenTransaction) -> Result<()> {
        let of = TopicPartition::new(topic, open.partition);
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
        let leader = self.by_leader([&of]).into_keys().next().flatten().unwrap_or(-1);
        let answer = self.node(leader).await?.ask(&request, i16::MAX, self.timeout()).await?;
        for told in answer.get()?.markers.iter().flat_map(|one| &one.topics).flat_map(|one| &one.partitions) {
            Error::check(told.error_code, None, || format!("aborting a transaction in {of}"))?;
        }
        Ok(())
    }
}
