//! Gives a record its slot in the shared log, and queues it for the writer. This is the first half of step 4 of the
//! [append path](crate::append).

use std::io;

use klamm_model::Slot;
use klamm_store::{Entry, EntryKind, Header, Value, Written, entry::crc32c, value_bytes};
use tokio::sync::{mpsc, oneshot};

use super::{DurableCallback, LogEnd, SharedLog, closed, writer::WriterJob};

/// Reserved capacity in the writer's queue for one entry, and for the roll that may precede it. An append with a permit does not wait, so
/// the caller may hold a lock.
pub(crate) struct AppendPermit<'a> {
    log: &'a SharedLog,
    jobs: [mpsc::Permit<'a, WriterJob>; 2],
}

impl SharedLog {
    /// Appends an entry, and waits until it is durable.
    pub(crate) async fn append(&self, payload: Value) -> io::Result<Slot> {
        let (sender, durable) = oneshot::channel();
        let slot = self.reserve().await?.append(payload, Box::new(|result| drop(sender.send(result))));
        durable.await.unwrap_or_else(|_| Err(closed())).map(|()| slot)
    }

    /// Waits until the writer's queue has capacity for an entry.
    pub(crate) async fn reserve(&self) -> io::Result<AppendPermit<'_>> {
        let mut permits = self.jobs.reserve_many(2).await.map_err(|_| closed())?;
        let jobs = [(); 2].map(|()| permits.next().expect("two were reserved"));
        Ok(AppendPermit { log: self, jobs })
    }
}

impl AppendPermit<'_> {
    /// Appends an entry, and returns its slot.
    pub(crate) fn append(self, payload: Value, done: DurableCallback) -> Slot {
        self.append_signalling(payload, Vec::new(), done)
    }

    /// Like [`Self::append`], but also signals `written` when the entry is written, before its sync.
    pub(crate) fn append_signalling(
        self,
        payload: Value,
        written: Vec<Written>,
        done: DurableCallback,
    ) -> Slot {
        let (log, mut permits) = (self.log, self.jobs.into_iter());
        let mut enqueue = |job: WriterJob| {
            permits.next().expect("two were reserved").send(job);
        };
        let payload_crc = crc32c(payload.iter().map(|piece| &piece[..]));
        let payload_bytes = u32::try_from(value_bytes(&payload)).expect("entries are below 4 GiB");
        let durable = log.durable();

        // Jobs are queued under this lock, so that they are in the order of their slots.
        let mut end = log.end.lock();
        if end.file_bytes >= log.file_bytes {
            enqueue(WriterJob::Roll(end.start_file()));
        }
        let header = Header {
            kind: EntryKind::Records,
            shard: log.shard,
            key: end.next,
            epoch: end.next.epoch,
            writer: log.writer,
            nonce: log.nonce,
            previous: end.hash,
            durable,
            time_ms: 0,
            payload_bytes,
            payload_crc,
        };
        let slot = end.advance_past(&header);
        enqueue(WriterJob::Append { entry: Entry { header, payload }, written, done });
        slot
    }
}

impl LogEnd {
    /// Starts a new file at the next slot, and returns that slot.
    fn start_file(&mut self) -> Slot {
        self.file_bytes = 0;
        self.files.insert(self.next.slot, None);
        self.next.slot
    }

    /// Advances the end of the log past an entry, and returns the entry's slot.
    fn advance_past(&mut self, header: &Header) -> Slot {
        let (key, hash) = (header.key, header.hash());
        if let Some(first_of_file @ None) = self.files.get_mut(&key.slot) {
            *first_of_file = Some((key, hash));
        }
        self.hash = hash;
        self.next.slot = key.slot.next();
        self.file_bytes += u64::from(header.payload_bytes);
        self.entries.insert(key.slot, (key.epoch, header.payload_bytes));
        key.slot
    }
}
