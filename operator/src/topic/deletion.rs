//! Decides whether a topic goes with its resource. Does no I/O.
//!
//! Invariant: a topic is deleted only if the final state of its resource requests that.

use klamm_resources::topic::DeletionPolicy;

use super::spec::KlammTopic;
use crate::managed::ManagedResource;

/// The decision about a topic that no KlammTopic claims anymore.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum DeletionDecision {
    Retain,
    Delete,
    /// The resource's policy was `Delete`, but the resource was never ready, so it never managed the topic.
    NeverReady,
    /// The operator did not see the resource's final state, in which the deletion policy may have changed.
    FinalStateUnknown,
}

/// Decides whether to delete an unclaimed topic, from the final states of its deleted KlammTopics.
pub fn decide_deletion(last_states: &[KlammTopic]) -> DeletionDecision {
    let retains = |resource: &KlammTopic| resource.spec.deletion_policy == DeletionPolicy::Retain;
    match last_states {
        [] => DeletionDecision::FinalStateUnknown,
        all if all.iter().any(retains) => DeletionDecision::Retain,
        all if all.iter().any(ManagedResource::has_been_ready) => DeletionDecision::Delete,
        _ => DeletionDecision::NeverReady,
    }
}

#[cfg(test)]
#[test]
fn deletes_only_if_the_managing_resource_requested_it() {
    use serde_json::json;

    let cases: [(&[(&str, bool)], DeletionDecision); 6] = [
        (&[], DeletionDecision::FinalStateUnknown),
        (&[("Retain", true)], DeletionDecision::Retain),
        (&[("Delete", true)], DeletionDecision::Delete),
        (&[("Delete", false)], DeletionDecision::NeverReady),
        (&[("Retain", true), ("Delete", false)], DeletionDecision::Retain),
        (&[("Delete", true), ("Retain", false)], DeletionDecision::Retain),
    ];
    for (rows, expected) in cases {
        let resource = |&(policy, was_ready): &(&str, bool)| {
            let spec = json!({ "cluster": "c", "deletionPolicy": policy });
            let status = json!({ "topicName": was_ready.then_some("t") });
            serde_json::from_value(json!({ "metadata": {}, "spec": spec, "status": status })).unwrap()
        };
        assert_eq!(decide_deletion(&rows.iter().map(resource).collect::<Vec<_>>()), expected, "{rows:?}");
    }
}
