//! This broker's billable usage: its recent rates of store requests and cross-zone traffic, and its stored bytes.
//!
//! Invariant: the window restarts when a broker joins, leaves or restarts. The windows of all brokers therefore cover the same period, to
//! within one sample, and their rates can be added even if load has moved between them. Sampling calls no store and no peer.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
    sync::Weak,
    time::Duration,
};

use klamm_model::{PartitionId, ShardId, StorageClass};
use klamm_security::ResourceType;

use crate::{
    MonitoringService, Operation, Principal, Resource,
    snapshot::{BrokerUsage, Prices},
};

const WINDOW_MAX: Duration = Duration::from_secs(300);
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The log names a client that the put budget has delayed for this share of the time between two samples.
const LOGGED_LIMITED_SHARE: f64 = 0.2;
const LIMITED_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Cumulative counters: the five kinds of request, small writes, and cross-zone, unknown-zone and replicated bytes, and the
/// milliseconds for which the put budget has limited a client.
type Counters = [u64; 10];
/// The incarnations of the live brokers, and the put interval. A change of either restarts the window.
type Generation = (Vec<[u8; 16]>, Duration);

/// A sliding window of this broker's counters.
#[derive(Default)]
pub(super) struct UsageWindow {
    generation: Generation,
    samples: VecDeque<(Duration, Counters)>,
    /// The appended bytes of each local shard at the last sample.
    appended_bytes: BTreeMap<ShardId, u64>,
    /// The appended bytes since the broker started, counted once for each replica in another rack.
    replicated_bytes: u64,
    /// The time before which the log does not name a limited client again.
    next_limited_log: Duration,
}

impl UsageWindow {
    fn push(&mut self, generation: Generation, now: Duration, counters: Counters) {
        if generation != self.generation {
            self.generation = generation;
            self.samples.clear();
        }
        self.samples.push_back((now, counters));
        while self.samples.get(1).is_some_and(|(at, _)| now.saturating_sub(*at) >= WINDOW_MAX) {
            self.samples.pop_front();
        }
    }

    /// Returns the window's length and each counter's rate per second, or None before the second sample.
    fn rates(&self) -> Option<(Duration, [f64; 10])> {
        let ((start, first), (end, last)) = (self.samples.front()?, self.samples.back()?);
        let length = end.saturating_sub(*start);
        let rate = |index: usize| last[index].saturating_sub(first[index]) as f64 / length.as_secs_f64();
        (!length.is_zero()).then(|| (length, std::array::from_fn(rate)))
    }
}

/// Converts an interval to a rate, with one decimal. Zero stays zero.
fn puts_per_second(interval: Duration) -> f64 {
    if interval.is_zero() { 0.0 } else { (10.0 / interval.as_secs_f64()).round() / 10.0 }
}

/// Samples the counters until the broker is dropped.
pub(super) async fn run(service: Weak<MonitoringService>, interval: Duration) {
    loop {
        match service.upgrade() {
            Some(service) => service.sample_usage(),
            None => return,
        }
        tokio::time::sleep(interval.min(SAMPLE_INTERVAL_MAX)).await;
    }
}

impl MonitoringService {
    fn sample_usage(&self) {
        let store = self.process.host_info().and_then(|host| host.object_stores).unwrap_or_default();
        let (image, zones, shards) =
            (self.local_shards.image.load(), self.zones.zone_traffic(), self.shard_metrics());
        let mut history = self.history.lock();
        let window = &mut history.usage;
        let previous = std::mem::take(&mut window.appended_bytes);
        for (id, progress) in shards {
            let appended = progress.appended_bytes();
            window.appended_bytes.insert(id, appended);
            // The counter of a shard starts at zero when the shard is opened.
            let increase =
                previous.get(&id).and_then(|before| appended.checked_sub(*before)).unwrap_or(appended);
            let remote_replicas = image
                .replicas(id)
                .iter()
                .filter_map(|replica| image.broker(replica.broker))
                .filter(|broker| broker.is_live() && broker.registration.rack != self.config.rack)
                .count();
            window.replicated_bytes += increase * remote_replicas as u64;
        }
        let [put, get, list, delete, copy] = store.requests;
        let (cross, unknown) = (zones.cross_zone_bytes, zones.unknown_zone_bytes);
        let (now, limited_ms) = (self.env.clock.monotonic(), store.limited_time.as_millis() as u64);
        if let Some((at, [.., earlier_ms])) = window.samples.back().filter(|_| now >= window.next_limited_log)
            && limited_ms.saturating_sub(*earlier_ms) as f64
                > LOGGED_LIMITED_SHARE * now.saturating_sub(*at).as_millis() as f64
        {
            window.next_limited_log = now + LIMITED_LOG_INTERVAL;
            tracing::warn!(
                client = self.local_shards.held_clients().most_held(),
                puts_per_second_max = puts_per_second(store.shortest_put_interval),
                "the put budget limits a client; {}",
                BrokerUsage::PUT_LIMIT_REMEDY
            );
        }
        let counters = [
            put,
            get,
            list,
            delete,
            copy,
            store.small_writes,
            cross,
            unknown,
            window.replicated_bytes,
            limited_ms,
        ];
        let live = image.brokers().filter(|broker| broker.is_live());
        let incarnations = live.map(|broker| broker.registration.incarnation).collect();
        window.push((incarnations, store.put_interval), now, counters);
    }

