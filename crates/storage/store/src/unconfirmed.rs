//! Entries that were read, but are not known to be durable (rule 11 of `docs/adr/0002`).
//!
//! Invariant: an entry leaves the list only when the header of a later entry of the same chain declares it durable. So the list is no
//! longer than an owner's window of puts in flight.

use std::collections::VecDeque;

use futures_util::future::join_all;

use crate::{Driver, Header, Name, StorageError};

/// The headers of entries that were read but are not known to be durable, in slot order.
#[derive(Default)]
pub(crate) struct UnconfirmedHeaders(VecDeque<Header>);

impl UnconfirmedHeaders {
    /// Adds the next entry of the chain, and drops the earlier ones that its header declares durable.
    pub(crate) fn push(&mut self, header: Header) {
        let durable = self.0.partition_point(|earlier| earlier.key.slot < header.durable);
        self.0.drain(..durable);
        self.0.push_back(header);
    }

    /// Adds an entry that breaks the hash chain. Its header proves nothing about the earlier entries, and it counts as damage only if the
    /// store still has all of them.
    pub(crate) fn push_unchained(&mut self, header: Header) {
        self.0.push_back(header);
    }

    /// Makes sure that all listed entries are durable. Returns false if the store has lost one since it was read.
    pub(crate) async fn confirm(&self, driver: &(impl Driver + ?Sized)) -> Result<bool, StorageError> {
        // Run every call to completion, so that a caching driver evicts all lost entries.
        let calls: Vec<_> = self.0.iter().map(|header| confirm(driver, header)).collect();
        let mut all_confirmed = true;
        for confirmed in join_all(calls).await {
            all_confirmed &= confirmed?;
        }
        Ok(all_confirmed)
    }
}

/// Makes sure that the entry with this header is durable. Returns false if the store does not have it.
pub(crate) async fn confirm(driver: &(impl Driver + ?Sized), header: &Header) -> Result<bool, StorageError> {
    driver.confirm(Name::Entry(header.key), &header.encode()).await
}
