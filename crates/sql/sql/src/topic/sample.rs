//! A sample of a topic: its newest records, and its oldest.

use std::collections::BTreeMap;

use bytes::Bytes;
use datafusion::error::Result;
use klamm_client::{At, Client, Isolation, Record, TopicPartition};
use klamm_schema::Side;

use crate::error::of_broker;

pub(super) const SAMPLE_PARTITIONS_MAX: usize = 50;
const SAMPLE_BYTES_MAX: usize = 4 << 20;

/// Where each partition begins.
pub(super) async fn begins(client: &Client, topic: &str) -> Result<BTreeMap<TopicPartition, i64>> {
    let partitions = client.partitions(topic, None).await.map_err(of_broker)?;
    client.offsets(&partitions, At::Earliest, true).await.map_err(of_broker)
}

/// About `wanted` of the newest records, and as many of the oldest. None is a tombstone. They lack their keys and most headers.
pub(super) async fn sample(client: &Client, topic: &str, wanted: usize) -> Result<Vec<Record>> {
    let begins = begins(client, topic).await?;
    let partitions: Vec<_> = begins.keys().cloned().collect();
    let each = (wanted / partitions.len().clamp(1, SAMPLE_PARTITIONS_MAX)).max(1);
    let tails = client.tail(&partitions, each as i64).await.map_err(of_broker)?;
    let heads = begins.into_iter().filter(|(of, begin)| *begin < tails[of]).collect();
    let mut sample = Vec::new();
    for from in [tails, heads] {
        let (mut count, mut bytes) = (0, 0);
        for (of, offset) in from {
            let records =
                client.read(&of, offset, Isolation::ReadCommitted).await.map_err(of_broker)?.records;
            for record in records.into_iter().filter(|record| record.value.is_some()).take(each) {
                (count, bytes) = (count + 1, bytes + record.value.as_ref().map_or(0, Bytes::len));
                sample.push(detached(record));
            }
            if count >= wanted || bytes >= SAMPLE_BYTES_MAX {
                break;
            }
        }
    }
    Ok(sample)
}

/// The values of a sample.
pub(super) fn values(sample: &[Record]) -> Vec<&[u8]> {
    sample.iter().filter_map(|record| record.value.as_deref()).collect()
}

/// A copy that does not keep the whole response in memory.
fn detached(record: Record) -> Record {
    let copy = |bytes: Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
    let headers = record.headers.into_iter().filter(|(name, _)| name == Side::Value.header());
    let headers = headers.map(|(name, value)| (name, copy(value))).collect();
    Record { key: None, value: copy(record.value), headers, ..record }
}
