//! What the registry holds, and how many responses of each status this broker gave. Counting takes no lock.

use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use crate::Broker;

/// The statuses of final responses in HTTP.
const STATUSES: Range<u16> = 200..600;

/// A counter for each of [`STATUSES`].
pub(crate) struct Responses(Box<[AtomicU64]>);

impl Default for Responses {
    fn default() -> Self {
        Self(STATUSES.map(|_| AtomicU64::new(0)).collect())
    }
}

/// The schema registry, as this broker knows it.
#[derive(Debug, Clone)]
pub struct RegistryMetrics {
    /// Subjects with a version that is not deleted.
    pub subjects: u64,
    /// Schemas with an id.
    pub schemas: u64,
    /// The bytes of their texts.
    pub bytes: u64,
    /// How often this broker responded with a status since it started: for 200, and for any other that it gave.
    pub responses: Vec<(u16, u64)>,
}

impl Broker {
    /// The figures of the schema registry.
    pub fn registry_metrics(&self) -> RegistryMetrics {
        let counts = self.local_shards.image.load().registry().counts();
        let responses = STATUSES.zip(self.registry_responses.0.iter().map(|count| count.load(Relaxed)));
        RegistryMetrics {
            subjects: counts.subjects,
            schemas: counts.schemas,
            bytes: counts.bytes,
            responses: responses.filter(|&(status, count)| status == 200 || count > 0).collect(),
        }
    }

    /// Counts a response of the registry. An interface calls this for the requests that it refuses by itself.
    pub fn count_registry_response(&self, status: u16) {
        if STATUSES.contains(&status) {
            self.registry_responses.0[usize::from(status - STATUSES.start)].fetch_add(1, Relaxed);
        }
    }
}
