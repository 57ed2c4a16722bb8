//! Entries that were read, but are not known to be durable (rule 11 of `docs/adr/0002`). Invariant: an entry leaves the list only
//! when the writer of a later entry of the same chain knew it to be durable, so the list is as short as an owner's window.

use std::collections::VecDeque;

use futures_util::future::join_all;

use crate::{Driver, DriverError, Header, Name};

/// The headers of such entries, in slot order.
#[derive(Default)]
pub(crate) struct Unconfirmed(VecDeque<Header>);

impl Unconfirmed {
    /// Adds the next entry of the chain.
    pub(crate) fn push(&mut self, header: Header) {
        let durable = self.0.partition_point(|earlier| earlier.key.slot < header.durable);
        self.0.drain(..durable);
        self.0.push_back(header);
    }

    /// Adds an entry that does not chain. It proves nothing about the others, and is damage only if the store still has them all.
    pub(crate) fn push_unchained(&mut self, header: Header) {
        self.0.push_back(header);
    }

    /// Makes all of them durable. False if the store has lost one since it was read.
    pub(crate) async fn confirm(&self, driver: &impl Driver) -> Result<bool, DriverError> {
        // Every call runs to its end, so that a caching driver evicts all entries that are lost.
        let calls: Vec<_> = self.0.iter().map(|header| confirm(driver, header)).collect();
        let mut all = true;
        for confirmed in join_all(calls).await {
            all &= confirmed?;
        }
        Ok(all)
    }
}

/// Makes the entry with this header durable. False if the store does not have it.
pub(crate) async fn confirm(driver: &impl Driver, header: &Header) -> Result<bool, DriverError> {
    driver.confirm(Name::Entry(header.key), &header.encode()).await
}
