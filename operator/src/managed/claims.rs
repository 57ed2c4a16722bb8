//! Resolves conflicts between resources that claim the same topic, user or role name. A resource that already manages the name wins, and
//! otherwise the oldest one.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;

use crate::context::Namespaced;

/// A custom resource that manages a topic, user or role in a cluster, and so claims its name.
pub trait ManagedResource: Namespaced {
    fn cluster(&self) -> &str;
    /// The name of the topic, user or role in the cluster.
    fn claimed_name(&self) -> &str;
    /// Returns true if the resource is ready, or has ever been ready.
    fn has_been_ready(&self) -> bool;
    fn conditions(&self) -> &[Condition];

    /// Returns true if the resource's current generation was applied successfully.
    fn is_ready(&self) -> bool {
        self.conditions().iter().any(|condition| {
            (condition.type_.as_str(), condition.status.as_str()) == ("Ready", "True")
                && condition.observed_generation == self.meta().generation
        })
    }
}

/// Maps each claimed name to the one resource that manages it.
pub fn managing_resource_by_name<K: ManagedResource>(resources: &[K]) -> BTreeMap<&str, &K> {
    let mut ranked: Vec<_> = resources.iter().collect();
    ranked.sort_by_cached_key(|resource| {
        (!resource.has_been_ready(), resource.creation_timestamp(), resource.name_any())
    });
    // Insert in reverse order: for equal keys the last insert wins, which must be the highest-ranked resource.
    let mut managers = BTreeMap::new();
    managers.extend(ranked.into_iter().rev().map(|resource| (resource.claimed_name(), resource)));
    managers
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::topic::KlammTopic;

    /// A test resource: its name, its topic, the second of its creation, and whether it has been ready.
    type Row = (&'static str, &'static str, u8, bool);

    fn topic(&(name, topic, second, has_been_ready): &Row) -> KlammTopic {
        let resource = json!({
            "metadata": { "name": name, "creationTimestamp": format!("2026-01-01T00:00:0{second}Z") },
            "spec": { "cluster": "c", "topicName": topic },
            "status": { "topicName": has_been_ready.then_some(topic) },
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
            let names: Vec<_> =
                managing_resource_by_name(&resources).values().map(|resource| resource.name_any()).collect();
            assert_eq!(names, expected, "{rows:?}");
        }
    }
}