    /// Returns this broker's billable usage. The caller must already be authorized to describe the cluster.
    pub fn usage(&self, principal: &Principal, from: IpAddr) -> BrokerUsage {
        let (image, store) =
            (self.local_shards.image.load(), self.process.host_info().and_then(|host| host.object_stores));
        let (window, rates) = self.history.lock().usage.rates().unwrap_or_default();
        let [requests @ .., small_writes, cross_zone_bytes, unknown_zone_bytes, replicated_bytes, limited_ms] =
            rates;
        let live = image.brokers().filter(|broker| broker.is_live());
        let racks: BTreeSet<_> = live.filter_map(|broker| broker.registration.rack.clone()).collect();
        let mut usage = BrokerUsage {
            window_ms: window.as_millis() as u64,
            requests: if store.is_some() { requests.to_vec() } else { Vec::new() },
            small_writes,
            cross_zone_bytes,
            unknown_zone_bytes,
            replicated_bytes,
            zones: racks.len() as u32,
            put_interval_ms: store.map_or(0, |store| store.put_interval.as_millis() as u64),
            prices: self.prices(),
            limited_share: limited_ms / 1000.0,
            held_client: self.local_shards.held_clients().most_held(),
            puts_per_second_max: store.map_or(0.0, |store| puts_per_second(store.shortest_put_interval)),
            is_restricted: !self.may_describe_every(principal, from, ResourceType::Topic),
            ..BrokerUsage::default()
        };
        let has_journal_store = image.has_journal_store();
        for topic in image.topics() {
            let is_visible =
                self.access.may(principal, from, Operation::Describe, Resource::Topic(topic.name.as_str()));
            for (index, location) in (0..).zip(&topic.partitions) {
                let class = image.class_of(location.shard).unwrap_or(topic.class);
                usage.has_object_journals |= class == StorageClass::Object && !has_journal_store;
                if !is_visible || !matches!(class, StorageClass::Object | StorageClass::Tiered) {
                    continue;
                }
                usage.cluster_partitions += 1;
                let id = PartitionId { topic: topic.id, index };
                if let Some(view) =
                    self.local_shards.shard(location.shard).and_then(|shard| shard.view.get(id))
                {
                    usage.led_partitions += 1;
                    usage.stored_bytes += view.bytes();
                }
            }
        }
        usage
    }

    /// Returns the current values of `klamm.price.*`, which the configuration has validated.
    fn prices(&self) -> Prices {
        let tunables = self.configs.tunables();
        let [million_writes, million_reads, gb_month, gb_cross_zone] = Prices::KEYS.map(|key| {
            let setting = tunables.settings.iter().find(|setting| setting.name == key);
            setting.and_then(|setting| setting.value().as_deref()?.parse::<f64>().ok()).unwrap_or_default()
        });
        Prices { million_writes, million_reads, gb_month, gb_cross_zone }
    }
}

#[cfg(test)]
#[test]
fn window_slides_and_restarts_with_any_broker() {
    let mut window = UsageWindow::default();
    let mut push = |incarnation: u8, second: u64, count: u64| {
        window.push((vec![[incarnation; 16]], Duration::ZERO), Duration::from_secs(second), [count; 10]);
        window.rates().map(|(length, rates)| (length.as_secs(), rates[0]))
    };
    assert_eq!(push(1, 0, 50), None);
    assert_eq!(push(1, 100, 1050), Some((100, 10.0)));
    assert_eq!(push(1, 400, 1650), Some((300, 2.0)));
    assert_eq!(push(2, 410, 1700), None);
    assert_eq!(push(2, 420, 1730), Some((10, 3.0)));
}
