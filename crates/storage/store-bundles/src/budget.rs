//! The token buckets that space bundles. The caller passes the monotonic time.

use std::time::Duration;

/// The capacity of the bucket.
const BURST_PUTS: f64 = 60.0;
/// The debt at which bundles are furthest apart. Further debt is forgiven, so that retries during an outage do not slow writes for long.
const DEBT_MAX: f64 = 240.0;
/// The debt up to which a proxy follows its owner's schedule instead of its own.
const BORROWED_PUTS_MAX: f64 = 4.0;
/// Debt adds at most one interval between bundles, and at most this. Calls between brokers time out after 3 s.
const EXTRA_SPACING_MAX: Duration = Duration::from_millis(500);

/// The mean times between a broker's small puts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PutIntervals {
    /// The interval while no client is held back; zero if there is no budget.
    pub usual: Duration,
    /// The interval while a client is held back. It is at most the usual one.
    pub shortest: Duration,
}

/// A budget that yields to clients which it holds back, up to a ceiling (`docs/adr/0096`).
#[derive(Debug)]
pub(crate) struct PutBudget {
    usual: TokenBucket,
    ceiling: TokenBucket,
}

impl PutBudget {
    /// `requests` is the current value of the counter that [`Self::delays`] receives.
    pub(crate) fn new(now: Duration, requests: u64) -> Self {
        Self { usual: TokenBucket::new(now, requests), ceiling: TokenBucket::new(now, requests) }
    }

    /// Charges the requests since the last call. Returns the time until the next bundle, and that until a bundle for a client that is held
    /// back.
    pub(crate) fn delays(
        &mut self,
        now: Duration,
        intervals: PutIntervals,
        requests: u64,
    ) -> (Duration, Duration) {
        let usual = self.usual.delay(now, intervals.usual, requests);
        let shortest = self.ceiling.delay(now, intervals.shortest, requests);
        if intervals.shortest < intervals.usual { (usual.max(shortest), shortest) } else { (usual, usual) }
    }

    /// Returns true if a bundle may go early. The later ones repay it.
    pub(crate) fn can_borrow(&self) -> bool {
        self.usual.tokens > -BORROWED_PUTS_MAX
    }

    /// A bundle for a client that is held back leaves no debt, so that the other clients do not repay it afterwards.
    pub(crate) fn on_bundle(&mut self, now: Duration, has_yielded: bool) {
        (self.usual.last_bundle, self.ceiling.last_bundle) = (now, now);
        if has_yielded && self.usual.tokens < 1.0 {
            self.usual.tokens = self.usual.tokens.min(0.0) + 1.0;
        }
    }
}

#[derive(Debug)]
struct TokenBucket {
    /// Negative while requests that do not wait, such as those of checkpoints, have overdrawn the budget.
    tokens: f64,
    updated: Duration,
    /// The total number of requests that have been charged.
    charged: u64,
    last_bundle: Duration,
}

impl TokenBucket {
    /// Creates a full bucket.
    fn new(now: Duration, requests: u64) -> Self {
        Self { tokens: BURST_PUTS, updated: now, charged: requests, last_bundle: now }
    }

    /// Charges the requests since the last call, and returns the time until the next bundle may be put.
    fn delay(&mut self, now: Duration, interval: Duration, requests: u64) -> Duration {
        if interval.is_zero() {
            *self = Self::new(now, requests);
            return Duration::ZERO;
        }
        let gained = now.saturating_sub(self.updated).div_duration_f64(interval);
        let spent = requests.saturating_sub(self.charged) as f64;
        self.tokens = (self.tokens + gained - spent).clamp(-DEBT_MAX, BURST_PUTS);
        (self.updated, self.charged) = (now, self.charged.max(requests));
        let missing = (1.0 - self.tokens).max(0.0);
        let spacing = interval + interval.mul_f64((missing / DEBT_MAX).min(1.0)).min(EXTRA_SPACING_MAX);
        interval.mul_f64(missing).min((self.last_bundle + spacing).saturating_sub(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(250);

    #[test]
    fn checkpoints_are_repaid_without_a_pause() {
        let (mut budget, mut now, mut requests) = (TokenBucket::new(Duration::ZERO, 0), Duration::ZERO, 0);
        for bundle in 0..10_000 {
            let delay = budget.delay(now, INTERVAL, requests);
            assert_eq!(delay.is_zero(), bundle < 60);
            assert!(delay < Duration::from_millis(285), "{delay:?}");
            now += delay;
            budget.last_bundle = now;
            requests += if bundle % 480 == 479 { 26 } else { 1 };
        }
        assert!((60.0..70.0).contains(&(requests as f64 - 4.0 * now.as_secs_f64())));
        assert_eq!(budget.delay(now + Duration::from_secs(5), INTERVAL, requests), Duration::ZERO);
    }

    #[test]
    fn yields_up_to_the_ceiling_and_leaves_no_debt() {
        let intervals = PutIntervals { usual: INTERVAL, shortest: INTERVAL / 5 };
        let (mut budget, mut now) = (PutBudget::new(Duration::ZERO, 0), Duration::ZERO);
        for requests in 0..2060 {
            now += budget.delays(now, intervals, requests).1;
            budget.delays(now, intervals, requests);
            budget.on_bundle(now, true);
        }
        assert_eq!(now.as_secs_f64().round(), 100.0);
        assert_eq!((budget.delays(now, intervals, 2060).0.as_secs_f64() * 1000.0).round(), 250.0);
    }

    #[test]
    fn any_debt_at_most_doubles_the_interval() {
        let mut budget = TokenBucket::new(Duration::ZERO, 0);
        assert_eq!(budget.delay(Duration::ZERO, INTERVAL, 1 << 40), 2 * INTERVAL);
        assert_eq!(budget.delay(Duration::ZERO, Duration::ZERO, 1 << 41), Duration::ZERO);
    }
}
