//! Builds a broker's StatefulSet. Does no I/O.
//!
//! Invariant: the pod template does not depend on `replicas`, the disk size or the format level, so changing those restarts no broker. No
//! template lets a broker bootstrap a cluster: only the operator does that.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::connection::ADMIN_USER;
use super::names::{ClusterNames, HTTP_PORT, KAFKA_PORT, PEER_PORT, REVISION_ANNOTATION};
use super::spec::{BrokerId, ClusterSpec};

const VOLUME_DIRECTORY: &str = "/var/lib/klamm";
const TLS_DIRECTORY: &str = "/etc/klamm/tls";
const CA_DIRECTORY: &str = "/etc/klamm/ca";
const KERBEROS_DIRECTORY: &str = "/etc/klamm/kerberos";
/// The UID of the user in deploy/Dockerfile.
const CONTAINER_UID: i32 = 10001;
/// Brokers 1 to this id are the seeds, whether they exist or not. Brokers discover their other peers through the seeds.
const SEED_COUNT: BrokerId = 3;

/// The inputs from which the StatefulSets of all brokers are built.
pub struct StatefulSetBuilder<'a> {
    pub names: &'a ClusterNames,
    pub spec: &'a ClusterSpec,
    /// The environment variables derived from `spec.config`, `spec.store` and `spec.journal`.
    pub variables: BTreeMap<String, String>,
    /// A hash of the contents of `spec.envSecret`, so that a change to the Secret restarts the pods.
    pub env_secret_hash: Option<String>,
    /// The Secret key that holds the trusted certificates, if the cluster has TLS.
    pub ca_key: Option<&'static str>,
}

/// A broker's desired StatefulSet, and the hash of its pod template.
pub struct DesiredStatefulSet {
    pub stateful_set: Value,
    pub revision: String,
}

/// Returns the first 16 hex digits of the SHA-256 digest.
pub fn short_sha256(bytes: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    hex::encode(&digest.as_ref()[..8])
}

