//! Has clients wait that do more than their quotas allow (KIP-13, KIP-124, KIP-219). They get their answer at once, with how long they should
//! wait; what they ask before is answered after that time. Newer clients that make or delete too many partitions are refused (KIP-599).
//!
//! A fetch returns at most one burst of its quota, and no records while the quota is overdrawn. So reconnecting gains nothing.

use std::{
    collections::BTreeMap,
    mem,
    net::IpAddr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use klamm_protocol::{ApiKey, ErrorCode};
use klamm_security::Quota;
use parking_lot::Mutex;

use crate::{Broker, Principal, handlers, incoming::Incoming, session::BEFORE_LOGIN, topics::TopicError};

/// So much can be done at once by whoever did nothing before (Kafka's `quota.window.num` and `quota.window.size.seconds`).
const BURST: Duration = Duration::from_secs(10);
/// Nobody waits longer than that: a quota that was far too low does no harm for long once it is raised.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Accounts that are at rest are looked for when there are so many, and twice as many as after the last look.
const ACCOUNTS_MANY: usize = 10_000;
/// So long a client waits at most for the work of its requests (Kafka's `quota.window.size.seconds`): its heartbeats wait, too.
const WORK_WAIT_MAX: Duration = Duration::from_secs(1);

/// So long a request waits at most that came by HTTP or through another broker.
const PASSED_ON_WAIT_MAX: Duration = Duration::from_secs(5);

/// Whose account it is: a user, a client id, or both.
type Owner = (Quota, String, String);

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
    fn charge(&self, owner: Owner, amount: f64, rate: f64, now: Duration) -> Duration {
        self.try_charge(owner, amount, rate, now, Duration::MAX).unwrap_or_else(|wait| wait)
    }

    /// Charges an owner unless its debt is above `debt_max` already. Either way, returns how long it has to wait.
    fn try_charge(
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
        let image = self.parts.image.load();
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
    fn has_waited(&self, now: Duration) -> bool {
        self.0.load(Relaxed) > 0 && self.left(now).is_zero()
    }

    fn extend(&self, until: Duration) {
        self.0.fetch_max(until.as_micros() as u64, Relaxed);
    }
}

/// Measures how long a request keeps a processor busy, if its client has a quota for that. Dropping this charges the rest.
pub(crate) struct Meter<'a> {
    incoming: &'a Incoming,
    /// What was not charged yet; None without a quota.
    busy: Option<Duration>,
}

impl<'a> Meter<'a> {
    pub(crate) fn of(incoming: &'a Incoming) -> Self {
        let counts = !BEFORE_LOGIN.contains(&incoming.api) && incoming.has_quota(Quota::Requests);
        Self { incoming, busy: counts.then_some(Duration::ZERO) }
    }

    /// Does a piece of the request's work.
    pub(crate) fn time<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let clock = &self.incoming.broker.env.clock;
        let began = self.busy.map(|_| clock.monotonic());
        let done = work();
        if let Some((busy, began)) = self.busy.as_mut().zip(began) {
            *busy += clock.monotonic().saturating_sub(began);
        }
        done
    }

    /// Charges the work so far.
    pub(crate) fn charge(&mut self) {
        if let Some(busy) = self.busy.as_mut().map(mem::take) {
            self.incoming.charge(Quota::Requests, busy.as_secs_f64() * 100.0);
        }
    }
}

impl Drop for Meter<'_> {
    fn drop(&mut self) {
        self.charge();
    }
}

impl Incoming {
    /// Whether the client has a quota.
    pub(crate) fn has_quota(&self, quota: Quota) -> bool {
        let image = self.broker.parts.image.load();
        image.quotas().find(quota, self.principal.name(), &self.client.name).is_some()
    }

    /// How long the client has to wait for what it did before. A request that came another way than by its own connection does not know
    /// that connection's state, so it asks for the client's accounts. It waits for a while at most: somebody holds it for lost after that.
    pub(crate) fn owed(&self) -> Duration {
        let now = self.broker.env.clock.monotonic();
        if self.is_passed_on {
            for quota in Quota::ALL.into_iter().filter(|quota| *quota != Quota::Mutations || self.mutates()) {
                self.charge(quota, 0.0);
            }
        }
        let left = self.muted.left(now);
        if self.is_passed_on { left.min(PASSED_ON_WAIT_MAX) } else { left }
    }

