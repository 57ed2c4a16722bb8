//! Entries in flight. Decided records become an entry; once the entry is durable, its replies are released.

use std::{
    collections::VecDeque,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use klamm_machine::{Machine, Mark, PayloadWriter, Record};
use klamm_store::Key;
use tokio::sync::oneshot;

use crate::{Placed, Served, checkpoint::Checkpoint, handle::Ack};

/// A reply that waits.
pub(crate) struct Waiting<M: Machine> {
    pub(crate) reply: oneshot::Sender<Vec<M::Reply>>,
    pub(crate) replies: Vec<M::Reply>,
    pub(crate) ack: Ack,
}

impl<M: Machine> Waiting<M> {
    pub(crate) fn release(self) {
        // The asker may be gone; that is its own affair.
        let _ = self.reply.send(self.replies);
    }
}

/// What an entry in flight will do once it is durable.
pub(crate) enum Content<M: Machine> {
    Records(Vec<Placed<M::Record>>),
    Checkpoint(Checkpoint),
}

/// An entry in flight.
pub(crate) struct InFlight<M: Machine> {
    pub(crate) key: Key,
    pub(crate) time_ms: i64,
    /// When it was appended, by the monotonic clock, and its bytes.
    pub(crate) appended: (Duration, u32),
    pub(crate) content: Content<M>,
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

impl<M: Machine> InFlight<M> {
    /// Releases the `acks=1` replies once the entry is written. Returns true if those of later entries may be released too.
    fn poll_written(&mut self, cx: &mut Context<'_>, any: &mut bool) -> bool {
        if let WriteNotice::Waiting(write_notice) = &mut self.write_notice {
            match Pin::new(write_notice).poll(cx) {
                Poll::Pending => return false,
                Poll::Ready(Err(_)) => self.write_notice = WriteNotice::Never,
                Poll::Ready(Ok(())) => {
                    self.write_notice = WriteNotice::Done;
                    *any = true;
                    for waiting in self.waiting.extract_if(.., |waiting| waiting.ack == Ack::Written) {
                        waiting.release();
                    }
                }
            }
        }
        matches!(self.write_notice, WriteNotice::Done)
    }
}

/// Releases, in the order of slots, the replies that wait for no more than a write. Ready if there were any.
pub(crate) fn poll_written<M: Machine>(
    in_flight: &mut VecDeque<InFlight<M>>,
    cx: &mut Context<'_>,
) -> Poll<()> {
    let mut any = false;
    let _ = in_flight.iter_mut().all(|entry| entry.poll_written(cx, &mut any));
    if any { Poll::Ready(()) } else { Poll::Pending }
}

/// The records of an entry in the making.
pub(crate) struct Draft<M: Machine> {
    payload: PayloadWriter,
    records: Vec<(M::Record, usize)>,
    /// Where the records of the request begin that is being decided.
    request: Mark,
    /// It is written even without records: an answer needs the proof that this owner was not replaced.
    pub(crate) is_proof: bool,
}

impl<M: Machine> Draft<M> {
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        let payload = PayloadWriter::with_capacity(bytes);
        Self { payload, records: Vec::new(), request: Mark::default(), is_proof: false }
    }

    /// What is pushed from now on is of another request.
    pub(crate) fn begin_request(&mut self) {
        self.request = self.payload.mark();
    }

    /// Adds a record, unless it takes more than so many bytes. Gives it, and its bytes.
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

    /// Copies what the records of the request that is being decided share with others.
    pub(crate) fn copy_out(&mut self) {
        self.payload.unshare_since(self.request);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.payload.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty() && !self.is_proof
    }

    /// The payload, and each record with its served bytes, which share the payload's.
    pub(crate) fn finish(self) -> (Vec<Bytes>, Vec<Placed<M::Record>>) {
        let pieces = self.payload.finish();
        let mut cursor = Cursor { pieces: &pieces, piece: 0, start: 0 };
        let place = |(record, start): (M::Record, usize)| {
            let (at, served) = match record.served() {
                Some(range) => (start + range.start, cursor.slice(start + range.start, range.len())),
                None => (start, Served::default()),
            };
            Placed { record, at: u32::try_from(at).expect("payloads are below 4 GiB"), served }
        };
        let placed = self.records.into_iter().map(place).collect();
        (pieces, placed)
    }
}

/// Slices pieces at rising positions.
struct Cursor<'a> {
    pieces: &'a [Bytes],
    piece: usize,
    start: usize,
}

impl Cursor<'_> {
    fn slice(&mut self, at: usize, bytes: usize) -> Served {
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
        Served { first, second }
    }
}
