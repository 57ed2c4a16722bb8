//! The interfaces through which shards and proxies share the puts of their broker (`docs/adr/0073`).

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::{Key, StorageError, Value};

/// A put of at least this size does not wait for the put budget, and does not count against it.
pub const LARGE_PUT_BYTES: usize = 4 << 20;

/// A [`WriteGate`]'s response to a writer that has pending data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// There is no put budget, so the writer follows its own pace.
    Unlimited,
    /// The writer must wait for [`WriteGate::changed`].
    Waiting,
    /// The writer may call [`WriteGate::begin`].
    Granted,
}

/// Whether some entries of a journal are in a bundle log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bundled {
    /// None of them is in the open log, or in one that has reached its full length.
    No,
    /// Some are in the log that is being written.
    InOpenLog,
    /// Some are in a log that can be deleted once the journal is trimmed.
    InClosedLog,
}

/// Tells one writer when to write, so that its data shares a put with that of others.
pub trait WriteGate: Send + Sync + 'static {
    /// Requests a place in the next bundle, or updates the size of an earlier request.
    fn request(&self, bytes: usize) -> Admission;
    /// Uses a grant: the writes until [`Self::end`] go into the bundle. Returns false if the grant has expired; the request then stands.
    fn begin(&self) -> bool;
    /// Completes the writes that [`Self::begin`] started, or withdraws the request.
    fn end(&self);
    /// Reports that the journal's owner has stopped. Its broker then leaves the linked log, so that the next owner's seal has no race to win.
    fn release(&self);
    /// Completes when a result of the other methods may have changed. A change since the last completion is not missed.
    fn changed(&self) -> BoxFuture<'_, ()>;
    /// Returns where the journal's entries from this key on are stored.
    fn bundled_from(&self, key: Key) -> Bundled;
}

/// The location of staged bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedLocation {
    /// The name of the blob.
    pub name: String,
    /// The position of the bytes in the blob.
    pub range: Range<u64>,
}

/// Bytes that other brokers can read until this value is dropped.
#[derive(Debug)]
pub struct Staged {
    /// Where the bytes are.
    pub location: StagedLocation,
    /// Keeps the blob from being deleted.
    pub pin: Arc<()>,
}

/// A writer of staged bytes. Its gate is never [`Admission::Unlimited`].
pub trait StagingWriter: WriteGate {
    /// Stages a value: in the bundle if [`WriteGate::begin`] was called, and otherwise in a blob of its own.
    fn stage(&self, value: Value) -> BoxFuture<'static, Result<Staged, StorageError>>;
}

/// Passes bytes to other brokers through a store (`docs/adr/0074`).
pub trait Staging: Send + Sync + 'static {
    /// Creates a writer.
    fn writer(&self) -> Box<dyn StagingWriter>;
    /// Returns the time until the put budget allows this broker's next bundle.
    fn time_until_next_bundle(&self) -> Duration;
    /// Requests that the next bundle of staged bytes is stored just within `time`, when their reader needs them.
    fn align_next_bundle(&self, time: Duration);
    /// Reads staged bytes. Returns None if they have been deleted.
    fn read<'a>(&'a self, location: &'a StagedLocation)
    -> BoxFuture<'a, Result<Option<Bytes>, StorageError>>;
}

/// The totals of a broker's requests that hold their clients back (`docs/adr/0096`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HeldCounts {
    /// The requests that have begun to wait.
    pub started: u64,
    /// The requests that no longer wait.
    pub ended: u64,
}

impl HeldCounts {
    /// Returns true while a request waits.
    pub fn is_any_held(self) -> bool {
        self.started > self.ended
    }
}
