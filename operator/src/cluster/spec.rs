//! The KlammCluster resource: its spec, its status, and the validation rules that the API server enforces.
//!
//! Doc comments become the descriptions that `kubectl explain` shows.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ResourceRequirements, Toleration};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, ValidationRule,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{CustomResource, CustomResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A broker's `node.id`. Ids start at 1.
pub type BrokerId = i32;

/// A cluster of Klamm brokers, on their own disks or over a shared store.
#[derive(CustomResource, Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[kube(group = "klamm.io", version = "v1alpha1", kind = "KlammCluster", namespaced, category = "klamm")]
#[kube(status = "ClusterStatus", doc = "A cluster of Klamm brokers.")]
#[kube(printcolumn = r#"{"name":"Brokers","type":"integer","jsonPath":".spec.replicas"}"#)]
#[kube(printcolumn = r#"{"name":"Up","type":"integer","jsonPath":".status.readyReplicas"}"#)]
#[kube(
    printcolumn = r#"{"name":"State","type":"string","jsonPath":".status.conditions[?(@.type==\"Ready\")].reason"}"#
)]
#[kube(printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSpec {
    /// The brokers' image. A change restarts them one at a time.
    #[schemars(length(min = 1, max = 512), regex(pattern = r"^\S+$"))]
    pub image: String,
    /// The number of brokers.
    #[serde(default = "number::<3>")]
    #[schemars(range(min = 1, max = 99))]
    pub replicas: i32,
    /// A disk for each broker. The brokers replicate among them.
    pub storage: Option<Storage>,
    /// The URL of a shared store; with storage, tiered+ and that of an object store. $(NAME) is a key of envSecret.
    #[schemars(length(min = 1, max = 2048))]
    pub store: Option<String>,
    /// The URL of a PostgreSQL or Redis server for an object store's journal. $(NAME) is a key of envSecret. It can't be removed.
    #[schemars(length(min = 1, max = 2048))]
    pub journal: Option<String>,
    /// A Secret whose keys become the brokers' environment variables. A change restarts them.
    #[schemars(length(min = 1, max = 253))]
    pub env_secret: Option<String>,
    /// Whether clients must log in. The first user's password is in the Secret NAME-admin.
    #[serde(default)]
    pub authentication: bool,
    /// TLS for all listeners, for HTTP and between brokers.
    pub tls: Option<Tls>,
    /// The brokers' files for Kerberos.
    pub kerberos: Option<Kerberos>,
    /// Listeners for clients outside Kubernetes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub listeners: Vec<Listener>,
    /// Values of topology.kubernetes.io/zone. Brokers take them in turn, and have them as their rack.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 63)))]
    pub zones: Vec<String>,
    /// Configuration keys of the brokers. Write a secret as $(NAME), a key of envSecret.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    // Values are parsed as `Value` because the API server accepts 64-bit integers, and one unparsable object would break the watch of all
    // clusters.
    #[schemars(with = "BTreeMap<String, IntOrString>")]
    pub config: BTreeMap<String, Value>,
    /// Raises the format level to this, once all brokers run the image. It can't be undone.
    #[schemars(range(min = 1, max = 32767))]
    pub format_level: Option<i32>,
    /// How long all brokers must have been ready before the next one is stopped. DNS caches keep a pod's old address for up to 30 s.
    #[serde(default = "number::<30>")]
    #[schemars(range(min = 0, max = 86400))]
    pub min_ready_seconds: i32,
    /// Of each broker. The default requests 250m of CPU and 256Mi of memory.
    pub resources: Option<ResourceRequirements>,
    /// Settings of the brokers' pods.
    pub pod: Option<PodSettings>,
    /// Keeps the operator from changing the brokers and their objects, for repairs by hand.
    #[serde(default)]
    pub paused: bool,
}

