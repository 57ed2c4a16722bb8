//! Converts the rows of the error table again, and moves those that now fit to the topic's table.
//!
//! Each file of the error table is replaced in one commit. In a table of upserts, a record must not replace a later row, which the key index
//! checks, nor bring back a deleted key. So the deletions since the first error are read from the topic first.

mod inheritance;

use std::collections::BTreeMap;

use klamm_client::{At, Fetcher, Isolation};
use klamm_env::busy;
use klamm_iceberg_format::{
    Columns, Interruption, Mapping, Mode, Rejection, RowKey, Truncation, Warning,
    system_columns::{RejectedRecord, places},
};
use tokio::time::timeout;

use self::inheritance::Inheritance;
use crate::{
    error::{Error, Result},
    export::Export,
    file_name::{FileId, RowId},
    host::{ExportedTopic, Host},
    key_index::Origin,
    memory::Memory,
    round::{FETCH_TIMEOUT, kafka_record},
    sink::{Refusal, Sink},
};

const TOO_OLD: &str = "the topic no longer shows whether the key was deleted later; rebuild the table";

/// The oldest records of which the topic still has all later deletions.
struct Horizon {
    offsets: Vec<i64>,
    timestamp_ms: i64,
}

impl Horizon {
    fn covers(&self, (partition, offset, timestamp_ms): (i32, i64, i64)) -> bool {
        self.offsets.get(partition as usize).is_none_or(|start| offset >= *start)
            && timestamp_ms >= self.timestamp_ms
    }
}

/// The fixed parts of a replay.
#[derive(Clone, Copy)]
struct Replay<'a> {
    host: &'a Host,
    memory: &'a Memory,
    topic: &'a ExportedTopic,
    horizon: &'a Horizon,
}

impl Export {
    #[klamm_env::boxed]
    pub(crate) async fn replay(&mut self, host: &Host, memory: &Memory, topic: &ExportedTopic) -> Result<()> {
        let mut horizon = Horizon { offsets: Vec::new(), timestamp_ms: i64::MIN };
        if topic.mode == Mode::Upsert {
            horizon.offsets = host.offsets(topic, At::Earliest, true).await?;
            if topic.is_compacted {
                horizon.timestamp_ms = self.table.now_ms().saturating_sub(topic.delete_retention_ms);
            }
        }
        let replay = Replay { host, memory, topic, horizon: &horizon };
        // A truncation stays in the error table until it is applied, so another pass removes it.
        loop {
            self.prepare_index(host, memory, topic).await?;
            let mut inheritance = Inheritance::new(memory.limits.buffer_bytes);
            if topic.mode == Mode::Upsert {
                self.recall_deletions(replay, &mut inheritance).await?;
            }
            let (mut files, mut truncations) =
                (Vec::from_iter(self.errors.files.values().map(|live| live.name)), BTreeMap::new());
            files.sort_by_key(|name| name.sequence);
            for (index, name) in files.iter().enumerate() {
                let is_last = index + 1 == files.len();
                self.replay_file((name.id, is_last), replay, &mut truncations, &mut inheritance).await?;
            }
            if truncations.is_empty() {
                return Ok(());
            }
            for truncation in truncations.into_values() {
                self.truncate(truncation, memory, topic).await?;
            }
        }
    }

    /// Returns the offset in each partition from which the deletions matter.
    async fn first_offsets(
        &self,
        Replay { host, memory, topic, horizon, .. }: Replay<'_>,
    ) -> Result<Vec<i64>> {
        let (mut offsets, mut first_ms) = (self.progress.offsets.clone(), None);
        let mut lower = |_: RowId, columns: &Columns| {
            for (partition, offset, timestamp_ms) in places(columns).filter(|place| horizon.covers(*place)) {
                offsets[partition as usize] = offset.min(offsets[partition as usize]);
                first_ms = Some(timestamp_ms.min(first_ms.unwrap_or(i64::MAX)));
            }
            Ok(())
        };
        let (turn, ids) = (memory.turn().await, Vec::from_iter(self.errors.files.keys().copied()));
        self.errors.scan(&ids, &Mapping::for_errors().key_layout(), &mut lower).await?;
        drop(turn);
        if let Some(first_ms) = first_ms.filter(|_| topic.partitions > 1) {
            let by_time = host.offsets(topic, At::Time(first_ms), true).await?;
            offsets.iter_mut().zip(by_time).for_each(|(offset, other)| *offset = other.min(*offset));
        }
        Ok(offsets)
    }

