//! Writes to a partition and reads it, a call at a time.

use klamm_records::Compression;

use crate::{
    Acks, Client, Error, ErrorCode, Fetched, Fetcher, Isolation, Origin, Record, Result, TopicPartition,
    accumulator::Batch,
    decode::BATCH_BYTES_MAX,
    sender::{How, try_send},
};

impl Client {
    /// Appends records to a partition, all or none of them, and gives the offset of the first. When a broker fails meanwhile, they may be there
    /// twice, or be there although this failed. A [`Producer`](crate::Producer) writes each record once.
    pub async fn append(
        &self,
        of: &TopicPartition,
        records: &[Record],
        compression: Compression,
    ) -> Result<i64> {
        let now_ms = self.env().clock.wall_ms();
        let mut batch = Batch::new(compression);
        records.iter().for_each(|record| batch.push(&record.with_time(now_ms), Origin::default()));
        let what = format!("producing to {of}");
        if records.is_empty() {
            return Err(Error::Other(format!("{what}: there are no records")));
        }
        let bytes = batch.builder.build().map_err(|error| Error::Other(format!("{what}: {error}")))?;
        let round = vec![(of.clone(), bytes)];
        let mut backoff = self.backoff();
        let how = How { acks: Acks::All, transactional_id: None, wait: self.timeout() };
        loop {
            if self.known().leader(of).is_none() {
                self.partitions(&of.topic, Some(of.partition)).await?;
            }
            let leader = self.known().leader(of).map(|broker| broker.id);
            let told = try_send(self, leader, &how, &round).await;
            let error = match told.map(|mut fates| fates.pop().expect("one was asked for").1) {
                Ok(Ok(offset)) => return Ok(offset),
                Ok(Err(error)) | Err(error) => error,
            };
            if matches!(error, Error::Closed { .. }) {
                return Err(error);
            }
            self.pause(&mut backoff, &what, error).await?;
            let _ = self.refresh(Some(std::slice::from_ref(&of.topic)), false).await;
        }
    }

    /// Reads what a partition has from an offset on; a few megabytes at most. Does not wait for records that are not there yet.
    pub async fn read(&self, of: &TopicPartition, offset: i64, isolation: Isolation) -> Result<Fetched> {
        self.read_limited(of, offset, isolation, BATCH_BYTES_MAX).await
    }

    /// As [`Self::read`], within a [`Fetcher::limit`].
    #[klamm_env::boxed]
    pub(crate) async fn read_limited(
        &self,
        of: &TopicPartition,
        offset: i64,
        isolation: Isolation,
        bytes_max: usize,
    ) -> Result<Fetched> {
        let mut fetcher = Fetcher::new(self.clone(), isolation, [(of.clone(), offset)].into()).at_once();
        fetcher.limit(bytes_max);
        let mut backoff = self.backoff();
        loop {
            if self.known().leader(of).is_none() {
                self.partitions(&of.topic, Some(of.partition)).await?;
            }
            if let Some(fetched) = fetcher.poll().await?.pop() {
                return Ok(fetched);
            }
            // The leader has moved, or the topic is gone.
            let (what, code) = (format!("fetching {of}"), ErrorCode::LEADER_NOT_AVAILABLE);
            let error = Error::Refused { what: what.clone(), code, message: None };
            self.pause(&mut backoff, &what, error).await?;
        }
    }
}
