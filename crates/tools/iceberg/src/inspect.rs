//! Fetches record batches a second time, for facts that the client's decoded records lack. Ordinary records never need this.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use klamm_client::{Client, Fetched, Header, Isolation, Record, TopicPartition};
use klamm_env::busy;
use klamm_iceberg_format::Rejection;
use klamm_protocol::{
    ErrorCode, FetchRequest,
    fetch::{FetchPartition, FetchTopic},
};
use klamm_records::{
    BatchError, DecompressCap, Limits, RecordIter, TimestampType, ValidBatch, batches_lenient, decompress,
    validate,
};

use crate::error::{Error, Result};

const RESPONSE_BYTES_MAX: i32 = 1 << 20;

/// Offsets of one batch that the fetcher can't decode.
pub(crate) struct Unreadable {
    pub(crate) offsets: Range<i64>,
    pub(crate) batch: ValidBatch,
    pub(crate) reason: UnreadableReason,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum UnreadableReason {
    #[error("`value` has a record batch that can't be decoded: {0}")]
    Batch(BatchError),
    #[error("`value` has the batch of a record with too many headers")]
    Headers,
}

struct Response {
    /// The first batch ends after the requested offset.
    batches: Vec<ValidBatch>,
    is_first_aborted: bool,
}

async fn fetch(client: &Client, of: &TopicPartition, offset: i64, isolation: Isolation) -> Result<Response> {
    // An open transaction's first batch is enough.
    let (isolation_level, max_bytes) =
        if isolation == Isolation::ReadCommitted { (1, RESPONSE_BYTES_MAX) } else { (0, 1) };
    let (partition, metadata) = (of.partition, client.known());
    let topic = metadata.topics.get(&of.topic).ok_or(Error::TopicDeleted)?;
    let leader = topic.partitions.get(partition as usize).ok_or(Error::Unavailable(partition))?.leader;
    let partitions = vec![FetchPartition {
        partition,
        fetch_offset: offset,
        partition_max_bytes: max_bytes,
        ..Default::default()
    }];
    let request = FetchRequest {
        max_bytes,
        isolation_level,
        topics: vec![FetchTopic { topic: of.topic.clone().into(), topic_id: topic.id, partitions }],
        ..Default::default()
    };
    let answer = client.call(Some(leader), &request, i16::MAX).await?;
    let response = answer.get()?;
    let data = response.responses.first().and_then(|topic| topic.partitions.first());
    let data = data.filter(|data| data.error_code == ErrorCode::NONE).ok_or(Error::Unavailable(partition))?;
    let bytes = data.records.as_ref().map(|records| records.in_frame(answer.frame())).unwrap_or_default();
    let mut batches = batches_lenient(&bytes)
        .map(|raw| validate(raw?, &Limits::broker()))
        .collect::<Result<Vec<_>, _>>()?;
    batches.retain(|batch| batch.header().next_offset() > offset);
    let is_first_aborted = batches.first().map(ValidBatch::header).is_some_and(|header| {
        let mut aborted = data.aborted_transactions.iter().flatten();
        header.attributes.is_transactional()
            && aborted
                .any(|one| one.producer_id == header.producer_id && one.first_offset <= header.base_offset)
    });
    Ok(Response { batches, is_first_aborted })
}

/// Returns the first timestamp of the batch at `offset`, which may be in an open transaction.
#[klamm_env::boxed]
pub(crate) async fn first_timestamp_ms(
    client: &Client,
    of: &TopicPartition,
    offset: i64,
) -> Result<Option<i64>> {
    let batches = fetch(client, of, offset, Isolation::ReadUncommitted).await?.batches;
    Ok(batches.first().map(ValidBatch::header).map(|header| match header.attributes.timestamp_type() {
        TimestampType::LogAppendTime => header.max_timestamp,
        TimestampType::CreateTime => header.base_timestamp,
    }))
}

fn payload(batch: &ValidBatch, partition_bytes: usize) -> Result<Bytes, BatchError> {
    let cap = DecompressCap { bytes_max: 8 * partition_bytes, ratio_max: usize::MAX };
    decompress(batch.codec(), &batch.payload(), cap)
}

/// Checks whether the first batch at `position` stops the fetcher. A wrong checksum is an error, because a repair may restore the batch.
#[klamm_env::boxed]
pub(crate) async fn unreadable(
    client: &Client,
    of: &TopicPartition,
    position: i64,
    partition_bytes: usize,
) -> Result<Option<Unreadable>> {
    let Response { batches, is_first_aborted } =
        fetch(client, of, position, Isolation::ReadCommitted).await?;
    let Some(batch) = batches.into_iter().next().filter(|_| !is_first_aborted) else { return Ok(None) };
    let header = *batch.header();
    let find_oversized = || -> Result<Option<i64>, BatchError> {
        let (payload, mut first) = (payload(&batch, partition_bytes)?, None);
        for record in RecordIter::new(&payload, header.record_count) {
            first = first.or(Some(record?).filter(|record| record.offset(&header) >= position));
        }
        let first = first.filter(|record| {
            size_of::<Record>() + record.headers.len() * size_of::<Header>() > partition_bytes
        });
        Ok(first.map(|record| record.offset(&header)))
    };
    let (offsets, reason) = match busy(find_oversized) {
        Ok(None) => return Ok(None),
        Ok(Some(offset)) => (offset..offset + 1, UnreadableReason::Headers),
        Err(error) => {
            (position.max(header.base_offset)..header.next_offset(), UnreadableReason::Batch(error))
        }
    };
    Ok(Some(Unreadable { offsets, batch, reason }))
}

/// Returns the rejections of the records with header names that are not UTF-8, by offset. The client has replaced their bytes.
#[klamm_env::boxed]
pub(crate) async fn invalid_header_names(
    client: &Client,
    fetched: &Fetched,
    partition_bytes: usize,
) -> Result<BTreeMap<i64, Rejection>> {
    let is_suspect =
        |record: &&Record| record.headers.iter().any(|(name, _)| name.contains(char::REPLACEMENT_CHARACTER));
    let mut suspects: Vec<_> =
        fetched.records.iter().rev().filter(is_suspect).map(|record| record.offset).collect();
    let mut rejections = BTreeMap::new();
    while let Some(&first) = suspects.last() {
        for batch in fetch(client, &fetched.of, first, Isolation::ReadCommitted).await?.batches {
            let header = batch.header();
            if suspects.last().is_none_or(|next| *next > header.last_offset()) {
                continue;
            }
            busy(|| -> Result<()> {
                for record in RecordIter::new(&payload(&batch, partition_bytes)?, header.record_count) {
                    let record = record?;
                    let Some(offset) = suspects.pop_if(|next| *next == record.offset(header)) else {
                        continue;
                    };
                    let invalid =
                        record.headers.enumerate().filter(|(_, (name, _))| str::from_utf8(name).is_err());
                    let names: Vec<_> = invalid.map(|(index, (name, _))| (index, name.to_vec())).collect();
                    if !names.is_empty() {
                        rejections.insert(offset, Rejection::HeaderNames(names));
                    }
                }
                Ok(())
            })?;
        }
        // If compaction has removed the record since the first fetch, the next round does not see it.
        if suspects.last() == Some(&first) {
            return Err(Error::Unavailable(fetched.of.partition));
        }
    }
    Ok(rejections)
}

/// Returns the offsets from `position` on that `fetched` lacks because of compaction. Markers and aborted records still have batches.
#[klamm_env::boxed]
pub(crate) async fn compacted_offsets(
    client: &Client,
    fetched: &Fetched,
    position: i64,
) -> Result<Vec<Range<i64>>> {
    let mut present: Vec<_> = fetched.records.iter().map(|record| record.offset..record.offset + 1).collect();
    let mut next = complement(&mut present, position..fetched.next).first().map(|missing| missing.start);
    while let Some(offset) = next.take().filter(|offset| *offset < fetched.next) {
        for batch in fetch(client, &fetched.of, offset, Isolation::ReadCommitted).await?.batches {
            let header = batch.header();
            // The broker sends a marker without a producer in place of a batch that compaction has emptied.
            let is_placeholder = header.attributes.is_control() && !header.has_producer_id();
            if header.record_count > header.last_offset_delta && !is_placeholder {
                present.push(header.base_offset..header.next_offset());
            }
            next = Some(header.next_offset());
        }
        // The partition has had these offsets, so a new leader is still catching up.
        next.ok_or(Error::Unavailable(fetched.of.partition))?;
    }
    Ok(complement(&mut present, position..fetched.next))
}

/// Returns the parts of `whole` that none of the ranges covers.
fn complement(ranges: &mut [Range<i64>], whole: Range<i64>) -> Vec<Range<i64>> {
    ranges.sort_unstable_by_key(|range| range.start);
    let (mut missing, mut next) = (Vec::new(), whole.start);
    for range in ranges.iter().chain([&(whole.end..whole.end)]) {
        missing.extend(Some(next..range.start.min(whole.end)).filter(|hole| !hole.is_empty()));
        next = next.max(range.end);
    }
    missing
}
