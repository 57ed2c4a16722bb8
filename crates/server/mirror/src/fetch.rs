//! Fetches complete batches with `read_committed` isolation, and marks those that belong to aborted transactions. Messages of the
//! formats 0 and 1 are converted to batches.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use bytes::{Buf as _, Bytes};
use klamm_client::{Client, Error};
use klamm_env::busy;
use klamm_model::{Offset, ProducerId};
use klamm_protocol::{
    ErrorCode, FetchRequest, Uuid,
    fetch::{FetchPartition, FetchTopic},
};
use klamm_records::{
    BatchError, EndTxnMarker, Limits, RawBatch, RecordIter, ValidBatch, batches_lenient,
    convert_legacy_message, starts_with_legacy_message, validate,
};

/// The last version of Fetch that identifies topics by name rather than by id.
const LAST_VERSION_WITH_TOPIC_NAMES: i16 = 12;
const READ_COMMITTED: i8 = 1;
/// The minimum for each partition's size limit in a fetch. Brokers truncate each partition's last batch, which is then fetched again, so
/// small limits waste bandwidth.
const PARTITION_FETCH_BYTES_MIN: usize = 2 << 20;
/// The batches converted from a partition's response may take this many times the response's size in memory, and (below) at least this many
/// bytes. The remaining messages are fetched again.
const CONVERSION_GROWTH_MAX: usize = 4;
const CONVERSION_BUDGET_BYTES_MIN: usize = 64 << 10;
/// The estimated memory that a converted batch takes in addition to its bytes.
const CONVERTED_BATCH_OVERHEAD_BYTES: usize = 256;
/// The smallest fetch size to which a quota reduces the requests. A broker returns the first batch even if it is larger.
const THROTTLED_FETCH_BYTES_MIN: usize = 1024;
/// The time for which [`fetch_within_quota`] repeats a fetch whose records the broker withholds.
const WITHHELD_TIME_MAX: Duration = Duration::from_secs(600);

/// One partition of a fetch request.
#[derive(Debug, Clone)]
pub(crate) struct PartitionRequest {
    pub(crate) topic: String,
    pub(crate) topic_id: Uuid,
    pub(crate) index: i32,
    /// The broker rejects the fetch if its leader epoch differs from this one. -1 disables the check.
    pub(crate) leader_epoch: i32,
    pub(crate) offset: Offset,
}

/// One partition of a fetch response.
#[derive(Debug, Clone, Default)]
pub(crate) struct PartitionResponse {
    pub(crate) error: ErrorCode,
    /// The log start offset; -1 from brokers that are too old to report it.
    pub(crate) start: Offset,
    /// The high watermark.
    pub(crate) end: Offset,
    /// Each aborted transaction's first offset and producer.
    pub(crate) aborted: Vec<(Offset, ProducerId)>,
    pub(crate) records: Bytes,
}

/// A fetched batch, with the outcome of its transaction.
#[derive(Debug, Clone)]
pub(crate) struct FetchedBatch {
    pub(crate) batch: ValidBatch,
    /// True if the batch has records of an aborted transaction.
    pub(crate) is_aborted: bool,
    /// The commit or abort marker, if the batch ends a transaction.
    pub(crate) marker: Option<EndTxnMarker>,
    /// True if the broker sent a message of format 0 or 1, from which the batch was built.
    pub(crate) is_converted: bool,
}

/// The result of one fetch.
#[derive(Debug, Default)]
pub(crate) struct FetchOutcome {
    /// The response for each requested partition, in the same order. Kafka omits all partitions from a throttled response.
    pub(crate) responses: Vec<Option<PartitionResponse>>,
    /// The size of the response's frame.
    pub(crate) frame_bytes: usize,
    pub(crate) throttle_time_ms: u32,
    /// The size limit of the request.
    requested_bytes: usize,
}

impl FetchOutcome {
    fn has_records(&self) -> bool {
        self.responses.iter().flatten().any(|response| !response.records.is_empty())
    }

