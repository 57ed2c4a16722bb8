//! Counts the bytes that cross zones.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::{ZoneService, request::context::Incoming};

/// A broker's traffic since its start, in bytes. A broker without a rack counts nothing.
#[derive(Debug, Clone, Copy, Default)]
pub struct ZoneTraffic {
    /// Produced and fetched by clients in other zones, and exchanged by this broker as a proxy with owners.
    pub cross_zone_bytes: u64,
    /// Produced and fetched by clients whose zone is not known.
    pub unknown_zone_bytes: u64,
    /// Sent to owners through the object store.
    pub staged_bytes: u64,
}

#[derive(Default)]
pub(crate) struct ZoneCounters {
    cross_zone: AtomicU64,
    unknown_zone: AtomicU64,
    staged: AtomicU64,
}

impl ZoneCounters {
    pub(crate) fn add_cross_zone(&self, bytes: usize) {
        self.cross_zone.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn add_staged(&self, bytes: u64) {
        self.staged.fetch_add(bytes, Relaxed);
    }
}

impl ZoneService {
    /// Returns the counters of traffic between zones.
    pub fn zone_traffic(&self) -> ZoneTraffic {
        let counters = &self.zone_counters;
        ZoneTraffic {
            cross_zone_bytes: counters.cross_zone.load(Relaxed),
            unknown_zone_bytes: counters.unknown_zone.load(Relaxed),
            staged_bytes: counters.staged.load(Relaxed),
        }
    }
}

impl Incoming {
    /// Counts the records of a request or response. `rack` is the request's `client.rack`, or empty.
    pub(crate) fn count_zone_traffic(&self, rack: &str, bytes: impl FnOnce() -> usize) {
        let Some(own) = self.requests.config.rack.as_deref().filter(|_| !self.is_proxied) else { return };
        let counter = match self.client.zone.as_deref().unwrap_or(rack) {
            "" => &self.requests.zones.zone_counters.unknown_zone,
            zone if zone == own => return,
            _ => &self.requests.zones.zone_counters.cross_zone,
        };
        counter.fetch_add(bytes() as u64, Relaxed);
    }
}
