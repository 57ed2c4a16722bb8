//! Alters and describes the quotas of users, client ids and their defaults, and checks which producers are throttled.
//!
//! The length of a throttle depends on timing. So a producer's quota is either far below what one probe sends, or far above all traffic.
//! The other quotas are always far above it, because they would delay the other steps.

use klamm_conformance::{Raw, batch, to_produce};
use serde_json::{Value, json};

use super::session::{Session, items};
use super::steps::Step;

const PRODUCER_BYTE_RATE: &str = "producer_byte_rate";
const KEYS: [&str; 4] =
    [PRODUCER_BYTE_RATE, "consumer_byte_rate", "request_percentage", "controller_mutation_rate"];
const LOW_RATE: f64 = 1000.0;
const HIGH_RATE: f64 = 1e9;
const PROBE_BYTES: usize = 50_000;

/// The user of all connections.
const USER: &str = "ANONYMOUS";
const CLIENT_IDS: [&str; 2] = ["first", "second"];

/// How an entity or a filter refers to users, or to client ids.
#[derive(Clone, Copy)]
enum Component {
    Omitted,
    Exact(&'static str),
    Default,
    /// Only in filters.
    Any,
}

const USERS: [Component; 5] = [
    Component::Omitted,
    Component::Omitted,
    Component::Default,
    Component::Exact(USER),
    Component::Exact("other"),
];
const CLIENTS: [Component; 4] = [
    Component::Omitted,
    Component::Default,
    Component::Exact(CLIENT_IDS[0]),
    Component::Exact(CLIENT_IDS[1]),
];

fn entity(user: Component, client: Component) -> Value {
    let part = |(kind, component)| match component {
        Component::Exact(name) => Some(json!({"entityType": kind, "entityName": name})),
        Component::Default => Some(json!({"entityType": kind, "entityName": null})),
        Component::Omitted | Component::Any => None,
    };
    [("user", user), ("client-id", client)].into_iter().filter_map(part).collect()
}

fn filter(user: Component, client: Component) -> Value {
    let part = |(kind, component)| match component {
        Component::Exact(name) => Some(json!({"entityType": kind, "matchType": 0, "match": name})),
        Component::Default => Some(json!({"entityType": kind, "matchType": 1, "match": null})),
        Component::Any => Some(json!({"entityType": kind, "matchType": 2, "match": null})),
        Component::Omitted => None,
    };
    [("user", user), ("client-id", client)].into_iter().filter_map(part).collect()
}

fn alteration(entity: &Value, key: &str, rate: Option<f64>) -> Value {
    let operation = json!({"key": key, "value": rate.unwrap_or(0.0), "remove": rate.is_none()});
    json!({"entries": [{"entity": entity, "ops": [operation]}]})
}

impl Session {
    pub(super) fn alter_quota(&mut self, step: Step, is_removal: bool) {
        let key = step.choose(0, &[PRODUCER_BYTE_RATE, PRODUCER_BYTE_RATE, step.choose(1, &KEYS)]);
        let new = (entity(step.choose(2, &USERS), step.choose(3, &CLIENTS)), key);
        // Most removals, and some other changes, are about an earlier quota.
        let repeats = step.choose(4, &[true, is_removal, is_removal, false]);
        let earlier = self.altered_quotas.iter().cycle().nth(step.offset).filter(|_| repeats);
        let (entity, key) = earlier.cloned().unwrap_or(new);
        let rate = if key == PRODUCER_BYTE_RATE { step.choose(5, &[LOW_RATE, HIGH_RATE]) } else { HIGH_RATE };
        let request = alteration(&entity, key, (!is_removal).then_some(rate));
        self.run.call(&request.to_string(), "AlterClientQuotas", 1, request);
        self.altered_quotas.push((entity, key));
        self.await_metadata();
        self.run.call("all quotas", "DescribeClientQuotas", 1, json!({"components": [], "strict": false}));
        for client_id in CLIENT_IDS {
            let is_throttled = self.is_throttled(client_id);
            self.keep(&format!("whether the client {client_id} is throttled"), json!(is_throttled));
        }
    }

    pub(super) fn describe_quotas(&mut self, step: Step) {
        let user = step.choose(0, &[Component::Any, step.choose(1, &USERS)]);
        let client = step.choose(2, &[Component::Any, step.choose(3, &CLIENTS)]);
        let request = json!({"components": filter(user, client), "strict": step.choose(4, &[false, true])});
        self.run.call(&request.to_string(), "DescribeClientQuotas", 1, request);
    }

    pub(super) fn remove_all_quotas(&mut self) {
        let described =
            self.run.prepare("DescribeClientQuotas", 1, json!({"components": [], "strict": false}));
        for entry in items(&described["entries"]) {
            for key in items(&entry["values"]).filter_map(|value| value["key"].as_str()) {
                self.run.prepare("AlterClientQuotas", 1, alteration(&entry["entity"], key, None));
            }
        }
    }

    fn is_throttled(&self, client_id: &str) -> bool {
        let mut raw = Raw::connect(&self.address);
        client_id.clone_into(&mut raw.client_id);
        raw.call(9, &to_produce(&self.probe_topic, 0, batch(&[vec![0; PROBE_BYTES]]))).throttle_time_ms > 0
    }
}
