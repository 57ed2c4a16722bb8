//! Counters of the requests sent to a store, by kind. They determine the cost of stores that bill for each request.
//!
//! Invariant: counters only grow. Each client of a store has its own counters, which the wrapper that sends the requests updates.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::LARGE_PUT_BYTES;

/// A kind of request, as distinguished by the price lists of object stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Request {
    /// Writes a value, or a part of one.
    Put,
    /// Reads a value, or a range of one.
    Get,
    /// Reads a page of names.
    List,
    /// Deletes one value, or a batch of them.
    Delete,
    /// Copies a value within the store.
    Copy,
}

impl Request {
    /// All kinds of request.
    pub const ALL: [Self; 5] = [Self::Put, Self::Get, Self::List, Self::Delete, Self::Copy];

    /// Returns the kind's name in metrics and reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::List => "list",
            Self::Delete => "delete",
            Self::Copy => "copy",
        }
    }
}

/// The totals for one kind of request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    /// The number of requests sent, including failed ones and each retry.
    pub requests: u64,
    /// The total size of the request and response bodies.
    pub bytes: u64,
}

/// The request counters of one client of a store, since it was opened. Any number of tasks may update and read them.
#[derive(Debug, Default)]
pub struct Usage {
    requests: [AtomicU64; Request::ALL.len()],
    bytes: [AtomicU64; Request::ALL.len()],
    large_puts: AtomicU64,
}

impl Usage {
    /// Counts one request.
    pub fn add_request(&self, request: Request) {
        self.requests[request as usize].fetch_add(1, Relaxed);
    }

    /// Counts bytes that a request sent or received. The body of a put is counted with one call.
    pub fn add_bytes(&self, request: Request, bytes: u64) {
        self.bytes[request as usize].fetch_add(bytes, Relaxed);
        if request == Request::Put && bytes >= LARGE_PUT_BYTES as u64 {
            self.large_puts.fetch_add(1, Relaxed);
        }
    }

    /// Returns the number of requests that count against a put budget: lists, and puts below [`LARGE_PUT_BYTES`].
    pub fn small_writes(&self) -> u64 {
        let writes = self.count(Request::Put).requests + self.count(Request::List).requests;
        writes.saturating_sub(self.large_puts.load(Relaxed))
    }

    /// Returns the totals for one kind of request.
    pub fn count(&self, request: Request) -> Count {
        let at = request as usize;
        Count { requests: self.requests[at].load(Relaxed), bytes: self.bytes[at].load(Relaxed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_each_kind_separately() {
        let usage = Usage::default();
        for (times, request) in Request::ALL.into_iter().enumerate() {
            for _ in 0..times {
                usage.add_request(request);
                usage.add_bytes(request, 10);
            }
        }
        let counts = Request::ALL.map(|request| usage.count(request));
        assert_eq!(counts, [0, 1, 2, 3, 4].map(|n| Count { requests: n, bytes: 10 * n }));
    }
}