    /// Returns true if the broker throttled the fetch, and returned no records.
    pub(crate) fn is_withheld(&self) -> bool {
        self.throttle_time_ms > 0 && !self.has_records()
    }
}

/// Adapts the size of fetches to the broker's quota. Kafka withholds a response that exceeds the quota's whole window however long the
/// client waits, so only a smaller fetch makes progress.
#[derive(Debug, Default)]
pub(crate) struct FetchSizeLimit {
    /// None until the broker has withheld two responses in a row.
    bytes_max: Option<usize>,
    was_withheld: bool,
}

impl FetchSizeLimit {
    /// Returns the size of the next fetch, which is at most `bytes_max`.
    pub(crate) fn apply(&self, bytes_max: usize) -> usize {
        self.bytes_max.map_or(bytes_max, |limit| limit.min(bytes_max))
    }

    /// Halves the limit if waiting for the throttle time has not helped, and raises it by a quarter if records arrived.
    pub(crate) fn update(&mut self, outcome: &FetchOutcome) {
        if outcome.is_withheld() && self.was_withheld {
            self.bytes_max = Some((outcome.requested_bytes / 2).max(THROTTLED_FETCH_BYTES_MIN));
        } else if outcome.has_records() {
            self.bytes_max = self.bytes_max.map(|limit| limit.saturating_add(limit / 4));
        }
        self.was_withheld = outcome.is_withheld();
    }
}

/// Fetches one partition without waiting for new records, and repeats the fetch while the broker's quota withholds them. `client` must obey
/// throttle times.
pub(crate) async fn fetch_within_quota(
    client: &Client,
    broker: i32,
    request: &PartitionRequest,
    bytes_max: usize,
    size_limit: &mut FetchSizeLimit,
) -> Result<Option<PartitionResponse>, Error> {
    let clock = &client.env().clock;
    let deadline = clock.monotonic() + WITHHELD_TIME_MAX;
    while clock.monotonic() < deadline {
        let mut outcome =
            fetch(client, broker, std::slice::from_ref(request), 0, size_limit.apply(bytes_max)).await?;
        size_limit.update(&outcome);
        let has_error = outcome.responses.iter().flatten().any(|response| response.error.is_err());
        if has_error || !outcome.is_withheld() {
            return Ok(outcome.responses.pop().flatten());
        }
    }
    let what = format!("fetching at offset {} within the fetch quota", request.offset);
    Err(Error::TimedOut { what, after: WITHHELD_TIME_MAX, last: None })
}

/// Fetches from one broker.
pub(crate) async fn fetch(
    client: &Client,
    broker: i32,
    requests: &[PartitionRequest],
    wait_ms: i32,
    bytes_max: usize,
) -> Result<FetchOutcome, Error> {
    let to_i32 = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
    let partition_max_bytes =
        to_i32((bytes_max / requests.len().max(1)).max(PARTITION_FETCH_BYTES_MIN).min(bytes_max));
    let partition = |item: &PartitionRequest| FetchPartition {
        partition: item.index,
        current_leader_epoch: item.leader_epoch,
        fetch_offset: item.offset,
        partition_max_bytes,
        ..Default::default()
    };
    let topics = requests.chunk_by(|item, next| item.topic == next.topic).map(|of_topic| FetchTopic {
        topic: of_topic[0].topic.as_str().into(),
        topic_id: of_topic[0].topic_id,
        partitions: of_topic.iter().map(partition).collect(),
    });
    let request = FetchRequest {
        max_wait_ms: wait_ms,
        min_bytes: 1,
        max_bytes: to_i32(bytes_max),
        isolation_level: READ_COMMITTED,
        topics: topics.collect(),
        ..Default::default()
    };
    let version_max = if requests.iter().any(|item| item.topic_id == Uuid::ZERO) {
        LAST_VERSION_WITH_TOPIC_NAMES
    } else {
        i16::MAX
    };
    let raw_response = client.call(Some(broker), &request, version_max).await?;
    let response = raw_response.get()?;
    if response.error_code.is_err() {
        return Err(Error::Refused { what: "fetching".to_owned(), code: response.error_code, message: None });
    }
    // A response identifies a topic either by name or by id, so index the requests under both keys.
    let keys = requests.iter().enumerate().flat_map(|(position, item)| {
        [
            ((item.topic.as_str(), [0; 16], item.index), position),
            (("", item.topic_id.0, item.index), position),
        ]
    });
    let positions: HashMap<_, _> = keys.collect();
    let mut results = vec![None; requests.len()];
    for topic in &response.responses {
        for data in &topic.partitions {
            let Some(position) = positions.get(&(&*topic.topic, topic.topic_id.0, data.partition_index))
            else {
                continue;
            };
            let aborted = data.aborted_transactions.iter().flatten();
            results[*position] = Some(PartitionResponse {
                error: data.error_code,
                start: data.log_start_offset,
                end: data.high_watermark,
                aborted: aborted.map(|item| (item.first_offset, item.producer_id)).collect(),
                records: data
                    .records
                    .as_ref()
                    .map(|records| records.in_frame(raw_response.frame()))
                    .unwrap_or_default(),
            });
        }
    }
    Ok(FetchOutcome {
        responses: results,
        frame_bytes: raw_response.frame().len(),
        throttle_time_ms: u32::try_from(response.throttle_time_ms).unwrap_or(0),
        requested_bytes: bytes_max,
    })
}

