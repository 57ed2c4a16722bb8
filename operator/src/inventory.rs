//! Watches the custom resources, and derives gauges from their status. The watches are separate from those of the controllers, so the
//! gauges stay current while a reconciliation pass waits.

use std::collections::BTreeMap;

use futures_util::StreamExt;
use kube::ResourceExt;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event};

use crate::cluster::KlammCluster;
use crate::context::{Context, Namespaced};
use crate::managed::ManagedResource;
use crate::metrics::{Gauge, Sample};
use crate::role::KlammRole;
use crate::topic::KlammTopic;
use crate::user::KlammUser;

const CONDITION: Gauge =
    Gauge { name: "cluster_condition", help: "Whether a KlammCluster's condition is true." };
const BROKERS: Gauge =
    Gauge { name: "cluster_brokers", help: "The desired, ready and updated brokers of a KlammCluster." };
const RESOURCES: Gauge =
    Gauge { name: "resources", help: "KlammTopics, KlammUsers and KlammRoles, by readiness." };

/// Keeps the gauges current, and never returns.
pub async fn run(context: &Context) {
    tokio::join!(
        watch(context, cluster_samples),
        watch(context, resource_samples::<KlammTopic>),
        watch(context, resource_samples::<KlammUser>),
        watch(context, resource_samples::<KlammRole>),
    );
}

async fn watch<K: Namespaced + Send + 'static>(context: &Context, samples: fn(&K) -> Vec<Sample>) {
    let mut events =
        watcher::watcher(context.watched_api::<K>(), watcher::Config::default()).default_backoff().boxed();
    let uid = |resource: &K| resource.uid().unwrap_or_default();
    // A new list replaces the samples only when it is complete, so that a scrape never sees a part of it.
    let mut listed = BTreeMap::new();
    while let Some(event) = events.next().await {
        let mut metrics = context.metrics();
        let kind = metrics.kind(&K::kind(&()));
        match event {
            Ok(Event::Init) => listed.clear(),
            Ok(Event::InitApply(resource)) => drop(listed.insert(uid(&resource), samples(&resource))),
            Ok(Event::InitDone) => kind.samples_by_uid = std::mem::take(&mut listed),
            Ok(Event::Apply(resource)) => {
                drop(kind.samples_by_uid.insert(uid(&resource), samples(&resource)))
            }
            Ok(Event::Delete(resource)) => drop(kind.samples_by_uid.remove(&uid(&resource))),
            // The controllers watch the same kinds, and log the cause.
            Err(_) => kind.errors += 1,
        }
    }
}

/// Returns the labels that identify a cluster. They have a prefix because Prometheus setups add their own `namespace` and `cluster`.
fn cluster_labels(resource: &impl ResourceExt, cluster: &str) -> Vec<(&'static str, String)> {
    vec![("klamm_namespace", resource.namespace().unwrap_or_default()), ("klamm_cluster", cluster.to_owned())]
}

fn cluster_samples(cluster: &KlammCluster) -> Vec<Sample> {
    let sample = |gauge, label, text: &str, value: i32| {
        let mut labels = cluster_labels(cluster, &cluster.name_any());
        labels.push((label, text.to_owned()));
        Sample { gauge, labels, value: value.into() }
    };
    let status = cluster.status.clone().unwrap_or_default();
    let mut samples = vec![
        sample(BROKERS, "state", "desired", cluster.spec.replicas),
        sample(BROKERS, "state", "ready", status.ready_replicas),
        sample(BROKERS, "state", "updated", status.updated_replicas),
    ];
    for condition in &status.conditions {
        samples.push(sample(CONDITION, "condition", &condition.type_, (condition.status == "True").into()));
    }
    samples
}

fn resource_samples<K: ManagedResource>(resource: &K) -> Vec<Sample> {
    let sample = |is_ready: bool| {
        let mut labels = cluster_labels(resource, resource.cluster());
        labels.extend([("kind", K::kind(&()).into_owned()), ("ready", is_ready.to_string())]);
        Sample { gauge: RESOURCES, labels, value: (resource.is_ready() == is_ready).into() }
    };
    vec![sample(true), sample(false)]
}
