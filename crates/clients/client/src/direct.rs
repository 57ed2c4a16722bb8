//! One-shot writes and reads of a single partition, without a long-lived producer or fetcher.

use klamm_records::Compression;

use crate::{
    Acks, Client, Error, ErrorCode, Fetched, Fetcher, Isolation, Origin, Record, Result, TopicPartition,
    accumulator::Batch,
    decode::UNCOMPRESSED_BATCH_BYTES_MAX,
    sender::{ProduceOptions, try_send_produce},
};

impl Client {
    /// Appends records to a partition atomically, and returns the offset of the first. If a broker fails during the call, the records may
    /// be written twice, or be written although the call fails. A [`Producer`](crate::Producer) writes each record once.
    pub async fn append(
        &self,
        tp: &TopicPartition,
        records: &[Record],
        compression: Compression,
    ) -> Result<i64> {
        let now_ms = self.env().clock.wall_ms();
        let mut batch = Batch::new(compression);
        records.iter().for_each(|record| batch.push(&record.with_time(now_ms), Origin::default()));
        let what = format!("producing to {tp}");
        if records.is_empty() {
            return Err(Error::Other(format!("{what}: there are no records")));
        }
        let bytes = batch.builder.build().map_err(|error| Error::Other(format!("{what}: {error}")))?;
        let batches = vec![(tp.clone(), bytes)];
        let mut backoff = self.backoff();
        let options = ProduceOptions { acks: Acks::All, transactional_id: None, wait: self.timeout() };
        loop {
            if self.known().leader(tp).is_none() {
                self.partitions(&tp.topic, Some(tp.partition)).await?;
            }
            let leader = self.known().leader(tp).map(|broker| broker.id);
            let sent = try_send_produce(self, leader, &options, &batches).await;
            let error = match sent.map(|mut outcomes| outcomes.pop().expect("one batch was sent").1) {
                Ok(Ok(offset)) => return Ok(offset),
                Ok(Err(error)) | Err(error) => error,
            };
            if matches!(error, Error::Closed { .. }) {
                return Err(error);
            }
            self.sleep_before_retry(&mut backoff, &what, error).await?;
            let _ = self.refresh(Some(std::slice::from_ref(&tp.topic)), false).await;
        }
    }

    /// Reads a partition's records from `offset` on, up to a few megabytes. Does not wait for new records.
    pub async fn read(&self, tp: &TopicPartition, offset: i64, isolation: Isolation) -> Result<Fetched> {
        self.read_limited(tp, offset, isolation, UNCOMPRESSED_BATCH_BYTES_MAX).await
    }

    /// Like [`Self::read`], but limits the result to about `bytes_max`, as [`Fetcher::limit`] does.
    #[klamm_env::boxed]
    pub(crate) async fn read_limited(
        &self,
        tp: &TopicPartition,
        offset: i64,
        isolation: Isolation,
        bytes_max: usize,
    ) -> Result<Fetched> {
        let mut fetcher = Fetcher::new(self.clone(), isolation, [(tp.clone(), offset)].into()).at_once();
        fetcher.limit(bytes_max);
        let mut backoff = self.backoff();
        loop {
            if self.known().leader(tp).is_none() {
                self.partitions(&tp.topic, Some(tp.partition)).await?;
            }
            if let Some(fetched) = fetcher.poll().await?.pop() {
                return Ok(fetched);
            }
            // The leader has moved, or the topic was deleted.
            let (what, code) = (format!("fetching {tp}"), ErrorCode::LEADER_NOT_AVAILABLE);
            let error = Error::Refused { what: what.clone(), code, message: None };
            self.sleep_before_retry(&mut backoff, &what, error).await?;
        }
    }
}
