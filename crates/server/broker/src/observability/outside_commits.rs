//! Decides which offset commits by non-members of a group are audited. The caller passes the time, so this module does no I/O.
//!
//! In Kafka's protocol, an administrator's offset reset looks the same as a commit by a consumer that uses `assign()`. Such a consumer
//! commits repeatedly, so only the first commit of a series is audited.
//!
//! Invariant: a commit that is not audited follows a commit on the same connection for the same group within [`SERIES_IDLE_TIMEOUT`].

use std::{
    hash::{DefaultHasher, Hasher as _},
    time::Duration,
};

use parking_lot::Mutex;

/// A series ends after this time without a commit.
const SERIES_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of commit series that one connection tracks. Beyond it, every commit for an untracked group is audited.
const TRACKED_GROUPS_MAX: usize = 64;

/// One connection's ongoing series of commits by non-members: the hash of each group's id, and the time of its last commit.
#[derive(Default)]
pub(crate) struct NonMemberCommitTracker(Mutex<Vec<(u64, Duration)>>);

impl NonMemberCommitTracker {
    /// Records a commit, and returns whether it starts a series.
    pub(crate) fn starts_series(&self, group: &str, now: Duration) -> bool {
        let mut hasher = DefaultHasher::new();
        hasher.write(group.as_bytes());
        let (hash, mut series) = (hasher.finish(), self.0.lock());
        series.retain(|(_, last)| now < *last + SERIES_IDLE_TIMEOUT);
        if let Some((_, last)) = series.iter_mut().find(|(known, _)| *known == hash) {
            *last = now;
            return false;
        }
        if series.len() < TRACKED_GROUPS_MAX {
            series.push((hash, now));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_ends_after_idle_timeout() {
        let commits = NonMemberCommitTracker::default();
        let starts = [("a", 0), ("a", 59), ("b", 60), ("a", 118), ("a", 178)]
            .map(|(group, seconds)| commits.starts_series(group, Duration::from_secs(seconds)));
        assert_eq!(starts, [true, false, true, false, true]);
    }

    #[test]
    fn memory_is_bounded() {
        let commits = NonMemberCommitTracker::default();
        assert!((0..1000).all(|group| commits.starts_series(&group.to_string(), Duration::ZERO)));
        assert_eq!(commits.0.lock().len(), TRACKED_GROUPS_MAX);
    }
}
