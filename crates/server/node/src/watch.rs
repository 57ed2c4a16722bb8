//! A periodic task that warns the operator about a filling disk and a wrong clock, and reports how many log lines were suppressed.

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

/// The time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The disk usage thresholds at which a warning is logged, in percent.
const WARNING_THRESHOLDS_PERCENT: [u64; 3] = [90, 95, 99];
/// The hysteresis, in percent: usage that fluctuates around a threshold by less than this causes only one warning.
const HYSTERESIS_PERCENT: u64 = 2;

/// The rate at which a disk fills is measured over this time.
const FILL_RATE_WINDOW: Duration = Duration::from_secs(600);
/// A disk that will be full within this time causes one warning per window, however much space it has.
const TIME_UNTIL_FULL_MIN: Duration = Duration::from_secs(2 * 3600);
/// The number of largest topics that a warning lists.
const LARGEST_TOPICS_LISTED: usize = 3;
/// How long a warning waits for the other brokers to report the sizes of topics.
const TOPIC_SIZES_TIMEOUT: Duration = Duration::from_secs(2);

/// The disk space of the data directory at the latest check. With several directories, it is that of the one with the least free space.
pub(crate) type LatestDiskSpace = Arc<Mutex<Option<Space>>>;

/// The handle of the periodic checks. Dropping it stops the task.
pub(crate) struct Watchdog(JoinHandle<()>);

