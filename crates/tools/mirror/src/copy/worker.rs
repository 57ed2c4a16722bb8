//! Copies the partitions that one broker of the source leads. It fetches the next response while the last one is appended.
//!
//! Invariant: after any error, and in each new leader epoch of the source, a partition gets a new cursor, which checks that the source
//! still has what was copied.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use klamm_broker::mirror::WriteError;
use klamm_client::{ApiKey, At, Client, Error, TopicPartition};
use klamm_env::Backoff;
use klamm_model::PartitionId;
use klamm_protocol::ErrorCode;
use tokio::{sync::watch, time::sleep};

use super::{
    Copier,
    cursor::{Cursor, Fault, Write},
};
use crate::{
    fetch::{Read, Wanted, fetch},
    source,
};

/// How long a fetch waits for records, in milliseconds.
const WAIT_MS: i32 = 500;
/// The delay before a partition is retried after an error.
const PARTITION_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(300));
/// No more last batches are read while those that wait for their comparison have so many bytes.
const HELD_BYTES_MAX: usize = 16 << 20;
/// So many are read at once.
const OPENED_AT_ONCE: usize = 16;

/// What a worker is to copy.
#[derive(Debug, Clone, Default)]
pub(super) struct Assignment {
    pub(super) partitions: BTreeMap<PartitionId, Wanted>,
    /// The size of a response.
    pub(super) bytes_max: usize,
}

struct Slot {
    wanted: Wanted,
    cursor: Option<Cursor>,
    /// By the monotonic clock.
    retry_at: Duration,
}

/// The writes of one response, and its bytes.
type Pending = (Vec<(PartitionId, Write)>, usize);

pub(super) struct Worker {
    copier: Arc<Copier>,
    /// With a connection of its own, on which nothing waits behind a fetch.
    source: Client,
    leader: i32,
    slots: BTreeMap<PartitionId, Slot>,
    bytes_max: usize,
    /// The last partition that got records. The next fetch begins behind it, because brokers fill a response in order.
    served: Option<PartitionId>,
}

impl Worker {
    pub(super) fn new(copier: Arc<Copier>, leader: i32) -> Self {
        let source = copier.source.apart();
        Self { copier, source, leader, slots: BTreeMap::new(), bytes_max: 0, served: None }
    }

    pub(super) async fn run(mut self, mut assignments: watch::Receiver<Assignment>) {
        let mut pending = Pending::default();
        assignments.mark_changed();
        loop {
            if assignments.has_changed().unwrap_or(false) {
                self.assign(assignments.borrow_and_update().clone());
            }
            self.open_cursors().await;
            let (ids, wanted) = self.wanted();
            let (fetched, errors) = join(self.fetch(&wanted), self.write(std::mem::take(&mut pending))).await;
            for (id, error) in errors {
                match error {
                    WriteError::Stale => self.retry(id, None),
                    WriteError::Store(why) => self.retry(id, Some(why)),
                    WriteError::Refused(why) => self.fail(id, why.to_owned()),
                }
            }
            match fetched {
                Ok((reads, frame_bytes)) => pending = (self.take(ids, reads).await, frame_bytes),
                Err(error) => self.lose_source(&error),
            }
        }
    }

    fn now(&self) -> Duration {
        self.source.env().clock.monotonic()
    }

    fn assign(&mut self, Assignment { partitions, bytes_max }: Assignment) {
        let slot = |(id, wanted): (PartitionId, Wanted)| {
            let is_same = |old: &Slot| {
                (old.wanted.topic_id, old.wanted.leader_epoch) == (wanted.topic_id, wanted.leader_epoch)
            };
            let old = self.slots.remove(&id).filter(is_same);
            (id, old.unwrap_or(Slot { wanted, cursor: None, retry_at: Duration::ZERO }))
        };
        (self.slots, self.bytes_max) = (partitions.into_iter().map(slot).collect(), bytes_max);
    }

