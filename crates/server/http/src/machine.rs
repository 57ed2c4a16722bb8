//! Figures of what is below the broker: stores, the disk, this process.

use std::{fmt, sync::Arc};

use klamm_env::{Space, process};
use klamm_store::{Request, Usage};
use prometheus_client::{encoding::DescriptorEncoder, metrics::MetricType};

use crate::metric_families::{counters, gauges, one, wide};

/// What is below the broker.
pub trait Below: Send + Sync {
    /// What remote stores were asked for, by their URLs, without secrets.
    fn stores(&self) -> Vec<(String, Arc<Usage>)>;
    /// How often bytes of remote stores were in memory, and how often not.
    fn cache(&self) -> (u64, u64);
    /// The space of the data folder's disk, as of the last look.
    fn space(&self) -> Option<Space>;
    /// The buffers below the broker: the name of each, its bytes, and its limit.
    fn memory(&self) -> Vec<(&'static str, u64, u64)>;
    /// How often a new certificate could not be read or was bad.
    fn refused_certificates(&self) -> u64;
}

pub(crate) fn encode(below: &dyn Below, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let stores = below.stores();
    let counts = || {
        stores.iter().flat_map(|(store, usage)| {
            let labels =
                move |request: Request| [("store", store.clone()), ("request", request.name().to_owned())];
            Request::ALL.into_iter().map(move |request| (labels(request), usage.count(request)))
        })
    };
    let requests = counts().map(|(labels, count)| (labels, count.requests));
    counters(out, "klamm_store_requests", "Requests to remote stores", requests)?;
    let bytes = counts().map(|(labels, count)| (labels, count.bytes));
    counters(out, "klamm_store_bytes", "Bytes to and from remote stores", bytes)?;
    let (hits, misses) = below.cache();
    let reads = [("hit", hits), ("miss", misses)].into_iter();
    let reads = reads.map(|(result, count)| ([("result", result.to_owned())], count));
    counters(out, "klamm_cache_reads", "Block cache hits and misses for remote stores", reads)?;
    if let Some(space) = below.space() {
        gauges(
            out,
            "klamm_disk_free_bytes",
            "Free space on the data directory's disk",
            one(wide(space.usable as usize)),
        )?;
        gauges(
            out,
            "klamm_disk_size_bytes",
            "Size of the data directory's disk",
            one(wide(space.total as usize)),
        )?;
    }
    counters(
        out,
        "klamm_certificate_reload_errors",
        "Failed certificate reloads",
        one(below.refused_certificates()),
    )?;
    let mine = process();
    gauges(
        out,
        "process_resident_memory_bytes",
        "Resident memory size",
        one(wide(mine.resident_bytes as usize)),
    )?;
    gauges(out, "process_open_fds", "Open file descriptors", one(wide(mine.open_files)))?;
    let help = "CPU time since the process started";
    let mut cpu = out.encode_descriptor("process_cpu_seconds", help, None, MetricType::Counter)?;
    cpu.encode_counter::<[(&str, &str); 0], _, f64>(&mine.cpu_s, None)
}
