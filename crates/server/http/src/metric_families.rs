//! Encodes families of gauges, counters and histograms for Prometheus.

use std::fmt;

use klamm_env::{Counted, LATENCY_BUCKET_BOUNDS_S};
use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeLabelSet},
    metrics::MetricType,
};

pub(crate) type Labels<const N: usize> = [(&'static str, String); N];

/// Encodes a family of gauges.
pub(crate) fn gauges<const N: usize>(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    values: impl Iterator<Item = (Labels<N>, i64)>,
) -> fmt::Result {
    let mut family = out.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, value) in values {
        family.encode_family(&labels)?.encode_gauge(&value)?;
    }
    Ok(())
}

/// Encodes a family of gauges with fractional values.
pub(crate) fn float_gauges<const N: usize>(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    values: impl Iterator<Item = (Labels<N>, f64)>,
) -> fmt::Result {
    let mut family = out.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, value) in values {
        family.encode_family(&labels)?.encode_gauge(&value)?;
    }
    Ok(())
}

/// Encodes a family of counters. The name gets the suffix `_total`.
pub(crate) fn counters<const N: usize>(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    values: impl Iterator<Item = (Labels<N>, u64)>,
) -> fmt::Result
where
    Labels<N>: EncodeLabelSet,
{
    let mut family = out.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (labels, value) in values {
        family.encode_family(&labels)?.encode_counter::<[(&str, &str); 0], _, u64>(&value, None)?;
    }
    Ok(())
}

/// Encodes a family of latency histograms.
pub(crate) fn histograms<const N: usize>(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    values: impl Iterator<Item = (Labels<N>, Counted)>,
) -> fmt::Result
where
    Labels<N>: EncodeLabelSet,
{
    let mut family = out.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for (labels, times) in values {
        let ends = LATENCY_BUCKET_BOUNDS_S.into_iter().chain([f64::INFINITY]);
        let steps: Vec<_> = ends.zip(times.steps.iter().copied()).collect();
        family.encode_family(&labels)?.encode_histogram::<[(&str, &str); 0]>(
            times.sum_s,
            times.count(),
            &steps,
            None,
        )?;
    }
    Ok(())
}

pub(crate) fn one<T>(value: T) -> std::iter::Once<(Labels<0>, T)> {
    std::iter::once(([], value))
}

pub(crate) fn saturating_i64(value: usize) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
