//! Reads the records that transactions committed, and reports them to the checker.

use klamm_checker::{CommittedRead, Event, Part, Txn, TxnEvent};
use klamm_protocol::{ErrorCode, FetchRequest};
use klamm_records::{EndTxnMarker, Limits, RecordIter, batches, validate};

use super::transactor::{TOPIC, group, moment};
use crate::{
    client::{Client, Lost, ResponseFrame},
    guide::Guide,
    model::{Phase, Shared},
};

/// Looks at the topic of the transactions.
pub(super) struct Auditor {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    pub(super) parts: Vec<Part>,
    pub(super) workers: u32,
    /// There is never another broker: it knows the newest last stable offset.
    pub(super) is_alone: bool,
}

impl Auditor {
    /// Reads along, and everything again when all is written.
    pub(super) async fn run(mut self) {
        let mut along = vec![0; self.parts.len()];
        while self.model.borrow().phase != Phase::Reading {
            for (index, at) in along.iter_mut().enumerate() {
                self.read(index, at, false).await;
            }
            self.guide.pause(100).await;
        }
        for (index, mut at) in along.into_iter().enumerate() {
            self.read(index, &mut at, true).await;
            self.read(index, &mut 0, true).await;
        }
        for worker in 0..self.workers {
            self.read_offset(worker).await;
        }
    }

    async fn read_offset(&mut self, worker: u32) {
        loop {
            let mut client = self.guide.coordinator(&group(worker)).await;
            // Others say that it is not the coordinator, or that the group has not heard of an end yet.
            if let Ok(Ok(offsets)) = client.committed(&group(worker), TOPIC, &[0]).await {
                let event = TxnEvent::GroupOffset { group: group(worker), offset: offsets[0] };
                return self.model.borrow_mut().record(Event::Txn(event));
            }
            self.guide.pause(50).await;
        }
    }

    /// Reads committed records; with `until_end`, until there is nothing more to come.
    async fn read(&mut self, index: usize, at: &mut i64, until_end: bool) {
        loop {
            let mut client = self.guide.leader(TOPIC, index as i32).await;
            match self.read_from(&mut client, index, at, until_end).await {
                Ok(ErrorCode::NONE) => return,
                Ok(error) => {
                    let what = format_args!("{TOPIC}[{index}] from {at} on: {error:?}");
                    self.guide.log.note(&self.guide.name, what);
                    if !until_end {
                        return;
                    }
                }
                Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
            }
            moment().await;
        }
    }

    /// NONE if it came to the end.
    async fn read_from(
        &self,
        client: &mut Client,
        index: usize,
        at: &mut i64,
        until_end: bool,
    ) -> Result<ErrorCode, Lost> {
        loop {
            let begun = self.is_alone.then(|| self.model.borrow().checker.events());
            let reply = client.fetch(TOPIC, index as i32, *at, 20_000, 1).await?;
            let mut read = match committed(&reply, self.parts[index], *at)? {
                Ok(read) => CommittedRead { begun, ..read },
                Err(error) => return Ok(error),
            };
            // Open transactions must come to an end. A broker that was replaced may not know the newest one.
            let is_end = read.next == *at;
            if is_end && until_end {
                match client.log_end(TOPIC, index as i32).await? {
                    Ok(end) if *at >= end => read.is_end = true,
                    Ok(_) => return Ok(ErrorCode::REQUEST_TIMED_OUT),
                    Err(error) => return Ok(error),
                }
            }
            *at = read.next;
            self.model.borrow_mut().record(Event::Txn(TxnEvent::Read(read)));
            if is_end {
                return Ok(ErrorCode::NONE);
            }
        }
    }
}

/// The committed records of a response, found as clients find them.
fn committed(reply: &ResponseFrame, part: Part, from: i64) -> Result<Result<CommittedRead, ErrorCode>, Lost> {
    let response = reply.decode::<FetchRequest<'_>>()?;
    let result = &response.responses[0].partitions[0];
    if result.error_code != ErrorCode::NONE {
        return Ok(Err(result.error_code));
    }
    let bytes = result.records.as_ref().map(|records| records.in_frame(reply.frame())).unwrap_or_default();
    let mut aborted: Vec<_> =
        result.aborted_transactions.iter().flatten().map(|one| (one.first_offset, one.producer_id)).collect();
    aborted.sort_unstable();
    let (mut aborting, mut records, mut next) = (Vec::new(), Vec::new(), from);
    for batch in batches(&bytes) {
        let batch = batch
            .and_then(|raw| validate(raw, &Limits::broker()))
            .map_err(|error| Lost::BadResponse(error.to_string()))?;
        let header = batch.header();
        let begun = aborted.iter().take_while(|(first, _)| *first <= header.last_offset()).count();
        aborting.extend(aborted.drain(..begun).map(|(_, producer)| producer));
        let payload = batch.payload();
        for record in RecordIter::new(&payload, header.record_count) {
            let record = record.map_err(|error| Lost::BadResponse(error.to_string()))?;
            if header.attributes.is_control() {
                if EndTxnMarker::read(&record).is_some_and(|marker| !marker.commit) {
                    aborting.retain(|producer| *producer != header.producer_id);
                }
                continue;
            }
            let offset = record.offset(header);
            if offset < from || aborting.contains(&header.producer_id) {
                continue;
            }
            let value = record.value.and_then(|value| value.first_chunk::<8>());
            let value = value.ok_or_else(|| Lost::BadResponse("a record that nobody sent".to_owned()))?;
            records.push((offset, Txn::from_bytes(*value)));
        }
        next = header.next_offset();
    }
    let stable = result.last_stable_offset;
    Ok(Ok(CommittedRead { part, begun: None, from, next, stable, is_end: false, records }))
}
