//! Throttles clients that exceed their quotas (KIP-13, KIP-124, KIP-219). A client gets its response at once, with a throttle time;
//! requests that it sends within that time are delayed until the time has passed. Newer clients that create or delete too many partitions
//! are refused instead (KIP-599).
//!
//! A fetch returns at most one burst of its quota, and no records while the quota is overdrawn, so a client gains nothing by reconnecting.
//!
//! A member of a share group must acknowledge its records before their locks expire, so its requests are delayed only briefly. The fetch
//! quota pauses its session's acquisitions instead.

use std::{future::poll_fn, mem, pin::Pin, time::Duration};

use klamm_protocol::{ApiKey, ErrorCode};
use klamm_security::Quota;

use crate::{
    LimitService, LocalShards, Principal,
    cluster::topics::TopicError,
    iceberg::EXPORT_CLIENT_ID,
    request::{
        apis::APIS_ALLOWED_BEFORE_LOGIN,
        context::Incoming,
        quotas::{AccountKey, BURST_ALLOWANCE, MutedUntil, THROTTLE_TIME_MAX},
    },
};

/// The longest throttle time for the request quota (Kafka's `quota.window.size.seconds`). It is short because heartbeats are delayed too.
const REQUEST_QUOTA_THROTTLE_MAX: Duration = Duration::from_secs(1);

/// A share consumer's request is delayed by at most the duration of its acquisition locks divided by this number.
const THROTTLES_PER_LOCK_MIN: u32 = 10;

/// The longest delay of a throttled request that came from an in-process client or through another broker.
const PROXIED_THROTTLE_MAX: Duration = Duration::from_secs(5);

/// Measures the processing time of a request, if its client has a request quota. Dropping the meter charges any uncharged time.
pub(crate) struct RequestTimeMeter<'a> {
    incoming: &'a Incoming,
    /// The processing time that has not been charged yet; None if the client has no request quota.
    busy: Option<Duration>,
}

impl<'a> RequestTimeMeter<'a> {
    pub(crate) fn of(incoming: &'a Incoming) -> Self {
        let is_metered =
            !APIS_ALLOWED_BEFORE_LOGIN.contains(&incoming.api) && incoming.has_quota(Quota::Requests);
        Self { incoming, busy: is_metered.then_some(Duration::ZERO) }
    }

    /// Runs `work`, and adds its duration to the request's processing time.
    pub(crate) fn time<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let clock = &self.incoming.requests.env.clock;
        let started = self.busy.map(|_| clock.monotonic());
        let output = work();
        if let Some((busy, started)) = self.busy.as_mut().zip(started) {
            *busy += clock.monotonic().saturating_sub(started);
        }
        output
    }

    /// Charges the processing time so far to the client's request quota.
    pub(crate) fn charge(&mut self) {
        if let Some(busy) = self.busy.as_mut().map(mem::take) {
            self.incoming.charge(Quota::Requests, busy.as_secs_f64() * 100.0);
        }
    }
}

impl Drop for RequestTimeMeter<'_> {
    fn drop(&mut self) {
        self.charge();
    }
}

/// Returns the account key and the rate of the quota that applies to this user and client id, or None if there is none.
fn account(
    shards: &LocalShards,
    quota: Quota,
    principal: &Principal,
    client: &str,
) -> Option<(AccountKey, f64)> {
    let image = shards.image.load();
    if image.quotas().is_empty() || client == EXPORT_CLIENT_ID && *principal == Principal::program() {
        return None;
    }
    let user = image.quotas().account_name(quota, principal.name(), principal.subject(&image, ""), client);
    let found = image.quotas().find(quota, user, client)?;
    let part = |counts: bool, name: &str| if counts { name.to_owned() } else { String::new() };
    let key = (quota, part(found.by_user, user), part(found.by_client, client));
    Some((key, found.rate.get()))
}

