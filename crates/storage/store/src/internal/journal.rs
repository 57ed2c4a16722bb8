//! The internal traits for a journal's entries and head markers. [`Driver`](crate::Driver) documents their methods.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_model::Slot;

use crate::{DriverError, Key, Listing, Name, PutError, Small, SpacePressure, Value, WriteGate, Written};

/// Reads values, and confirms that they are durable.
pub trait JournalRead: Send + Sync {
    fn get(&self, name: Name) -> impl Future<Output = Result<Option<Value>, DriverError>> + Send;
    fn get_small(
        &self,
        name: Name,
        bytes_max: usize,
    ) -> impl Future<Output = Result<Small, DriverError>> + Send;
    fn gets_ahead(&self) -> usize;
    fn get_entry_range(
        &self,
        key: Key,
        range: Range<u64>,
    ) -> impl Future<Output = Result<Option<Bytes>, DriverError>> + Send;
    fn list(&self, listing: Listing) -> impl Future<Output = Result<Vec<Name>, DriverError>> + Send;
    fn confirm(&self, name: Name, prefix: &[u8]) -> impl Future<Output = Result<bool, DriverError>> + Send;
}

/// Puts values, and paces the puts and their retries.
pub trait JournalAppend: Send + Sync {
    fn put(
        &self,
        name: Name,
        value: Value,
        written: Written,
    ) -> impl Future<Output = Result<(), PutError>> + Send;
    fn gate(&self) -> Option<Arc<dyn WriteGate>>;
    fn append_max(&self, bytes: usize) -> Option<Duration>;
    fn rest(&self, failures: u32) -> impl Future<Output = ()> + Send;
    fn pressure(&self) -> Option<SpacePressure>;
}

/// Removes the values below a head marker.
pub trait JournalTrim: Send + Sync {
    fn list_for_trim(&self, listing: Listing) -> impl Future<Output = Result<Vec<Name>, DriverError>> + Send;
    fn delete(&self, names: &[Name]) -> impl Future<Output = Result<(), DriverError>> + Send;
    fn forget_below(&self, slot: Slot);
    fn can_retain(&self, key: Key) -> bool;
}

/// A store with all operations on a journal.
pub trait JournalStore: JournalRead + JournalAppend + JournalTrim + 'static {}

impl<S: JournalRead + JournalAppend + JournalTrim + 'static> JournalStore for S {}
