//! Quota accounting (KIP-13, KIP-124, KIP-612), and the time for which a connection is muted. `throttling` charges requests to the
//! accounts.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use klamm_env::Clock;
use klamm_security::Quota;
use parking_lot::Mutex;

use crate::LimitService;

/// The burst allowance: an idle client may use this much time's worth of its quota at once (Kafka's `quota.window.num` and
/// `quota.window.size.seconds`).
pub(super) const BURST_ALLOWANCE: Duration = Duration::from_secs(10);
/// The longest throttle time. It caps a client's debt, so a muted connection recovers after a far too low quota is raised.
pub(super) const THROTTLE_TIME_MAX: Duration = Duration::from_secs(60);
/// Idle accounts are evicted when there are at least this many accounts, and twice as many as after the last eviction.
const ACCOUNTS_BEFORE_EVICTION_MIN: usize = 10_000;
/// The key of a quota account: the kind of quota, the user (or the IP address), and the client id. Unused parts are empty.
pub(super) type AccountKey = (Quota, String, String);

fn time_to_pay_off(amount: f64, rate: f64) -> Duration {
    // A rate of 0 blocks a client, but the wait is capped so that it can still retry.
    Duration::try_from_secs_f64(amount / rate.max(1e-9)).unwrap_or(THROTTLE_TIME_MAX).min(THROTTLE_TIME_MAX)
}

/// The quota accounts of all clients.
#[derive(Default)]
pub(crate) struct QuotaAccounts(Mutex<Ledger>);

struct Account {
    /// The monotonic time by which the usage so far is paid off.
    paid_off_at: Duration,
    /// The quota's rate when the account was last used.
    rate: f64,
}

#[derive(Default)]
struct Ledger {
    accounts: BTreeMap<AccountKey, Account>,
    /// The number of accounts that remained after the last eviction of idle ones.
    len_after_eviction: usize,
}

impl QuotaAccounts {
    /// Charges `amount` to an account, and returns how long its client must wait.
    pub(super) fn charge(&self, key: AccountKey, amount: f64, rate: f64, now: Duration) -> Duration {
        self.try_charge(key, amount, rate, now, Duration::MAX).unwrap_or_else(|wait| wait)
    }

    /// Charges `amount` to an account, or returns an error if its debt already exceeds `debt_max`. Both results hold the time to wait.
    pub(super) fn try_charge(
        &self,
        key: AccountKey,
        amount: f64,
        rate: f64,
        now: Duration,
        debt_max: Duration,
    ) -> Result<Duration, Duration> {
        let mut ledger = self.0.lock();
        let paid_at = ledger.paid_off_at(key, rate, now);
        let debt = paid_at.saturating_sub(now + BURST_ALLOWANCE);
        if debt > debt_max {
            return Err(debt);
        }
        // The stored time is shifted forward by `BURST_ALLOWANCE`, so that it is never negative.
        *paid_at = ((*paid_at).max(now) + time_to_pay_off(amount, rate))
            .min(now + BURST_ALLOWANCE + THROTTLE_TIME_MAX);
        Ok(paid_at.saturating_sub(now + BURST_ALLOWANCE))
    }

    /// Takes `amount` of an earlier charge back, and returns how long the account's client must still wait.
    pub(super) fn refund(&self, key: AccountKey, amount: f64, rate: f64, now: Duration) -> Duration {
        let mut ledger = self.0.lock();
        let paid_at = ledger.paid_off_at(key, rate, now);
        *paid_at = paid_at.saturating_sub(time_to_pay_off(amount, rate));
        paid_at.saturating_sub(now + BURST_ALLOWANCE)
    }

    /// Charges one unit to an account and returns true, unless its client would then have to wait.
    fn try_charge_one(&self, key: AccountKey, rate: f64, now: Duration) -> bool {
        let mut ledger = self.0.lock();
        let paid_at = ledger.paid_off_at(key, rate, now);
        let next = (*paid_at).max(now) + time_to_pay_off(1.0, rate);
        let is_allowed = next <= now + BURST_ALLOWANCE;
        if is_allowed {
            *paid_at = next;
        }
        is_allowed
    }
}