impl PartitionResponse {
    /// Returns the complete batches, after verifying their checksums. Aborted ones are identified as a `read_committed` consumer does it
    /// (KIP-98).
    pub(crate) fn batches(&self) -> Result<Vec<FetchedBatch>, BatchError> {
        let mut upcoming = self.aborted.clone();
        upcoming.sort_unstable_by(|one, other| other.cmp(one));
        let mut aborting = BTreeSet::new();
        let classify = |(raw, is_converted): (RawBatch, bool)| {
            let batch = validate(raw, &Limits::broker())?;
            let header = *batch.header();
            while let Some((_, producer)) = upcoming.pop_if(|(first, _)| *first <= header.last_offset()) {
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
            Ok(FetchedBatch { batch, is_aborted, marker, is_converted })
        };
        split_batches(self.records.clone())?.into_iter().map(classify).collect()
    }
}

/// Splits a records field into batches, each with whether it was converted. A log can change its message format at any offset.
fn split_batches(mut rest: Bytes) -> Result<Vec<(RawBatch, bool)>, BatchError> {
    let mut batches = Vec::new();
    let mut budget_bytes = rest.len().saturating_mul(CONVERSION_GROWTH_MAX).max(CONVERSION_BUDGET_BYTES_MIN);
    loop {
        if starts_with_legacy_message(&rest) {
            busy(|| convert_messages(&mut rest, &mut budget_bytes, &mut batches))?;
        }
        let Some(batch) = batches_lenient(&rest).next().transpose()? else { return Ok(batches) };
        rest.advance(batch.bytes().len());
        batches.push((batch, false));
    }
}

/// Converts the messages of format 0 or 1 at the start of `rest`. Clears `rest` at an incomplete message, or once the budget is used up.
fn convert_messages(
    rest: &mut Bytes,
    budget_bytes: &mut usize,
    batches: &mut Vec<(RawBatch, bool)>,
) -> Result<(), BatchError> {
    while starts_with_legacy_message(rest) {
        let converted = if *budget_bytes > 0 { convert_legacy_message(rest)? } else { None };
        let Some((batch, message_bytes)) = converted else {
            rest.clear();
            break;
        };
        rest.advance(message_bytes);
        *budget_bytes = budget_bytes.saturating_sub(batch.bytes().len() + CONVERTED_BATCH_OVERHEAD_BYTES);
        batches.push((batch, true));
    }
    Ok(())
}

fn marker(batch: &ValidBatch) -> Option<EndTxnMarker> {
    let payload = batch.payload();
    EndTxnMarker::read(&RecordIter::new(&payload, batch.header().record_count).next()?.ok()?)
}
