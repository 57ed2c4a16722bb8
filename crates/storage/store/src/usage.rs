//! What a store was asked for, by kind: stores that bill each request are paid by these numbers.
//! Invariant: counts only grow. Each client of a store has its own; the wrapper that sends the requests counts them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A kind of request, as price lists tell them apart.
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
    /// Every kind.
    pub const ALL: [Self; 5] = [Self::Put, Self::Get, Self::List, Self::Delete, Self::Copy];

    /// Its name in metrics and reports.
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

/// The requests of one kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    /// How many were sent. One that failed counts, and so does each try of one that was repeated.
    pub requests: u64,
    /// The bytes of their bodies, sent and received.
    pub bytes: u64,
}

/// All requests of one client of a store since it was opened. Any number of tasks may count and read.
#[derive(Debug, Default)]
pub struct Usage {
    requests: [AtomicU64; Request::ALL.len()],
    bytes: [AtomicU64; Request::ALL.len()],
}

impl Usage {
    /// Counts a request that is sent now.
    pub fn add_request(&self, request: Request) {
        self.requests[request as usize].fetch_add(1, Relaxed);
    }

    /// Counts bytes that a request sent or received.
    pub fn add_bytes(&self, request: Request, bytes: u64) {
        self.bytes[request as usize].fetch_add(bytes, Relaxed);
    }

    /// The count of one kind.
    pub fn count(&self, request: Request) -> Count {
        let at = request as usize;
        Count { requests: self.requests[at].load(Relaxed), bytes: self.bytes[at].load(Relaxed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_counted_apart() {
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