    /// Adds the deletions since the first error to the key index, and the records with placeholders to `inheritance`.
    async fn recall_deletions(&mut self, replay: Replay<'_>, inheritance: &mut Inheritance) -> Result<()> {
        let Replay { host, memory, topic, .. } = replay;
        let (starts, ends) = (self.first_offsets(replay).await?, self.progress.offsets.clone());
        for (of, (mut next, end)) in topic.all_partitions().into_iter().zip(starts.into_iter().zip(ends)) {
            let mut fetcher = Fetcher::new(
                host.client.apart(),
                Isolation::ReadCommitted,
                BTreeMap::from([(of.clone(), next)]),
            )
            .at_once();
            fetcher.limit_memory(memory.limits.buffer_bytes);
            fetcher.limit(memory.partition_bytes);
            while next < end {
                let (turn, mut sink) =
                    (memory.turn().await, self.sink(host, memory.limits, topic, Origin::Recalled)?);
                let read = async {
                    let deadline = host.client.env().clock.monotonic() + FETCH_TIMEOUT / 4;
                    while next < end && !sink.is_full(false) && host.client.env().clock.monotonic() < deadline
                    {
                        let response = timeout(FETCH_TIMEOUT, fetcher.poll())
                            .await
                            .map_err(|_| Error::Unavailable(of.partition))??;
                        for fetched in response {
                            let exported = fetched.records.partition_point(|record| record.offset < end);
                            push_deletions(
                                &mut sink,
                                of.partition,
                                &fetched.records[..exported],
                                inheritance,
                            )
                            .await?;
                            next = fetched.next;
                        }
                    }
                    Ok::<_, Error>(())
                };
                let (result, written) = (read.await, sink.finish().await?);
                self.commit_written(written, memory, Some(turn)).await?;
                result?;
            }
        }
        Ok(())
    }

    /// Replaces a file of the error table by one with the records that still don't fit. Adds the truncations among them by partition.
    async fn replay_file(
        &mut self,
        (id, is_last): (FileId, bool),
        replay: Replay<'_>,
        truncations: &mut BTreeMap<i32, Truncation>,
        inheritance: &mut Inheritance,
    ) -> Result<()> {
        let Replay { host, memory, topic, horizon } = replay;
        let (turn, mut sink) =
            (memory.turn().await, self.sink(host, memory.limits, topic, Origin::ErrorTable)?);
        let (errors, layout) = (sink.error_table, Mapping::for_errors().layout());
        let reader = errors.open_file(&errors.files[&id]).await?;
        for group in reader.row_groups() {
            let mut rows = Vec::new();
            let mut collect = |_: RowId, columns: &Columns| {
                rows.extend(RejectedRecord::read(columns));
                Ok(())
            };
            reader.read(&group, &layout, &mut collect).await?;
            for row in rows {
                let record = row.record();
                let place = (record.partition, record.offset, record.timestamp_ms);
                if !Rejection::keeps_record(row.error.as_bytes()) {
                    sink.reject(&record, &row.error);
                } else if record.key.is_some() && !horizon.covers(place) {
                    sink.reject(
                        &record,
                        &format!(
                            "{}; {TOO_OLD}",
                            row.error
                                .strip_suffix(TOO_OLD)
                                .map_or(&*row.error, |error| error.trim_end_matches("; "))
                        ),
                    );
                } else if let Some(truncation) = push(&mut sink, &row).await? {
                    let is_later = |known: &Truncation| {
                        known.partition == truncation.partition && known.offset >= truncation.offset
                    };
                    if !sink.progress.truncations.iter().any(is_later) {
                        sink.reject(&record, &row.error);
                        if !truncations.values().any(is_later) {
                            truncations.insert(truncation.partition, truncation);
                        }
                    }
                } else if let Some(key) = sink.last_key {
                    inheritance.add_replayed(key.hash, record.partition, record.offset);
                }
                if sink.is_over_limit() {
                    sink.free_memory().await?;
                }
            }
        }
        for (partition, offset) in inheritance.missed().take_while(|_| is_last) {
            sink.progress.warn(&topic.name, &Warning::OutdatedValue.to_string(), partition, offset);
        }
        let mut written = sink.finish().await?;
        written.errors.removed.insert(id);
        self.commit_written(written, memory, Some(turn)).await
    }
}

/// Applies a record, or returns its truncation.
async fn push(sink: &mut Sink<'_>, row: &RejectedRecord) -> Result<Option<Truncation>> {
    let record = row.record();
    loop {
        match sink.push(&record, i64::MAX)? {
            None | Some(Refusal::Early) => return Ok(None),
            Some(Refusal::Truncate(truncation)) => return Ok(Some(truncation)),
            Some(Refusal::Interrupted(interruption)) => {
                sink.resolve(interruption, record.partition, record.offset).await?
            }
        }
    }
}

async fn push_deletions(
    sink: &mut Sink<'_>,
    partition: i32,
    mut records: &[klamm_client::Record],
    inheritance: &mut Inheritance,
) -> Result<()> {
    loop {
        let mut scratch = Columns::new(sink.converter.layout());
        let push_all = || -> Result<Option<Interruption>> {
            while let [record, rest @ ..] = records {
                let add_heir = |key: RowKey| inheritance.add_heir(key.hash, partition, record.offset);
                if let Some(interruption) =
                    sink.push_if_deletion(&kafka_record(partition, record), &mut scratch, add_heir)?
                {
                    return Ok(Some(interruption));
                }
                records = rest;
            }
            Ok(None)
        };
        let Some(interruption) = busy(push_all)? else { return Ok(()) };
        sink.resolve(interruption, partition, records[0].offset).await?;
    }
}
