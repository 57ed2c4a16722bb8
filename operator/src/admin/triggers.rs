//! Converts the API server's watch events into triggers for reconciliation passes. A change to only the status of a topic, user or role
//! triggers nothing.

use std::collections::BTreeMap;

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ObjectMeta, PartialObjectMeta};
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event};
use kube::{Resource, ResourceExt};

use crate::cluster::KlammCluster;
use crate::context::{Context, Namespaced};
use crate::managed::ManagedResource;
use crate::role::KlammRole;
use crate::topic::KlammTopic;
use crate::user::KlammUser;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterKey {
    pub namespace: String,
    pub name: String,
}

pub enum ReconcileTrigger {
    /// The resource with this UID, or its Secret, has changed.
    Changed(String),
    /// A KlammTopic was deleted. Holds its final state.
    TopicDeleted(Box<KlammTopic>),
    /// The pass only needs to check resources that are not ready or were deleted.
    Other,
}

pub enum WatchEvent {
    Topic(Box<Event<KlammTopic>>),
    User(Box<Event<KlammUser>>),
    Role(Box<Event<KlammRole>>),
    Cluster(Box<ObjectMeta>),
    Secret(Box<ObjectMeta>),
}

/// Returns the merged watch events of topics, users, roles, clusters and Secrets. For clusters and Secrets, only the metadata is watched.
pub fn watch(context: &Context) -> impl Stream<Item = WatchEvent> + use<> {
    stream::select_all([
        watch_resource_kind(context, |event| Some(WatchEvent::Topic(Box::new(event)))),
        watch_resource_kind(context, |event| Some(WatchEvent::User(Box::new(event)))),
        watch_resource_kind(context, |event| Some(WatchEvent::Role(Box::new(event)))),
        watch_resource_kind::<PartialObjectMeta<KlammCluster>>(context, |event| {
            metadata(event).map(WatchEvent::Cluster)
        }),
        watch_resource_kind::<PartialObjectMeta<Secret>>(context, |event| {
            metadata(event).map(WatchEvent::Secret)
        }),
    ])
}

fn watch_resource_kind<K: Namespaced + Send + 'static>(
    context: &Context,
    change: fn(Event<K>) -> Option<WatchEvent>,
) -> BoxStream<'static, WatchEvent> {
    let results = watcher::watcher(context.watched_api::<K>(), watcher::Config::default()).default_backoff();
    let to_change = move |result: watcher::Result<Event<K>>| {
        let event = result.inspect_err(|error| tracing::warn!("can't watch {}: {error}", K::plural(&())));
        std::future::ready(event.ok().and_then(change))
    };
    results.filter_map(to_change).boxed()
}

fn metadata<K>(event: Event<PartialObjectMeta<K>>) -> Option<Box<ObjectMeta>> {
    match event {
        Event::Apply(object) | Event::InitApply(object) | Event::Delete(object) => {
            Some(Box::new(object.metadata))
        }
        Event::Init | Event::InitDone => None,
    }
}

/// The last observed values of the fields whose change triggers the reconciliation of a resource.
#[derive(PartialEq)]
struct TrackedResource {
    cluster: ClusterKey,
    generation: Option<i64>,
    /// Users can force a reconciliation by changing an annotation.
    annotations: BTreeMap<String, String>,
    secret: Option<String>,
}

/// Tracks resources by UID, to decide which watch events trigger a reconciliation pass.
#[derive(Default)]
pub struct TriggerTracker {
    topics: BTreeMap<String, TrackedResource>,
    users: BTreeMap<String, TrackedResource>,
    roles: BTreeMap<String, TrackedResource>,
}

impl TriggerTracker {
    pub fn on_event(&mut self, change: WatchEvent) -> Vec<(ClusterKey, ReconcileTrigger)> {
        match change {
            WatchEvent::Topic(event) => track(
                &mut self.topics,
                *event,
                |_| None,
                |topic| ReconcileTrigger::TopicDeleted(Box::new(topic)),
            ),
            WatchEvent::User(event) => {
                track(&mut self.users, *event, KlammUser::secret_name, |_| ReconcileTrigger::Other)
            }
            WatchEvent::Role(event) => track(&mut self.roles, *event, |_| None, |_| ReconcileTrigger::Other),
            WatchEvent::Cluster(cluster) => {
                let (namespace, name) =
                    (cluster.namespace.unwrap_or_default(), cluster.name.unwrap_or_default());
                vec![(ClusterKey { namespace, name }, ReconcileTrigger::Other)]
            }
            WatchEvent::Secret(secret) => {
                let uses_secret = |seen: &TrackedResource| {
                    seen.secret == secret.name && Some(&seen.cluster.namespace) == secret.namespace.as_ref()
                };
                let users = self.users.iter().filter(|(_, seen)| uses_secret(seen));
                users
                    .map(|(uid, seen)| (seen.cluster.clone(), ReconcileTrigger::Changed(uid.clone())))
                    .collect()
            }
        }
    }
}

fn track<K: ManagedResource>(
    tracked: &mut BTreeMap<String, TrackedResource>,
    event: Event<K>,
    secret_name: fn(&K) -> Option<String>,
    on_delete: fn(K) -> ReconcileTrigger,
) -> Vec<(ClusterKey, ReconcileTrigger)> {
    let key = |resource: &K| ClusterKey {
        namespace: resource.namespace().unwrap_or_default(),
        name: resource.cluster().to_owned(),
    };
    match event {
        // The watch is restarting with a full list, and may have missed deletions.
        Event::Init => std::mem::take(tracked)
            .into_values()
            .map(|seen| (seen.cluster, ReconcileTrigger::Other))
            .collect(),
        Event::InitDone => Vec::new(),
        Event::Delete(resource) => {
            tracked.remove(&resource.uid().unwrap_or_default());
            vec![(key(&resource), on_delete(resource))]
        }
        Event::Apply(resource) | Event::InitApply(resource) => {
            let uid = resource.uid().unwrap_or_default();
            let seen = TrackedResource {
                cluster: key(&resource),
                generation: Resource::meta(&resource).generation,
                annotations: resource.annotations().clone(),
                secret: secret_name(&resource),
            };
            if tracked.get(&uid) == Some(&seen) {
                return Vec::new();
            }
            tracked.insert(uid.clone(), seen);
            vec![(key(&resource), ReconcileTrigger::Changed(uid))]
        }
    }
}
