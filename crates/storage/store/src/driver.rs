//! The primitives that a storage backend must provide for a journal.
//!
//! Contract: `put` is an atomic put-if-absent. After it returns `Ok`, the value is durable and `get` sees it. A deleted name reads as
//! absent. A driver knows nothing about the journal protocol, which [`crate::Carrier`] implements.

use std::{ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use klamm_model::Slot;
use tokio::sync::oneshot;

use crate::StorageError;
use crate::{Key, WriteGate};

/// A byte string that is held as a list of buffers, to avoid copying them into one.
pub type Value = Vec<Bytes>;

/// Returns the total size of a value in bytes.
pub fn value_bytes(value: &Value) -> usize {
    value.iter().map(Bytes::len).sum()
}

/// Returns a value as one buffer. Copies only if the value has several buffers.
pub fn flatten(mut value: Value) -> Bytes {
    if value.len() == 1 {
        return value.remove(0);
    }
    let mut out = BytesMut::with_capacity(value_bytes(&value));
    value.iter().for_each(|piece| out.extend_from_slice(piece));
    out.freeze()
}

/// Returns `bytes` bytes of a value from position `at`, without copying. Returns `None` if the value is too short.
pub fn slice(value: &[Bytes], at: usize, bytes: usize) -> Option<Value> {
    let (mut skip, mut remaining, mut out) = (at, bytes, Vec::new());
    for piece in value {
        let from = skip.min(piece.len());
        let take = remaining.min(piece.len() - from);
        if take > 0 {
            out.push(piece.slice(from..from + take));
        }
        skip -= from;
        remaining -= take;
    }
    (remaining == 0).then_some(out)
}

/// The name under which a driver stores a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Name {
    /// A journal entry.
    Entry(Key),
    /// A head marker, identified by the slot that it points to.
    Head(Slot),
}

/// How long an owner on an object store may reuse a listing to find unused values. Such a store bills a listing like a put.
pub const LISTING_AGE_MAX: Duration = Duration::from_secs(60);

/// Selects the names that `Driver::list` returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listing {
    /// All head markers.
    Heads,
    /// Entries with slots below this one, under any key-epoch.
    EntriesBelow(Slot),
    /// Entries at or after this key: those of its key-epoch from its slot on, and all entries of later key-epochs.
    EntriesFrom(Key),
}

impl Listing {
    /// Returns whether a name is among the selected ones.
    pub fn includes(self, name: Name) -> bool {
        match (self, name) {
            (Self::Heads, Name::Head(_)) => true,
            (Self::EntriesBelow(slot), Name::Entry(key)) => key.slot < slot,
            (Self::EntriesFrom(from), Name::Entry(key)) => key >= from,
            _ => false,
        }
    }
}

/// A notification that an entry has been written to the device but is not durable yet (Kafka's `acks=1`). A store in which the two coincide
/// just drops it.
#[derive(Debug)]
pub struct Written(Option<oneshot::Sender<()>>);

impl Written {
    /// Returns a notification that has no receiver.
    pub fn ignore() -> Self {
        Self(None)
    }

    /// Returns a notification and the receiver that it wakes.
    pub fn channel() -> (Self, oneshot::Receiver<()>) {
        let (sender, receiver) = oneshot::channel();
        (Self(Some(sender)), receiver)
    }

    /// Returns true if a receiver is still waiting for the notification.
    pub fn is_wanted(&self) -> bool {
        self.0.as_ref().is_some_and(|sender| !sender.is_closed())
    }

    /// Notifies the receiver that the entry has been written.
    pub fn tell(self) {
        if let Some(sender) = self.0 {
            let _ = sender.send(());
        }
    }
}

/// The reason why a put failed or has an unknown outcome.
#[derive(Debug, thiserror::Error)]
pub enum PutError {
    /// The name already exists, possibly from an earlier attempt at the same put.
    #[error("the name is taken")]
    Exists,
    /// The response was lost. The put may have taken effect, may take effect later, or may never do so.
    #[error("the response was lost: {0}")]
    Unknown(String),
    /// The store rejected the put permanently.
    #[error("the store refuses: {0}")]
    Refused(String),
}

/// The result of `Driver::get_small`, which limits the size of the value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Small {
    /// The value, or `None` if the name is absent.
    Value(Option<Value>),
    /// The value exceeds the size limit, or only `Driver::get` can find it.
    Larger,
}

