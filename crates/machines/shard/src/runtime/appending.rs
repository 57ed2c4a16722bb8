//! Appends entries and tracks those in flight. Their replies are released in the order of the slots, once the entries
//! are durable.

use std::{future::poll_fn, sync::Arc, task::Poll};

use bytes::Bytes;
use futures_util::{
    FutureExt as _,
    future::{Either, ready},
};
use klamm_machine::{Machine, ReplayContext};
use klamm_model::{Bug, planted};
use klamm_store::{
    Entry, EntryKind, Header, Written,
    entry::{PAYLOAD_BYTES_MAX, crc32c},
};

use super::Owner;
use crate::{
    PublishedEntry, View,
    handle::Ack,
    pipeline::{DraftEntry, EntryContent, InFlightEntry, Waiting, WriteNotice},
};

impl<M: Machine, V: View<M>> Owner<'_, M, V> {
    /// Appends a draft. The `waiting` replies are released once it is durable.
    pub(super) async fn append_records(
        &mut self,
        draft: DraftEntry<M>,
        waiting: Vec<Waiting<M>>,
        time_ms: i64,
    ) {
        if draft.is_empty() {
            // The requests changed nothing, but their replies may reflect records that are not durable yet.
            match self.in_flight.back_mut() {
                Some(last) => last.waiting.extend(waiting),
                None => waiting.into_iter().for_each(Waiting::release),
            }
            return;
        }
        let (payload, placed) = draft.finish();
        assert!(
            payload.iter().map(Bytes::len).sum::<usize>() <= PAYLOAD_BYTES_MAX,
            "a draft fits into one entry"
        );
        self.file_first_write.get_or_insert_with(|| self.context.env.clock.monotonic());
        self.append(EntryKind::Records, payload, EntryContent::Records(placed), waiting, time_ms).await;
    }

    /// Starts the append of an entry at the next slot. The event loop polls it to completion.
    pub(super) async fn append(
        &mut self,
        kind: EntryKind,
        payload: Vec<Bytes>,
        content: EntryContent<M>,
        waiting: Vec<Waiting<M>>,
        time_ms: i64,
    ) {
        let header = Header {
            kind,
            shard: self.context.config.shard,
            key: self.next,
            epoch: self.epoch,
            writer: self.context.config.broker,
            nonce: self.nonce,
            previous: self.last_hash,
            durable: self.durable,
            time_ms,
            payload_bytes: u32::try_from(payload.iter().map(Bytes::len).sum::<usize>())
                .expect("payloads are bounded"),
            payload_crc: crc32c(payload.iter().map(|piece| &piece[..])),
        };
        let payload_bytes = header.payload_bytes;
        self.last_hash = header.hash();
        if let Some(boundary) =
            self.boundaries.back_mut().filter(|boundary| boundary.slots.end == self.next.slot)
        {
            boundary.entry = Some((self.next.epoch, self.last_hash));
        }
        // The store reports the write separately from the sync only if an `acks=1` reply waits for it.
        let has_early_acks = waiting.iter().any(|waiting| waiting.ack == Ack::Written);
        let (written, write_notice) = if has_early_acks {
            let (written, write_notice) = Written::channel();
            (written, WriteNotice::Waiting(write_notice))
        } else {
            (Written::ignore(), WriteNotice::Done)
        };
        let journal = Arc::clone(&self.context.store.journal);
        let mut append = async move { journal.append(Entry { header, payload }, written).await }.boxed();
        // The journal writes entries in the order in which they are first polled, so this polls once, without waiting.
        let append = match poll_fn(|context| Poll::Ready(append.as_mut().poll(context))).await {
            Poll::Ready(result) => Either::Left(ready(result)),
            Poll::Pending => Either::Right(append),
        };
        self.appends.push_back(append.boxed());
        let appended = (self.now(), payload_bytes);
        let mut entry = InFlightEntry { key: self.next, time_ms, appended, content, waiting, write_notice };
        if planted(Bug::AnswerEarly) {
            entry.waiting.drain(..).for_each(Waiting::release);
        }
        if planted(Bug::ServePastHighWatermark)
            && let EntryContent::Records(records) = &entry.content
        {
            let at = ReplayContext { slot: entry.key.slot, epoch: self.epoch, time_ms };
            self.view.publish(PublishedEntry { key: entry.key, at, records });
        }
        if self.in_flight.is_empty() {
            self.context.progress.set_store_wait_start(Some(self.now()));
        }
        self.in_flight.push_back(entry);
        self.next.slot = self.next.slot.next();
    }

    /// Publishes the oldest entry in flight, which is now durable, and releases its replies.
    pub(super) fn on_entry_durable(&mut self) {
        let entry = self.in_flight.pop_front().expect("each append has an entry in flight");
        assert_eq!(entry.key.slot, self.durable, "replies are released in slot order");
        self.durable = entry.key.slot.next();
        self.context.progress.set_durable(self.durable);
        let (appended, bytes) = entry.appended;
        let now = self.now();
        let took = now.saturating_sub(appended);
        self.context.progress.record_durable_append(took, bytes);
        self.scheduler.on_entry_durable(now, took, entry.waiting.len());
        // An entry excuses a microsecond of waiting for each byte. So a backlog at 1 MB/s or more is no stall, but a trickle is.
        let excused = self.context.progress.waits_since().unwrap_or(now)
            + std::time::Duration::from_micros(bytes.into());
        let waits_since = self.in_flight.front().map(|next| next.appended.0.max(excused.min(now)));
        self.context.progress.set_store_wait_start(waits_since);
        match entry.content {
            EntryContent::Records(_) if planted(Bug::ServePastHighWatermark) => {}
            EntryContent::Records(records) => {
                let at = ReplayContext { slot: entry.key.slot, epoch: self.epoch, time_ms: entry.time_ms };
                self.view.publish(PublishedEntry { key: entry.key, at, records: &records });
            }
            EntryContent::Checkpoint(checkpoint) => self.start_trim(checkpoint),
        }
        entry.waiting.into_iter().for_each(Waiting::release);
    }
}
