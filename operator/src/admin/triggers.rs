//! Turns the API server's watch events into work for clusters. Changes of a status alone cause none.

use std::collections::BTreeMap;

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ObjectMeta, PartialObjectMeta};
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event};
use kube::{Resource, ResourceExt};

use crate::cluster::KlammCluster;
use crate::context::{Context, Namespaced};
use crate::managed::Claim;
use crate::role::KlammRole;
use crate::topic::KlammTopic;
use crate::user::KlammUser;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterKey {
    pub namespace: String,
    pub name: String,
}

pub enum Trigger {
    /// The resource with this uid, or its Secret, has changed.
    Changed(String),
    /// The last state of a KlammTopic.
    TopicDeleted(Box<KlammTopic>),
    /// Only what is not ready, or is gone, needs a look.
    Other,
}

pub enum Change {
    Topic(Box<Event<KlammTopic>>),
    User(Box<Event<KlammUser>>),
    Role(Box<Event<KlammRole>>),
    Cluster(Box<ObjectMeta>),
    Secret(Box<ObjectMeta>),
}

/// Of Secrets and clusters, only the metadata is watched.
pub fn watch(context: &Context) -> impl Stream<Item = Change> + use<> {
    stream::select_all([
        events(context, |event| Some(Change::Topic(Box::new(event)))),
        events(context, |event| Some(Change::User(Box::new(event)))),
        events(context, |event| Some(Change::Role(Box::new(event)))),
        events::<PartialObjectMeta<KlammCluster>>(context, |event| metadata(event).map(Change::Cluster)),
        events::<PartialObjectMeta<Secret>>(context, |event| metadata(event).map(Change::Secret)),
    ])
}

fn events<K: Namespaced + Send + 'static>(
    context: &Context,
    change: fn(Event<K>) -> Option<Change>,
) -> BoxStream<'static, Change> {
    let results = watcher::watcher(context.watched::<K>(), watcher::Config::default()).default_backoff();
    let keep = move |result: watcher::Result<Event<K>>| {
        let event = result.inspect_err(|error| tracing::warn!("can't watch {}: {error}", K::plural(&())));
        std::future::ready(event.ok().and_then(change))
    };
    results.filter_map(keep).boxed()
}

fn metadata<K>(event: Event<PartialObjectMeta<K>>) -> Option<Box<ObjectMeta>> {
    match event {
        Event::Apply(object) | Event::InitApply(object) | Event::Delete(object) => {
            Some(Box::new(object.metadata))
        }
        Event::Init | Event::InitDone => None,
    }
}

/// What was last seen of a resource.
#[derive(PartialEq)]
struct Seen {
    cluster: ClusterKey,
    generation: Option<i64>,
    /// A changed annotation asks for a comparison with the cluster.
    annotations: BTreeMap<String, String>,
    secret: Option<String>,
}

/// Resources by uid.
#[derive(Default)]
pub struct Triggers {
    topics: BTreeMap<String, Seen>,
    users: BTreeMap<String, Seen>,
    roles: BTreeMap<String, Seen>,
}

impl Triggers {
    pub fn of(&mut self, change: Change) -> Vec<(ClusterKey, Trigger)> {
        match change {
            Change::Topic(event) => {
                track(&mut self.topics, *event, |_| None, |topic| Trigger::TopicDeleted(Box::new(topic)))
            }
            Change::User(event) => track(&mut self.users, *event, KlammUser::secret_name, |_| Trigger::Other),
            Change::Role(event) => track(&mut self.roles, *event, |_| None, |_| Trigger::Other),
            Change::Cluster(cluster) => {
                let (namespace, name) =
                    (cluster.namespace.unwrap_or_default(), cluster.name.unwrap_or_default());
                vec![(ClusterKey { namespace, name }, Trigger::Other)]
            }
            Change::Secret(secret) => {
                let is_its = |seen: &Seen| {
                    seen.secret == secret.name && Some(&seen.cluster.namespace) == secret.namespace.as_ref()
                };
                let users = self.users.iter().filter(|(_, seen)| is_its(seen));
                users.map(|(uid, seen)| (seen.cluster.clone(), Trigger::Changed(uid.clone()))).collect()
            }
        }
    }
}

fn track<K: Claim>(
    known: &mut BTreeMap<String, Seen>,
    event: Event<K>,
    secret: fn(&K) -> Option<String>,
    deleted: fn(K) -> Trigger,
) -> Vec<(ClusterKey, Trigger)> {
    let key = |resource: &K| ClusterKey {
        namespace: resource.namespace().unwrap_or_default(),
        name: resource.cluster().to_owned(),
    };
    match event {
        // A new list follows, and deletions may have been missed.
        Event::Init => {
            std::mem::take(known).into_values().map(|seen| (seen.cluster, Trigger::Other)).collect()
        }
        Event::InitDone => Vec::new(),
        Event::Delete(resource) => {
            known.remove(&resource.uid().unwrap_or_default());
            vec![(key(&resource), deleted(resource))]
        }
        Event::Apply(resource) | Event::InitApply(resource) => {
            let uid = resource.uid().unwrap_or_default();
            let seen = Seen {
                cluster: key(&resource),
                generation: Resource::meta(&resource).generation,
                annotations: resource.annotations().clone(),
                secret: secret(&resource),
            };
            if known.get(&uid) == Some(&seen) {
                return Vec::new();
            }
            known.insert(uid.clone(), seen);
            vec![(key(&resource), Trigger::Changed(uid))]
        }
    }
}