impl Watchdog {
    /// Starts the task. The first check runs immediately.
    pub(crate) fn start(
        Env { clock, disk, .. }: Env,
        folders: Vec<(Option<Arc<DiskSpace>>, PathBuf)>,
        server: Weak<Server>,
        broker: Weak<Broker>,
        latest_space: LatestDiskSpace,
    ) -> Self {
        Self(tokio::spawn(async move {
            let mut folders: Vec<_> = folders
                .into_iter()
                .map(|folder| (folder, DiskWarningLevel::default(), DiskFillTrend::default()))
                .collect();
            let clock_log_limit = LogLimit::once_per_minute();
            let mut could_expire = true;
            while let (Some(server), Some(broker)) = (server.upgrade(), broker.upgrade()) {
                log_suppressed(&server, &broker, clock.monotonic());
                drop(server);
                warn_about_clock(&*clock, &clock_log_limit, &mut could_expire);
                // Some file systems report no size, and a check that fails is repeated in the next round.
                let mut least = None::<Space>;
                for ((monitored, folder), fullness, trend) in &mut folders {
                    let Ok(space) = disk.space(folder).await else { continue };
                    // For producers, the disk is full once it reaches the minimum free space.
                    let usable = monitored
                        .as_ref()
                        .and_then(|disk| disk.bytes_until_records_rejected())
                        .unwrap_or(space.usable);
                    let is_imminent = trend.observe(clock.monotonic(), usable);
                    fullness
                        .log(
                            folder,
                            Space { usable, ..space },
                            trend.time_until_full(usable),
                            is_imminent,
                            &broker,
                        )
                        .await;
                    least = least.filter(|least| least.usable <= space.usable).or(Some(space));
                }
                drop(broker);
                if least.is_some() {
                    *latest_space.lock() = least;
                }
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }))
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Logs how many lines the rate limits have suppressed since the previous call.
pub(crate) fn log_suppressed(server: &Server, broker: &Broker, now: Duration) {
    server.log_suppressed(now);
    broker.log_suppressed(now);
}

/// Warns if the broker disregards the system clock, or if expiry is paused. `could_expire` is the result of the previous check: a pause
/// must last for two checks, because the cluster's clocks have not been compared just after a start.
fn warn_about_clock(clock: &dyn Clock, log_limit: &LogLimit, could_expire: &mut bool) {
    let (ahead_ms, may_expire) = (clock.wall_ms().saturating_sub(clock.steady_ms()), clock.may_expire());
    let is_paused = !std::mem::replace(could_expire, may_expire) && !may_expire;
    if ahead_ms.unsigned_abs() > CLOCK_SKEW_MAX_MS && log_limit.allows(clock.monotonic()) {
        warn!(
            ahead_ms,
            may_expire,
            "the system's clock has jumped, or differs from the cluster's; the broker disregards it"
        );
    } else if is_paused && log_limit.allows(clock.monotonic()) {
        warn!(
            "no majority of the brokers agrees on the time, so nothing expires; start the others, or synchronise their clocks"
        );
    }
}

/// Formats the cluster's largest topics with their sizes. It covers the whole cluster because a disk also has replicas of partitions that
/// other brokers lead. If those brokers do not respond, only this broker's partitions count.
#[klamm_env::boxed]
async fn format_largest_topics(broker: &Arc<Broker>) -> String {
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
    let mut sizes = match timeout(TOPIC_SIZES_TIMEOUT, client.topic_sizes()).await {
        Ok(Ok(sizes)) => sizes,
        _ => broker.monitoring.topic_metrics().into_iter().map(led_here).collect(),
    };
    let mut largest = Vec::new();
    while largest.len() < LARGEST_TOPICS_LISTED
        && let Some((name, bytes)) =
            sizes.iter().max_by_key(|(_, bytes)| **bytes).map(|(name, bytes)| (name.clone(), *bytes))
    {
        sizes.remove(&name);
        largest.push(format!("{name} ({} MiB)", bytes >> 20));
    }
    largest.join(", ")
}

/// Tracks how fast a disk fills.
#[derive(Debug, Default)]
struct DiskFillTrend {
    /// The start time of the current window, and the free bytes at that time.
    start: Option<(Duration, u64)>,
    /// The bytes consumed per second in the last complete window, or else since the start.
    rate: u64,
    has_complete_window: bool,
}

impl DiskFillTrend {
    /// Records the free bytes. Returns true at the end of a window whose rate would fill the disk within `TIME_UNTIL_FULL_MIN`.
    fn observe(&mut self, now: Duration, free_bytes: u64) -> bool {
        let (since, before) = *self.start.get_or_insert((now, free_bytes));
        let elapsed = now.saturating_sub(since);
        let is_complete = elapsed >= FILL_RATE_WINDOW;
        if is_complete || !self.has_complete_window {
            self.rate = before.saturating_sub(free_bytes).checked_div(elapsed.as_secs()).unwrap_or(0);
        }
        if is_complete {
            (self.start, self.has_complete_window) = (Some((now, free_bytes)), true);
        }
        is_complete && self.time_until_full(free_bytes).is_some_and(|left| left < TIME_UNTIL_FULL_MIN)
    }

    fn time_until_full(&self, free_bytes: u64) -> Option<Duration> {
        free_bytes.checked_div(self.rate).map(Duration::from_secs)
    }
}

/// The number of warning thresholds that a disk's usage has currently passed.
#[derive(Debug, Default)]
struct DiskWarningLevel(usize);

/// A change in a disk's warning level since the previous check.
#[derive(Debug, PartialEq, Eq)]
enum DiskWarningChange {
    NearlyFull,
    SpaceRecovered,
}

impl DiskWarningLevel {
    fn update(&mut self, used_percent: u64) -> Option<DiskWarningChange> {
        let passed = |percent| WARNING_THRESHOLDS_PERCENT.iter().filter(|limit| **limit <= percent).count();
        let before = self.0;
        self.0 = passed(used_percent).max(before.min(passed(used_percent + HYSTERESIS_PERCENT)));
        match self.0 {
            now if now > before => Some(DiskWarningChange::NearlyFull),
            0 if before > 0 => Some(DiskWarningChange::SpaceRecovered),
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
        match self.update(used_percent).or(is_imminent.then_some(DiskWarningChange::NearlyFull)) {
            Some(DiskWarningChange::NearlyFull) => {
                let (minutes_left, largest_topics) =
                    (time_left.map(|left| left.as_secs() / 60), format_largest_topics(broker).await);
                warn!(%data, used_percent, free_bytes, minutes_left, largest_topics, "the disk is nearly full; add space, or let topics keep less");
            }
            Some(DiskWarningChange::SpaceRecovered) => {
                info!(%data, used_percent, free_bytes, "the disk has space again")
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_warned_of_once() {
        let mut fullness = DiskWarningLevel::default();
        let mut update = |percent| fullness.update(percent);
        let full = || Some(DiskWarningChange::NearlyFull);
        assert_eq!(
            [update(0), update(89), update(90), update(91), update(94)],
            [None, None, full(), None, None]
        );
        assert_eq!([update(95), update(100), update(100)], [full(), full(), None]);
        assert_eq!([update(98), update(99), update(96), update(99)], [None, None, None, full()]);
        assert_eq!([update(89), update(90), update(88)], [None, None, None], "there is a slack");
        assert_eq!(
            [update(87), update(87), update(90)],
            [Some(DiskWarningChange::SpaceRecovered), None, full()]
        );
        assert_eq!(
            [update(100), update(0)],
            [full(), Some(DiskWarningChange::SpaceRecovered)],
            "it may jump"
        );
    }
}

#[test]
fn a_disk_that_fills_fast_is_reported_at_the_end_of_a_window() {
    let mut trend = DiskFillTrend::default();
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
