//! Waits for a condition by polling. All helpers share the one loop in [`poll`].

use std::{
    fmt::Display,
    thread,
    time::{Duration, Instant},
};

/// The time allowed for a condition. A cluster settles within it, even if a stall makes it fence a broker meanwhile.
pub const SETTLE_LIMIT: Duration = Duration::from_secs(180);

const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(100);
const SHORT_PAUSE: Duration = Duration::from_millis(5);

/// Calls `check` until it succeeds. Returns its last error after `limit`.
///
/// The pause between calls grows with the time waited, up to `pause_max`, so that short waits end promptly and long ones cost little.
pub fn poll<T, E>(
    limit: Duration,
    pause_max: Duration,
    mut check: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let started = Instant::now();
    loop {
        match check() {
            Err(_) if started.elapsed() < limit => {}
            result => return result,
        }
        thread::sleep((started.elapsed() / 10).max(PAUSE_MIN).min(pause_max));
    }
}

/// Calls `check` every few milliseconds until it returns a value, for at most `limit`. It suits cheap checks of states that may be brief.
pub fn watch<T>(limit: Duration, mut check: impl FnMut() -> Option<T>) -> Option<T> {
    poll(limit, SHORT_PAUSE, || check().ok_or(())).ok()
}

/// Waits until `check` succeeds, and returns its value.
///
/// # Panics
/// With its last error, after [`SETTLE_LIMIT`].
#[track_caller]
pub fn eventually<T, E: Display>(check: impl FnMut() -> Result<T, E>) -> T {
    match poll(SETTLE_LIMIT, PAUSE_MAX, check) {
        Ok(found) => found,
        Err(reason) => panic!("timed out: {reason}"),
    }
}

/// [`eventually`] for a check that returns an `Option`. `what` describes the expected state.
#[track_caller]
pub fn wait_for<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    eventually(|| check().ok_or(what))
}

/// [`eventually`] for a condition. `what` describes the expected state.
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, || condition().then_some(()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_the_first_success_or_the_last_error() {
        let mut results = [Err(1), Err(2), Ok(3), Ok(4)].into_iter();
        assert_eq!(poll(Duration::ZERO, PAUSE_MAX, || results.next().unwrap()), Err(1));
        assert_eq!(eventually(|| results.next().unwrap()), 3);
    }
}
