//! The operator's metrics, in Prometheus' text format. Does no I/O.
//!
//! Invariant: a resource counts only while it exists and this process leads, so sums over the operator's replicas are correct.

pub mod server;

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

const PREFIX: &str = "klamm_operator_";
const DURATION_BUCKETS_S: [f64; 8] = [0.01, 0.05, 0.25, 1.0, 2.5, 10.0, 30.0, 120.0];

/// A metric family that is summed over resources.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Gauge {
    pub name: &'static str,
    pub help: &'static str,
}

/// One resource's contribution to a series.
pub struct Sample {
    pub gauge: Gauge,
    pub labels: Vec<(&'static str, String)>,
    pub value: i64,
}

/// The state of the watch of one resource kind.
#[derive(Default)]
pub struct WatchedKind {
    pub samples_by_uid: BTreeMap<String, Vec<Sample>>,
    pub errors: u64,
}

/// The counts and durations of one controller's reconciliation passes.
#[derive(Default)]
pub struct Passes {
    count: u64,
    errors: u64,
    total: Duration,
    /// The cumulative count for each of `DURATION_BUCKETS_S`.
    buckets: [u64; DURATION_BUCKETS_S.len()],
}

impl Passes {
    pub fn record(&mut self, duration: Duration, has_failed: bool) {
        self.count += 1;
        self.errors += u64::from(has_failed);
        self.total += duration;
        for (count, bound) in self.buckets.iter_mut().zip(DURATION_BUCKETS_S) {
            *count += u64::from(duration.as_secs_f64() <= bound);
        }
    }
}

/// All metrics. `Display` writes the response to a scrape.
#[derive(Default)]
pub struct Metrics {
    is_leader: bool,
    pub cluster_passes: Passes,
    pub resource_passes: Passes,
    kinds: BTreeMap<String, WatchedKind>,
}

impl Metrics {
    /// Records a change of leadership, and forgets the resources of the previous term.
    pub fn set_leader(&mut self, is_leader: bool) {
        self.is_leader = is_leader;
        self.kinds.values_mut().for_each(|kind| kind.samples_by_uid.clear());
    }

    pub fn kind(&mut self, kind: &str) -> &mut WatchedKind {
        self.kinds.entry(kind.to_owned()).or_default()
    }

    fn write_passes(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let controllers = [("clusters", &self.cluster_passes), ("resources", &self.resource_passes)];
        let name = "reconcile_errors_total";
        header(out, name, "counter", "Reconciliation passes that ended early.")?;
        for (controller, passes) in controllers {
            series(out, name, &[("controller", controller)], passes.errors)?;
        }
        let name = "reconcile_duration_seconds";
        header(out, name, "histogram", "The duration of reconciliation passes.")?;
        for (controller, passes) in controllers {
            let (label, bucket) = (("controller", controller), format!("{name}_bucket"));
            for (bound, count) in DURATION_BUCKETS_S.iter().zip(passes.buckets) {
                series(out, &bucket, &[label, ("le", &bound.to_string())], count)?;
            }
            series(out, &bucket, &[label, ("le", "+Inf")], passes.count)?;
            series(out, &format!("{name}_sum"), &[label], passes.total.as_secs_f64())?;
            series(out, &format!("{name}_count"), &[label], passes.count)?;
        }
        Ok(())
    }

    fn write_resources(&self, out: &mut Formatter<'_>) -> fmt::Result {
        header(out, "watch_errors_total", "counter", "Failed attempts to list or watch a resource kind.")?;
        let mut families = BTreeMap::<_, BTreeMap<_, i64>>::new();
        for (name, kind) in &self.kinds {
            series(out, "watch_errors_total", &[("kind", name)], kind.errors)?;
            for sample in kind.samples_by_uid.values().flatten() {
                *families.entry(sample.gauge).or_default().entry(&sample.labels).or_default() += sample.value;
            }
        }
        for (gauge, sums) in families {
            header(out, gauge.name, "gauge", gauge.help)?;
            for (labels, sum) in sums {
                series(out, gauge.name, labels, sum)?;
            }
        }
        Ok(())
    }
}

impl Display for Metrics {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        header(out, "build_info", "gauge", "The operator's version.")?;
        series(out, "build_info", &[("version", env!("CARGO_PKG_VERSION"))], 1)?;
        header(out, "leader", "gauge", "Whether this replica holds the lease.")?;
        writeln!(out, "{PREFIX}leader {}", u8::from(self.is_leader))?;
        self.write_passes(out)?;
        self.write_resources(out)
    }
}

fn header(out: &mut Formatter<'_>, name: &str, kind: &str, help: &str) -> fmt::Result {
    writeln!(out, "# HELP {PREFIX}{name} {help}\n# TYPE {PREFIX}{name} {kind}")
}

fn series(
    out: &mut Formatter<'_>,
    name: &str,
    labels: &[(&str, impl AsRef<str>)],
    value: impl Display,
) -> fmt::Result {
    let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    let labels: Vec<_> =
        labels.iter().map(|(name, text)| format!("{name}=\"{}\"", escape(text.as_ref()))).collect();
    writeln!(out, "{PREFIX}{name}{{{}}} {value}", labels.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative() {
        let mut metrics = Metrics::default();
        metrics.cluster_passes.record(Duration::from_secs(1), false);
        metrics.cluster_passes.record(Duration::from_secs(500), true);
        let text = metrics.to_string();
        for (bound, count) in [("0.25", 0), ("1", 1), ("120", 1), ("+Inf", 2)] {
            assert!(text.contains(&format!("\"clusters\",le=\"{bound}\"}} {count}\n")), "{text}");
        }
        assert!(text.contains("_errors_total{controller=\"clusters\"} 1\n"), "{text}");
    }

    #[test]
    fn sums_resources_until_the_lease_is_lost() {
        let mut metrics = Metrics::default();
        for uid in ["1", "2"] {
            let labels = vec![("cluster", "a\"\\\n".to_owned())];
            let sample = Sample { gauge: Gauge { name: "topics", help: "Topics." }, labels, value: 1 };
            metrics.kind("KlammTopic").samples_by_uid.insert(uid.to_owned(), vec![sample]);
        }
        assert!(metrics.to_string().contains(r#"klamm_operator_topics{cluster="a\"\\\n"} 2"#));
        metrics.set_leader(false);
        assert!(!metrics.to_string().contains("klamm_operator_topics"));
    }
}