/// Returns the result of `get_small` for a value that was read in full.
pub fn small(value: Option<Value>, bytes_max: usize) -> Small {
    match value {
        Some(value) if value_bytes(&value) > bytes_max => Small::Larger,
        value => Small::Value(value),
    }
}

/// Returns a byte range of an entry that was read in full, truncated at its end.
pub fn entry_range(entry: Value, range: Range<u64>) -> Bytes {
    let entry = flatten(entry);
    let [start, end] = [range.start, range.end].map(|at| at.min(entry.len() as u64) as usize);
    entry.slice(start..end)
}

/// A key-value store for one shard's journal entries and head markers.
///
/// The defaults suit a driver that calls a store directly. One that wraps another driver must forward every method, which
/// `#[deny(clippy::missing_trait_methods)]` enforces.
#[async_trait]
pub trait Driver: Send + Sync + 'static {
    /// Puts a value if the name is absent. The value is durable when this returns `Ok`. Any number of puts may be in flight. A store that
    /// orders its writes performs them in the order in which they were started.
    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError>;
    /// Returns the value, or `None` if the name is absent.
    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError>;
    /// Returns the selected names in sorted order.
    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError>;
    /// Deletes values. Names that do not exist are ignored.
    async fn delete(&self, names: &[Name]) -> Result<(), StorageError>;

    /// Makes sure that a value that `get` returned is durable. Returns true if the name holds a durable value that starts with `prefix`.
    /// Returns false if the name is absent or holds another value, as can happen after a failover.
    ///
    /// The default suits stores in which every readable value is durable. Any other store must compare and write in one atomic step, and
    /// wait for that write as it does for a `put`. A driver that wraps another one must forward this call.
    async fn confirm(&self, _name: Name, _prefix: &[u8]) -> Result<bool, StorageError> {
        Ok(true)
    }

    /// Like `list`, but only for finding the names to delete. It may return absent names, and omit the late puts of the last
    /// [`LISTING_AGE_MAX`].
    async fn list_for_trim(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        self.list(listing).await
    }

    /// Returns the gate at which the journal's owner waits for its broker's put budget, if the store can have one.
    fn gate(&self) -> Option<Arc<dyn WriteGate>> {
        None
    }

    /// Lets the driver drop what it keeps in memory about the entries below a checkpoint's slot. The caller never scans the journal again.
    fn forget_below(&self, _slot: Slot) {}

    /// Returns true if a durable entry may stay in the store as part of a segment (`docs/adr/0080`). The store must read ranges of it
    /// directly, and serve [`Listing::EntriesFrom`] without a scan of the earlier entries.
    fn can_retain(&self, _key: Key) -> bool {
        false
    }

    /// Returns a byte range of a retained entry, truncated at its end, or `None` if the entry is absent.
    async fn get_entry_range(&self, key: Key, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        Ok(self.get(Name::Entry(key)).await?.map(|entry| entry_range(entry, range)))
    }

    /// Returns `Some` while the store's disks are short of space.
    fn pressure(&self) -> Option<crate::SpacePressure> {
        None
    }

    /// Like `get`, but discards a value that is larger than `bytes_max`. This bounds the memory that read-ahead uses.
    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, StorageError> {
        Ok(small(self.get(name).await?, bytes_max))
    }

    /// Returns the maximum number of concurrent gets of consecutive entries. A store with high latency returns more than one.
    fn gets_ahead(&self) -> usize {
        1
    }

    /// Returns the timeout for appending a value of this size, including all retries and read-backs. After it, the append fails with an
    /// unknown outcome. Returns `None` if the store's calls can't hang.
    fn append_max(&self, _bytes: usize) -> Option<Duration> {
        None
    }

    /// Waits out the backoff before the retry of a put that has failed the given number of times. The cause of a lost response usually
    /// needs time to clear.
    async fn rest(&self, _failures: u32) {}
}

#[test]
fn a_slice_crosses_pieces() {
    let value = [b"abc".as_slice(), b"", b"defg", b"h"].map(Bytes::from_static);
    let text = |at, bytes| slice(&value, at, bytes).map(|pieces| String::from_utf8(pieces.concat()).unwrap());
    assert_eq!(text(0, 8).as_deref(), Some("abcdefgh"));
    assert_eq!(text(2, 3).as_deref(), Some("cde"));
    assert_eq!(text(3, 4).as_deref(), Some("defg"));
    assert_eq!(text(8, 0).as_deref(), Some(""));
    assert_eq!(text(5, 4), None);
}
