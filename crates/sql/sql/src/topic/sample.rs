//! Samples the newest and the oldest records of a topic.

use std::collections::BTreeMap;

use bytes::Bytes;
use datafusion::error::Result;
use klamm_client::{At, Client, Isolation, Record, TopicPartition};
use klamm_schema::Side;

use crate::error::broker_error;

pub(super) const SAMPLE_PARTITIONS_MAX: usize = 50;
const SAMPLE_BYTES_MAX: usize = 4 << 20;

/// Returns the earliest offset of each partition of a topic.
pub(super) async fn start_offsets(client: &Client, topic: &str) -> Result<BTreeMap<TopicPartition, i64>> {
    let partitions = client.partitions(topic, None).await.map_err(broker_error)?;
    client.offsets(&partitions, At::Earliest, true).await.map_err(broker_error)
}

/// Returns about `target_count` of the newest records, and as many of the oldest. Tombstones are skipped. Keys are dropped, as are all
/// headers except the one that names the value's schema.
pub(super) async fn sample(client: &Client, topic: &str, target_count: usize) -> Result<Vec<Record>> {
    let starts = start_offsets(client, topic).await?;
    let partitions: Vec<_> = starts.keys().cloned().collect();
    let per_partition = (target_count / partitions.len().clamp(1, SAMPLE_PARTITIONS_MAX)).max(1);
    let tails = client.tail(&partitions, per_partition as i64).await.map_err(broker_error)?;
    let heads = starts.into_iter().filter(|(partition, start)| *start < tails[partition]).collect();
    let mut sample = Vec::new();
    for offsets in [tails, heads] {
        let (mut count, mut bytes) = (0, 0);
        for (partition, offset) in offsets {
            let records = client
                .read(&partition, offset, Isolation::ReadCommitted)
                .await
                .map_err(broker_error)?
                .records;
            for record in records.into_iter().filter(|record| record.value.is_some()).take(per_partition) {
                (count, bytes) = (count + 1, bytes + record.value.as_ref().map_or(0, Bytes::len));
                sample.push(detach_from_fetch_buffer(record));
            }
            if count >= target_count || bytes >= SAMPLE_BYTES_MAX {
                break;
            }
        }
    }
    Ok(sample)
}

/// Returns the record values of a sample.
pub(super) fn values(sample: &[Record]) -> Vec<&[u8]> {
    sample.iter().filter_map(|record| record.value.as_deref()).collect()
}

/// Copies the value and the schema header of a record, so that it does not pin the entire fetch response in memory.
fn detach_from_fetch_buffer(record: Record) -> Record {
    let copy = |bytes: Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
    let headers = record.headers.into_iter().filter(|(name, _)| name == Side::Value.header());
    let headers = headers.map(|(name, value)| (name, copy(value))).collect();
    Record { key: None, value: copy(record.value), headers, ..record }
}
