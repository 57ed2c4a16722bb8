//! Folds repeated audit events into counts, so that no client can flood the log or hide another client's events. The caller passes the
//! time, so this module does no I/O.

use std::{collections::BTreeMap, mem, time::Duration};

/// The length of a window, from its first event. When the window ends, the counts are reported and the tracked events are cleared.
const DEDUPLICATION_WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of distinct events that are logged for one source in a window.
const EVENTS_PER_SOURCE_MAX: usize = 100;
/// The memory limit for all sources and events that are tracked in a window.
const TRACKED_BYTES_MAX: usize = 4 << 20;
/// The estimated memory of a map entry, excluding its text.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// The audit events of the current window, by their source, which is a principal or an address.
#[derive(Default)]
pub(crate) struct AuditDeduplicator {
    window_end: Option<Duration>,
    sources: BTreeMap<String, SourceEvents>,
    bytes: usize,
    /// The number of events from sources that are not tracked because the memory limit was reached.
    omitted: u64,
}

#[derive(Default)]
struct SourceEvents {
    /// The number of times that each event was repeated after its first occurrence.
    events: BTreeMap<String, u64>,
    /// The number of this source's events that were not logged because a limit was reached.
    omitted: u64,
}

/// A count of audit events that were not logged individually.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SuppressedEvents {
    Repeated { source: String, event: String, count: u64 },
    Omitted { source: Option<String>, count: u64 },
}

impl AuditDeduplicator {
    /// Returns true if the event should be logged individually. Otherwise it is counted as repeated or omitted.
    pub(crate) fn admit(&mut self, source: &str, event: &str, now: Duration) -> bool {
        self.window_end.get_or_insert(now + DEDUPLICATION_WINDOW);
        let has_capacity = self.bytes < TRACKED_BYTES_MAX;
        if has_capacity && !self.sources.contains_key(source) {
            self.bytes += ENTRY_OVERHEAD_BYTES + source.len();
            self.sources.insert(source.to_owned(), SourceEvents::default());
        }
        let Some(source) = self.sources.get_mut(source) else {
            self.omitted += 1;
            return false;
        };
        if let Some(repeats) = source.events.get_mut(event) {
            *repeats += 1;
        } else if has_capacity && source.events.len() < EVENTS_PER_SOURCE_MAX {
            self.bytes += ENTRY_OVERHEAD_BYTES + event.len();
            source.events.insert(event.to_owned(), 0);
            return true;
        } else {
            source.omitted += 1;
        }
        false
    }

    /// Ends the window if it is over, and returns its counts.
    pub(crate) fn expire(&mut self, now: Duration) -> Vec<SuppressedEvents> {
        if self.window_end.is_none_or(|end| now < end) {
            return Vec::new();
        }
        let (ended, mut counts) = (mem::take(self), Vec::new());
        for (source, SourceEvents { events, omitted }) in ended.sources {
            let repeated = events.into_iter().filter(|(_, count)| *count > 0);
            counts.extend(repeated.map(|(event, count)| SuppressedEvents::Repeated {
                source: source.clone(),
                event,
                count,
            }));
            counts.extend(
                (omitted > 0).then_some(SuppressedEvents::Omitted { source: Some(source), count: omitted }),
            );
        }
        counts.extend(
            (ended.omitted > 0).then_some(SuppressedEvents::Omitted { source: None, count: ended.omitted }),
        );
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::from_secs(5);

    #[test]
    fn repeats_are_counted_until_the_window_ends() {
        let mut repeats = AuditDeduplicator::default();
        assert_eq!(
            ["a", "a", "b", "a"].map(|event| repeats.admit("alice", event, START)),
            [true, false, true, false]
        );
        assert_eq!(repeats.expire(START + DEDUPLICATION_WINDOW / 2), []);
        let count = SuppressedEvents::Repeated { source: "alice".into(), event: "a".into(), count: 2 };
        assert_eq!(repeats.expire(START + DEDUPLICATION_WINDOW), [count]);
        assert!(repeats.admit("alice", "a", START + DEDUPLICATION_WINDOW));
    }

    #[test]
    fn a_flood_does_not_hide_another_source() {
        let mut repeats = AuditDeduplicator::default();
        let lines = (0..100_000).filter(|number| repeats.admit("alice", &number.to_string(), START)).count();
        assert_eq!(lines, EVENTS_PER_SOURCE_MAX);
        assert!(repeats.admit("bob", "0", START));
        assert_eq!(
            repeats.expire(Duration::MAX),
            [SuppressedEvents::Omitted { source: Some("alice".into()), count: 99_900 }]
        );
    }

    #[test]
    fn memory_is_bounded() {
        let mut repeats = AuditDeduplicator::default();
        let lines =
            (0..100_000).filter(|number| repeats.admit(&number.to_string(), "a", START)).count() as u64;
        assert!(repeats.bytes < TRACKED_BYTES_MAX + 4 * ENTRY_OVERHEAD_BYTES);
        assert_eq!(
            repeats.expire(Duration::MAX),
            [SuppressedEvents::Omitted { source: None, count: 100_000 - lines }]
        );
    }
}
