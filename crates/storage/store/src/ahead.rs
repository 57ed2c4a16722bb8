//! Read-ahead of journal entries, which hides the latency of remote stores.
//!
//! Invariants:
//!
//! - A returned value always belongs to the key that the caller requested. Values that were read ahead under a wrongly predicted key are
//!   dropped.
//! - Memory is bounded. The value that the caller is waiting for may have any size. Each of the other reads in flight retains at most
//!   [`READ_AHEAD_BYTES_MAX`].
//! - A read happens at some time after [`ReadAhead::new`], not necessarily after the previous read has completed. The journal's rules allow
//!   this (`docs/adr/0002`, rule 7).

use std::collections::VecDeque;

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesOrdered};

use crate::{Driver, Key, Name, Small, StorageError, Value, value_bytes};

/// The size of the largest value that is read ahead. A larger value is read when the caller requests it, and read-ahead then stops until a
/// small value arrives.
const READ_AHEAD_BYTES_MAX: usize = 4 << 20;

/// A queue of reads in flight, in the order in which the caller is expected to request their values.
pub(crate) struct ReadAhead<'a, D: ?Sized> {
    driver: &'a D,
    keys: VecDeque<Key>,
    gets: FuturesOrdered<BoxFuture<'a, Result<Small, StorageError>>>,
    /// The maximum number of reads in flight. It doubles with each value, so that a short scan wastes few requests.
    window: usize,
}

impl<'a, D: Driver + ?Sized> ReadAhead<'a, D> {
    pub(crate) fn new(driver: &'a D) -> Self {
        Self { driver, keys: VecDeque::new(), gets: FuturesOrdered::new(), window: 1 }
    }

    /// Returns the value under the key `predict_key(0)`. `predict_key(n)` is the key that the caller expects to request `n` calls later, or
    /// `None` if that key should not be read ahead.
    pub(crate) async fn get(
        &mut self,
        predict_key: impl Fn(usize) -> Option<Key> + Send,
    ) -> Result<Option<Value>, StorageError> {
        if self.keys.front().copied() != predict_key(0) {
            self.keys.clear();
            self.gets = FuturesOrdered::new();
        }
        while self.keys.len() < self.window
            && let Some(key) = predict_key(self.keys.len())
        {
            self.gets.push_back(if self.keys.is_empty() {
                self.get_unbounded(key)
            } else {
                self.driver.get_small(Name::Entry(key), READ_AHEAD_BYTES_MAX)
            });
            self.keys.push_back(key);
        }
        let key = self.keys.pop_front().expect("the key that is asked for is known");
        let value = loop {
            match self.gets.next().await.expect("a get for each key")? {
                Small::Value(value) => break value,
                // The caller needs this value now, so read it without a size limit, ahead of the other reads in flight.
                Small::Larger => self.gets.push_front(self.get_unbounded(key)),
            }
        };
        let large = value.as_ref().is_some_and(|value| value_bytes(value) > READ_AHEAD_BYTES_MAX);
        self.window = if large { 1 } else { (2 * self.window).min(self.driver.gets_ahead()) };
        Ok(value)
    }

    fn get_unbounded(&self, key: Key) -> BoxFuture<'a, Result<Small, StorageError>> {
        self.driver.get(Name::Entry(key)).map(|value| value.map(Small::Value)).boxed()
    }
}
