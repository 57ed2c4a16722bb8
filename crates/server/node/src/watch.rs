//! Checks regularly what an operator should know in time: how full the disk is, whether the clock is wrong, and how
//! many messages the log left out.

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};

use klamm_broker::{Broker, IN_PROCESS_ADDRESS, Principal, TopicMetrics};
use klamm_client::{Client, Options};
use klamm_env::{CLOCK_SKEW_MAX_MS, Clock, Env, LogLimit, Space};
use klamm_net::Server;
use klamm_store_file::DiskSpace;
use parking_lot::Mutex;
use tokio::{task::JoinHandle, time::timeout};
use tracing::{info, warn};

/// Between two looks.
const INTERVAL: Duration = Duration::from_secs(10);
/// How full the disk is at each warning, in percent.
const WARNINGS_PERCENT: [u64; 3] = [90, 95, 99];
/// A disk whose use goes up and down around a warning's limit by less than this is warned of once, in percent.
const SLACK_PERCENT: u64 = 2;

/// The rate at which a disk fills is measured over this time.
const TREND_WINDOW: Duration = Duration::from_secs(600);
/// A disk that will be full sooner is warned of once in each window, however much space it has.
const TIME_LEFT_MIN: Duration = Duration::from_secs(2 * 3600);
/// A warning names so many topics.
const LARGEST_TOPICS: usize = 3;
/// How long a warning waits for the other brokers to report the sizes of topics.
const SIZES_TIMEOUT: Duration = Duration::from_secs(2);

/// The space of the data folder's disk, as of the last look; of several, that with the least left.
pub(crate) type Seen = Arc<Mutex<Option<Space>>>;

/// The task. Dropping this ends it.
pub(crate) struct Watch(JoinHandle<()>);

