//! Which of several resources for one name manages it: the one that already does, else the oldest.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;

use crate::context::Namespaced;

/// A resource that claims a name in a cluster.
pub trait Claim: Namespaced {
    fn cluster(&self) -> &str;
    /// The name of the topic, user or role in the cluster.
    fn claimed_name(&self) -> &str;
    /// Whether it has been ready, now or earlier.
    fn is_established(&self) -> bool;
    fn conditions(&self) -> &[Condition];

    /// Whether its present spec was applied.
    fn is_ready(&self) -> bool {
        self.conditions().iter().any(|condition| {
            (condition.type_.as_str(), condition.status.as_str()) == ("Ready", "True")
                && condition.observed_generation == self.meta().generation
        })
    }
}

/// The resource that manages each name.
pub fn managers<K: Claim>(resources: &[K]) -> BTreeMap<&str, &K> {
    let mut ranked: Vec<_> = resources.iter().collect();
    ranked.sort_by_cached_key(|one| (!one.is_established(), one.creation_timestamp(), one.name_any()));
    // Of equal keys, the last stays.
    let mut managers = BTreeMap::new();
    managers.extend(ranked.into_iter().rev().map(|one| (one.claimed_name(), one)));
    managers
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::topic::KlammTopic;

    /// A resource's name, topic, second of creation, and whether it has been ready.
    type Row = (&'static str, &'static str, u8, bool);

    fn topic(&(name, topic, second, is_established): &Row) -> KlammTopic {
        let resource = json!({
            "metadata": { "name": name, "creationTimestamp": format!("2026-01-01T00:00:0{second}Z") },
            "spec": { "cluster": "c", "topicName": topic },
            "status": { "topicName": is_established.then_some(topic) },
        });
        serde_json::from_value(resource).unwrap()
    }

    #[test]
    fn one_resource_manages_a_name() {
        let cases: [(&[Row], &[&str]); 4] = [
            (&[("a", "x", 1, false), ("b", "y", 2, false)], &["a", "b"]),
            (&[("a", "x", 2, false), ("b", "x", 1, false)], &["b"]),
            (&[("b", "x", 1, false), ("a", "x", 1, false)], &["a"]),
            (&[("a", "x", 1, false), ("b", "x", 2, true)], &["b"]),
        ];
        for (rows, expected) in cases {
            let resources: Vec<_> = rows.iter().map(topic).collect();
            let names: Vec<_> = managers(&resources).values().map(|one| one.name_any()).collect();
            assert_eq!(names, expected, "{rows:?}");
        }
    }
}
