//! Metrics about the Iceberg exports that this broker runs.

use std::fmt;

use klamm_api::iceberg::{ExportState, TableStatus};
use prometheus_client::encoding::DescriptorEncoder;

use crate::metric_families::gauges;

pub(crate) fn encode(out: &mut DescriptorEncoder<'_>, tables: &[TableStatus]) -> fmt::Result {
    let mut family = |name: &str, help: &str, value: fn(&TableStatus) -> Option<u64>| {
        let series = tables.iter().filter_map(|table| {
            Some(([("topic", table.topic.clone())], i64::try_from(value(table)?).unwrap_or(i64::MAX)))
        });
        gauges(out, name, help, series)
    };
    family("klamm_iceberg_lag", "Committed offsets that the Iceberg table lacks", |table| table.lag)?;
    family("klamm_iceberg_rows", "Current rows of the Iceberg table", |table| Some(table.rows))?;
    family("klamm_iceberg_error_rows", "Rows of the error table", |table| Some(table.error_rows))?;
    family("klamm_iceberg_gap_offsets", "Offsets that were deleted before their export", |table| {
        Some(table.gap_offsets)
    })?;
    family(
        "klamm_iceberg_warnings",
        "Kinds of differences between the Iceberg table and its source",
        |table| Some(table.warnings.len() as u64),
    )?;
    family("klamm_iceberg_bytes", "Size of the current snapshot's files", |table| Some(table.bytes))?;
    family("klamm_iceberg_files", "Data and delete files of the current snapshot", |table| {
        Some(table.data_files + table.delete_files)
    })?;
    family("klamm_iceberg_stalled", "Whether the export is failing or paused", |table| {
        Some(u64::from(matches!(table.state, ExportState::Failing | ExportState::Paused)))
    })?;
    family("klamm_iceberg_last_commit_timestamp_seconds", "Time of the current snapshot", |table| {
        u64::try_from(table.last_commit_ms? / 1000).ok()
    })
}
