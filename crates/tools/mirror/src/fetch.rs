//! Fetches whole batches, of decided transactions only, and says which of them were aborted.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use klamm_client::{Client, Error};
use klamm_model::{Offset, ProducerId};
use klamm_protocol::{
    ErrorCode, FetchRequest, Uuid,
    fetch::{FetchPartition, FetchTopic},
};
use klamm_records::{BatchError, EndTxnMarker, Limits, RecordIter, ValidBatch, batches_lenient, validate};

/// The last version of Fetch that names topics by name.
const BY_NAME: i16 = 12;
const READ_COMMITTED: i8 = 1;
/// Each partition may have so much of a response at least. A broker cuts the last batch of each, which is then fetched twice.
const PARTITION_BYTES_MIN: usize = 2 << 20;

/// A partition to fetch.
#[derive(Debug, Clone)]
pub(crate) struct Wanted {
    pub(crate) topic: String,
    pub(crate) topic_id: Uuid,
    pub(crate) index: i32,
    /// The broker refuses the fetch if its epoch is another.
    pub(crate) leader_epoch: i32,
    pub(crate) offset: Offset,
}

/// What came of a partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Read {
    pub(crate) error: ErrorCode,
    /// The log start; -1 from old brokers.
    pub(crate) start: Offset,
    /// The high watermark.
    pub(crate) end: Offset,
    /// Each aborted transaction's first offset and producer.
    pub(crate) aborted: Vec<(Offset, ProducerId)>,
    pub(crate) records: Bytes,
}

/// A batch, and its outcome.
#[derive(Debug, Clone)]
pub(crate) struct Decided {
    pub(crate) batch: ValidBatch,
    /// Whether it has records of an aborted transaction.
    pub(crate) is_aborted: bool,
    /// How it ends a transaction, if it does.
    pub(crate) marker: Option<EndTxnMarker>,
}

/// Fetches from one broker. Returns what came for each of the wanted, and the response's bytes.
pub(crate) async fn fetch(
    client: &Client,
    broker: i32,
    wanted: &[Wanted],
    wait_ms: i32,
    bytes_max: usize,
) -> Result<(Vec<Option<Read>>, usize), Error> {
    let number = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
    let partition_max_bytes =
        number((bytes_max / wanted.len().max(1)).max(PARTITION_BYTES_MIN).min(bytes_max));
    let partition = |one: &Wanted| FetchPartition {
        partition: one.index,
        current_leader_epoch: one.leader_epoch,
        fetch_offset: one.offset,
        partition_max_bytes,
        ..Default::default()
    };
    let topics = wanted.chunk_by(|one, next| one.topic == next.topic).map(|of_topic| FetchTopic {
        topic: of_topic[0].topic.as_str().into(),
        topic_id: of_topic[0].topic_id,
        partitions: of_topic.iter().map(partition).collect(),
    });
    let request = FetchRequest {
        max_wait_ms: wait_ms,
        min_bytes: 1,
        max_bytes: number(bytes_max),
        isolation_level: READ_COMMITTED,
        topics: topics.collect(),
        ..Default::default()
    };
    let cap = if wanted.iter().any(|one| one.topic_id == Uuid::ZERO) { BY_NAME } else { i16::MAX };
    let answer = client.call(Some(broker), &request, cap).await?;
    let response = answer.get()?;
    if response.error_code.is_err() {
        return Err(Error::Refused { what: "fetching".to_owned(), code: response.error_code, message: None });
    }
    // A response names a topic in one of the two ways.
    let keys = wanted.iter().enumerate().flat_map(|(place, one)| {
        [((one.topic.as_str(), [0; 16], one.index), place), (("", one.topic_id.0, one.index), place)]
    });
    let places: HashMap<_, _> = keys.collect();
    let mut reads = vec![None; wanted.len()];
    for topic in &response.responses {
        for data in &topic.partitions {
            let Some(place) = places.get(&(&*topic.topic, topic.topic_id.0, data.partition_index)) else {
                continue;
            };
            let aborted = data.aborted_transactions.iter().flatten();
            reads[*place] = Some(Read {
                error: data.error_code,
                start: data.log_start_offset,
                end: data.high_watermark,
                aborted: aborted.map(|one| (one.first_offset, one.producer_id)).collect(),
                records: data
                    .records
                    .as_ref()
                    .map(|records| records.in_frame(answer.frame()))
                    .unwrap_or_default(),
            });
        }
    }
    Ok((reads, answer.frame().len()))
}

impl Read {
    /// The whole batches, judged as a consumer of committed records does (KIP-98). Their checksums are verified.
    pub(crate) fn batches(&self) -> Result<Vec<Decided>, BatchError> {
        let mut later = self.aborted.clone();
        later.sort_unstable_by(|one, other| other.cmp(one));
        let mut aborting = BTreeSet::new();
        let judge = |raw| {
            let batch = validate(raw?, &Limits::broker())?;
            let header = *batch.header();
            while let Some((_, producer)) = later.pop_if(|(first, _)| *first <= header.last_offset()) {
                aborting.insert(producer);
            }
            let is_control = header.attributes.is_control();
            let marker = is_control.then(|| marker(&batch)).flatten();
            if marker.is_some_and(|marker| !marker.commit) {
                aborting.remove(&header.producer_id);
            }
            let has_records = !is_control && header.record_count > 0;
            let is_aborted =
                has_records && header.attributes.is_transactional() && aborting.contains(&header.producer_id);
            Ok(Decided { batch, is_aborted, marker })
        };
        batches_lenient(&self.records).map(judge).collect()
    }
}

fn marker(batch: &ValidBatch) -> Option<EndTxnMarker> {
    let payload = batch.payload();
    EndTxnMarker::read(&RecordIter::new(&payload, batch.header().record_count).next()?.ok()?)
}