impl LimitService {
    /// Runs `work` and charges it to the request quota, for protocols whose responses have no throttle time. If the client is in debt, the
    /// work is delayed first. Each poll is charged, so a canceled request pays too.
    pub async fn within_request_quota<F: Future>(
        &self,
        principal: &Principal,
        client: &str,
        mut work: Pin<Box<F>>,
    ) -> F::Output {
        let Some((key, rate)) = account(&self.local_shards, Quota::Requests, principal, client) else {
            return work.await;
        };
        let clock = &self.env.clock;
        let debt = self.accounts.charge(key.clone(), 0.0, rate, clock.monotonic());
        if !debt.is_zero() {
            tokio::time::sleep(debt.min(REQUEST_QUOTA_THROTTLE_MAX)).await;
        }
        poll_fn(|cx| {
            let started = clock.monotonic();
            let polled = work.as_mut().poll(cx);
            let now = clock.monotonic();
            self.accounts.charge(key.clone(), now.saturating_sub(started).as_secs_f64() * 100.0, rate, now);
            polled
        })
        .await
    }
}

impl Incoming {
    /// Returns true if a quota of this kind applies to the client.
    pub(crate) fn has_quota(&self, quota: Quota) -> bool {
        self.account(quota).is_some()
    }

    /// Returns how long this request must be delayed for the client's earlier usage. A proxied request lacks the state of the client's own
    /// connection, so it checks the quota accounts instead. Its delay is capped, because the sender would otherwise consider it lost.
    pub(crate) fn throttle_delay(&self) -> Duration {
        if self.is_proxied {
            for quota in
                Quota::ALL.into_iter().filter(|quota| *quota != Quota::Mutations || self.mutates_partitions())
            {
                self.charge(quota, 0.0);
            }
        }
        let remaining = self.remaining_throttle();
        if self.is_proxied { remaining.min(PROXIED_THROTTLE_MAX) } else { remaining }
    }

    /// Returns the `throttle_time_ms` for the response, which is how long the client should wait for all of its usage so far.
    pub(crate) fn throttle_ms(&self) -> i32 {
        i32::try_from(self.remaining_throttle().as_millis()).unwrap_or(i32::MAX)
    }

    /// Returns the part of the connection's remaining throttle time that applies to this request's API.
    fn remaining_throttle(&self) -> Duration {
        let remaining = self.muted.remaining(&*self.requests.env.clock);
        match self.api {
            ApiKey::ShareFetch | ApiKey::ShareAcknowledge => remaining.min(self.brief_throttle_max()),
            _ => remaining,
        }
    }

    /// Returns the longest throttle time that endangers neither the client's group membership nor its acquisition locks.
    fn brief_throttle_max(&self) -> Duration {
        let lock = self.share_sessions.lock_duration().unwrap_or(Duration::MAX);
        REQUEST_QUOTA_THROTTLE_MAX.min(lock / THROTTLES_PER_LOCK_MIN)
    }

    /// Delays the connection's next requests by `wait`, but by no more than [`Self::brief_throttle_max`].
    pub(crate) fn mute_briefly(&self, wait: Duration) {
        self.mute(wait.min(self.brief_throttle_max()));
    }

    /// Charges `amount` to one of the client's quotas, and mutes the connection if the client is now in debt.
    pub(crate) fn charge(&self, quota: Quota, amount: f64) {
        let wait = self.record_quota_usage(quota, amount);
        match quota {
            // Don't mute: the client's next partition mutation is refused instead.
            Quota::Mutations if self.supports_quota_exceeded_error() => {}
            Quota::Requests => self.mute_briefly(wait),
            _ => self.mute(wait),
        }
    }

