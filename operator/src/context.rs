//! State and helpers shared by all controllers: the API client, the watched namespace, metrics, event recording and status updates.

use std::sync::{Mutex, MutexGuard, PoisonError};

use k8s_openapi::NamespaceResourceScope;
use kube::api::{Patch, PatchParams};
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Api, Client, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::metrics::Metrics;

/// The operator's name as a field manager, in labels and in events.
pub const FIELD_MANAGER: &str = "klamm-operator";

/// The API server rejects an event whose note is longer than this.
const EVENT_NOTE_BYTES_MAX: usize = 1024;

/// A namespaced Kubernetes resource kind that has a static Rust type.
pub trait Namespaced:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + std::fmt::Debug
{
}
impl<K> Namespaced for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + DeserializeOwned
        + std::fmt::Debug
{
}

pub struct Context {
    pub client: Client,
    /// The only namespace that is watched, or `None` to watch all namespaces.
    namespace: Option<String>,
    /// Distinguishes this process from other replicas of the operator.
    identity: String,
    metrics: Mutex<Metrics>,
}

impl Context {
    pub fn new(client: Client, namespace: Option<String>, identity: String) -> Self {
        Self { client, namespace, identity, metrics: Mutex::default() }
    }

    pub fn metrics(&self) -> MutexGuard<'_, Metrics> {
        self.metrics.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the API handle for a resource kind, scoped to the watched namespaces.
    pub fn watched_api<K: Namespaced>(&self) -> Api<K> {
        match &self.namespace {
            Some(namespace) => self.api(namespace),
            None => Api::all(self.client.clone()),
        }
    }

    pub fn api<K: Namespaced>(&self, namespace: &str) -> Api<K> {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// Logs a change and records it as a Kubernetes event. Call it only for changes, not in every pass.
    pub async fn record_event<K: Namespaced>(&self, object: &K, kind: EventType, reason: &str, note: &str) {
        let name =
            format!("{} {}/{}", K::kind(&()), object.namespace().unwrap_or_default(), object.name_any());
        match kind {
            EventType::Normal => tracing::info!("{name}: {reason}: {note}"),
            EventType::Warning => tracing::warn!("{name}: {reason}: {note}"),
        }
        let event = Event {
            type_: kind,
            reason: reason.to_owned(),
            note: Some(note[..note.floor_char_boundary(EVENT_NOTE_BYTES_MAX)].to_owned()),
            action: "Reconcile".to_owned(),
            secondary: None,
        };
        // Use a new recorder for each event. A long-lived one would merge events with the same reason into a series, and drop their notes.
        let reporter =
            Reporter { controller: FIELD_MANAGER.to_owned(), instance: Some(self.identity.clone()) };
        let recorder = Recorder::new(self.client.clone(), reporter);
        if let Err(error) = recorder.publish(&event, &object.object_ref(&())).await {
            tracing::debug!("{name}: the event was not recorded: {error}");
        }
    }

    /// Replaces the object's status by server-side apply: fields that `status` leaves out are removed.
    pub async fn set_status<K: Namespaced>(&self, object: &K, status: &impl Serialize) -> kube::Result<()> {
        let patch = json!({ "apiVersion": K::api_version(&()), "kind": K::kind(&()), "status": status });
        let api = self.api::<K>(&object.namespace().unwrap_or_default());
        let parameters = PatchParams::apply(FIELD_MANAGER).force();
        api.patch_status(&object.name_any(), &parameters, &Patch::Apply(patch)).await.map(drop)
    }
}
