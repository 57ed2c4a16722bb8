//! The state of the writer: the active file, the puts that wait, and the entries that are staged. `placing` gives
//! each put its place in the file, in order of arrival; `flush` writes the entries. A put waits in the queue only
//! while the file grows, or while a roll needs its next file.
//!
//! Invariants: Entries lie back to back. The last [`TRAILER_BYTES`] of an unsealed file stay zero, so that no payload
//! is mistaken for a trailer.

use std::{collections::VecDeque, path::PathBuf, sync::Arc};

use bytes::Bytes;

use klamm_env::File;
use klamm_model::Slot;
use klamm_store::{Key, PutError, SegmentError, Value, Written};
use tokio::sync::oneshot;

use crate::{
    ahead::Ahead,
    format::trailer::TRAILER_BYTES,
    staged::{STAGED_BYTES, Staged},
};

/// Where puts go.
pub(crate) struct Writer {
    /// The active file's first slot.
    pub(crate) first: Slot,
    pub(crate) file: Arc<dyn File>,
    /// The same file, opened for appending.
    pub(crate) appender: Arc<dyn File>,
    /// Where the next entry goes.
    pub(crate) end: u64,
    /// Counts the bytes of all entries since the store was opened.
    pub(crate) put_bytes: u64,
    /// Up to here the disk has promised space.
    pub(crate) allocated: u64,
    /// How much space is kept ahead of `end`.
    pub(crate) ahead: Ahead,
    /// The length of the active file is being changed. A roll waits for that: a file that is sealed must keep its length.
    pub(crate) resizing: bool,
    /// A write broke off on a full disk: there may be garbage after `end`.
    pub(crate) torn: bool,
    /// The file after the active one.
    pub(crate) spare: Option<Spare>,
    pub(crate) queue: VecDeque<Waiting>,
    /// The lowest slot whose put was refused, until it is put again, or one below it. Whoever put it may not know yet, and ask
    /// for a roll that counts on it.
    pub(crate) refused: Option<Slot>,
    /// Counts what was staged; what is synced up to a count is durable.
    pub(crate) written: u64,
    pub(crate) synced: u64,
    /// What is to be written, in order.
    pub(crate) staged: VecDeque<Staged>,
    /// Sorted by ticket.
    pub(crate) waiters: VecDeque<Waiter>,
    /// Why nothing more is written.
    pub(crate) dead: Option<String>,
}

/// An allocated file without a first slot.
pub(crate) struct Spare {
    pub(crate) file: Arc<dyn File>,
    /// The same file, opened for appending.
    pub(crate) appender: Arc<dyn File>,
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
}

/// An entry on its way.
pub(crate) struct Put {
    pub(crate) key: Key,
    pub(crate) value: Value,
    pub(crate) bytes: u32,
    pub(crate) written: Written,
    pub(crate) done: oneshot::Sender<Result<(), PutError>>,
}

/// What waits for the preallocation, in order.
pub(crate) enum Waiting {
    Put(Put),
    Roll {
        at: Slot,
        done: oneshot::Sender<Result<(), SegmentError>>,
    },
    /// Entries of so many bytes are to be put; told when there is space, or when there is none.
    Room {
        bytes: u64,
        done: oneshot::Sender<()>,
    },
}

/// What to say once all up to a ticket is durable.
pub(crate) enum After {
    Written,
    Exists,
}

/// Who waits for a sync.
pub(crate) struct Waiter {
    pub(crate) ticket: u64,
    pub(crate) done: oneshot::Sender<Result<(), PutError>>,
    pub(crate) after: After,
}

/// What the preallocation is to do.
pub(crate) enum Need {
    Nothing,
    /// The queue's first item waits for `least` bytes in the active file; it and the puts behind it need `all`. A roll needs
    /// none, but a file whose length is settled.
    Space {
        least: u64,
        all: u64,
    },
    /// Nobody waits, but the active file should be longer.
    SpaceAhead,
    NextFile,
}

impl Waiter {
    pub(crate) fn tell(self) {
        let _ = self.done.send(match self.after {
            After::Written => Ok(()),
            After::Exists => Err(PutError::Exists),
        });
    }
}

impl Writer {
    /// Bytes that entries may still take in the active file.
    pub(crate) fn space_left(&self) -> u64 {
        if self.torn {
            return 0;
        }
        self.allocated.saturating_sub(self.end + TRAILER_BYTES as u64)
    }