impl StatefulSetBuilder<'_> {
    /// Builds the StatefulSet of one broker. `advertised` holds the broker's `HOST:PORT` for each of `spec.listeners`.
    pub fn stateful_set_for(&self, id: BrokerId, advertised: &[String]) -> DesiredStatefulSet {
        let mut template = self.pod_template(id, advertised);
        drop_nulls(&mut template);
        template.sort_all_objects();
        let revision = short_sha256(template.to_string().as_bytes());
        template["metadata"]["annotations"][REVISION_ANNOTATION] = json!(revision);
        // The default is not part of the revision, so that an upgrade of the operator restarts no broker.
        if let policy @ Value::Null = &mut template["spec"]["containers"][0]["imagePullPolicy"] {
            *policy = json!("IfNotPresent");
        }
        let mut metadata = self.names.metadata(&self.names.stateful_set(id), Some(id));
        metadata["annotations"] = json!({ REVISION_ANNOTATION: revision });
        let stateful_set = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata,
            "spec": {
                "replicas": 1,
                "serviceName": self.names.headless_service(),
                "podManagementPolicy": "Parallel",
                "updateStrategy": { "type": "OnDelete" },
                "selector": { "matchLabels": self.names.selector_labels(Some(id)) },
                "template": template,
            },
        });
        DesiredStatefulSet { stateful_set, revision }
    }

    fn zone(&self, id: BrokerId) -> Option<&String> {
        self.spec.zones.iter().cycle().nth(usize::try_from(id - 1).ok()?)
    }

    /// Returns the name, mount path and source of each Secret volume.
    fn secret_volumes(&self) -> impl Iterator<Item = (&'static str, &'static str, Value)> {
        let (tls, kerberos) = (self.spec.tls.as_ref(), self.spec.kerberos.as_ref());
        // Only ca.crt is mounted, because a CA's Secret may also hold its private key.
        let ca = |name| json!({ "secretName": name, "items": [{ "key": "ca.crt", "path": "ca.crt" }] });
        let volumes = [
            tls.map(|tls| ("tls", TLS_DIRECTORY, json!({ "secretName": tls.secret_name }))),
            tls.and_then(|tls| tls.ca_secret_name.as_ref()).map(|name| ("ca", CA_DIRECTORY, ca(name))),
            kerberos
                .map(|files| ("kerberos", KERBEROS_DIRECTORY, json!({ "secretName": files.secret_name }))),
        ];
        volumes.into_iter().flatten()
    }

    fn pod_template(&self, id: BrokerId, advertised: &[String]) -> Value {
        let (names, spec) = (self.names, self.spec);
        let pod = spec.pod.clone().unwrap_or_default();
        let mut labels = pod.labels.unwrap_or_default();
        labels.extend(names.selector_labels(Some(id)));
        let mut annotations = pod.annotations.unwrap_or_default();
        annotations.extend(self.env_secret_hash.clone().map(|hash| ("klamm.io/env-secret".to_owned(), hash)));
        let mut node_selector = pod.node_selector.unwrap_or_default();
        node_selector
            .extend(self.zone(id).map(|zone| ("topology.kubernetes.io/zone".to_owned(), zone.clone())));
        let affinity_term = json!({
            "topologyKey": "kubernetes.io/hostname", "labelSelector": { "matchLabels": names.selector_labels(None) },
        });
        let anti_affinity = match pod.share_nodes {
            true => json!({
                "preferredDuringSchedulingIgnoredDuringExecution": [{ "weight": 100, "podAffinityTerm": affinity_term }],
            }),
            false => json!({ "requiredDuringSchedulingIgnoredDuringExecution": [affinity_term] }),
        };
        let mut volumes = vec![match spec.storage {
            Some(_) => {
                json!({ "name": "data", "persistentVolumeClaim": { "claimName": names.volume_claim_name(id) } })
            }
            None => json!({ "name": "data", "emptyDir": {} }),
        }];
        volumes.push(json!({ "name": "tmp", "emptyDir": {} }));
        volumes
            .extend(self.secret_volumes().map(|(name, _, source)| json!({ "name": name, "secret": source })));
        let pull_secrets: Option<Vec<_>> =
            pod.image_pull_secrets.map(|all| all.iter().map(|name| json!({ "name": name })).collect());
        json!({
            "metadata": { "labels": labels, "annotations": annotations },
            "spec": {
                // Allow time for a stopping broker to hand its shards over to its peers.
                "terminationGracePeriodSeconds": 90,
                // Service links are off: a Service named klamm or kafka would inject variables that the broker reads as configuration.
                "enableServiceLinks": false,
                "automountServiceAccountToken": false,
                "serviceAccountName": pod.service_account_name,
                "priorityClassName": pod.priority_class_name,
                "imagePullSecrets": pull_secrets,
                "tolerations": pod.tolerations,
                "nodeSelector": node_selector,
                "affinity": { "podAntiAffinity": anti_affinity },
                "securityContext": {
                    "runAsNonRoot": true, "runAsUser": CONTAINER_UID,
                    "fsGroup": CONTAINER_UID, "fsGroupChangePolicy": "OnRootMismatch",
                    "seccompProfile": { "type": "RuntimeDefault" },
                },
                "containers": [self.container(id, advertised)],
                "volumes": volumes,
            },
        })
    }

    fn container(&self, id: BrokerId, advertised: &[String]) -> Value {
        let spec = self.spec;
        let probe = |path: &str, period_s: u32, failures: u32| {
            let scheme = if spec.tls.is_some() { "HTTPS" } else { "HTTP" };
            json!({
                "httpGet": { "path": path, "port": HTTP_PORT, "scheme": scheme },
                "periodSeconds": period_s, "failureThreshold": failures, "timeoutSeconds": 5,
            })
        };
        let mut ports = Vec::from(
            [("kafka", KAFKA_PORT), ("peers", PEER_PORT), ("http", HTTP_PORT)]
                .map(|(name, port)| json!({ "name": name, "containerPort": port })),
        );
        ports.extend(spec.listeners.iter().map(|listener| json!({ "containerPort": listener.port })));
        let mut mounts = vec![json!({ "name": "data", "mountPath": VOLUME_DIRECTORY })];
        // Iceberg's key index and SQL's spills need a folder for temporary files.
        mounts.push(json!({ "name": "tmp", "mountPath": "/tmp" }));
        mounts.extend(
            self.secret_volumes()
                .map(|(name, path, _)| json!({ "name": name, "mountPath": path, "readOnly": true })),
        );
        let default_resources = || json!({ "requests": { "cpu": "250m", "memory": "256Mi" } });
        json!({
            "name": "klamm",
            "image": spec.image,
            "imagePullPolicy": spec.pod.as_ref().and_then(|pod| pod.image_pull_policy),
            "envFrom": spec.env_secret.as_ref().map(|name| json!([{ "secretRef": { "name": name } }])),
            "env": self.environment(id, advertised),
            "ports": ports,
            // /livez responds while a broker loads or waits for its peers, so the kubelet does not kill a broker that starts slowly.
            "startupProbe": probe("/livez", 2, 150),
            "livenessProbe": probe("/livez", 20, 6),
            "readinessProbe": probe("/readyz", 5, 3),
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "resources": spec.resources.as_ref().map_or_else(default_resources, |resources| json!(resources)),
            "securityContext": {
                "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": { "drop": ["ALL"] },
            },
            "volumeMounts": mounts,
        })
    }

    fn environment(&self, id: BrokerId, advertised: &[String]) -> Vec<Value> {
        let (names, spec) = (self.names, self.spec);
        let protocol = match (spec.authentication, spec.tls.is_some()) {
            (true, true) => "SASL_SSL",
            (true, false) => "SASL_PLAINTEXT",
            (false, true) => "SSL",
            (false, false) => "PLAINTEXT",
        };
        let mut listen = format!("INTERNAL://0.0.0.0:{KAFKA_PORT}");
        let mut addresses = format!("INTERNAL://{}:{KAFKA_PORT}", names.host(id));
        let mut protocols = format!("INTERNAL:{protocol}");
        for (listener, address) in spec.listeners.iter().zip(advertised) {
            let name = listener.name.to_uppercase();
            listen += &format!(",{name}://0.0.0.0:{}", listener.port);
            addresses += &format!(",{name}://{address}");
            protocols += &format!(",{name}:{protocol}");
        }
        let mut references =
            vec![json!({ "name": "NODE_IP", "valueFrom": { "fieldRef": { "fieldPath": "status.hostIP" } } })];
        let mut from_secret = |name: &str, secret: String, key: &str| {
            references.push(
                json!({ "name": name, "valueFrom": { "secretKeyRef": { "name": secret, "key": key } } }),
            );
        };
        let mut values = self.variables.clone();
        let mut set = |name: &str, value: String| drop(values.insert(name.to_owned(), value));
        set("KLAMM_NODE_ID", id.to_string());
        set("KLAMM_DATA", format!("{VOLUME_DIRECTORY}/data"));
        set("KLAMM_LISTEN", listen);
        set("KLAMM_ADVERTISED_ADDRESS", addresses);
        set("KLAMM_LISTENER_SECURITY_PROTOCOL_MAP", protocols);
        set("KLAMM_HTTP", format!("0.0.0.0:{HTTP_PORT}"));
        set("KLAMM_PEER_LISTEN", format!("0.0.0.0:{PEER_PORT}"));
        set("KLAMM_PEER_HOST", names.host(id));
        set("KLAMM_INSECURE", (!spec.authentication).to_string());
        if let Some(zone) = self.zone(id) {
            set("KLAMM_BROKER_RACK", zone.clone());
        }
        if spec.storage.is_some() {
            set("KLAMM_CLUSTER_SEEDS", names.seed_addresses(1..=SEED_COUNT));
            from_secret("KLAMM_CLUSTER_SECRET", names.cluster_secret(), "secret");
        }
        if spec.authentication {
            from_secret("ADMIN_PASSWORD", names.admin_secret(), "password");
            set("KLAMM_SASL_FIRST_USER", format!("{ADMIN_USER}:$(ADMIN_PASSWORD)"));
        }
        if spec.kerberos.is_some() {
            set("KRB5_CONFIG", format!("{KERBEROS_DIRECTORY}/krb5.conf"));
            // The replay cache's default directory, /var/tmp, is on the read-only root file system.
            set("KRB5RCACHEDIR", VOLUME_DIRECTORY.to_owned());
        }
        if let (Some(tls), Some(ca_key)) = (&spec.tls, self.ca_key) {
            let ca_directory = if tls.ca_secret_name.is_some() { CA_DIRECTORY } else { TLS_DIRECTORY };
            set("KLAMM_SSL_CERTIFICATE_LOCATION", format!("{TLS_DIRECTORY}/tls.crt"));
            set("KLAMM_SSL_KEY_LOCATION", format!("{TLS_DIRECTORY}/tls.key"));
            set("KLAMM_SSL_CA_LOCATION", format!("{ca_directory}/{ca_key}"));
            set("KLAMM_HTTP_SSL", "true".to_owned());
            set("KLAMM_PEER_SSL", "true".to_owned());
        }
        // Literal values go last, because `$(NAME)` expands only variables that are defined earlier in the list.
        references.extend(values.iter().map(|(name, value)| json!({ "name": name, "value": value })));
        references
    }
}

