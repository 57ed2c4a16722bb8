//! Decides how many of a runtime's workers should be awake. The caller reports events and passes in the monotonic time.

use std::time::Duration;

/// More workers wake when none of those that are awake has been idle for this long.
pub(super) const SATURATION_TIMEOUT: Duration = Duration::from_millis(5);
/// The load is measured over this time.
const WINDOW: Duration = Duration::from_millis(100);
/// The workers that stay awake are busy for at most this part of their time.
const UTILIZATION_MAX: f64 = 0.7;
/// With fewer wake-ups in a window, watching the load would cost more than resting saves.
const WAKE_UPS_MIN: u32 = 50;
/// The same while workers rest, when an equal load causes far fewer.
const RESTING_WAKE_UPS_MIN: u32 = 12;
/// With more work for each wake-up, its cost does not matter.
const WORK_PER_WAKE_UP_MAX: Duration = Duration::from_micros(400);

/// The state of the workers, and their recent load. A worker runs, is parked by Tokio, or rests.
#[derive(Debug)]
pub(super) struct Demand {
    workers: usize,
    /// The number of workers that should not rest; at least one.
    wanted: usize,
    parked: usize,
    resting: usize,
    /// The time of the last event.
    at: Duration,
    /// The last time at which there was spare capacity.
    spare_at: Duration,
    window: Window,
}

#[derive(Debug, Default)]
struct Window {
    since: Duration,
    /// The sum of the workers' running times.
    busy: Duration,
    wake_ups: u32,
}

impl Demand {
    /// Starts at the time zero, with all workers running.
    pub(super) fn new(workers: usize) -> Self {
        let (parked, resting, at, spare_at, window) = Default::default();
        Self { workers, wanted: workers, parked, resting, at, spare_at, window }
    }

    /// Records that a worker parks. Returns how many workers should start to rest.
    pub(super) fn on_park(&mut self, now: Duration) -> usize {
        let has_measured = self.advance(now);
        self.parked += 1;
        if has_measured { self.awake().saturating_sub(self.wanted) } else { 0 }
    }

    pub(super) fn on_unpark(&mut self, now: Duration) {
        self.account(now);
        self.parked -= 1;
        self.window.wake_ups += 1;
    }

    /// Lets a running worker rest, unless it is needed.
    pub(super) fn try_rest(&mut self, now: Duration) -> bool {
        self.account(now);
        let is_spare = self.awake() > self.wanted;
        self.resting += usize::from(is_spare);
        is_spare
    }

    /// Ends the rest of a worker if it is needed.
    pub(super) fn try_resume(&mut self, now: Duration) -> bool {
        self.account(now);
        let is_needed = self.awake() < self.wanted;
        self.resting -= usize::from(is_needed);
        is_needed
    }

    /// Checks the load. While any worker rests, this must be called each [`SATURATION_TIMEOUT`], because saturated workers never park.
    pub(super) fn on_tick(&mut self, now: Duration) {
        self.account(now);
        if now.saturating_sub(self.spare_at) >= SATURATION_TIMEOUT {
            self.wanted = self.workers.min(2 * self.awake());
            (self.spare_at, self.window) = (now, Window { since: now, ..Window::default() });
        } else if now.saturating_sub(self.window.since) >= 2 * WINDOW {
            // No worker has parked since the window was due, so the runtime is idle.
            self.advance(now);
        }
    }

    /// Overrides the decision for one window. Returns how many workers should start to rest.
    #[cfg(test)]
    pub(super) fn want(&mut self, workers: usize, now: Duration) -> usize {
        (self.wanted, self.window) = (workers, Window { since: now, ..Window::default() });
        self.awake().saturating_sub(workers)
    }

    fn awake(&self) -> usize {
        self.workers - self.resting
    }

    fn account(&mut self, now: Duration) {
        let running = self.awake() - self.parked;
        self.window.busy += now.saturating_sub(self.at) * running as u32;
        self.at = now;
        if self.parked > 0 {
            self.spare_at = now;
        }
    }

