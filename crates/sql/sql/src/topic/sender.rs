//! Sends the records of an `INSERT`, or of a transaction, to their topic.
//!
//! Contract: a topic's log takes nothing back, so the caller first passes all records through [`RecordLimits::check`]. If a broker still
//! refuses one or fails, the error tells how many were written.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::{common::exec_err, error::Result};
use klamm_client::{Client, ConfigOwner, Delivery, Origin, Producer, ProducerOptions, Record};
use parking_lot::Mutex;

use crate::{Error, error::broker_error};

/// A batch of one record is at least this much longer than the record's key, value and headers.
const BATCH_OVERHEAD_BYTES: usize = 68;

/// A record, with its partition if the row names one.
pub(crate) type PlacedRecord = (Option<i32>, Record);

/// Returns the length of a record's key, value and headers.
pub(super) fn payload_bytes(record: &Record) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter().map(|(name, value)| name.len() + length(value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

/// The limits that a topic sets for each record.
pub(super) struct RecordLimits {
    topic: String,
    partitions: usize,
    batch_bytes_max: usize,
    needs_key: bool,
}

impl RecordLimits {
    /// Leaves to the broker the limits that `client` can't read.
    pub(super) async fn of(client: &Client, topic: &str) -> Result<Self> {
        let configs = client.configs(&ConfigOwner::Topic(topic.to_owned())).await.unwrap_or_default();
        let value = |name: &str| configs.iter().find(|entry| entry.name == name)?.value.as_deref();
        Ok(Self {
            topic: topic.to_owned(),
            partitions: client.topic(topic, false).await.map_err(broker_error)?.partitions.len(),
            batch_bytes_max: value("max.message.bytes")
                .and_then(|bytes| bytes.parse().ok())
                .unwrap_or(usize::MAX),
            needs_key: value("cleanup.policy").is_some_and(|policy| policy.contains("compact")),
        })
    }

    pub(super) fn check(&self, (partition, record): &PlacedRecord) -> Result<()> {
        let (topic, count) = (&self.topic, self.partitions);
        if let Some(partition) = partition.filter(|given| !usize::try_from(*given).is_ok_and(|at| at < count))
        {
            return Err(broker_error(klamm_client::Error::NoPartition {
                topic: topic.clone(),
                partition,
                count,
            }));
        }
        let bytes = payload_bytes(record) + BATCH_OVERHEAD_BYTES;
        if bytes > self.batch_bytes_max {
            return exec_err!(
                "a record of {bytes} bytes is larger than the max.message.bytes of {topic}, {}",
                self.batch_bytes_max
            );
        }
        if self.needs_key && record.key.is_none() {
            return exec_err!("{topic} is compacted, so each row needs a _key");
        }
        Ok(())
    }
}

/// Starts a producer, and returns it with a handle that records its first delivery error.
pub(crate) async fn producer(
    client: Client,
    options: ProducerOptions,
) -> Result<(Producer, FirstDeliveryError)> {
    let failed = FirstDeliveryError::default();
    let first_error = Arc::clone(&failed.0);
    let on_delivery = move |delivery: Delivery<'_>| {
        if let Err(error) = delivery.outcome {
            first_error.lock().get_or_insert_with(|| error.clone());
        }
    };
    let options = ProducerOptions { create: false, ..options };
    Ok((Producer::start(client, options, on_delivery).await.map_err(broker_error)?, failed))
}

#[derive(Default)]
pub(crate) struct FirstDeliveryError(Arc<Mutex<Option<klamm_client::Error>>>);

impl FirstDeliveryError {
    pub(crate) fn check(&self) -> Result<()> {
        self.0.lock().take().map(broker_error).map_or(Ok(()), Err)
    }
}

pub(crate) struct RecordSender<'a> {
    topic: &'a str,
    producer: Producer,
    failed: FirstDeliveryError,
}

impl<'a> RecordSender<'a> {
    pub(crate) async fn start(client: &Client, topic: &'a str) -> Result<Self> {
        let (producer, failed) = producer(client.apart(), ProducerOptions::default()).await?;
        Ok(Self { topic, producer, failed })
    }

    pub(crate) async fn send(&mut self, records: &[PlacedRecord]) -> Result<()> {
        for (partition, record) in records {
            self.producer
                .send(self.topic, *partition, record, Origin::default())
                .await
                .map_err(broker_error)?;
        }
        self.failed.check()
    }

    /// Waits for the outcomes of all records, and returns their number. `sent` is the outcome of the calls of [`Self::send`].
    pub(crate) async fn finish(self, sent: Result<()>) -> Result<u64> {
        let written = self.producer.finish().await.map_err(broker_error)?.records;
        match sent.and_then(|()| self.failed.check()).map_err(Error::from) {
            Ok(()) => Ok(written),
            Err(error) if written == 0 => Err(error.kind.with_message(error)),
            Err(error) => Err(error.kind.with_message(format!(
                "{error}; {written} records were written to {} all the same",
                self.topic
            ))),
        }
    }
}
