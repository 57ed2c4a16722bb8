//! Connections that many calls share, each call without waiting for the answers of the others.

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use tokio::sync::Mutex;

use crate::{Failure, connected};

/// A shared connection.
#[derive(Debug, Clone)]
pub struct Line<C> {
    /// The client's handle of it.
    pub connection: C,
    is_broken: Arc<AtomicBool>,
}

impl<C> Line<C> {
    /// No new call uses it. Those that are under way come to their end.
    pub fn give_up(&self) {
        self.is_broken.store(true, Ordering::Relaxed);
    }
}

/// A few shared connections, which calls take in turn.
#[derive(Debug)]
pub struct Lines<C> {
    lines: Vec<Mutex<Option<Line<C>>>>,
    next: AtomicUsize,
}

impl<C: Clone + Send> Lines<C> {
    /// So many, none of them connected.
    pub fn new(count: usize) -> Self {
        Self { lines: (0..count).map(|_| Mutex::default()).collect(), next: AtomicUsize::new(0) }
    }

    /// The one whose turn it is. It is connected if it was not yet, or was given up; that is waited for, as [`connected`] does.
    pub async fn next<F>(
        &self,
        late: impl Fn() -> Failure,
        connect: impl Fn() -> F,
    ) -> Result<Line<C>, Failure>
    where
        F: Future<Output = Result<C, Failure>>,
    {
        let line = &self.lines[self.next.fetch_add(1, Ordering::Relaxed) % self.lines.len()];
        connected(late, || async {
            let mut line = line.lock().await;
            if let Some(line) = line.as_ref().filter(|line| !line.is_broken.load(Ordering::Relaxed)) {
                return Ok(line.clone());
            }
            Ok(line.insert(Line { connection: connect().await?, is_broken: Arc::default() }).clone())
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn late() -> Failure {
        Failure { text: "the server is silent".to_owned(), refused: false }
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_waits_for_a_connection_is_told_why() {
        let lines = Lines::<()>::new(1);
        let next = || lines.next(late, std::future::pending);
        let (one, other) = tokio::join!(next(), next());
        assert_eq!([one.unwrap_err(), other.unwrap_err()], [late(), late()]);
    }

    #[tokio::test]
    async fn they_are_taken_in_turn_and_replaced() {
        let (lines, made) = (Lines::new(2), AtomicUsize::new(0));
        let connect = || async { Ok(made.fetch_add(1, Ordering::Relaxed)) };
        let mut taken = Vec::new();
        for call in 0..8 {
            let line = lines.next(late, connect).await.unwrap();
            taken.push(line.connection);
            if call == 3 {
                line.give_up();
            }
        }
        assert_eq!(taken, [0, 1, 0, 1, 0, 2, 0, 2]);
    }
}