    /// Ends the window if it is due, and returns whether it did.
    fn advance(&mut self, now: Duration) -> bool {
        self.account(now);
        let Window { since, busy, wake_ups } = self.window;
        let length = now.saturating_sub(since);
        if length < WINDOW {
            return false;
        }
        // The workers that have just resumed caused wake-ups too.
        let wake_ups_min =
            if self.resting > 0 { RESTING_WAKE_UPS_MIN } else { WAKE_UPS_MIN + self.workers as u32 };
        let is_frequent = f64::from(wake_ups) >= f64::from(wake_ups_min) * length.div_duration_f64(WINDOW);
        self.wanted = match is_frequent && busy <= WORK_PER_WAKE_UP_MAX * wake_ups {
            true => ((busy.div_duration_f64(length) / UTILIZATION_MAX) as usize + 1).min(self.workers),
            false => self.workers,
        };
        self.window = Window { since: now, ..Window::default() };
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Eight workers that follow the decisions at once.
    struct Workers {
        demand: Demand,
        now: Duration,
    }

    impl Workers {
        fn parked() -> Self {
            let mut demand = Demand::new(8);
            for _ in 0..8 {
                demand.on_park(Duration::ZERO);
            }
            Self { demand, now: Duration::ZERO }
        }

        fn pass(&mut self, time: Duration) {
            let end = self.now + time;
            while self.now < end {
                self.now = end.min(self.now + SATURATION_TIMEOUT);
                if self.demand.resting > 0 {
                    self.demand.on_tick(self.now);
                }
                while self.demand.try_resume(self.now) {
                    self.demand.on_park(self.now);
                }
            }
        }

        /// For a second, up to `parallel` workers wake in each period and run for a while.
        fn load(&mut self, parallel: usize, period_us: u64, work_us: u64) -> usize {
            for _ in 0..1_000_000 / period_us {
                let running = parallel.min(self.demand.awake());
                (0..running).for_each(|_| self.demand.on_unpark(self.now));
                self.pass(Duration::from_micros(work_us));
                let spare: usize = (0..running).map(|_| self.demand.on_park(self.now)).sum();
                for _ in 0..spare {
                    self.demand.on_unpark(self.now);
                    assert!(self.demand.try_rest(self.now));
                }
                self.pass(Duration::from_micros(period_us - work_us));
            }
            self.demand.awake()
        }
    }

    #[test]
    fn only_frequent_short_work_lets_workers_rest() {
        let awake = |parallel, period_us, work_us| Workers::parked().load(parallel, period_us, work_us);
        assert_eq!(awake(1, 500, 100), 1);
        assert_eq!(awake(1, 200, 160), 2);
        assert_eq!(awake(4, 200, 120), 4);
        assert_eq!(awake(1, 10_000, 100), 8, "wake-ups are rare");
        assert_eq!(awake(1, 1900, 600), 8, "the work outweighs its wake-up");
    }

    #[test]
    fn workers_go_on_resting_at_a_rate_that_would_not_start_it() {
        let mut workers = Workers::parked();
        workers.load(1, 500, 100);
        assert_eq!([4000, 20_000].map(|period_us| workers.load(1, period_us, 100)), [1, 8]);
    }

    #[test]
    fn the_last_worker_never_rests() {
        let mut workers = Workers::parked();
        workers.load(1, 500, 1);
        workers.demand.on_unpark(workers.now);
        assert!(!workers.demand.try_rest(workers.now));
    }

    #[test]
    fn each_timeout_of_saturation_doubles_the_workers() {
        let mut workers = Workers::parked();
        workers.load(1, 500, 100);
        workers.demand.on_unpark(workers.now);
        let awake = [(); 4].map(|()| {
            workers.now += SATURATION_TIMEOUT;
            workers.demand.on_tick(workers.now);
            while workers.demand.try_resume(workers.now) {}
            workers.demand.awake()
        });
        assert_eq!(awake, [2, 4, 8, 8]);
    }

    #[test]
    fn no_worker_rests_in_an_idle_runtime() {
        let mut workers = Workers::parked();
        assert_eq!(workers.load(1, 500, 100), 1);
        workers.pass(4 * WINDOW);
        assert_eq!(workers.demand.awake(), 8);
    }
}
