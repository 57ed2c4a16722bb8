//! Metrics about the broker's host: its stores, its disk and this process.

use std::{fmt, sync::Arc};

use klamm_env::{Space, process};
use klamm_store::{Request, Usage};
use prometheus_client::{encoding::DescriptorEncoder, metrics::MetricType};

use crate::metric_families::{counters, float_gauges, gauges, one, saturating_i64};

/// A source of metrics about the stores, the disk and the memory that the broker uses.
pub trait HostMetrics: Send + Sync {
    /// Returns each remote store's URL, without secrets, and its request counters.
    fn stores(&self) -> Vec<(String, Arc<Usage>)>;
    /// Returns the hits and misses of the block cache for remote stores.
    fn cache(&self) -> (u64, u64);
    /// Returns the space of the data directory's disk, as of the last check.
    fn space(&self) -> Option<Space>;
    /// Returns the name, the used bytes and the limit of each buffer in the storage layer.
    fn memory(&self) -> Vec<(&'static str, u64, u64)>;
    /// Returns the number of certificate reloads that failed because the certificate was unreadable or invalid.
    fn refused_certificates(&self) -> u64;
    /// Returns the number of data directories that had failed when the broker started, and that it does without.
    fn offline_directories(&self) -> usize {
        0
    }
    /// Returns the largest backlog of a shard in `store.journal`, as a share of its bound. None without that store.
    fn journal_backlog_ratio(&self) -> Option<f64> {
        None
    }
}

pub(crate) fn encode(host: &dyn HostMetrics, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let stores = host.stores();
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
    let small_writes = stores.iter().map(|(store, usage)| ([("store", store.clone())], usage.small_writes()));
    counters(out, "klamm_store_small_writes", "Requests that the put budget limits", small_writes)?;
    let (hits, misses) = host.cache();
    let reads = [("hit", hits), ("miss", misses)].into_iter();
    let reads = reads.map(|(result, count)| ([("result", result.to_owned())], count));
    counters(out, "klamm_cache_reads", "Block cache hits and misses for remote stores", reads)?;
    let help = "The largest backlog of a shard in store.journal, as a share of its bound";
    let ratio = host.journal_backlog_ratio().into_iter().flat_map(one);
    float_gauges(out, "klamm_journal_backlog_ratio", help, ratio)?;
    if let Some(space) = host.space() {
        gauges(
            out,
            "klamm_disk_free_bytes",
            "Free space on the data directory's disk",
            one(saturating_i64(space.usable as usize)),
        )?;
        gauges(
            out,
            "klamm_disk_size_bytes",
            "Size of the data directory's disk",
            one(saturating_i64(space.total as usize)),
        )?;
    }
    gauges(
        out,
        "klamm_offline_directories",
        "Data directories that have failed and are not used",
        one(saturating_i64(host.offline_directories())),
    )?;
    counters(
        out,
        "klamm_certificate_reload_errors",
        "Failed certificate reloads",
        one(host.refused_certificates()),
    )?;
    let stats = process();
    gauges(
        out,
        "process_resident_memory_bytes",
        "Resident memory size",
        one(saturating_i64(stats.resident_bytes as usize)),
    )?;
    gauges(out, "process_open_fds", "Open file descriptors", one(saturating_i64(stats.open_files)))?;
    let help = "CPU time since the process started";
    let mut cpu = out.encode_descriptor("process_cpu_seconds", help, None, MetricType::Counter)?;
    cpu.encode_counter::<[(&str, &str); 0], _, f64>(&stats.cpu_s, None)
}
