//! Deadlines and retries for calls to storage servers. Every call has a deadline, and idempotent calls are retried with backoff.
//! Invariant: a call that the server refused is not retried.

mod lines;

use std::{future::Future, time::Duration};

use klamm_env::Backoff;
use klamm_store::{BlobError, ConnectError, DriverError, PutError};
use tokio::time::{sleep, timeout};

pub use lines::{Line, Lines};

/// How long a call may take, apart from the time that its bytes need.
pub const DEADLINE: Duration = Duration::from_secs(10);
/// How many gets of journal entries are under way at a time: each is small and takes a round trip.
pub const GETS_AHEAD: usize = 16;
/// How long an append may take in all, apart from the time that its bytes need. Then its owner is told, and begins again with a scan.
const APPEND_MAX: Duration = Duration::from_secs(60);
/// The slowest transfer that is waited for: 4 MiB/s.
const BYTES_PER_MS_MIN: u64 = 4 << 10;
/// How often a call is made before its failure counts.
const TRIES: u32 = 5;

/// Why a call failed. The text is one line, names the server, and holds no secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// What happened, and what to do.
    pub text: String,
    /// Whether the server will say the same again. Otherwise it may have done what it was asked.
    pub refused: bool,
}

impl From<Failure> for PutError {
    fn from(failure: Failure) -> Self {
        if failure.refused { Self::Refused(failure.text) } else { Self::Unknown(failure.text) }
    }
}

impl From<Failure> for ConnectError {
    fn from(failure: Failure) -> Self {
        if failure.refused { Self::Refused(failure.text) } else { Self::Unreachable(failure.text) }
    }
}

impl From<Failure> for DriverError {
    fn from(failure: Failure) -> Self {
        Self(failure.text)
    }
}

impl From<Failure> for BlobError {
    fn from(failure: Failure) -> Self {
        Self(failure.text)
    }
}

/// Waits for a call that moves so many bytes; None if it takes too long.
pub async fn within<T>(bytes: u64, call: impl Future<Output = T>) -> Option<T> {
    timeout(DEADLINE + transfer(bytes), call).await.ok()
}

/// The time that an append of so many bytes may take with all its tries.
pub fn append_max(bytes: usize) -> Duration {
    // Its bytes go there, and come back when they are looked at.
    APPEND_MAX + 2 * transfer(bytes as u64)
}

/// Sleeps for the delay that follows `failures` consecutive failures.
pub async fn backoff(failures: u32) {
    sleep(Backoff::STORE.delay(failures)).await;
}

/// Makes an idempotent call, and retries it with backoff unless the server refuses it.
pub async fn retry<T, F>(call: impl Fn() -> F + Send) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>> + Send,
{
    let mut failed = 0;
    loop {
        match call().await {
            Err(failure) if !failure.refused && failed + 1 < TRIES => {
                failed += 1;
                backoff(failed).await;
            }
            result => return result,
        }
    }
}

/// Connects, and waits while the server restarts: nothing was asked of it yet. If nothing else is known, the failure is `late`.
pub async fn connected<T, F>(late: impl Fn() -> Failure, connect: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let mut last = None;
    let tries = async {
        let mut failed = 0;
        loop {
            match connect().await {
                Err(failure) if !failure.refused => last = Some(failure),
                result => return result,
            }
            failed += 1;
            backoff(failed).await;
        }
    };
    let result = timeout(DEADLINE, tries).await;
    result.unwrap_or_else(|_| Err(last.unwrap_or_else(late)))
}

/// The time that so many bytes need at most.
fn transfer(bytes: u64) -> Duration {
    Duration::from_millis(bytes / BYTES_PER_MS_MIN)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods, reason = "the clock is paused")]

    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn retries_failures_but_not_refusals() {
        for (refused, works_after, tries, backoff_ms) in
            [(false, 2, 3, 75), (false, 100, 5, 375), (true, 100, 1, 0)]
        {
            let (start, made) = (Instant::now(), AtomicU32::new(0));
            let result = retry(|| {
                let works = made.fetch_add(1, Ordering::Relaxed) >= works_after;
                async move { if works { Ok(()) } else { Err(Failure { text: "no".to_owned(), refused }) } }
            });
            assert_eq!(result.await.is_ok(), works_after < 5);
            assert_eq!(made.load(Ordering::Relaxed), tries);
            assert_eq!(start.elapsed().as_millis(), backoff_ms);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_deadline_grows_with_the_bytes() {
        for (bytes, seconds) in [(0, 10), (40 << 20, 20)] {
            let start = Instant::now();
            assert_eq!(within(bytes, std::future::pending::<()>()).await, None);
            assert_eq!(start.elapsed().as_secs(), seconds);
        }
    }
}