    /// How long the client should wait for all that it did, in milliseconds.
    pub(crate) fn throttle_ms(&self) -> i32 {
        let wait = self.muted.left(self.broker.env.clock.monotonic());
        i32::try_from(wait.as_millis()).unwrap_or(i32::MAX)
    }

    /// Charges the client for something.
    pub(crate) fn charge(&self, quota: Quota, amount: f64) {
        let wait = self.book(quota, amount);
        match quota {
            // The next change is refused instead.
            Quota::Mutations if self.can_be_refused() => {}
            Quota::Requests => self.mute(wait.min(WORK_WAIT_MAX)),
            _ => self.mute(wait),
        }
    }

    /// The most bytes that the client's quota allows in one fetch. The first batch is returned even if it is larger.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        self.account(Quota::Fetch)
            .map_or(usize::MAX, |(_, rate)| ((rate * BURST.as_secs_f64()) as usize).max(1))
    }

    /// Charges the client for fetched records. False if its quota is overdrawn: the records must be withheld, and are not charged.
    pub(crate) fn admit_fetched(&self, bytes: usize) -> bool {
        let Some((owner, rate)) = self.account(Quota::Fetch) else { return true };
        let now = self.broker.env.clock.monotonic();
        // Consumers that share a quota wake at the same time. Without this allowance, the fastest would starve the others.
        let debt_max = if self.muted.has_waited(now) { WAIT_MAX - BURST } else { Duration::ZERO };
        let charged = self.broker.accounts.try_charge(owner, bytes as f64, rate, now, debt_max);
        let (Ok(wait) | Err(wait)) = charged;
        self.mute(wait);
        charged.is_ok()
    }

    /// Refuses to make or delete partitions while the client is in debt for earlier ones.
    pub(crate) fn admit_mutation(&self) -> Result<(), TopicError> {
        let wait = self.book(Quota::Mutations, 0.0);
        if wait.is_zero() || !self.can_be_refused() {
            return Ok(());
        }
        self.mute(wait);
        let code = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
        Err((code, code.text().to_owned()))
    }

    /// Whether the request may make or delete partitions.
    fn mutates(&self) -> bool {
        match self.api {
            ApiKey::CreateTopics | ApiKey::CreatePartitions | ApiKey::DeleteTopics => true,
            ApiKey::Metadata => handlers::metadata::creates(self),
            _ => false,
        }
    }

    /// Whether the request's version knows THROTTLING_QUOTA_EXCEEDED. The broker's own program waits instead: a view that is half made
    /// or half dropped would leave its topics behind.
    fn can_be_refused(&self) -> bool {
        self.principal != Principal::program()
            && matches!(
                (self.api, self.version),
                (ApiKey::CreateTopics, 6..) | (ApiKey::CreatePartitions, 3..) | (ApiKey::DeleteTopics, 5..)
            )
    }

    /// Puts an amount on the client's account. Gives how long it takes to pay its debt.
    fn book(&self, quota: Quota, amount: f64) -> Duration {
        let Some((owner, rate)) = self.account(quota) else { return Duration::ZERO };
        self.broker.accounts.charge(owner, amount, rate, self.broker.env.clock.monotonic())
    }

    /// The account that the client is charged to, and its rate; None without a quota.
    fn account(&self, quota: Quota) -> Option<(Owner, f64)> {
        let image = self.broker.parts.image.load();
        let (user, client) = (self.principal.name(), &*self.client.name);
        let found = image.quotas().find(quota, user, client)?;
        let part = |counts: bool, name: &str| if counts { name.to_owned() } else { String::new() };
        let owner = (quota, part(found.by_user, user), part(found.by_client, client));
        Some((owner, found.rate.get()))
    }

    /// Has the connection's next requests wait.
    fn mute(&self, wait: Duration) {
        if !wait.is_zero() {
            self.muted.extend(self.broker.env.clock.monotonic() + wait);
        }
    }
}

#[cfg(test)]
#[test]
fn who_does_too_much_waits() {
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