/// Removes null fields recursively, so that an unused setting added by a later operator release does not change the revision.
fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::config::config_env_vars;

    fn revision(changes: Value) -> String {
        let mut spec = json!({ "image": "klamm:1", "storage": { "size": "1Gi" }, "zones": ["a", "b"] });
        spec.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let names = ClusterNames { cluster: "demo".into(), namespace: "prod".into(), uid: "1".into() };
        let spec = serde_json::from_value(spec).unwrap();
        let workload = StatefulSetBuilder {
            names: &names,
            spec: &spec,
            variables: config_env_vars(&spec, &[]).unwrap(),
            env_secret_hash: None,
            ca_key: Some("ca.crt"),
        };
        workload.stateful_set_for(3, &[]).revision
    }

    #[test]
    fn only_changes_of_the_pod_change_the_revision() {
        let base = revision(json!({}));
        let same = json!({ "replicas": 5, "formatLevel": 2, "minReadySeconds": 1, "pod": {}, "storage": { "size": "9Gi" } });
        assert_eq!(revision(same), base);
        assert_ne!(revision(json!({ "image": "klamm:2" })), base);
        assert_ne!(revision(json!({ "pod": { "annotations": { "restart": "1" } } })), base);
        assert_ne!(revision(json!({ "pod": { "imagePullPolicy": "Always" } })), base);
    }

    #[test]
    fn adding_or_changing_the_journal_changes_the_revision() {
        let [none, first, second] = [None, Some("redis://first"), Some("redis://second")]
            .map(|journal| revision(json!({ "storage": null, "store": "s3://bucket", "journal": journal })));
        assert_ne!(none, first);
        assert_ne!(first, second);
    }

    /// If this test fails, upgrading the operator restarts every broker. Mention that in the changelog.
    #[test]
    fn the_revision_is_stable() {
        assert_eq!(revision(json!({})), "a0ffcd16b74ee4bb");
    }
}
