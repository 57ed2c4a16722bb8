//! The accounts of quotas (KIP-13, KIP-124, KIP-612), and how long a connection is muted. `throttling` charges requests to them.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use klamm_security::Quota;
use parking_lot::Mutex;

use crate::Broker;

/// So much can be done at once by whoever did nothing before (Kafka's `quota.window.num` and `quota.window.size.seconds`).
pub(super) const BURST: Duration = Duration::from_secs(10);
/// Nobody waits longer than that: a quota that was far too low does no harm for long once it is raised.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(60);
/// Accounts that are at rest are looked for when there are so many, and twice as many as after the last look.
const ACCOUNTS_MANY: usize = 10_000;
/// Whose account it is: a user, a client id, or both.
pub(super) type Owner = (Quota, String, String);

fn cost(amount: f64, rate: f64) -> Duration {
    // A rate of 0 stops a client, but it must still be able to ask again.
    Duration::try_from_secs_f64(amount / rate.max(1e-9)).unwrap_or(WAIT_MAX).min(WAIT_MAX)
}

/// When each owner has paid for what it did, by the monotonic clock.
#[derive(Default)]
pub(crate) struct Accounts(Mutex<Paid>);

#[derive(Default)]
struct Paid {
    at: BTreeMap<Owner, Duration>,
    /// How many there were after the last look for those at rest.
    active: usize,
}

impl Accounts {
    /// Charges an owner; how long it has to wait.
    pub(super) fn charge(&self, owner: Owner, amount: f64, rate: f64, now: Duration) -> Duration {
        self.try_charge(owner, amount, rate, now, Duration::MAX).unwrap_or_else(|wait| wait)
    }

    /// Charges an owner unless its debt is above `debt_max` already. Either way, returns how long it has to wait.
    pub(super) fn try_charge(
        &self,
        owner: Owner,
        amount: f64,
        rate: f64,
        now: Duration,
        debt_max: Duration,
    ) -> Result<Duration, Duration> {
        let mut paid = self.0.lock();
        let paid_at = paid.of(owner, now);
        let debt = paid_at.saturating_sub(now + BURST);
        if debt > debt_max {
            return Err(debt);
        }
        // All times are later by the burst, so that none is negative.
        *paid_at = ((*paid_at).max(now) + cost(amount, rate)).min(now + BURST + WAIT_MAX);
        Ok(paid_at.saturating_sub(now + BURST))
    }

    /// Charges an owner for one thing, unless it would have to wait.
    fn take_one(&self, owner: Owner, rate: f64, now: Duration) -> bool {
        let mut paid = self.0.lock();
        let paid_at = paid.of(owner, now);
        let next = (*paid_at).max(now) + cost(1.0, rate);
        let may = next <= now + BURST;
        if may {
            *paid_at = next;
        }
        may
    }
}

impl Paid {
    fn of(&mut self, owner: Owner, now: Duration) -> &mut Duration {
        if self.at.len() >= ACCOUNTS_MANY.max(2 * self.active) {
            self.at.retain(|_, paid_at| *paid_at > now);
            self.active = self.at.len();
        }
        self.at.entry(owner).or_default()
    }
}

/// An address as quotas name it: there are several ways to write one.
pub(crate) fn canonical(address: &str) -> Option<String> {
    Some(address.parse::<IpAddr>().ok()?.to_canonical().to_string())
}

impl Broker {
    /// Whether an address may open one more connection now (KIP-612).
    pub fn may_connect(&self, address: IpAddr) -> bool {
        let image = self.local_shards.image.load();
        if image.quotas().is_empty() {
            return true;
        }
        let address = address.to_canonical().to_string();
        let Some(rate) = image.quotas().connections(&address) else { return true };
        let owner = (Quota::Connections, address, String::new());
        self.accounts.take_one(owner, rate.get(), self.env.clock.monotonic())
    }
}

/// Until when a connection's requests wait, in microseconds of the monotonic clock.
#[derive(Default)]
pub(crate) struct Muted(AtomicU64);

impl Muted {
    /// How long they wait from now on.
    pub(crate) fn left(&self, now: Duration) -> Duration {
        Duration::from_micros(self.0.load(Relaxed)).saturating_sub(now)
    }

    /// Whether the connection was throttled, and has waited for all of that time.
    pub(super) fn has_waited(&self, now: Duration) -> bool {
        self.0.load(Relaxed) > 0 && self.left(now).is_zero()
    }

    pub(super) fn extend(&self, until: Duration) {
        self.0.fetch_max(until.as_micros() as u64, Relaxed);
    }
}

#[cfg(test)]
#[test]
fn throttles_over_quota() {
    let accounts = Accounts::default();
    let charge = |user: &str, amount, now| {
        let owner = (Quota::Produce, user.to_owned(), String::new());
        accounts.charge(owner, amount, 100.0, Duration::from_secs(now)).as_secs_f64()
    };
    assert_eq!(charge("a", 1000.0, 50), 0.0, "ten seconds' worth at once");
    assert_eq!(charge("a", 200.0, 50), 2.0);
    assert_eq!(charge("b", 200.0, 50), 0.0, "another account");
    assert_eq!(charge("a", 200.0, 52), 2.0, "it waited, and goes on at its rate");
    assert_eq!(charge("a", 100.0, 80), 0.0);
    (0..9).for_each(|_| assert!(charge("a", 1e9, 90) > 0.0));
    assert_eq!(charge("a", 1.0, 90), 60.0, "debts do not grow for ever");
    let take = |now| {
        accounts.take_one((Quota::Connections, "a".to_owned(), String::new()), 0.5, Duration::from_secs(now))
    };
    assert_eq!((0..9).filter(|_| take(100)).count(), 5, "ten seconds' worth at once");
    assert_eq!((0..9).filter(|_| take(104)).count(), 2, "those that were refused do not count");
}
