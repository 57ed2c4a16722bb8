//! The client of a partition with a single replica, in a cluster whose disks may be lost. The checker allows no loss, so this client judges
//! for itself: an acknowledged record is at its offset in the end, unless a disk was lost while it may have had the partition.

use std::collections::BTreeMap;

use klamm_checker::{Part, Value, Values};
use klamm_protocol::{
    ErrorCode, FetchRequest, ProduceRequest, Records,
    produce::{PartitionProduceData, TopicProduceData},
};

use super::{
    factors::describe,
    operator::{SharedHistory, Wiped},
};
use crate::{
    batch::{Batch, Writer, values},
    client::{Client, Lost, passes},
    env::WALL_START_MS,
    guide::{self, Guide},
    model::{Phase, Shared, plain},
};

pub(super) const TOPIC: &str = "single";
/// The longest pause between two batches, in milliseconds.
const PAUSE_MS: u64 = 400;

/// A batch that was acknowledged.
struct Acked {
    values: Values,
    offset: i64,
    /// The number of the broker that acknowledged it, from 0.
    broker: usize,
    sent_ms: u64,
}

impl Acked {
    fn is_in(&self, log: &BTreeMap<i64, Value>) -> bool {
        let Values { writer, first, count, .. } = self.values;
        let mut records = (self.offset..).zip(first..first + count);
        records.all(|(offset, number)| log.get(&offset) == Some(&Value { writer, number }))
    }
}

/// Until when batches may have been lost with a disk: the time of the last loss of one that may have had the partition.
fn excused_until_ms(acked: &[Acked], wipes: &[Wiped]) -> Option<u64> {
    let may_have_had = |loss: &Wiped| {
        let Some(last) = acked.iter().rfind(|one| one.sent_ms <= loss.at_ms) else { return false };
        // A partition leaves its broker only with that broker's disk. It is then anywhere, until the next batch is acknowledged.
        let is_its_end =
            |wipe: &Wiped| wipe.broker == last.broker && (last.sent_ms..=loss.at_ms).contains(&wipe.at_ms);
        wipes.iter().any(is_its_end)
    };
    wipes.iter().filter(|wipe| wipe.is_lost && may_have_had(wipe)).map(|loss| loss.at_ms).max()
}

/// Writes to one partition of [`TOPIC`], and reads it in the end.
pub(super) struct SingleClient {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    pub(super) history: SharedHistory,
    pub(super) part: Part,
    pub(super) index: i32,
}

impl SingleClient {
    /// Until the last read is judged.
    pub(super) async fn run(mut self) {
        let acked = self.write_all().await;
        while self.model.borrow().phase != Phase::Reading {
            self.guide.pause(100).await;
        }
        let log = loop {
            match self.read().await {
                Ok(Some(log)) => break log,
                Ok(None) => {}
                Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
            }
            self.guide.pause(100).await;
        };
        let excused_ms = excused_until_ms(&acked, &self.history.borrow().wipes);
        for missing in acked.iter().filter(|one| !one.is_in(&log)) {
            if Some(missing.sent_ms) > excused_ms {
                let Acked { offset, broker, sent_ms, .. } = missing;
                let index = self.index;
                let what = format!(
                    "{TOPIC}-{index} lacks the batch at offset {offset}, sent to broker{broker} at {sent_ms} ms, and its disk was not lost"
                );
                return self.model.borrow_mut().refuse(what);
            }
            self.guide.log.count("work: batches lost with their only replica", 1);
        }
    }

    /// Until a batch is acknowledged after the operator's last change. No batch is sent twice.
    async fn write_all(&mut self) -> Vec<Acked> {
        let (mut acked, mut next) = (Vec::new(), 0);
        loop {
            self.guide.pause(PAUSE_MS).await;
            let is_last = self.history.borrow().is_over;
            match self.write(&mut next).await {
                Ok(Some(one)) => {
                    self.model.borrow_mut().operations += u64::from(one.values.count);
                    acked.push(one);
                    if is_last {
                        return acked;
                    }
                }
                Ok(None) => {}
                Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
            }
        }
    }

