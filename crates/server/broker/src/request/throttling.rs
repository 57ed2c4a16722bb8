//! Has clients wait that do more than their quotas allow (KIP-13, KIP-124, KIP-219). They get their answer at once, with how long they should
//! wait; what they ask before is answered after that time. Newer clients that make or delete too many partitions are refused (KIP-599).
//!
//! A fetch returns at most one burst of its quota, and no records while the quota is overdrawn. So reconnecting gains nothing.

use std::{future::poll_fn, mem, pin::Pin, time::Duration};

use klamm_protocol::{ApiKey, ErrorCode};
use klamm_security::Quota;

use crate::{
    Broker, Principal,
    cluster::topics::TopicError,
    request::{
        apis::BEFORE_LOGIN,
        context::Incoming,
        quotas::{BURST, Owner, WAIT_MAX},
    },
};

/// So long a client waits at most for the work of its requests (Kafka's `quota.window.size.seconds`): its heartbeats wait, too.
const WORK_WAIT_MAX: Duration = Duration::from_secs(1);

/// So long a request waits at most that came by HTTP or through another broker.
const PASSED_ON_WAIT_MAX: Duration = Duration::from_secs(5);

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

/// The account that a user's client is charged to, and its rate; None without a quota.
fn account(broker: &Broker, quota: Quota, principal: &Principal, client: &str) -> Option<(Owner, f64)> {
    let image = broker.local_shards.image.load();
    let user = image.quotas().account_name(quota, principal.name(), principal.subject(&image, ""), client);
    let found = image.quotas().find(quota, user, client)?;
    let part = |counts: bool, name: &str| if counts { name.to_owned() } else { String::new() };
    let owner = (quota, part(found.by_user, user), part(found.by_client, client));
    Some((owner, found.rate.get()))
}

impl Broker {
    /// Charges the work of a request whose response has no throttle time. The request waits first if its client is in debt.
    /// Each poll is charged, so a request that is dropped pays too.
    pub async fn within_request_quota<F: Future>(
        &self,
        principal: &Principal,
        client: &str,
        mut work: Pin<Box<F>>,
    ) -> F::Output {
        let Some((owner, rate)) = account(self, Quota::Requests, principal, client) else {
            return work.await;
        };
        let clock = &self.env.clock;
        let debt = self.accounts.charge(owner.clone(), 0.0, rate, clock.monotonic());
        if !debt.is_zero() {
            tokio::time::sleep(debt.min(WORK_WAIT_MAX)).await;
        }
        poll_fn(|cx| {
            let began = clock.monotonic();
            let polled = work.as_mut().poll(cx);
            let now = clock.monotonic();
            self.accounts.charge(owner.clone(), now.saturating_sub(began).as_secs_f64() * 100.0, rate, now);
            polled
        })
        .await
    }
}

impl Incoming {
    /// Whether the client has a quota.
    pub(crate) fn has_quota(&self, quota: Quota) -> bool {
        self.account(quota).is_some()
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
            ApiKey::Metadata => self.auto_creates_topics(),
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
        account(&self.broker, quota, &self.principal, &self.client.name)
    }

    /// Has the connection's next requests wait.
    fn mute(&self, wait: Duration) {
        if !wait.is_zero() {
            self.muted.extend(self.broker.env.clock.monotonic() + wait);
        }
    }
}
