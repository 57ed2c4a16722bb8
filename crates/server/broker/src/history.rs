//! The cluster's recent throughput, latency and lag, for charts (ADR 0060).
//!
//! Invariant: a broker keeps at most `POINTS_MAX` points of a fixed size, in memory only. Sampling reads no store.
//!
//! Code map: this module holds the points and decides who may see them, `reading` derives a point from the brokers' counters, and `sampler`
//! is the task that collects the counters on the controller and copies its points on the other brokers. `usage` keeps this broker's
//! own rates for the cost estimate.

mod reading;
mod sampler;
mod usage;

use std::{collections::VecDeque, net::IpAddr, sync::Arc, time::Duration};

use klamm_security::{ANY, Pattern, ResourceType};
use prost::Message;
use tokio::sync::Notify;

use crate::{MonitoringService, Operation, Principal, Resource};

/// The number of points that a broker keeps: an hour at the default interval.
const POINTS_MAX: usize = 360;

// With its two histograms of 52 bytes, a point takes at most 208 bytes, so the history takes at most 74,880.
const _: () = assert!(size_of::<(i64, Point)>() <= 104 && klamm_env::LATENCY_BUCKET_BOUNDS_S.len() == 12);

/// The whole cluster's metrics in one interval. Brokers exchange points, so a field's tag must never change its meaning.
#[derive(Clone, PartialEq, Message)]
pub struct Point {
    /// The time since the end of the interval, on the monotonic clock.
    #[prost(uint64, tag = "1")]
    pub age_ms: u64,
    /// The average throughput. None if a broker started, stopped or did not respond in the interval.
    #[prost(message, optional, tag = "2")]
    pub throughput: Option<Throughput>,
    /// The total lag of all groups at the end of the interval. None if the lag of any group is unknown.
    #[prost(uint64, optional, tag = "3")]
    pub lag: Option<u64>,
    /// The number of produce requests in each bucket of [`klamm_env::LATENCY_BUCKET_BOUNDS_S`] and in the overflow bucket. Empty if unknown.
    #[prost(uint32, repeated, tag = "4")]
    pub produce_latency: Vec<u32>,
    /// The number of fetch requests in the same buckets.
    #[prost(uint32, repeated, tag = "5")]
    pub fetch_latency: Vec<u32>,
}

/// Rates per second.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Throughput {
    /// The bytes of valid batches received from producers.
    #[prost(float, tag = "1")]
    pub produced_bytes: f32,
    /// The number of records in those batches.
    #[prost(float, tag = "2")]
    pub produced_records: f32,
    /// The bytes of the batches that consumers fetched.
    #[prost(float, tag = "3")]
    pub fetched_bytes: f32,
    /// The number of offsets that the fetched batches cover.
    #[prost(float, tag = "4")]
    pub fetched_records: f32,
}

/// The part of the history that a principal may see.
#[derive(Debug)]
pub struct History {
    /// The time between two points.
    pub interval: Duration,
    /// The points, oldest first.
    pub points: Vec<Point>,
    /// True if throughput or lag is left out, because the principal may not describe every topic and group.
    pub is_restricted: bool,
}

/// The newest points in order, each with its time in milliseconds on this broker's monotonic clock. A point that was copied from another
/// broker can be older than that clock.
#[derive(Default)]
pub(crate) struct Points {
    interval: Duration,
    points: VecDeque<(i64, Point)>,
    /// Notified when another broker requests the points.
    requested: Arc<Notify>,
    usage: usage::UsageWindow,
}

impl Points {
    /// Appends a point that has its age at `now_ms`, unless a newer one is already there. Evicts the oldest point if the buffer is full.
    fn push(&mut self, now_ms: i64, point: &Point) {
        let at_ms = now_ms.saturating_sub_unsigned(point.age_ms);
        if self.points.back().is_some_and(|(newest_ms, _)| *newest_ms >= at_ms) {
            return;
        }
        if self.points.len() == POINTS_MAX {
            self.points.pop_front();
        }
        self.points.reserve_exact(POINTS_MAX - self.points.len());
        // The clone has no spare capacity.
        self.points.push_back((at_ms, point.clone()));
    }

    fn newest_age_ms(&self, now_ms: i64) -> Option<u64> {
        self.points.back().map(|(at_ms, _)| now_ms.abs_diff(*at_ms))
    }

    /// Returns the points that are younger than `age_ms` at `now_ms`, with their ages.
    fn younger_than(&self, now_ms: i64, age_ms: u64) -> Vec<Point> {
        let aged = self.points.iter().map(|(at_ms, point)| (now_ms.abs_diff(*at_ms), point));
        aged.filter(|(age, _)| *age < age_ms)
            .map(|(age_ms, point)| Point { age_ms, ..point.clone() })
            .collect()
    }
}

impl MonitoringService {
    /// Returns the cluster's history. The caller must already be authorized to describe the cluster.
    ///
    /// A total can't be split by topic afterwards. So throughput needs Describe on every topic, and lag also on every group.
    pub fn history(&self, principal: &Principal, from: IpAddr) -> History {
        let shows_throughput = self.may_describe_every(principal, from, ResourceType::Topic);
        let shows_lag = shows_throughput && self.may_describe_every(principal, from, ResourceType::Group);
        let history = self.history.lock();
        let mut points = history.younger_than(self.monotonic_ms(), u64::MAX);
        for point in &mut points {
            point.throughput = point.throughput.filter(|_| shows_throughput);
            point.lag = point.lag.filter(|_| shows_lag);
        }
        History { interval: history.interval, points, is_restricted: !shows_lag }
    }

    /// Whether the principal may describe a topic or group of any name, including one that has been deleted. It is enough to try one name
    /// for each ACL, and one that only wildcards match.
    fn may_describe_every(&self, principal: &Principal, from: IpAddr, resource_type: ResourceType) -> bool {
        let image = self.local_shards.image.load();
        let names =
            image.acls().iter().filter(|acl| acl.resource == resource_type).map(|acl| match acl.pattern {
                Pattern::Literal => acl.name.clone(),
                Pattern::Prefixed => format!("{}{ANY}", acl.name),
            });
        names.chain([String::new()]).all(|name| {
            let is_topic = resource_type == ResourceType::Topic;
            let resource = if is_topic { Resource::Topic(&name) } else { Resource::Group(&name) };
            self.access.may(principal, from, Operation::Describe, resource)
        })
    }

    fn monotonic_ms(&self) -> i64 {
        i64::try_from(self.env.clock.monotonic().as_millis()).unwrap_or(i64::MAX)
    }
}

#[cfg(test)]
#[test]
fn keeps_the_newest_points_in_order() {
    let mut points = Points::default();
    for second in 0..1000 {
        points.push(second * 1000, &Point::default());
    }
    points.push(999_000, &Point { age_ms: 500, ..Point::default() });
    assert_eq!((points.points.len(), points.points.capacity()), (POINTS_MAX, POINTS_MAX));
    let ages: Vec<_> = points.younger_than(999_100, 2100).iter().map(|point| point.age_ms).collect();
    assert_eq!((ages, points.newest_age_ms(999_100)), (vec![1100, 100], Some(100)));
}
