//! Multiplexed connections. Many calls share each one, without waiting for each other's responses.

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use tokio::sync::Mutex;

use crate::{Failure, connect_with_retry};

/// A pool that has shrunk tries to get all its connections again after this many calls.
pub const CALLS_PER_REGROWTH: usize = 10_000;

/// A connection to a storage server that concurrent calls share.
#[derive(Debug, Clone)]
pub struct SharedConnection<C> {
    /// The client library's handle for the connection.
    pub connection: C,
    is_broken: Arc<AtomicBool>,
}

impl<C> SharedConnection<C> {
    /// Marks the connection as broken, so that no new call uses it. Calls in flight run to completion.
    pub fn mark_broken(&self) {
        self.is_broken.store(true, Ordering::Relaxed);
    }
}

/// A limited number of shared connections, which calls use in round-robin order.
#[derive(Debug)]
pub struct RoundRobinPool<C> {
    slots: Vec<Mutex<Option<SharedConnection<C>>>>,
    next: AtomicUsize,
    /// The number of slots in use.
    limit: AtomicUsize,
}

impl<C: Clone + Send> RoundRobinPool<C> {
    /// Creates a pool of `count` connections. Each is opened on its first use.
    pub fn new(count: usize) -> Self {
        Self {
            slots: (0..count).map(|_| Mutex::default()).collect(),
            next: AtomicUsize::new(0),
            limit: AtomicUsize::new(count),
        }
    }

    /// Returns the next connection in round-robin order. If it is not open yet or is broken, this connects first, retrying as
    /// [`connect_with_retry`] does.
    pub async fn next<F>(
        &self,
        timeout_error: impl Fn() -> Failure,
        connect: impl Fn() -> F,
    ) -> Result<SharedConnection<C>, Failure>
    where
        F: Future<Output = Result<C, Failure>>,
    {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        if turn.is_multiple_of(CALLS_PER_REGROWTH) {
            self.limit.store(self.slots.len(), Ordering::Relaxed);
        }
        connect_with_retry(timeout_error, || async {
            let mut slot = self.slots[turn % self.limit.load(Ordering::Relaxed)].lock().await;
            if let Some(open) = slot.as_ref().filter(|open| !open.is_broken.load(Ordering::Relaxed)) {
                return Ok(open.clone());
            }
            Ok(slot
                .insert(SharedConnection { connection: connect().await?, is_broken: Arc::default() })
                .clone())
        })
        .await
    }

    /// Makes do with the open connections, because the server has no more. Shares them equally with `others` of the same broker.
    pub fn shrink(&self, others: usize) {
        let is_open = |slot: &SharedConnection<C>| !slot.is_broken.load(Ordering::Relaxed);
        let open = self
            .slots
            .iter()
            .filter(|slot| slot.try_lock().is_ok_and(|slot| slot.as_ref().is_some_and(is_open)));
        let limit = ((open.count() + others) / 2).clamp(1, self.slots.len());
        self.limit.store(limit, Ordering::Relaxed);
        for mut slot in self.slots[limit..].iter().filter_map(|slot| slot.try_lock().ok()) {
            *slot = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeout_failure() -> Failure {
        Failure { text: "the server is silent".to_owned(), refused: false }
    }

    #[tokio::test(start_paused = true)]
    async fn every_waiter_gets_the_timeout_error() {
        let pool = RoundRobinPool::<()>::new(1);
        let next = || pool.next(timeout_failure, std::future::pending);
        let (one, other) = tokio::join!(next(), next());
        assert_eq!([one.unwrap_err(), other.unwrap_err()], [timeout_failure(), timeout_failure()]);
    }

    #[tokio::test]
    async fn rotates_connections_and_replaces_broken_ones() {
        let (pool, connects) = (RoundRobinPool::new(2), AtomicUsize::new(0));
        let connect = || async { Ok(connects.fetch_add(1, Ordering::Relaxed)) };
        let mut taken = Vec::new();
        for call in 0..8 {
            let shared = pool.next(timeout_failure, connect).await.unwrap();
            taken.push(shared.connection);
            if call == 3 {
                shared.mark_broken();
            }
        }
        assert_eq!(taken, [0, 1, 0, 1, 0, 2, 0, 2]);
    }
}