    /// Gives the partitions a cursor that lack one, once the source responds.
    async fn open_cursors(&mut self) {
        let (now, copier) = (self.now(), Arc::clone(&self.copier));
        let is_due = |(id, slot): &(&PartitionId, &Slot)| {
            slot.cursor.is_none() && slot.retry_at <= now && !copier.progress.has_failed(**id)
        };
        let due: Vec<PartitionId> = self.slots.iter().filter(is_due).map(|(id, _)| *id).collect();
        if due.is_empty() {
            return;
        }
        if let Err(error) = self.source.version_at(Some(self.leader), ApiKey::Fetch, i16::MAX).await {
            return self.lose_source(&error);
        }
        let mut held: usize =
            self.slots.values().filter_map(|slot| slot.cursor.as_ref()).map(Cursor::held_bytes).sum();
        for ids in due.chunks(OPENED_AT_ONCE) {
            if held > HELD_BYTES_MAX {
                break;
            }
            for (id, tail) in ids.iter().zip(join_all(ids.iter().map(|id| copier.host.tail(*id))).await) {
                match (tail.map(Cursor::at), self.slots.get_mut(id)) {
                    (Ok(cursor), Some(slot)) => {
                        held += cursor.held_bytes();
                        slot.cursor = Some(cursor);
                    }
                    (Err(WriteError::Refused(why)), _) => self.fail(*id, why.to_owned()),
                    (Err(WriteError::Store(why)), _) => self.retry(*id, Some(why)),
                    _ => self.retry(*id, None),
                }
            }
        }
    }

    fn wanted(&self) -> (Vec<PartitionId>, Vec<Wanted>) {
        let ready = self.slots.iter().filter_map(|(id, slot)| {
            Some((*id, Wanted { offset: slot.cursor.as_ref()?.offset(), ..slot.wanted.clone() }))
        });
        let mut ready: Vec<_> = ready.collect();
        let served = ready.partition_point(|(id, _)| Some(*id) <= self.served);
        ready.rotate_left(served);
        ready.into_iter().unzip()
    }

    async fn fetch(&self, wanted: &[Wanted]) -> Result<(Vec<Option<Read>>, usize), Error> {
        if wanted.is_empty() {
            sleep(PARTITION_BACKOFF.initial()).await;
            return Ok(Default::default());
        }
        let (throttle, began) = (&self.copier.throttle, self.now());
        let bytes_max = self.bytes_max.min(throttle.bytes_max());
        let (reads, frame_bytes) = fetch(&self.source, self.leader, wanted, WAIT_MS, bytes_max).await?;
        // Before the wait, so that the lag is known meanwhile.
        for (read, id) in reads.iter().zip(self.wanted().0) {
            if let Some(read) = read.as_ref().filter(|read| read.error.is_ok()) {
                self.copier.progress.update(id, |seen| seen.source_end = Some(read.end));
            }
        }
        let bytes = reads.iter().flatten().map(|read| read.records.len()).sum();
        throttle.pass(bytes, began, &*self.source.env().clock).await;
        Ok((reads, frame_bytes))
    }

    async fn write(&self, (writes, frame_bytes): Pending) -> BTreeMap<PartitionId, WriteError> {
        let bytes: Vec<_> = writes.iter().map(|(id, write)| (*id, write.bytes)).collect();
        let writes = writes.into_iter().map(|(id, write)| (id, write.steps)).collect();
        let errors = self.copier.host.write(writes, frame_bytes).await;
        for (id, bytes) in bytes.into_iter().filter(|(id, _)| !errors.contains_key(id)) {
            self.copier.progress.count(id, bytes);
            self.copier.progress.update(id, |seen| seen.error = None);
        }
        errors
    }

