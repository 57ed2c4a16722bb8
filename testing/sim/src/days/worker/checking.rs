//! Checks where logs start, which records they have, and the size of their segments.

use klamm_protocol::{
    ErrorCode, FetchRequest,
    fetch::{FetchPartition, FetchTopic},
};

use super::Worker;
use crate::{days::ledger::Ledger, disk::SimDisk};

impl Worker {
    /// Where all logs start.
    pub(super) async fn check_log_starts(&mut self, is_quiet: bool) -> Result<(), String> {
        for number in 0..self.ledgers.len() {
            let (topic, index) = (self.ledgers[number].topic, self.ledgers[number].index);
            let request_ms = self.now_ms();
            let result =
                self.client().await.log_start(topic, index).await.map_err(|lost| lost.to_string())?;
            let start = result.map_err(|error| format!("{topic}-{index}: {error:?}"))?;
            let response_ms = self.now_ms();
            self.ledgers[number].starts(start, request_ms, response_ms, is_quiet)?;
        }
        Ok(())
    }

    pub(super) async fn check(&mut self) -> Result<(), String> {
        self.checks += 1;
        self.check_log_starts(true).await?;
        let live: u64 = self.ledgers.iter().map(Ledger::live_bytes).sum();
        let sealed = sealed_bytes(&self.disk);
        self.worst_percent = self.worst_percent.max(sealed * 100 / live);
        self.log.note("worker", format_args!("{sealed} bytes are sealed, {live} of batches are live"));
        if sealed * 10 >= live * 15 {
            return Err(format!("segments take {sealed} bytes, {live} of batches are live"));
        }
        for number in 0..self.ledgers.len() {
            let mut next = self.ledgers[number].start;
            while next < self.ledgers[number].end() {
                let from = next;
                next = match self.read(number, from).await? {
                    Ok(next) => next,
                    // Retention goes on meanwhile.
                    Err(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                        self.check_log_starts(true).await?;
                        self.ledgers[number].start
                    }
                    Err(error) => return Err(format!("{}: {error:?}", self.ledgers[number].topic)),
                };
                if next <= from {
                    return Err(format!("{}: nothing at offset {from}", self.ledgers[number].topic));
                }
            }
        }
        Ok(())
    }

    /// Fetches from an offset on, and compares; gives where to go on.
    pub(super) async fn read(&mut self, number: usize, from: i64) -> Result<Result<i64, ErrorCode>, String> {
        let partition = FetchPartition {
            partition: self.ledgers[number].index,
            current_leader_epoch: -1,
            fetch_offset: from,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            partition_max_bytes: 4 << 20,
            ..Default::default()
        };
        let topic = self.ledgers[number].topic.into();
        let request = FetchRequest {
            replica_id: -1,
            max_bytes: 4 << 20,
            session_epoch: -1,
            topics: vec![FetchTopic { topic, partitions: vec![partition], ..Default::default() }],
            ..Default::default()
        };
        let reply = self.client().await.call(12, &request).await.map_err(|lost| lost.to_string())?;
        let response = reply.decode::<FetchRequest<'_>>().map_err(|lost| lost.to_string())?;
        let result = response.responses.first().and_then(|topic| topic.partitions.first());
        let result = result.ok_or("a fetch says nothing of its partition")?;
        let ledger = &self.ledgers[number];
        if result.error_code != ErrorCode::NONE {
            return Ok(Err(result.error_code));
        }
        if result.high_watermark != ledger.end() {
            let (end, expected) = (result.high_watermark, ledger.end());
            return Err(format!("{}: it ends at {end}, not {expected}", ledger.topic));
        }
        let records = result.records.as_ref().map(|records| records.in_frame(reply.frame()));
        ledger.compare(from, &records.unwrap_or_default()).map(Ok)
    }
}

/// Returns the size of the sealed and merged files. A journal file that is not sealed ends with zeros.
fn sealed_bytes(disk: &SimDisk) -> u64 {
    let mut sum = 0;
    disk.each_file(|path, bytes| {
        let sealed = match path.extension().and_then(|is| is.to_str()) {
            Some("seg") => true,
            Some("log") => bytes[bytes.len().saturating_sub(64)..].iter().any(|byte| *byte != 0),
            _ => false,
        };
        sum += if sealed { bytes.len() as u64 } else { 0 };
    });
    sum
}
