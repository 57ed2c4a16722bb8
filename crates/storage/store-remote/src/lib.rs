//! Deadlines and retries for calls to storage servers. Every call has a deadline, and idempotent calls are retried with backoff.
//! Invariant: a call that the server refused is not retried.

mod continuity;
mod lines;

use std::{future::Future, path::Path, time::Duration};

use klamm_env::{Backoff, Env};
use klamm_store::{ConnectError, PutError, StorageError};
use tokio::time::{sleep, timeout};

pub use continuity::NewestEntry;
pub use lines::{CALLS_PER_REGROWTH, RoundRobinPool, SharedConnection};

/// The base deadline of a call. The transfer time for the call's bytes is added to it.
pub const DEADLINE: Duration = Duration::from_secs(10);
/// The number of journal entries that are fetched concurrently. Each get is small, so its cost is mostly the round trip.
pub const READ_AHEAD_ENTRIES: usize = 16;
/// The base deadline of an append with all its retries, excluding transfer time. When it expires, the shard's owner is notified and
/// restarts with a scan.
const BASE_APPEND_TIMEOUT: Duration = Duration::from_secs(60);
/// The slowest transfer rate that deadlines allow for: 4 MiB/s.
const BYTES_PER_MS_MIN: u64 = 4 << 10;
/// The maximum number of attempts for one call.
const ATTEMPTS_MAX: u32 = 5;

/// The error of a call to a storage server. Its text is one line, names the server, and contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// A description of the problem, with advice for the operator.
    pub text: String,
    /// True if the server rejected the call, so a retry would fail too. If false, the call may have taken effect.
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

impl From<Failure> for StorageError {
    fn from(failure: Failure) -> Self {
        Self::Unavailable(failure.text)
    }
}

/// Awaits a call that transfers `bytes` bytes. Returns `None` if it exceeds `DEADLINE` plus the transfer time.
pub async fn with_deadline<T>(bytes: u64, call: impl Future<Output = T>) -> Option<T> {
    timeout(DEADLINE + transfer_time(bytes), call).await.ok()
}

/// Returns the deadline for an append of `bytes` bytes, including all its retries.
pub fn append_max(bytes: usize) -> Duration {
    // The bytes may be transferred twice: once to write them, and once to read them back for a check.
    BASE_APPEND_TIMEOUT + 2 * transfer_time(bytes as u64)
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
    let mut failures = 0;
    loop {
        match call().await {
            Err(failure) if !failure.refused && failures + 1 < ATTEMPTS_MAX => {
                failures += 1;
                backoff(failures).await;
            }
            result => return result,
        }
    }
}

/// Connects to a server, and retries until `DEADLINE`, since the server may be restarting and no request has been sent yet. At the
/// deadline, returns the last failure, or `timeout_error()` if no attempt finished.
pub async fn connect_with_retry<T, F>(
    timeout_error: impl Fn() -> Failure,
    connect: impl Fn() -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let mut last_failure = None;
    let attempts = async {
        let mut failures = 0;
        loop {
            match connect().await {
                Err(failure) if !failure.refused => last_failure = Some(failure),
                result => return result,
            }
            failures += 1;
            backoff(failures).await;
        }
    };
    let result = timeout(DEADLINE, attempts).await;
    result.unwrap_or_else(|_| Err(last_failure.unwrap_or_else(timeout_error)))
}

/// Reads the file of the URL option `password_file`. Each new connection calls this, because passwords are rotated.
///
/// # Errors
/// If the file can't be read. That may pass, as it does while the file is being replaced.
pub async fn read_password(display_url: &str, file: &Path) -> Result<String, Failure> {
    let unreadable = |error| Failure {
        text: format!("{display_url}: its password_file can't be read: {error}"),
        refused: false,
    };
    let bytes = Env::os().disk.read(file).await.map_err(unreadable)?;
    Ok(String::from_utf8_lossy(&bytes).trim_end_matches(['\r', '\n']).to_owned())
}

/// Returns the time that `bytes` bytes take at the slowest allowed transfer rate.
fn transfer_time(bytes: u64) -> Duration {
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
        for (refused, succeeds_after, tries, backoff_ms) in
            [(false, 2, 3, 75), (false, 100, 5, 375), (true, 100, 1, 0)]
        {
            let (start, attempts) = (Instant::now(), AtomicU32::new(0));
            let result = retry(|| {
                let succeeds = attempts.fetch_add(1, Ordering::Relaxed) >= succeeds_after;
                async move { if succeeds { Ok(()) } else { Err(Failure { text: "no".to_owned(), refused }) } }
            });
            assert_eq!(result.await.is_ok(), succeeds_after < 5);
            assert_eq!(attempts.load(Ordering::Relaxed), tries);
            assert_eq!(start.elapsed().as_millis(), backoff_ms);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_deadline_grows_with_the_bytes() {
        for (bytes, seconds) in [(0, 10), (40 << 20, 20)] {
            let start = Instant::now();
            assert_eq!(with_deadline(bytes, std::future::pending::<()>()).await, None);
            assert_eq!(start.elapsed().as_secs(), seconds);
        }
    }
}
