//! Fills all disks of a cluster at once. Records must then be refused, and taken again after a topic is deleted.

use bytes::Bytes;
use klamm_protocol::{
    ErrorCode, ProduceRequest, Records,
    produce::{PartitionProduceData, TopicProduceData},
};
use klamm_records::{BatchBuilder, Compression};

use super::{admin::passes, topic_churn, writer};
use crate::{disk::SimDisk, env::WALL_START_MS, guide::Guide, model::Shared};

/// `klamm.disk.min.free.bytes`.
pub(super) const THRESHOLD_BYTES: u64 = 8 << 20;
/// The size of a disk until it is filled.
pub(super) const CAPACITY_BYTES: u64 = 1 << 30;
const RECORD_BYTES: usize = 256 << 10;
/// The deletion of so many records frees much more than the threshold.
const BALLAST_RECORDS: usize = 96;
const BALLAST: &str = "ballast";
const PROBE: &str = "probe";

pub(super) struct Filler {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    pub(super) disks: Vec<SimDisk>,
    /// When the other faults end.
    pub(super) calm_at: u64,
}

impl Filler {
    pub(super) async fn run(mut self) {
        self.create(BALLAST).await;
        self.create(PROBE).await;
        for _ in 0..BALLAST_RECORDS {
            while self.produce(BALLAST).await != ErrorCode::NONE {}
        }
        self.shrink_disks();
        // Before the other faults end, a disk may refuse for a moment only.
        while self.produce(BALLAST).await != ErrorCode::KAFKA_STORAGE_ERROR
            || self.guide.log.millis() < self.calm_at
        {}
        self.guide.log.count("all disks full", 1);
        let id = self.guide.topic_id(BALLAST).await;
        loop {
            match topic_churn::try_to_delete(&mut self.guide.any().await, id).await {
                Ok(ErrorCode::NONE | ErrorCode::UNKNOWN_TOPIC_ID) => break,
                result => self.expect_retriable(result.unwrap_or(ErrorCode::NETWORK_EXCEPTION)).await,
            }
        }
        self.guide.log.note("filler", format_args!("the ballast is deleted"));
        while self.produce(PROBE).await != ErrorCode::NONE {}
        self.guide.log.note("filler", format_args!("records are taken again"));
    }

    /// Another program takes all of each disk but the broker's reserve, or leaves room for some more records.
    fn shrink_disks(&mut self) {
        let used = |disk: &SimDisk| {
            let mut used = 0;
            disk.each_file(|path, bytes| {
                used += if path.ends_with("reserve") { 0 } else { bytes.len() as u64 }
            });
            used
        };
        let free = *self.guide.dice.pick(&[THRESHOLD_BYTES / 2, THRESHOLD_BYTES * 3 / 2]);
        let capacity = self.disks.iter().map(used).max().unwrap_or(0) + free;
        self.guide
            .log
            .note("filler", format_args!("each disk has {capacity} bytes, and at least {free} are free"));
        self.disks.iter().for_each(|disk| disk.set_capacity(capacity));
    }

    async fn create(&mut self, topic: &str) {
        loop {
            match topic_churn::try_to_create(&mut self.guide.any().await, topic, 1).await {
                Ok((ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS, _)) => return,
                result => {
                    self.expect_retriable(result.map_or(ErrorCode::NETWORK_EXCEPTION, |(error, _)| error))
                        .await
                }
            }
        }
    }

    /// Sends one record once.
    async fn produce(&mut self, topic: &'static str) -> ErrorCode {
        let records = Some(Records::from(self.batch()));
        let partition_data = vec![PartitionProduceData { index: 0, records }];
        let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
        let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
        let mut client = self.guide.leader(topic, 0).await;
        let response = async {
            client.send(9, &request).await?;
            writer::answer(&mut client).await
        };
        let error = response.await.map_or(ErrorCode::NETWORK_EXCEPTION, |(error, _)| error);
        if error != ErrorCode::NONE {
            self.expect_retriable(error).await;
        }
        error
    }

    fn batch(&self) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::default());
        builder.push(
            WALL_START_MS + self.guide.log.millis().cast_signed(),
            None,
            Some(&vec![1; RECORD_BYTES]),
            &[],
        );
        builder.build().expect("the batch fits")
    }

    async fn expect_retriable(&mut self, error: ErrorCode) {
        if !passes(error) && error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
            self.model.borrow_mut().refuse(format!("the filler is refused: {error:?}"));
        }
        self.guide.pause(500).await;
    }
}