    /// Turns a response into writes.
    async fn take(&mut self, ids: Vec<PartitionId>, reads: Vec<Option<Read>>) -> Vec<(PartitionId, Write)> {
        let (mut writes, mut doubtful) = (Vec::new(), Vec::new());
        for (id, read) in ids.into_iter().zip(reads) {
            let Some((read, Slot { cursor: Some(cursor), wanted, .. })) = read.zip(self.slots.get_mut(&id))
            else {
                continue;
            };
            // A new leader's high watermark may lag. ListOffsets waits for it (KIP-207).
            if read.error == ErrorCode::OFFSET_OUT_OF_RANGE || (read.error.is_ok() && read.end < cursor.end())
            {
                doubtful.push((id, TopicPartition::new(&wanted.topic, id.index)));
                continue;
            }
            if read.error.is_err() {
                self.retry(id, Some(format!("the source refuses the fetch: {}", read.error)));
                self.copier.stale.notify_one();
                continue;
            }
            let advanced = cursor.advance(&read);
            self.copier
                .progress
                .update(id, |seen| seen.is_confirmed = advanced.is_ok() && cursor.is_confirmed());
            match advanced {
                Ok(write) if write.steps.is_empty() => {
                    // It is no failure, because a new leader's high watermark may lag.
                    let error =
                        cursor.lacks_marker(read.end).then(|| Fault::LostMarker(read.end).to_string());
                    self.copier.progress.update(id, |seen| seen.error = error);
                }
                Ok(write) => {
                    if write.has_lost {
                        self.copier.progress.update(id, |seen| seen.has_lost = true);
                        let (mirror, topic) = (&self.copier.name, &wanted.topic);
                        tracing::warn!(
                            mirror,
                            topic,
                            partition = id.index,
                            start = read.start,
                            "the source has deleted records before they were copied; the partition begins anew at its log start"
                        );
                    }
                    self.served = Some(id);
                    writes.push((id, write));
                }
                Err(fault) => self.stop_for(id, &fault),
            }
        }
        self.look_up(doubtful).await;
        writes
    }

    /// Asks where partitions begin and end that lack the offset which was fetched.
    async fn look_up(&mut self, partitions: Vec<(PartitionId, TopicPartition)>) {
        let asked: Vec<_> = partitions.iter().map(|(_, of)| of.clone()).collect();
        let offsets = async {
            let starts = self.source.offsets(&asked, At::Earliest, false).await?;
            Ok((starts, self.source.offsets(&asked, At::Latest, false).await?))
        };
        let (starts, ends) = match offsets.await {
            Ok(offsets) => offsets,
            Err(error) => return self.lose_source(&error),
        };
        for (id, of) in partitions {
            let Some(cursor) = self.slots.get_mut(&id).and_then(|slot| slot.cursor.as_mut()) else {
                continue;
            };
            let Some((start, end)) = starts.get(&of).zip(ends.get(&of)) else { continue };
            let before = cursor.offset();
            match cursor.source_has(*start, *end) {
                Ok(()) if cursor.offset() > before => {}
                // The source has the offset again, perhaps with other records.
                Ok(()) => self.retry(id, None),
                Err(fault) => self.stop_for(id, &fault),
            }
        }
    }

    fn lose_source(&mut self, error: &Error) {
        let why = source::describe(error);
        for id in self.slots.keys().copied().collect::<Vec<_>>() {
            self.retry(id, Some(why.clone()));
        }
        self.copier.stale.notify_one();
    }

    fn stop_for(&mut self, id: PartitionId, fault: &Fault) {
        if fault.may_pass() {
            self.retry(id, Some(fault.to_string()))
        } else {
            self.fail(id, fault.to_string())
        }
    }

    fn retry(&mut self, id: PartitionId, error: Option<String>) {
        let retry_at = self.now() + PARTITION_BACKOFF.initial();
        if let Some(slot) = self.slots.get_mut(&id) {
            (slot.cursor, slot.retry_at) = (None, retry_at);
        }
        self.copier
            .progress
            .update(id, |seen| (seen.is_confirmed, seen.error) = (false, error.or(seen.error.take())));
    }

    /// The controller stops the whole topic when it hears of this.
    fn fail(&mut self, id: PartitionId, why: String) {
        self.retry(id, None);
        self.copier.progress.update(id, |seen| seen.failure = Some(why));
    }
}
