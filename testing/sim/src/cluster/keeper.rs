//! A compacted topic. One writer gives keys new values and deletes them; a reader that lags far behind, and one that begins anew,
//! must both end with the same keys and values as the writer.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use bytes::Bytes;
use klamm_protocol::{
    CreateTopicsRequest, ErrorCode, FetchRequest, ProduceRequest,
    create_topics::{CreatableTopic, CreatableTopicConfig},
    produce::{PartitionProduceData, TopicProduceData},
};
use klamm_records::{BatchBuilder, Codec, Compression, Limits, RecordIter, batches, validate};

use crate::{
    client::{Client, Lost},
    guide::Guide,
    model::{Phase, Shared},
};

const TOPIC: &str = "kept";
const KEYS: u64 = 12;

/// Keys and the values that they have.
pub(super) type Table = Rc<RefCell<BTreeMap<u8, u32>>>;

/// Writes to the topic.
pub(super) struct Keeper {
    pub(super) guide: Guide,
    pub(super) until_ms: u64,
    pub(super) table: Table,
}

impl Keeper {
    /// Until the faults are over.
    pub(super) async fn run(mut self) {
        self.create().await;
        let mut version = 0;
        while self.guide.log.millis() < self.until_ms {
            let mut batch = BatchBuilder::new(Compression::of(Codec::None));
            for _ in 0..self.guide.rng.within(1..20) {
                version += 1;
                let key = self.guide.rng.within(0..KEYS) as u8;
                let value = (!self.guide.rng.one_in(5)).then_some(version);
                match value {
                    Some(version) => drop(self.table.borrow_mut().insert(key, version)),
                    None => drop(self.table.borrow_mut().remove(&key)),
                }
                batch.push(
                    0,
                    Some(&[key]),
                    value.map(u32::to_be_bytes).as_ref().map(<[u8; 4]>::as_slice),
                    &[],
                );
            }
            // However often it is written: the last of them is the last.
            let records = batch.build().expect("it is small");
            while self.write(&records).await != Ok(true) {
                self.guide.pause(50).await;
            }
            self.guide.pause(60).await;
        }
    }

    async fn create(&mut self) {
        let configs = [
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("delete.retention.ms", "86400000"),
        ];
        let config = |(name, value): (&'static str, &'static str)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
        };
        loop {
            let topic = CreatableTopic {
                name: TOPIC.into(),
                num_partitions: 1,
                replication_factor: -1,
                configs: configs.map(config).to_vec(),
                ..Default::default()
            };
            let request =
                CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
            let mut client = self.guide.any().await;
            if let Ok(reply) = client.call(7, &request).await
                && let Ok(response) = reply.decode::<CreateTopicsRequest<'_>>()
                && matches!(response.topics[0].error_code, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS)
            {
                return;
            }
            self.guide.pause(100).await;
        }
    }

    async fn write(&mut self, records: &Bytes) -> Result<bool, ()> {
        let partition = PartitionProduceData { index: 0, records: Some(records.clone().into()) };
        let topic =
            TopicProduceData { name: TOPIC.into(), partition_data: vec![partition], ..Default::default() };
        let request =
            ProduceRequest { acks: -1, timeout_ms: 1000, topic_data: vec![topic], ..Default::default() };
        let mut client = self.guide.leader(TOPIC, 0).await;
        let reply = client.call(9, &request).await.map_err(drop)?;
        let response = reply.decode::<ProduceRequest<'_>>().map_err(drop)?;
        Ok(response.responses[0].partition_responses[0].error_code.is_ok())
    }
}

/// The table that a reader built from the topic.
#[derive(Default)]
struct Read {
    next: i64,
    table: BTreeMap<u8, u32>,
}

/// Reads the topic.
pub(super) struct KeptReader {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    pub(super) table: Table,
}

impl KeptReader {
    /// Reads along with long pauses, and everything again in the end.
    pub(super) async fn run(mut self) {
        let mut along = Read::default();
        while self.model.borrow().phase != Phase::Reading {
            let mut client = self.guide.leader(TOPIC, 0).await;
            let _ = read(&mut client, &mut along, false).await;
            self.guide.pause(4000).await;
        }
        for (who, mut at) in [("reads along", along), ("begins anew", Read::default())] {
            loop {
                let mut client = self.guide.leader(TOPIC, 0).await;
                match read(&mut client, &mut at, true).await {
                    Ok(true) => break,
                    Ok(false) => {}
                    Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
                }
                self.guide.pause(50).await;
            }
            if at.table != *self.table.borrow() {
                let what = format!(
                    "{TOPIC}: who {who} has {:?}, and {:?} was written",
                    at.table,
                    self.table.borrow()
                );
                self.model.borrow_mut().refuse(what);
            }
        }
    }
}

/// Whether it came to the end.
async fn read(client: &mut Client, at: &mut Read, until_end: bool) -> Result<bool, Lost> {
    loop {
        let reply = client.fetch(TOPIC, 0, at.next, 2000, 0).await?;
        let response = reply.decode::<FetchRequest<'_>>()?;
        let result = &response.responses[0].partitions[0];
        if result.error_code != ErrorCode::NONE {
            return Ok(false);
        }
        let records =
            result.records.as_ref().map(|records| records.in_frame(reply.frame())).unwrap_or_default();
        let from = at.next;
        for batch in batches(&records) {
            let batch = batch.and_then(|raw| validate(raw, &Limits::broker()));
            let batch = batch.map_err(|error| Lost::BadResponse(error.to_string()))?;
            for record in RecordIter::new(&batch.payload(), batch.header().record_count) {
                let record = record.map_err(|error| Lost::BadResponse(error.to_string()))?;
                let key = record.key.map_or(0, |key| key[0]);
                // A marker stands in for a batch that compaction has emptied.
                if record.offset(batch.header()) < from || batch.header().attributes.is_control() {
                    continue;
                }
                match record.value.and_then(|value| value.first_chunk::<4>()) {
                    Some(version) => drop(at.table.insert(key, u32::from_be_bytes(*version))),
                    None => drop(at.table.remove(&key)),
                }
            }
            at.next = batch.header().next_offset();
        }
        if at.next == from {
            let Ok(end) = client.log_end(TOPIC, 0).await? else { return Ok(false) };
            return Ok(!until_end || at.next >= end);
        }
        if !until_end {
            return Ok(true); // a piece now, another one later
        }
    }
}
