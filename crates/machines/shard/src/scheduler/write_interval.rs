//! The write interval: spaces out small entries, so that independent clients share writes, replication and fetch responses
//! (`docs/adr/0079-write-interval.md`).
//!
//! Time is divided into periods, and a shard starts at most one small entry in each. The periods are those of the broker's monotonic clock,
//! so its busy shards write together.

use std::{net::SocketAddr, time::Duration};

/// A batch of this size outweighs the fixed cost of an entry, and does not wait.
const DELAYED_BATCH_BYTES_MAX: usize = 64 << 10;
/// The rate of requests is measured over this time.
const WINDOW: Duration = Duration::from_millis(100);
/// No request waits for this long after waiting has halved their rate. Their clients then depend on the responses after all.
const BACKOFF: Duration = Duration::from_secs(5);
/// For a client that sends each record at once.
const PROMPT: Sharing = Sharing { period: Duration::from_millis(1), turns_min: 200 };
/// For a client that lingers, and so has itself traded latency for larger writes.
const LINGERING: Sharing = Sharing { period: Duration::from_millis(3), turns_min: 50 };
/// The same where a write goes to other machines, which costs several times as much.
const LINGERING_REMOTE: Sharing = Sharing { period: Duration::from_millis(5), turns_min: 20 };

/// A period, and the turns in a [`WINDOW`] from which on it pays.
struct Sharing {
    period: Duration,
    turns_min: u32,
}

/// How long a request may wait to share a write with later ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Patience {
    /// The request is written at once, with all that wait.
    #[default]
    None,
    /// The request waits for the next period of this length.
    Always(Duration),
    /// The request's client does not wait for responses. It waits for a short period while the shard has many such clients.
    Independent {
        /// The client's end of the connection.
        sender: SocketAddr,
        /// Whether the client gathers records over time before it sends them.
        lingers: bool,
    },
}

/// The state of one shard's write interval.
#[derive(Debug, Default)]
pub(super) struct WriteInterval {
    is_store_shared: bool,
    /// The shortest period that a pending request allows. None if there is no request.
    period: Option<Duration>,
    /// The time at which the last batch with a period was written.
    last_write: Option<Duration>,
    last_sender: Option<SocketAddr>,
    window: Window,
    last_window: Window,
    backoff_end: Duration,
}

/// The requests of independent clients in one [`WINDOW`].
#[derive(Debug, Default, Clone, Copy)]
struct Window {
    start: Duration,
    /// The requests that followed one of another sender.
    turns: u32,
    /// Whether such a request came before the earlier ones had their replies. A lone client that waits has none, even with many connections.
    has_overlap: bool,
    is_shared: bool,
}

impl WriteInterval {
    pub(super) fn new(is_store_shared: bool) -> Self {
        Self { is_store_shared, ..Self::default() }
    }

    /// `has_unanswered` is true if a request in an entry in flight waits for its reply.
    pub(super) fn on_request(&mut self, now: Duration, patience: Patience, has_unanswered: bool) {
        let period = match patience {
            Patience::None => Duration::ZERO,
            Patience::Always(period) => period,
            Patience::Independent { sender, lingers } => {
                self.count_turn(now, sender, has_unanswered || self.period.is_some());
                let Sharing { period, turns_min } = match (lingers, self.is_store_shared) {
                    (false, _) => PROMPT,
                    (true, false) => LINGERING,
                    (true, true) => LINGERING_REMOTE,
                };
                let is_shared = self.last_window.turns >= turns_min
                    && self.last_window.has_overlap
                    && now >= self.backoff_end;
                self.window.is_shared |= is_shared;
                if is_shared { period } else { Duration::ZERO }
            }
        };
        self.period = Some(self.period.map_or(period, |shortest| shortest.min(period)));
    }

    pub(super) fn on_batch_written(&mut self, now: Duration) {
        if self.period.take().is_some_and(|period| !period.is_zero()) {
            self.last_write = Some(now);
        }
    }

