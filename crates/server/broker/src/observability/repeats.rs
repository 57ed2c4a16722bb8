//! Folds repeated audit events into counts, so that no client can flood the log or hide the events of another. Pure: the caller gives the
//! time.

use std::{collections::BTreeMap, mem, time::Duration};

/// Counts are reported, and events forgotten, this long after the first event.
const WINDOW: Duration = Duration::from_secs(60);
/// The different events of one source in a window.
const SOURCE_EVENTS_MAX: usize = 100;
/// The bytes of all sources and events in a window.
const BYTES_MAX: usize = 4 << 20;
/// The memory of an entry beside its text.
const ENTRY_BYTES: usize = 128;

/// The events of the current window, by their source: a principal or an address.
#[derive(Default)]
pub(crate) struct Repeats {
    window_end: Option<Duration>,
    sources: BTreeMap<String, Source>,
    bytes: usize,
    /// The events of sources for which there was no memory.
    omitted: u64,
}

#[derive(Default)]
struct Source {
    /// How often each event was repeated.
    events: BTreeMap<String, u64>,
    /// The events beyond the limits.
    omitted: u64,
}

/// Events that have no line of their own.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Count {
    Repeated { source: String, event: String, count: u64 },
    Omitted { source: Option<String>, count: u64 },
}

impl Repeats {
    /// Whether an event gets a line of its own. Otherwise it is counted.
    pub(crate) fn admit(&mut self, source: &str, event: &str, now: Duration) -> bool {
        self.window_end.get_or_insert(now + WINDOW);
        let has_room = self.bytes < BYTES_MAX;
        if has_room && !self.sources.contains_key(source) {
            self.bytes += ENTRY_BYTES + source.len();
            self.sources.insert(source.to_owned(), Source::default());
        }
        let Some(source) = self.sources.get_mut(source) else {
            self.omitted += 1;
            return false;
        };
        if let Some(repeats) = source.events.get_mut(event) {
            *repeats += 1;
        } else if has_room && source.events.len() < SOURCE_EVENTS_MAX {
            self.bytes += ENTRY_BYTES + event.len();
            source.events.insert(event.to_owned(), 0);
            return true;
        } else {
            source.omitted += 1;
        }
        false
    }

    /// Ends the window if it is over, and returns its counts.
    pub(crate) fn expire(&mut self, now: Duration) -> Vec<Count> {
        if self.window_end.is_none_or(|end| now < end) {
            return Vec::new();
        }
        let (ended, mut counts) = (mem::take(self), Vec::new());
        for (source, Source { events, omitted }) in ended.sources {
            let repeated = events.into_iter().filter(|(_, count)| *count > 0);
            counts.extend(repeated.map(|(event, count)| Count::Repeated {
                source: source.clone(),
                event,
                count,
            }));
            counts.extend((omitted > 0).then_some(Count::Omitted { source: Some(source), count: omitted }));
        }
        counts.extend((ended.omitted > 0).then_some(Count::Omitted { source: None, count: ended.omitted }));
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::from_secs(5);

    #[test]
    fn repeats_are_counted_until_the_window_ends() {
        let mut repeats = Repeats::default();
        assert_eq!(
            ["a", "a", "b", "a"].map(|event| repeats.admit("alice", event, START)),
            [true, false, true, false]
        );
        assert_eq!(repeats.expire(START + WINDOW / 2), []);
        let count = Count::Repeated { source: "alice".into(), event: "a".into(), count: 2 };
        assert_eq!(repeats.expire(START + WINDOW), [count]);
        assert!(repeats.admit("alice", "a", START + WINDOW));
    }

    #[test]
    fn a_flood_does_not_hide_another_source() {
        let mut repeats = Repeats::default();
        let lines = (0..100_000).filter(|number| repeats.admit("alice", &number.to_string(), START)).count();
        assert_eq!(lines, SOURCE_EVENTS_MAX);
        assert!(repeats.admit("bob", "0", START));
        assert_eq!(
            repeats.expire(Duration::MAX),
            [Count::Omitted { source: Some("alice".into()), count: 99_900 }]
        );
    }

    #[test]
    fn memory_is_bounded() {
        let mut repeats = Repeats::default();
        let lines =
            (0..100_000).filter(|number| repeats.admit(&number.to_string(), "a", START)).count() as u64;
        assert!(repeats.bytes < BYTES_MAX + 4 * ENTRY_BYTES);
        assert_eq!(repeats.expire(Duration::MAX), [Count::Omitted { source: None, count: 100_000 - lines }]);
    }
}
