//! Builds a cluster's Services and PodDisruptionBudget, and derives the listeners' addresses from the Services. Does no I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};

use super::names::{ClusterNames, HTTP_PORT, KAFKA_PORT, PEER_PORT};
use super::spec::{BrokerId, ClusterSpec, Listener, ServiceType};

/// Returns the manifests of all Services for a cluster with the given brokers.
pub fn desired_services(names: &ClusterNames, spec: &ClusterSpec, brokers: &[BrokerId]) -> Vec<Value> {
    let service = |name: &str, broker, mut spec: Value| {
        spec["selector"] = json!(names.selector_labels(broker));
        json!({ "apiVersion": "v1", "kind": "Service", "metadata": names.metadata(name, broker), "spec": spec })
    };
    let port = |name: &str, port: i32| json!({ "name": name, "port": port, "targetPort": port });
    let (kafka, peers, http) = (port("kafka", KAFKA_PORT), port("peers", PEER_PORT), port("http", HTTP_PORT));
    // Publish unready pods too, because brokers must resolve each other's names to become ready.
    let headless =
        json!({ "clusterIP": "None", "publishNotReadyAddresses": true, "ports": [kafka, peers, http] });
    let mut services = vec![
        service(&names.cluster, None, json!({ "ports": [kafka, http] })),
        service(&names.headless_service(), None, headless),
    ];
    for listener in &spec.listeners {
        for broker in brokers.iter().copied().map(Some).chain([None]) {
            // Per-broker Services ignore readiness, because clients choose brokers from Kafka metadata.
            let spec = json!({
                "type": listener.kind, "ports": [port("kafka", listener.port)],
                "publishNotReadyAddresses": broker.is_some(),
            });
            let mut manifest = service(&names.listener_service(&listener.name, broker), broker, spec);
            let annotations =
                listener.annotations.iter().map(|(key, value)| (key, substitute_broker_id(value, broker)));
            manifest["metadata"]["annotations"] = json!(annotations.collect::<BTreeMap<_, _>>());
            services.push(manifest);
        }
    }
    services
}

/// Returns the PodDisruptionBudget. It uses `minAvailable`, because `maxUnavailable` would not count a broker whose StatefulSet currently
/// has no pod.
pub fn disruption_budget(names: &ClusterNames, brokers: usize) -> Value {
    json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": names.metadata(&names.cluster, None),
        "spec": {
            "minAvailable": brokers.saturating_sub(1),
            "unhealthyPodEvictionPolicy": "AlwaysAllow",
            "selector": { "matchLabels": names.selector_labels(None) },
        },
    })
}

fn substitute_broker_id(text: &str, broker: Option<BrokerId>) -> String {
    text.replace("{id}", &broker.map_or("bootstrap".to_owned(), |id| id.to_string()))
}

/// Returns the `HOST:PORT` of a broker's Service, or of the bootstrap Service if `broker` is `None`. Returns `None` until Kubernetes has
/// assigned the address.
pub fn address(listener: &Listener, broker: Option<BrokerId>, service: &Service) -> Option<String> {
    let host = match (&listener.host, listener.kind) {
        (Some(host), _) => substitute_broker_id(host, broker),
        (None, ServiceType::NodePort) => if broker.is_some() { "$(NODE_IP)" } else { "NODE" }.to_owned(),
        (None, _) => {
            let ingress = service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?.first()?;
            let host = ingress.hostname.as_ref().or(ingress.ip.as_ref())?;
            if host.contains(':') { format!("[{host}]") } else { host.clone() }
        }
    };
    let port = match (listener.advertised_port, listener.kind) {
        (Some(port), _) => port,
        (None, ServiceType::NodePort) => service.spec.as_ref()?.ports.as_ref()?.first()?.node_port?,
        (None, _) => listener.port,
    };
    Some(format!("{host}:{port}"))
}

#[cfg(test)]
#[test]
fn addresses_follow_the_service() {
    let balanced = |ingress| json!({ "status": { "loadBalancer": { "ingress": [ingress] } } });
    let node_port = json!({ "spec": { "ports": [{ "port": 9094, "nodePort": 30001 }] } });
    for (mut listener, service, expected) in [
        (json!({ "type": "LoadBalancer" }), json!({}), None),
        (
            json!({ "type": "LoadBalancer" }),
            balanced(json!({ "hostname": "lb.example" })),
            Some("lb.example:9094"),
        ),
        (
            json!({ "type": "LoadBalancer" }),
            balanced(json!({ "ip": "2001:db8::1" })),
            Some("[2001:db8::1]:9094"),
        ),
        (json!({ "type": "LoadBalancer", "host": "k{id}.example" }), json!({}), Some("k2.example:9094")),
        (json!({ "type": "NodePort" }), node_port, Some("$(NODE_IP):30001")),
        (json!({ "type": "ClusterIP", "host": "k{id}", "advertisedPort": 443 }), json!({}), Some("k2:443")),
    ] {
        (listener["name"], listener["port"]) = (json!("outside"), json!(9094));
        let (listener, service) =
            (serde_json::from_value(listener).unwrap(), serde_json::from_value(service).unwrap());
        assert_eq!(address(&listener, Some(2), &service).as_deref(), expected);
    }
}