impl Watch {
    /// Starts the task; it looks at once.
    pub(crate) fn start(
        Env { clock, disk, .. }: Env,
        folders: Vec<(Option<Arc<DiskSpace>>, PathBuf)>,
        server: Weak<Server>,
        broker: Weak<Broker>,
        seen: Seen,
    ) -> Self {
        Self(tokio::spawn(async move {
            let mut folders: Vec<_> =
                folders.into_iter().map(|folder| (folder, Fullness::default(), Trend::default())).collect();
            let clock_lines = LogLimit::once_per_minute();
            let mut could_expire = true;
            while let (Some(server), Some(broker)) = (server.upgrade(), broker.upgrade()) {
                log_left_out(&server, &broker, clock.monotonic());
                drop(server);
                log_clock(&*clock, &clock_lines, &mut could_expire);
                // There are places without a size, and a look that failed is made up for by the next.
                let mut least = None::<Space>;
                for ((monitored, folder), fullness, trend) in &mut folders {
                    let Ok(space) = disk.space(folder).await else { continue };
                    // For producers, the disk is full at its threshold.
                    let usable =
                        monitored.as_ref().and_then(|disk| disk.bytes_for_records()).unwrap_or(space.usable);
                    let is_imminent = trend.observe(clock.monotonic(), usable);
                    fullness
                        .log(folder, Space { usable, ..space }, trend.time_left(usable), is_imminent, &broker)
                        .await;
                    least = least.filter(|least| least.usable <= space.usable).or(Some(space));
                }
                drop(broker);
                if least.is_some() {
                    *seen.lock() = least;
                }
                tokio::time::sleep(INTERVAL).await;
            }
        }))
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Says how many lines the log left out until now, since the last time.
pub(crate) fn log_left_out(server: &Server, broker: &Broker, now: Duration) {
    server.log_suppressed(now);
    broker.log_suppressed(now);
}

/// Warns of a clock that is not followed. `could_expire` is the result of the last look: just after a start, the clocks of a cluster
/// have not been compared yet.
fn log_clock(clock: &dyn Clock, lines: &LogLimit, could_expire: &mut bool) {
    let (ahead_ms, may_expire) = (clock.wall_ms().saturating_sub(clock.steady_ms()), clock.may_expire());
    let is_paused = !std::mem::replace(could_expire, may_expire) && !may_expire;
    if ahead_ms.unsigned_abs() > CLOCK_SKEW_MAX_MS && lines.allows(clock.monotonic()) {
        warn!(
            ahead_ms,
            may_expire,
            "the system's clock has jumped, or differs from the cluster's; the broker disregards it"
        );
    } else if is_paused && lines.allows(clock.monotonic()) {
        warn!(
            "no majority of the brokers agrees on the time, so nothing expires; start the others, or synchronise their clocks"
        );
    }
}

/// The cluster's largest topics with their sizes: a disk also has the replicas of partitions that other brokers lead. If those do not
/// respond, only this broker's partitions count.
#[klamm_env::boxed]
async fn largest_topics(broker: &Arc<Broker>) -> String {
    let options = Options {
        bootstrap: vec![IN_PROCESS_ADDRESS.to_owned()],
        client_id: "disk-watch".to_owned(),
        ..Options::default()
    };
    let client =
        Client::new(broker.in_process_env(Principal::program(), Ipv4Addr::LOCALHOST.into()), options);
    let led_here = |topic: TopicMetrics| {
        (topic.name.to_string(), topic.partitions.iter().map(|partition| partition.bytes).sum())
    };
    let mut sizes = match timeout(SIZES_TIMEOUT, client.topic_sizes()).await {
        Ok(Ok(sizes)) => sizes,
        _ => broker.topic_metrics().into_iter().map(led_here).collect(),
    };
    let mut largest = Vec::new();
    while largest.len() < LARGEST_TOPICS
        && let Some((name, bytes)) =
            sizes.iter().max_by_key(|(_, bytes)| **bytes).map(|(name, bytes)| (name.clone(), *bytes))
    {
        sizes.remove(&name);
        largest.push(format!("{name} ({} MiB)", bytes >> 20));
    }
    largest.join(", ")
}

/// How fast a disk fills.
#[derive(Debug, Default)]
struct Trend {
    /// When the current window began, and the free bytes then.
    start: Option<(Duration, u64)>,
    /// The bytes a second that were used up in the last complete window, or else so far.
    rate: u64,
    has_complete_window: bool,
}

impl Trend {
    /// Takes in the free bytes. True at the end of a window whose rate would fill the disk soon.
    fn observe(&mut self, now: Duration, free_bytes: u64) -> bool {
        let (since, before) = *self.start.get_or_insert((now, free_bytes));
        let elapsed = now.saturating_sub(since);
        let is_complete = elapsed >= TREND_WINDOW;
        if is_complete || !self.has_complete_window {
            self.rate = before.saturating_sub(free_bytes).checked_div(elapsed.as_secs()).unwrap_or(0);
        }
        if is_complete {
            (self.start, self.has_complete_window) = (Some((now, free_bytes)), true);
        }
        is_complete && self.time_left(free_bytes).is_some_and(|left| left < TIME_LEFT_MIN)
    }

    fn time_left(&self, free_bytes: u64) -> Option<Duration> {
        free_bytes.checked_div(self.rate).map(Duration::from_secs)
    }
}

/// How many warnings hold.
#[derive(Debug, Default)]
struct Fullness(usize);

/// What changed since the last look.
#[derive(Debug, PartialEq, Eq)]
enum Change {
    NearlyFull,
    SpaceAgain,
}

impl Fullness {
    fn look(&mut self, used_percent: u64) -> Option<Change> {
        let passed = |percent| WARNINGS_PERCENT.iter().filter(|limit| **limit <= percent).count();
        let before = self.0;
        self.0 = passed(used_percent).max(before.min(passed(used_percent + SLACK_PERCENT)));
        match self.0 {
            now if now > before => Some(Change::NearlyFull),
            0 if before > 0 => Some(Change::SpaceAgain),
            _ => None,
        }
    }

    async fn log(
        &mut self,
        folder: &Path,
        Space { total, usable: free_bytes }: Space,
        time_left: Option<Duration>,
        is_imminent: bool,
        broker: &Arc<Broker>,
    ) {
        let free_percent = u128::from(free_bytes) * 100 / u128::from(total.max(1));
        let used_percent = 100_u64.saturating_sub(free_percent as u64);
        let data = folder.display();
        match self.look(used_percent).or(is_imminent.then_some(Change::NearlyFull)) {
            Some(Change::NearlyFull) => {
                let (minutes_left, largest_topics) =
                    (time_left.map(|left| left.as_secs() / 60), largest_topics(broker).await);
                warn!(%data, used_percent, free_bytes, minutes_left, largest_topics, "the disk is nearly full; add space, or let topics keep less");
            }
            Some(Change::SpaceAgain) => info!(%data, used_percent, free_bytes, "the disk has space again"),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_warned_of_once() {
        let mut fullness = Fullness::default();
        let mut said = |percent| fullness.look(percent);
        let full = || Some(Change::NearlyFull);
        assert_eq!([said(0), said(89), said(90), said(91), said(94)], [None, None, full(), None, None]);
        assert_eq!([said(95), said(100), said(100)], [full(), full(), None]);
        assert_eq!([said(98), said(99), said(96), said(99)], [None, None, None, full()]);
        assert_eq!([said(89), said(90), said(88)], [None, None, None], "there is a slack");
        assert_eq!([said(87), said(87), said(90)], [Some(Change::SpaceAgain), None, full()]);
        assert_eq!([said(100), said(0)], [full(), Some(Change::SpaceAgain)], "it may jump");
    }
}

#[test]
fn a_disk_that_fills_fast_is_reported_at_the_end_of_a_window() {
    let mut trend = Trend::default();
    let mut observe = |minutes: u64, free_minutes: u64| {
        trend.observe(Duration::from_secs(minutes * 60), free_minutes * 60_000)
    };
    let reported = [
        observe(0, 135),
        observe(5, 130),
        observe(10, 125),
        observe(19, 116),
        observe(20, 115),
        observe(30, 115),
    ];
    assert_eq!(reported, [false, false, false, false, true, false]);
}