    /// Whether entries of so many bytes fit, and the reserve is kept. The next file has it, if there is one.
    pub(crate) fn has_room(&self, bytes: u64, reserve: u64) -> bool {
        bytes + if self.spare.is_none() { reserve } else { 0 } <= self.space_left()
    }

    /// Whether all that was put is in the file.
    pub(crate) fn is_settled(&self) -> bool {
        !self.torn && self.queue.is_empty() && self.synced == self.written
    }

    /// Whether there is more space than an idle shard needs, or than the load needed lately.
    pub(crate) fn has_surplus(&self) -> bool {
        self.ahead.is_raised() || self.is_too_long() || self.has_surplus_spare()
    }

    /// Whether the active file has more space than is needed.
    pub(crate) fn is_too_long(&self) -> bool {
        self.ahead.is_surplus(self.end, self.allocated)
    }

    /// Whether the next file is too long, or not needed soon.
    pub(crate) fn has_surplus_spare(&self) -> bool {
        let is_surplus =
            |spare: &Spare| self.ahead.is_surplus(0, spare.bytes) || !self.ahead.wants_next_file(self.end);
        self.spare.as_ref().is_some_and(is_surplus)
    }

    /// What is to be made before somebody waits for it.
    pub(crate) fn need_ahead(&self) -> Need {
        if self.dead.is_some() {
            Need::Nothing
        } else if self.ahead.is_short(self.space_left()) {
            Need::SpaceAhead
        } else if self.spare.is_none() && self.ahead.wants_next_file(self.end) {
            Need::NextFile
        } else {
            Need::Nothing
        }
    }

    /// What the queue's first puts need.
    pub(crate) fn need_of_puts(&self) -> Need {
        let mut bytes = self.queue.iter().map_while(|waiting| match waiting {
            Waiting::Put(put) => Some(u64::from(put.bytes)),
            _ => None,
        });
        let least = bytes.next().unwrap_or_default();
        Need::Space { least, all: least + bytes.sum::<u64>() }
    }

    /// Stages pieces at `position` of the active file; `key` is the entry that they are, `rename` the name of a new file.
    pub(crate) fn stage(
        &mut self,
        position: u64,
        pieces: Vec<Bytes>,
        entry: Option<(Key, Written)>,
        rename: Option<(PathBuf, PathBuf)>,
    ) {
        self.written += 1;
        let goes_on = |last: &Staged| last.first == self.first && last.bytes < STAGED_BYTES;
        if self.staged.back().is_none_or(|last| !goes_on(last)) {
            self.staged.push_back(Staged {
                first: self.first,
                file: Arc::clone(&self.appender),
                rename,
                position,
                bytes: 0,
                allocated: 0,
                pieces: Vec::new(),
                keys: Vec::new(),
                written: Vec::new(),
                ticket: 0,
            });
        }
        let last = self.staged.back_mut().expect("it was pushed");
        assert_eq!(last.end(), position, "entries lie back to back");
        last.bytes += pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
        last.pieces.extend(pieces);
        last.allocated = self.allocated;
        last.ticket = self.written;
        if let Some((key, written)) = entry {
            last.keys.push(key);
            last.written.push(written);
        }
    }

    /// Refuses all that waits.
    pub(crate) fn refuse_all(&mut self, why: &str) {
        self.staged.clear();
        for waiter in self.waiters.drain(..) {
            let _ = waiter.done.send(Err(PutError::Refused(why.to_owned())));
        }
        self.refuse_queue(why);
    }

    /// Refuses the queue. What waits behind a put that is refused counts on its slot: a roll after it would begin the
    /// next file in front of the entry that fills the slot later.
    pub(crate) fn refuse_queue(&mut self, why: &str) {
        self.queue.drain(..).for_each(|waiting| waiting.refuse(why));
    }

    /// Puts were refused, or taken back.
    pub(crate) fn note_refused(&mut self, slots: impl Iterator<Item = Slot>) {
        self.refused = self.refused.into_iter().chain(slots).min();
    }
}

impl Waiting {
    pub(crate) fn refuse(self, why: &str) {
        match self {
            Self::Put(put) => drop(put.done.send(Err(PutError::Refused(why.to_owned())))),
            Self::Roll { done, .. } => drop(done.send(Err(SegmentError::Io(why.to_owned())))),
            Self::Room { done, .. } => drop(done.send(())),
        }
    }
}
