//! Producers without idempotence that pipeline their requests and never retry. Each zone has one, and all write to one partition, so
//! most of them use a proxy.
//!
//! Until a request of a connection fails, its records must get ascending offsets. After the last restart, each acknowledged record must
//! be at its offset, and no record may be stored twice.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use klamm_checker::{Part, Value};
use klamm_protocol::{
    ErrorCode, FetchRequest, ProduceRequest, Records,
    produce::{PartitionProduceData, TopicProduceData},
};
use klamm_records::{BatchBuilder, Codec, Compression};

use super::{admin, faults::ZONES, writer::receive_result};
use crate::{
    batch::values,
    client::{Client, Lost, ZONE_TAG, passes},
    env::WALL_START_MS,
    guide::{self, Guide},
    model::{Phase, Shared},
};

/// The counter of batches that a broker acknowledged while it named another broker as the owner.
pub(super) const PROXIED_BATCHES: &str = "work: pipelined batches acknowledged by a proxy";

const HOST: &str = "pipeliners";
const TOPIC: &str = "pipelined";
const REQUESTS_PER_CONNECTION: u32 = 8;
/// The longest gaps between two requests. They put requests into one call of the proxy, or into overlapping calls.
const GAPS_MS: [u64; 3] = [4, 30, 200];
/// How long the producers continue after the faults if no batch has been proxied yet.
const GRACE_MS: u64 = 30_000;

/// Starts the producers, and returns their host.
pub(super) fn start(sim: &mut turmoil::Sim<'_>, mut guide: Guide, model: Shared, until_ms: u64) -> String {
    let topic = model.borrow_mut().add_topic(TOPIC.to_owned(), 1, Vec::new());
    let part = model.borrow().topics[topic].parts[0];
    sim.client(HOST, async move {
        admin::create(&mut guide, &model, topic).await;
        let mut producers = Vec::new();
        for (writer, zone) in (0..).zip(ZONES) {
            let guide = guide.another(format!("pipeliner,{ZONE_TAG}{zone}"));
            let next = Value { writer, number: 0 };
            producers.push(Pipeliner {
                guide,
                model: model.clone(),
                part,
                until_ms,
                next,
                acked: Vec::new(),
            });
        }
        join_all(producers.into_iter().map(Pipeliner::run)).await;
        Ok(())
    });
    HOST.to_owned()
}

struct Pipeliner {
    guide: Guide,
    model: Shared,
    part: Part,
    until_ms: u64,
    next: Value,
    /// The acknowledged records, with their offsets.
    acked: Vec<(i64, Value)>,
}

impl Pipeliner {
    async fn run(mut self) {
        while self.is_producing() {
            if let Err(lost) = self.produce().await {
                self.model.borrow_mut().lost(&self.guide.name, &lost);
            }
            self.guide.pause(400).await;
        }
        while self.model.borrow().phase != Phase::Reading {
            self.guide.pause(100).await;
        }
        loop {
            match self.read_all().await {
                Ok(Some(stored)) => return self.verify(&stored),
                Ok(None) => {}
                Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
            }
            self.guide.pause(100).await;
        }
    }

    fn is_producing(&self) -> bool {
        let grace_ms = if self.guide.log.counted(PROXIED_BATCHES) == 0 { GRACE_MS } else { 0 };
        self.guide.log.millis() < self.until_ms + grace_ms
    }

    /// Pipelines requests on a new connection, and abandons it at the first error.
    async fn produce(&mut self) -> Result<(), Lost> {
        let mut bootstrap = self.guide.any().await;
        let Some(address) = guide::leader(&mut bootstrap, TOPIC, 0).await? else { return Ok(()) };
        let Guide { name, net, log, .. } = &self.guide;
        let mut client = Client::connect(name, &address, net, log).await?;
        // Metadata names the owner only to a client without a zone.
        let mut probe = Client::connect("probe", &address, net, log).await?;
        let owner = guide::leader(&mut probe, TOPIC, 0).await?;

        let (gap_ms, mut sent) = (*self.guide.rng.pick(&GAPS_MS), Vec::new());
        for _ in 0..REQUESTS_PER_CONNECTION {
            let value = self.next;
            self.next.number += 1;
            sent.push(value);
            client.send(9, &self.request(value)).await?;
            self.guide.pause(gap_ms).await;
        }
        let mut previous = -1;
        for value in sent {
            let (error, offset) = receive_result(&mut client).await?;
            if error.is_err() {
                if !passes(error) && error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                    self.fail(&format!("{value:?} was refused: {error:?}"));
                }
                return Ok(());
            }
            if offset <= previous {
                self.fail(&format!("{value:?} got offset {offset}, and the request before it {previous}"));
            }
            previous = offset;
            self.acked.push((offset, value));
        }

        let is_proxy = owner.as_ref().is_some_and(|owner| *owner != address);
        if is_proxy && guide::leader(&mut probe, TOPIC, 0).await? == owner {
            self.guide.log.count(PROXIED_BATCHES, u64::from(REQUESTS_PER_CONNECTION));
        }
        Ok(())
    }

    fn request(&self, value: Value) -> ProduceRequest<'static> {
        let time_ms = WALL_START_MS + self.guide.log.millis().cast_signed();
        let mut builder = BatchBuilder::new(Compression::of(Codec::None));
        builder.push(time_ms, None, Some(&value.to_bytes()), &[]);
        let records = Some(Records::from(builder.build().expect("the batch fits")));
        let partition_data = vec![PartitionProduceData { index: 0, records }];
        let topic_data = vec![TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() }];
        ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() }
    }

    /// Returns the partition's records by offset, or `None` if the broker responds with an error.
    async fn read_all(&mut self) -> Result<Option<BTreeMap<i64, Value>>, Lost> {
        let mut client = self.guide.leader(TOPIC, 0).await;
        let Ok(end) = client.log_end(TOPIC, 0).await? else { return Ok(None) };
        let (mut stored, mut next) = (BTreeMap::new(), 0);
        while next < end {
            let fetched = client.fetch(TOPIC, 0, next, 1_000_000, 0).await?;
            let response = fetched.decode::<FetchRequest<'_>>()?;
            let partition = response.responses.first().and_then(|topic| topic.partitions.first());
            let partition = partition.ok_or_else(|| Lost::BadResponse("not one partition".to_owned()))?;
            if partition.error_code.is_err() {
                return Ok(None);
            }
            let records = partition.records.as_ref().map(|records| records.in_frame(fetched.frame()));
            let records = values(&records.unwrap_or_default(), self.part, next).map_err(Lost::BadResponse)?;
            next = records.last().map_or(next, |(offset, _)| offset + 1);
            stored.extend(records);
            self.guide.pause(10).await;
        }
        Ok(Some(stored))
    }

    fn verify(&self, stored: &BTreeMap<i64, Value>) {
        if let Some((offset, value)) =
            self.acked.iter().find(|(offset, value)| stored.get(offset) != Some(value))
        {
            self.fail(&format!("{value:?} was acknowledged at {offset}, which has {:?}", stored.get(offset)));
        }
        let mut seen = BTreeSet::new();
        if let Some(value) = stored.values().find(|value| !seen.insert(**value)) {
            self.fail(&format!("{value:?} was sent once and stored twice"));
        }
    }

    fn fail(&self, violation: &str) {
        self.model.borrow_mut().refuse(format!("{}: {violation}", self.guide.name));
    }
}