fn number<const N: i32>() -> i32 {
    N
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// The size of each disk, such as 100Gi. It can grow.
    #[schemars(length(max = 16), regex(pattern = r"^[1-9][0-9]{0,6}(\.[0-9]{1,3})?[MGT]i?$"))]
    pub size: String,
    /// The StorageClass, if not the default one.
    #[schemars(length(max = 253))]
    pub class_name: Option<String>,
    /// Whether claims are deleted with the cluster, and with a broker that was removed.
    #[serde(default)]
    pub delete_claims: bool,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// A Secret with tls.crt, tls.key and optionally ca.crt. Brokers load a renewed certificate without a restart.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// A Secret whose ca.crt has the trusted certificates. The default is ca.crt of secretName, or else the chain in its tls.crt.
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Kerberos {
    /// A Secret with krb5.keytab and optionally krb5.conf, mounted at /etc/klamm/kerberos. A change of its contents restarts no broker.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Listener {
    /// Its Services are CLUSTER-NAME to bootstrap, and CLUSTER-NAME-ID for each broker.
    #[schemars(length(max = 12), regex(pattern = r"^[a-z][a-z0-9]*$"))]
    pub name: String,
    /// The type of these Services.
    #[serde(rename = "type")]
    pub kind: ServiceType,
    /// The port of the brokers and the Services.
    #[schemars(range(min = 1024, max = 65535))]
    pub port: i32,
    /// The host that a broker advertises, with {id} for its id. The default is the load balancer's, or the node's address.
    #[schemars(length(max = 253), regex(pattern = r"^([a-z0-9.-]|\{id\})+$"))]
    pub host: Option<String>,
    /// The port that brokers advertise, if a proxy has another one than the Service.
    #[schemars(range(min = 1, max = 65535))]
    pub advertised_port: Option<i32>,
    /// Annotations of the Services. In values, {id} is the broker's id, or "bootstrap".
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Allows the listener in a cluster without authentication.
    #[serde(default)]
    pub insecure: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
pub enum ServiceType {
    LoadBalancer,
    NodePort,
    ClusterIP,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, JsonSchema)]
pub enum PullPolicy {
    Always,
    IfNotPresent,
    Never,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodSettings {
    pub labels: Option<BTreeMap<String, String>>,
    /// A change restarts the brokers, as that of any other setting here does.
    pub annotations: Option<BTreeMap<String, String>>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub tolerations: Option<Vec<Toleration>>,
    /// For a cloud's workload identity. Brokers do not call the Kubernetes API.
    pub service_account_name: Option<String>,
    pub priority_class_name: Option<String>,
    /// When nodes pull the image. The default for a new cluster is IfNotPresent, also with the tag latest.
    pub image_pull_policy: Option<PullPolicy>,
    /// Names of Secrets.
    pub image_pull_secrets: Option<Vec<String>>,
    /// Lets brokers run on the same node if there are too few nodes.
    #[serde(default)]
    pub share_nodes: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    pub observed_generation: Option<i64>,
    /// Ready, Available, Progressing and Stalled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// Brokers whose pod is ready.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Brokers whose pod has the current spec.
    #[serde(default)]
    pub updated_replicas: i32,
    /// Where clients in Kubernetes connect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<String>,
    /// Where clients of each listener connect. NODE stands for the address of any node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub listeners: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format_level: Option<i32>,
}

/// The CEL validation rules for the spec, each with the message that the API server returns if it is violated.
///
/// The rules use `has`, because the API server can't bound the cost of CEL optional values.
const SPEC_RULES: &[(&str, &str)] = &[
    (
        "has(self.storage) || has(self.store)",
        "set storage for the brokers' own disks, or store for a shared store",
    ),
    (
        "!has(self.store) || has(self.storage) || !self.store.matches('(^|,) *(file:|memory:|replicated:|tiered[+])')",
        "without storage, store must be one that all brokers reach, such as s3://BUCKET/PREFIX",
    ),
    (
        "!has(self.store) || !has(self.storage) || self.store.startsWith('tiered+') || self.store.startsWith('replicated:')",
        "with storage, store must begin with tiered+ or replicated:",
    ),
    (
        "!has(self.store) || !self.store.matches('://[^/@:]*:([^$/@]|[$][^(])[^/]*@|password=([^$]|[$][^(])')",
        "store has a password; put it into envSecret, and write $(NAME) in its place",
    ),
    (
        "!has(self.journal) || self.journal.matches('^((postgres|postgresql|redis|rediss|valkey)://|[$][(])')",
        "journal must begin with postgres://, postgresql://, redis://, rediss:// or valkey://",
    ),
    (
        "!has(self.journal) || (has(self.store) && self.store.matches('(^|,) *((s3|gs|az)://|[$][(])'))",
        "journal needs an object store in store: s3://, gs:// or az://, without tiered+",
    ),
    (
        "!has(self.journal) || !self.journal.matches('://[^/@:]*:([^$/@]|[$][^(])[^/]*@|password=([^$]|[$][^(])')",
        "journal has a password; put it into envSecret, and write $(NAME) in its place",
    ),
    (
        "has(self.journal) || !has(oldSelf.journal)",
        "journal can't be removed: it holds the newest writes, and the cluster refuses brokers without it",
    ),
    ("has(self.storage) == has(oldSelf.storage)", "storage can't be added or removed"),
    (
        "has(self.store) ? has(oldSelf.store) && self.store == oldSelf.store : !has(oldSelf.store)",
        "store can't change: the data would stay behind",
    ),
    (
        "!has(self.storage) || !has(oldSelf.storage) || (has(self.storage.className) ? has(oldSelf.storage.className) && self.storage.className == oldSelf.storage.className : !has(oldSelf.storage.className))",
        "storage.className can't change",
    ),
    (
        "!has(self.storage) || !has(oldSelf.storage) || !quantity(self.storage.size).isLessThan(quantity(oldSelf.storage.size))",
        "storage.size can't shrink",
    ),
    (
        "self.authentication == oldSelf.authentication",
        "authentication can't change: clients would be locked out",
    ),
    (
        "has(self.tls) == has(oldSelf.tls)",
        "tls can't be added or removed: brokers would not reach each other",
    ),
    (
        "!has(self.storage) || (has(self.zones) ? has(oldSelf.zones) && self.zones == oldSelf.zones : !has(oldSelf.zones))",
        "zones can't change: disks stay in their zone",
    ),
    (
        "self.authentication || !has(self.listeners) || self.listeners.all(l, l.insecure)",
        "anyone who reaches a listener could read and change everything; set authentication, or the listener's insecure",
    ),
    (
        "!has(self.listeners) || self.listeners.all(l, self.listeners.exists_one(o, o.name == l.name || o.port == l.port))",
        "each listener needs a name and a port of its own",
    ),
    (
        "!has(self.listeners) || self.listeners.all(l, !(l.port in [8080, 9092, 9093]) && !(l.name in ['internal', 'brokers']))",
        "the ports 8080, 9092 and 9093, and the names internal and brokers, are taken",
    ),
    (
        "!has(self.listeners) || self.listeners.all(l, l.type != 'ClusterIP' || has(l.host))",
        "a listener of the type ClusterIP needs a host",
    ),
    (
        "!has(self.listeners) || self.listeners.all(l, !has(l.host) || l.host.contains('{id}') || (l.type == 'NodePort' && !has(l.advertisedPort)))",
        "a listener's host needs {id}, since each broker must have an address of its own",
    ),
];

const NAME_RULE: (&str, &str) = (
    "self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')",
    "the name is part of the names of Services: up to 40 small letters, digits and dashes, beginning with a letter",
);

/// Returns the CustomResourceDefinition of KlammCluster, with its validation rules.
pub fn definition() -> CustomResourceDefinition {
    let rule = |&(rule, message): &(&str, &str)| ValidationRule {
        rule: rule.to_owned(),
        message: Some(message.to_owned()),
        ..ValidationRule::default()
    };
    let mut definition = KlammCluster::crd();
    let schema = definition.spec.versions[0].schema.as_mut();
    let root = schema.and_then(|schema| schema.open_api_v3_schema.as_mut()).expect("it is derived");
    root.x_kubernetes_validations = Some(vec![rule(&NAME_RULE)]);
    let spec = root.properties.as_mut().and_then(|all| all.get_mut("spec")).expect("it is derived");
    spec.x_kubernetes_validations = Some(SPEC_RULES.iter().map(rule).collect());
    definition
}