    /// Sends a batch whose values begin at `next`. None if the partition is not served now.
    async fn write(&mut self, next: &mut u32) -> Result<Option<Acked>, Lost> {
        let mut any = self.guide.any().await;
        let partitions = describe(&mut any, TOPIC).await?;
        let leader = partitions.iter().find(|one| one.index == self.index).map(|one| one.leader);
        // A broker's id is one more than its number.
        let Some(broker) = leader.and_then(|id| usize::try_from(id - 1).ok()) else { return Ok(None) };
        let address = guide::address(broker);
        let mut client =
            Client::connect(&self.guide.name, &address, &self.guide.net, &self.guide.log).await?;

        let sent_ms = self.guide.log.millis();
        let time_ms = WALL_START_MS + i64::try_from(sent_ms).expect("runs are short");
        let by = Writer { id: -1, epoch: -1, sequence: -1 };
        let batch = Batch::make(self.part, plain(self.part), *next, by, time_ms, &mut self.guide.rng);
        *next += batch.values.count;
        let records = Some(Records::from(batch.bytes.clone()));
        let partition_data = vec![PartitionProduceData { index: self.index, records }];
        let topic_data = vec![TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() }];
        let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };

        let reply = client.call(9, &request).await?;
        let response = reply.decode::<ProduceRequest<'_>>()?;
        let result = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let result = result.ok_or_else(|| Lost::BadResponse("not one partition".to_owned()))?;
        match result.error_code {
            ErrorCode::NONE => {
                Ok(Some(Acked { values: batch.values, offset: result.base_offset, broker, sent_ms }))
            }
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Ok(None),
            error if passes(error) => Ok(None),
            error => Err(Lost::BadResponse(format!("{:?} refused: {error:?}", batch.values))),
        }
    }

    /// All records by their offsets. None if the partition is not served now.
    async fn read(&mut self) -> Result<Option<BTreeMap<i64, Value>>, Lost> {
        let mut client = self.guide.leader(TOPIC, self.index).await;
        let Ok(end) = client.log_end(TOPIC, self.index).await? else { return Ok(None) };
        let (mut log, mut next) = (BTreeMap::new(), 0);
        while next < end {
            let reply = client.fetch(TOPIC, self.index, next, 500_000, 0).await?;
            let response = reply.decode::<FetchRequest<'_>>()?;
            let result = response.responses.first().and_then(|topic| topic.partitions.first());
            let result = result.ok_or_else(|| Lost::BadResponse("not one partition".to_owned()))?;
            let records = result.records.as_ref().map(|records| records.in_frame(reply.frame()));
            let records = values(&records.unwrap_or_default(), self.part, next).map_err(Lost::BadResponse)?;
            // A response with an error has no records.
            let Some(&(last, _)) = records.last() else { return Ok(None) };
            next = last + 1;
            log.extend(records);
        }
        Ok(Some(log))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Batches as (broker, time), and wipes as (broker, is lost, time).
    fn check(batches: &[(usize, u64)], wipes: &[(usize, bool, u64)]) -> Option<u64> {
        let values = Values { part: Part(0), writer: 0, first: 0, count: 1 };
        let acked: Vec<_> =
            batches.iter().map(|&(broker, sent_ms)| Acked { values, offset: 0, broker, sent_ms }).collect();
        let wipes: Vec<_> =
            wipes.iter().map(|&(broker, is_lost, at_ms)| Wiped { broker, is_lost, at_ms }).collect();
        excused_until_ms(&acked, &wipes)
    }

    #[test]
    fn only_the_loss_of_its_disk_excuses_a_partition() {
        assert_eq!(check(&[(0, 10), (1, 30)], &[(0, true, 20)]), Some(20));
        assert_eq!(check(&[(0, 10), (0, 30)], &[(1, true, 20)]), None, "another disk");
        assert_eq!(check(&[(0, 10), (1, 30)], &[(0, false, 20)]), None, "a removal copies it");
        assert_eq!(check(&[(0, 10), (1, 30)], &[(0, false, 20), (2, true, 40)]), None);
        assert_eq!(check(&[(0, 10)], &[(0, false, 20), (2, true, 40)]), Some(40), "it may have moved there");
    }
}
