//! The task that fills the history. The controller reads the counters of all brokers, and each other broker copies the controller's points.
//! A broker that has just started copies them from any broker, so the history outlasts a rolling restart.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join, join_all};
use klamm_cluster::ShardRole;
use klamm_model::{BrokerId, PartitionId};
use klamm_peer::Repeated;
use klamm_protocol::ApiKey;
use klamm_shard::ShardState;
use prost::Message as _;
use tokio::time::{MissedTickBehavior, timeout};

use super::{
    Point,
    reading::{self, Reading, Round},
    usage,
};
use crate::{
    MonitoringService,
    cluster::calls::{CopyHistory, ReadCounters},
};

/// The time limit for the end offsets of other brokers' partitions. It is below [`CALL_TIMEOUT`], so that the counters still arrive.
const LAG_TIMEOUT: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

impl MonitoringService {
    /// Returns the task that adds a point to the history in each `interval`. On a broker that does not serve HTTP, the task first waits
    /// until another broker requests the points, so a cluster without HTTP collects none. The task also samples this broker's usage.
    pub fn keep_history(self: &Arc<Self>, interval: Duration, serves_http: bool) -> BoxFuture<'static, ()> {
        let mut history = self.history.lock();
        history.interval = interval;
        let (service, requested) = (Arc::downgrade(self), Arc::clone(&history.requested));
        let sample_usage = usage::run(Arc::downgrade(self), interval);
        let collect_points = async move {
            if !serves_http {
                requested.notified().await;
            }
            run(service, interval).await;
        };
        Box::pin(async move {
            join(sample_usage, collect_points).await;
        })
    }

    /// Reads the counters of this broker and of `others`, and appends a point. `previous` is the last round, with the time of its start.
    async fn sample(&self, others: &[BrokerId], previous: Option<(i64, Round)>) -> (i64, Round) {
        let started_ms = self.monotonic_ms();
        let mut calls = Vec::with_capacity(others.len());
        for id in others.iter().copied().chain([self.config.id]) {
            calls.push(async move { (id, self.reading_of(id).await) });
        }
        let round: Round = join_all(calls).await.into_iter().collect();
        let image = self.local_shards.image.load();
        let group_shards = image.shards().filter(|(_, shard)| shard.role == ShardRole::Groups).count() as u64;
        let (before_ms, before) = previous.unwrap_or_default();
        let now_ms = self.monotonic_ms();
        let point = reading::point(&before, &round, now_ms.abs_diff(before_ms), group_shards);
        let mut history = self.history.lock();
        // The history does not begin with a gap. While it is empty, the next round tries again to copy it.
        if point.throughput.is_some() || !history.points.is_empty() {
            history.push(now_ms, &point);
        }
        (started_ms, round)
    }

    async fn reading_of(&self, id: BrokerId) -> Option<Reading> {
        if id == self.config.id {
            return Some(self.reading().await);
        }
        let (peers, image) = (self.local_shards.peers()?, self.local_shards.image.load());
        Reading::decode(peers.call(ReadCounters, &image, id, &(), CALL_TIMEOUT).await.ok()?).ok()
    }

    async fn reading(&self) -> Reading {
        let requests = self.request_metrics();
        let latency = |api| requests.iter().find(|of| of.api == api).map(|of| of.latency.steps.clone());
        Reading {
            uptime_ms: self.env.clock.monotonic().saturating_sub(self.started).as_millis() as u64,
            traffic: self.requests.traffic.totals().to_vec(),
            produce_latency: latency(ApiKey::Produce).unwrap_or_default(),
            fetch_latency: latency(ApiKey::Fetch).unwrap_or_default(),
            group_shards: self.local_shards.groups().len() as u64,
            lag: timeout(LAG_TIMEOUT, self.coordinated_lag()).await.ok().flatten(),
        }
    }

    /// Returns the total lag of the groups that this broker coordinates, or None if any of it is unknown.
    async fn coordinated_lag(&self) -> Option<u64> {
        let shards = self.local_shards.groups();
        if !shards.values().all(|groups| matches!(groups.shard.state(), ShardState::Serving(_))) {
            return None;
        }
        let (image, mut lag, mut remote) = (self.local_shards.image.load(), 0u64, Vec::new());
        for group in self.group_offsets(&|_| true) {
            lag = lag.saturating_add(group.local_lag);
            // An offset in a deleted partition has no lag.
            remote.extend(group.remote.into_iter().filter_map(|position| {
                let id = PartitionId { topic: image.topic_named(&position.topic)?.id, index: position.index };
                image.partition(id).map(|_| (id, position))
            }));
        }
        let mut ids: Vec<_> = remote.iter().map(|(id, _)| *id).collect();
        ids.sort_unstable();
        ids.dedup();
        let ranges = self.shares.log_ranges(&ids).await;
        remote
            .iter()
            .try_fold(lag, |lag, (id, position)| Some(lag.saturating_add(position.lag(ranges.get(id)?))))
    }

    /// Appends the points of broker `id` that are newer than this broker's. A failed call is repeated in the next round.
    async fn copy_history(&self, id: BrokerId, interval: Duration) {
        // A copy is younger than its original by the duration of the call, so the margin keeps a point from being copied twice.
        let margin_ms = interval.as_millis() as u64 / 2;
        let newest_ms = self.history.lock().newest_age_ms(self.monotonic_ms());
        let age_ms = newest_ms.map_or(u64::MAX, |age_ms| age_ms.saturating_sub(margin_ms));
        let (Some(peers), image) = (self.local_shards.peers(), self.local_shards.image.load()) else {
            return;
        };
        let Ok(Repeated(points)) = peers.call(CopyHistory, &image, id, &age_ms, CALL_TIMEOUT).await else {
            return;
        };
        let (mut history, now_ms) = (self.history.lock(), self.monotonic_ms());
        for point in points.into_iter().filter_map(|bytes| Point::decode(bytes).ok()) {
            history.push(now_ms, &point);
        }
    }

    /// Serves [`ReadCounters`].
    pub(crate) async fn handle_read_counters(&self) -> Bytes {
        self.reading().await.encode_to_vec().into()
    }

    /// Serves [`CopyHistory`].
    pub(crate) fn handle_copy_history(&self, age_ms: u64) -> Repeated<Bytes> {
        let history = self.history.lock();
        history.requested.notify_one();
        let points = history.younger_than(self.monotonic_ms(), age_ms);
        Repeated(points.iter().map(|point| point.encode_to_vec().into()).collect())
    }
}

async fn run(service: Weak<MonitoringService>, interval: Duration) {
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut previous = None;
    loop {
        ticks.tick().await;
        let Some(service) = service.upgrade() else { return };
        let image = service.local_shards.image.load();
        let live = image.brokers().filter(|one| one.is_live()).map(|one| one.registration.id);
        let others: Vec<_> = live.filter(|id| *id != service.config.id).collect();
        let before = previous.take();
        for id in &others {
            let is_empty = service.history.lock().points.is_empty();
            if is_empty || image.controller() == Some(*id) {
                service.copy_history(*id, interval).await;
            }
        }
        if service.local_shards.cluster().is_ok() {
            previous = Some(service.sample(&others, before).await);
        }
    }
}