impl Ledger {
    /// Returns the time by which an account is paid off. If its quota has been raised, the outstanding usage is paid off at the new rate.
    fn paid_off_at(&mut self, key: AccountKey, rate: f64, now: Duration) -> &mut Duration {
        if self.accounts.len() >= ACCOUNTS_BEFORE_EVICTION_MIN.max(2 * self.len_after_eviction) {
            self.accounts.retain(|_, account| account.paid_off_at > now);
            self.len_after_eviction = self.accounts.len();
        }
        let account = self.accounts.entry(key).or_insert(Account { paid_off_at: Duration::ZERO, rate });
        if rate > account.rate {
            let remaining = account.paid_off_at.saturating_sub(now);
            account.paid_off_at = now + time_to_pay_off(remaining.as_secs_f64() * account.rate, rate);
        }
        account.rate = rate;
        &mut account.paid_off_at
    }
}

/// Returns the canonical form of an IP address, which quotas are keyed by. Returns None if the text is not an IP address.
pub(crate) fn canonical_ip_address(address: &str) -> Option<String> {
    Some(address.parse::<IpAddr>().ok()?.to_canonical().to_string())
}

impl LimitService {
    /// Returns true if the connection rate quota allows `address` one more connection now, and charges it (KIP-612).
    pub fn may_connect(&self, address: IpAddr) -> bool {
        let image = self.local_shards.image.load();
        if image.quotas().is_empty() {
            return true;
        }
        let address = address.to_canonical().to_string();
        let Some(rate) = image.quotas().connections(&address) else { return true };
        let key = (Quota::Connections, address, String::new());
        self.accounts.try_charge_one(key, rate.get(), self.env.clock.monotonic())
    }
}

/// The time until which throttling delays a connection's requests or a share session's acquisitions, in microseconds of the monotonic
/// clock.
#[derive(Default)]
pub(crate) struct MutedUntil(AtomicU64);

impl MutedUntil {
    /// Returns the remaining throttle time.
    pub(crate) fn remaining(&self, clock: &dyn Clock) -> Duration {
        match self.0.load(Relaxed) {
            0 => Duration::ZERO,
            until => Duration::from_micros(until).saturating_sub(clock.monotonic()),
        }
    }

    /// Whether the client was throttled, and has waited for all of that time.
    pub(super) fn has_waited(&self, now: Duration) -> bool {
        let until = Duration::from_micros(self.0.load(Relaxed));
        !until.is_zero() && until <= now
    }

    pub(super) fn extend(&self, until: Duration) {
        self.0.fetch_max(until.as_micros() as u64, Relaxed);
    }
}

#[cfg(test)]
#[test]
fn throttles_over_quota() {
    let accounts = QuotaAccounts::default();
    let charge = |user: &str, amount, now| {
        let key = (Quota::Produce, user.to_owned(), String::new());
        accounts.charge(key, amount, 100.0, Duration::from_secs(now)).as_secs_f64()
    };
    assert_eq!(charge("a", 1000.0, 50), 0.0, "ten seconds' worth at once");
    assert_eq!(charge("a", 200.0, 50), 2.0);
    assert_eq!(charge("b", 200.0, 50), 0.0, "another account");
    assert_eq!(charge("a", 200.0, 52), 2.0, "it waited, and goes on at its rate");
    assert_eq!(charge("a", 100.0, 80), 0.0);
    (0..9).for_each(|_| assert!(charge("a", 1e9, 90) > 0.0));
    assert_eq!(charge("a", 1.0, 90), 60.0, "debts do not grow for ever");
    let take = |now| {
        accounts.try_charge_one(
            (Quota::Connections, "a".to_owned(), String::new()),
            0.5,
            Duration::from_secs(now),
        )
    };
    assert_eq!((0..9).filter(|_| take(100)).count(), 5, "ten seconds' worth at once");
    assert_eq!((0..9).filter(|_| take(104)).count(), 2, "those that were refused do not count");
}
