//! Fills all disks of a cluster at once, or one of them. With all, records must be refused, and taken again after a topic is deleted.
//! With one, records must be taken all along, and that disk must have space again after the deletion.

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
    pub(super) is_one_disk: bool,
}

/// Without the broker's reserve.
fn used_bytes(disk: &SimDisk) -> u64 {
    let mut used = 0;
    disk.each_file(|path, bytes| used += if path.ends_with("reserve") { 0 } else { bytes.len() as u64 });
    used
}

/// An estimate: the ballast's records consist of ones.
fn ballast_bytes(disk: &SimDisk) -> usize {
    const BLOCK_BYTES: usize = 4096;
    let mut blocks = 0;
    disk.each_file(|_, bytes| {
        blocks += bytes.chunks(BLOCK_BYTES).filter(|block| block.starts_with(&[1; 64])).count()
    });
    blocks * BLOCK_BYTES
}

impl Filler {
    pub(super) async fn run(mut self) {
        self.create(BALLAST).await;
        self.create(PROBE).await;
        for _ in 0..BALLAST_RECORDS {
            while self.produce(BALLAST).await != ErrorCode::NONE {}
        }
        if self.is_one_disk {
            self.overfill_one_disk().await;
        } else {
            self.shrink_disks();
            // Before the other faults end, a disk may refuse for a moment only.
            while self.produce(BALLAST).await != ErrorCode::KAFKA_STORAGE_ERROR
                || self.guide.log.millis() < self.calm_at
            {}
            self.guide.log.count("all disks full", 1);
        }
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
        while self.is_one_disk && ballast_bytes(&self.disks[0]) > BALLAST_RECORDS * RECORD_BYTES / 2 {
            self.guide.pause(500).await;
        }
    }

    /// Writes more than one disk can take.
    async fn overfill_one_disk(&mut self) {
        let index = self.guide.rng.within(0..self.disks.len() as u64) as usize;
        self.disks = vec![self.disks.swap_remove(index)];
        self.shrink_disks();
        for _ in 0..BALLAST_RECORDS {
            while self.produce(BALLAST).await != ErrorCode::NONE {}
        }
        self.guide.log.count("one disk full", 1);
    }

    /// Another program takes all of each disk but the broker's reserve, or leaves room for some more records.
    fn shrink_disks(&mut self) {
        let free = *self.guide.rng.pick(&[THRESHOLD_BYTES / 2, THRESHOLD_BYTES * 3 / 2]);
        let capacity = self.disks.iter().map(used_bytes).max().unwrap_or(0) + free;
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
            writer::receive_result(&mut client).await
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