    /// Returns the most bytes that the client's quota allows in one fetch. The first batch is returned even if it is larger.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        self.account(Quota::Fetch)
            .map_or(usize::MAX, |(_, rate)| ((rate * BURST_ALLOWANCE.as_secs_f64()) as usize).max(1))
    }

    /// Charges the client for fetched records. Returns false, and charges nothing, if its quota is overdrawn; the records must then be
    /// withheld.
    pub(crate) fn try_charge_fetched_bytes(&self, bytes: usize) -> bool {
        let charged = self.charge_unless_overdrawn(bytes, &self.muted);
        let (Ok(wait) | Err(wait)) = charged;
        self.mute(wait);
        charged.is_ok()
    }

    /// Charges the client for records that a share session is about to acquire. Returns false, and pauses the session, if the quota is
    /// overdrawn. Otherwise the caller must call [`Self::settle_fetch_quota`] after the acquisition.
    pub(crate) fn try_reserve_fetch_quota(&self, bytes: usize, pause: &MutedUntil) -> bool {
        let charged = self.charge_unless_overdrawn(bytes, pause);
        charged.inspect_err(|wait| self.throttle(pause, *wait)).is_ok()
    }

    /// Refunds the reserved bytes that a share session did not acquire, and pauses the session if the client is still in debt.
    pub(crate) fn settle_fetch_quota(&self, unused_bytes: usize, pause: &MutedUntil) {
        let Some((key, rate)) = self.account(Quota::Fetch) else { return };
        let now = self.requests.env.clock.monotonic();
        let wait = self.requests.limits.accounts.refund(key, unused_bytes as f64, rate, now);
        self.throttle(pause, wait);
    }

    /// Returns how long a share session must still wait before it acquires records. Deleting the quota ends the pause.
    pub(crate) fn remaining_fetch_pause(&self, pause: &MutedUntil) -> Duration {
        let remaining = pause.remaining(&*self.requests.env.clock);
        if remaining.is_zero() || self.has_quota(Quota::Fetch) { remaining } else { Duration::ZERO }
    }

    /// Charges `bytes` to the fetch quota, or returns an error if it is overdrawn. Both results hold the time to wait.
    fn charge_unless_overdrawn(&self, bytes: usize, throttled: &MutedUntil) -> Result<Duration, Duration> {
        let Some((key, rate)) = self.account(Quota::Fetch) else { return Ok(Duration::ZERO) };
        let now = self.requests.env.clock.monotonic();
        // Consumers that share a quota wake at the same time. Without this allowance, the fastest would starve the others.
        let debt_max =
            if throttled.has_waited(now) { THROTTLE_TIME_MAX - BURST_ALLOWANCE } else { Duration::ZERO };
        self.requests.limits.accounts.try_charge(key, bytes as f64, rate, now, debt_max)
    }

    /// Refuses to create or delete partitions while the client's mutation quota is overdrawn (KIP-599).
    pub(crate) fn check_mutation_quota(&self) -> Result<(), TopicError> {
        let wait = self.record_quota_usage(Quota::Mutations, 0.0);
        if wait.is_zero() || !self.supports_quota_exceeded_error() {
            return Ok(());
        }
        self.mute(wait);
        let code = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
        Err((code, code.text().to_owned()))
    }

    /// Runs a change of this many partitions. It is charged first, so that the request's next change sees the debt, and refunded if it fails.
    pub(crate) async fn with_mutation_charge<T, E>(
        &self,
        partitions: f64,
        change: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.charge(Quota::Mutations, partitions);
        let result = change.await;
        if let Some((key, rate)) = self.account(Quota::Mutations).filter(|_| result.is_err()) {
            self.requests.limits.accounts.refund(key, partitions, rate, self.requests.env.clock.monotonic());
        }
        result
    }

    /// Returns true if the request may create or delete partitions.
    fn mutates_partitions(&self) -> bool {
        match self.api {
            ApiKey::CreateTopics | ApiKey::CreatePartitions | ApiKey::DeleteTopics => true,
            ApiKey::Metadata => self.auto_creates_topics(),
            _ => false,
        }
    }

    /// Returns true if the request may be refused with THROTTLING_QUOTA_EXCEEDED, which needs a recent version. The broker's internal
    /// principal is delayed instead: a SQL view that is only half created or half dropped would leave its topics behind.
    fn supports_quota_exceeded_error(&self) -> bool {
        self.principal != Principal::program()
            && matches!(
                (self.api, self.version),
                (ApiKey::CreateTopics, 6..) | (ApiKey::CreatePartitions, 3..) | (ApiKey::DeleteTopics, 5..)
            )
    }

    /// Adds `amount` to the client's quota account, and returns how long it takes to pay off the debt.
    fn record_quota_usage(&self, quota: Quota, amount: f64) -> Duration {
        let Some((key, rate)) = self.account(quota) else { return Duration::ZERO };
        self.requests.limits.accounts.charge(key, amount, rate, self.requests.env.clock.monotonic())
    }

    /// Returns the account key and the rate of the client's quota, or None if it has none.
    fn account(&self, quota: Quota) -> Option<(AccountKey, f64)> {
        account(&self.requests.local_shards, quota, &self.principal, &self.client.name)
    }

    /// Delays the connection's next requests until `wait` has passed.
    fn mute(&self, wait: Duration) {
        self.throttle(&self.muted, wait);
    }

    fn throttle(&self, until: &MutedUntil, wait: Duration) {
        if !wait.is_zero() {
            let now = self.requests.env.clock.monotonic();
            until.extend(now + wait);
            self.activity.count_throttle(now, wait);
        }
    }
}
