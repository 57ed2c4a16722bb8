//! Journal entries that are being built or are in flight. Decided records become an entry, whose replies are released once it is durable.

use std::{
    collections::VecDeque,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use klamm_machine::{Machine, PayloadWriter, Record, WritePosition};
use klamm_store::Key;
use tokio::sync::oneshot;

use crate::{PositionedRecord, ServedBytes, checkpoint::Checkpoint, handle::Ack};

/// The replies to one request, held back until their entry is written or durable.
pub(crate) struct Waiting<M: Machine> {
    pub(crate) reply: oneshot::Sender<Vec<M::Reply>>,
    pub(crate) replies: Vec<M::Reply>,
    pub(crate) ack: Ack,
}

impl<M: Machine> Waiting<M> {
    pub(crate) fn release(self) {
        // The caller may have dropped its receiver, which is not an error.
        let _ = self.reply.send(self.replies);
    }
}

/// The content of an entry in flight, which is applied once the entry is durable.
pub(crate) enum EntryContent<M: Machine> {
    Records(Vec<PositionedRecord<M::Record>>),
    Checkpoint(Checkpoint),
}

/// A journal entry that was appended, but is not durable yet.
pub(crate) struct InFlightEntry<M: Machine> {
    pub(crate) key: Key,
    pub(crate) time_ms: i64,
    /// The monotonic time of the append, and the size of the payload in bytes.
    pub(crate) appended: (Duration, u32),
    pub(crate) content: EntryContent<M>,
    pub(crate) waiting: Vec<Waiting<M>>,
    pub(crate) write_notice: WriteNotice,
}

/// The notification that an entry was handed to the device, which `acks=1` replies wait for.
pub(crate) enum WriteNotice {
    /// No reply waits for the notification, or it has arrived and those replies are released.
    Done,
    Waiting(oneshot::Receiver<()>),
    /// The notification will not come: the append fails, or the store reports only durability.
    Never,
}

impl<M: Machine> InFlightEntry<M> {
    /// Releases the `acks=1` replies once the entry is written. Returns true if those of later entries may be released too.
    fn poll_written(&mut self, cx: &mut Context<'_>, has_released: &mut bool) -> bool {
        if let WriteNotice::Waiting(write_notice) = &mut self.write_notice {
            match Pin::new(write_notice).poll(cx) {
                Poll::Pending => return false,
                Poll::Ready(Err(_)) => self.write_notice = WriteNotice::Never,
                Poll::Ready(Ok(())) => {
                    self.write_notice = WriteNotice::Done;
                    *has_released = true;
                    for waiting in self.waiting.extract_if(.., |waiting| waiting.ack == Ack::Written) {
                        waiting.release();
                    }
                }
            }
        }
        matches!(self.write_notice, WriteNotice::Done)
    }
}

/// Releases the `acks=1` replies of written entries, in slot order. Returns `Ready` if it released any.
pub(crate) fn poll_written<M: Machine>(
    in_flight: &mut VecDeque<InFlightEntry<M>>,
    cx: &mut Context<'_>,
) -> Poll<()> {
    let mut has_released = false;
    let _ = in_flight.iter_mut().all(|entry| entry.poll_written(cx, &mut has_released));
    if has_released { Poll::Ready(()) } else { Poll::Pending }
}

/// The records of a journal entry that is still being built.
pub(crate) struct DraftEntry<M: Machine> {
    payload: PayloadWriter,
    records: Vec<(M::Record, usize)>,
    /// The position in the payload where the current request's records start.
    request: WritePosition,
    /// True if the entry must be appended even without records, because a reply needs proof that this broker still owns the shard.
    pub(crate) proves_ownership: bool,
}

impl<M: Machine> DraftEntry<M> {
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        let payload = PayloadWriter::with_capacity(bytes);
        Self { payload, records: Vec::new(), request: WritePosition::default(), proves_ownership: false }
    }

    /// Marks the start of the next request's records.
    pub(crate) fn begin_request(&mut self) {
        self.request = self.payload.mark();
    }

    /// Adds a record, and returns it with its encoded size. Returns None, and adds nothing, if that size exceeds `bytes_max`.
    pub(crate) fn push(&mut self, record: M::Record, bytes_max: usize) -> Option<(&M::Record, usize)> {
        let (mark, at) = (self.payload.mark(), self.payload.len());
        record.encode(&mut self.payload);
        let bytes = self.payload.len() - at;
        if bytes > bytes_max {
            self.payload.rewind(mark);
            return None;
        }
        self.records.push((record, at));
        self.records.last().map(|(record, _)| (record, bytes))
    }

    /// Copies the shared bytes of the current request's records, so that they no longer keep the request's frame in memory.
    pub(crate) fn copy_out_of_request_frame(&mut self) {
        self.payload.unshare_since(self.request);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.payload.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty() && !self.proves_ownership
    }

    /// Returns the payload, and each record with its served bytes, which are slices of the payload.
    pub(crate) fn finish(self) -> (Vec<Bytes>, Vec<PositionedRecord<M::Record>>) {
        let pieces = self.payload.finish();
        let mut cursor = PayloadCursor { pieces: &pieces, piece: 0, start: 0 };
        let place = |(record, start): (M::Record, usize)| {
            let (at, served) = match record.served() {
                Some(range) => (start + range.start, cursor.slice(start + range.start, range.len())),
                None => (start, ServedBytes::default()),
            };
            PositionedRecord { record, at: u32::try_from(at).expect("payloads are below 4 GiB"), served }
        };
        let placed = self.records.into_iter().map(place).collect();
        (pieces, placed)
    }
}

/// Extracts byte ranges, at increasing positions, from a payload that consists of several pieces.
struct PayloadCursor<'a> {
    pieces: &'a [Bytes],
    piece: usize,
    start: usize,
}

impl PayloadCursor<'_> {
    fn slice(&mut self, at: usize, bytes: usize) -> ServedBytes {
        while at - self.start >= self.pieces[self.piece].len() {
            self.start += self.pieces[self.piece].len();
            self.piece += 1;
        }
        let (piece, from) = (&self.pieces[self.piece], at - self.start);
        let first = piece.slice(from..piece.len().min(from + bytes));
        let second = match bytes - first.len() {
            0 => Bytes::new(),
            rest => self.pieces[self.piece + 1].slice(..rest),
        };
        assert_eq!(first.len() + second.len(), bytes, "served bytes lie in at most two pieces");
        ServedBytes { first, second }
    }
}