    /// Returns how long the pending batch of this many `bytes` still waits.
    pub(super) fn delay(&self, now: Duration, bytes: usize) -> Duration {
        let (Some(last_write), Some(period)) = (self.last_write, self.period) else { return Duration::ZERO };
        if period.is_zero() || bytes >= DELAYED_BATCH_BYTES_MAX {
            return Duration::ZERO;
        }
        let since_period_start = Duration::from_nanos((last_write.as_nanos() % period.as_nanos()) as u64);
        (last_write - since_period_start + period).saturating_sub(now)
    }

    fn count_turn(&mut self, now: Duration, sender: SocketAddr, overlaps: bool) {
        let length = now.saturating_sub(self.window.start);
        if length >= WINDOW {
            let ended = std::mem::replace(&mut self.window, Window { start: now, ..Window::default() });
            if ended.is_shared && !self.last_window.is_shared && 2 * ended.turns < self.last_window.turns {
                self.backoff_end = now + BACKOFF;
            }
            self.last_window = if length < 2 * WINDOW { ended } else { Window::default() };
        }
        if self.last_sender.replace(sender) != Some(sender) {
            self.window.turns += 1;
            self.window.has_overlap |= overlaps;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two seconds of requests from `clients` in turn. Returns the writes in the last second, and the longest wait in milliseconds.
    fn run(clients: u64, requests_per_s: u64, lingers: bool, is_store_shared: bool) -> (u64, u128) {
        let mut interval = WriteInterval::new(is_store_shared);
        let (gap_us, mut oldest, mut writes, mut longest) =
            (1_000_000 / requests_per_s, None, 0, Duration::ZERO);
        for us in (0..2_000_000).step_by(10) {
            let now = Duration::from_micros(us);
            if us % gap_us == 0 {
                let sender = SocketAddr::from(([127, 0, 0, 1], (us / gap_us % clients) as u16));
                interval.on_request(now, Patience::Independent { sender, lingers }, true);
                oldest.get_or_insert(now);
            }
            if let Some(since) = oldest.take_if(|_| interval.delay(now, 100).is_zero()) {
                interval.on_batch_written(now);
                writes += u64::from(us >= 1_000_000);
                longest = longest.max(now - since);
            }
        }
        (writes, longest.as_micros().div_ceil(1000))
    }

    #[test]
    fn many_independent_clients_share_their_writes() {
        assert_eq!(run(10, 1250, true, false), (333, 3));
        assert_eq!(run(10, 400, true, true), (200, 3));
        assert_eq!(run(50, 5000, false, false), (1000, 1));
    }

    #[test]
    fn a_lone_client_and_rare_requests_never_wait() {
        for (clients, requests_per_s, lingers) in
            [(1, 10_000, true), (1, 10_000, false), (50, 1250, false), (10, 125, true)]
        {
            for is_store_shared in [false, true] {
                assert_eq!(run(clients, requests_per_s, lingers, is_store_shared), (requests_per_s, 0));
            }
        }
    }

    /// Returns the requests of 20 s from `threads` that wait for each reply, and use 32 connections in turn. A write takes 200 µs.
    fn run_pool(threads: u64, patience: impl Fn(SocketAddr) -> Patience) -> u64 {
        let (mut interval, mut now, mut requests) = (WriteInterval::new(false), Duration::ZERO, 0);
        while now < Duration::from_secs(20) {
            for _ in 0..threads {
                interval.on_request(
                    now,
                    patience(SocketAddr::from(([127, 0, 0, 1], (requests % 32) as u16))),
                    false,
                );
                requests += 1;
            }
            now += interval.delay(now, 100);
            interval.on_batch_written(now);
            now += Duration::from_micros(200);
        }
        requests
    }

    #[test]
    fn a_pool_of_connections_does_not_hide_clients_that_wait() {
        for lingers in [false, true] {
            let rates = |threads| {
                (
                    run_pool(threads, |sender| Patience::Independent { sender, lingers }),
                    run_pool(threads, |_| Patience::None),
                )
            };
            let ((alone, undelayed), (together, all_undelayed)) = (rates(1), rates(3));
            assert_eq!(alone, undelayed);
            assert!(together * 100 > all_undelayed * 95, "{together} of {all_undelayed}");
        }
    }
}
