//! Metrics of the schema registry: its size, and this broker's response count for each HTTP status. Counting takes no lock.

use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use crate::RegistryService;

/// The HTTP status codes of final (not informational) responses.
const FINAL_HTTP_STATUSES: Range<u16> = 200..600;

/// A response counter for each status in [`FINAL_HTTP_STATUSES`].
pub(crate) struct ResponseCounters(Box<[AtomicU64]>);

impl Default for ResponseCounters {
    fn default() -> Self {
        Self(FINAL_HTTP_STATUSES.map(|_| AtomicU64::new(0)).collect())
    }
}

/// The metrics of the schema registry, as this broker sees it.
#[derive(Debug, Clone)]
pub struct RegistryMetrics {
    /// The number of subjects with at least one version that is not deleted.
    pub subjects: u64,
    /// The number of schemas that have an id.
    pub schemas: u64,
    /// The total size of the schemas' texts.
    pub bytes: u64,
    /// The number of responses for each HTTP status since this broker started. Statuses without responses are omitted, except 200.
    pub responses: Vec<(u16, u64)>,
}

impl RegistryService {
    /// Returns the metrics of the schema registry.
    pub fn registry_metrics(&self) -> RegistryMetrics {
        let counts = self.local_shards.image.load().registry().counts();
        let responses =
            FINAL_HTTP_STATUSES.zip(self.registry_responses.0.iter().map(|count| count.load(Relaxed)));
        RegistryMetrics {
            subjects: counts.subjects,
            schemas: counts.schemas,
            bytes: counts.bytes,
            responses: responses.filter(|&(status, count)| status == 200 || count > 0).collect(),
        }
    }

    /// Counts a response of the registry. A listener also calls this for requests that it rejects before they reach the registry.
    pub fn count_registry_response(&self, status: u16) {
        if FINAL_HTTP_STATUSES.contains(&status) {
            self.registry_responses.0[usize::from(status - FINAL_HTTP_STATUSES.start)].fetch_add(1, Relaxed);
        }
    }
}
