//! Builds and inspects a broker's PersistentVolumeClaim. Does no I/O.
//!
//! An annotation on the claim records whether its disk is a member of the cluster, so the record lasts exactly as long as the data.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::names::{CLUSTER_LABEL, ClusterNames, MEMBERSHIP_ANNOTATION};
use super::spec::{BrokerId, Storage};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Membership {
    /// The claim has no membership annotation: it was created before the cluster was bootstrapped, or not by the operator.
    Unknown,
    Member,
    /// The disk's removal from the cluster has started, and can't be canceled.
    Leaving,
    /// The disk's data has moved to other disks, and the cluster would not let it rejoin.
    Removed,
}

impl Membership {
    pub fn of(claim: &PersistentVolumeClaim) -> Self {
        let text = claim.annotations().get(MEMBERSHIP_ANNOTATION).map(String::as_str);
        let marked = [Self::Member, Self::Leaving, Self::Removed];
        marked.into_iter().find(|one| one.annotation() == text).unwrap_or(Self::Unknown)
    }

    pub fn annotation(self) -> Option<&'static str> {
        match self {
            Self::Unknown => None,
            Self::Member => Some("member"),
            Self::Leaving => Some("leaving"),
            Self::Removed => Some("removed"),
        }
    }
}

/// Returns the manifest of a new claim. It has no owner reference yet: see [`owner_reference_patch`].
pub fn desired_volume_claim(
    names: &ClusterNames,
    storage: &Storage,
    id: BrokerId,
    membership: Membership,
) -> Value {
    let annotations = membership.annotation().map(|text| json!({ MEMBERSHIP_ANNOTATION: text }));
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": { "name": names.volume_claim_name(id), "labels": names.selector_labels(Some(id)), "annotations": annotations },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": storage.class_name,
            "resources": { "requests": { "storage": storage.size } },
        },
    })
}

/// Returns true if the claim has this cluster's label. The name is not enough: a StatefulSet named like the cluster, such as a Helm
/// release's, has claims with the same names.
pub fn belongs_to_cluster(names: &ClusterNames, claim: &PersistentVolumeClaim) -> bool {
    claim.labels().get(CLUSTER_LABEL) == Some(&names.cluster)
}

/// Returns the merge patch that adds or removes the cluster as the claim's owner to match `deleteClaims`, if one is needed.
pub fn owner_reference_patch(
    names: &ClusterNames,
    storage: &Storage,
    claim: &PersistentVolumeClaim,
) -> Option<Value> {
    let (own, others): (Vec<_>, Vec<_>) =
        claim.owner_references().iter().partition(|owner| owner.uid == names.uid);
    let mut owners: Vec<_> = others.iter().map(|owner| json!(owner)).collect();
    owners.extend(storage.delete_claims.then(|| names.owner_reference()));
    (own.is_empty() == storage.delete_claims).then(|| json!({ "metadata": { "ownerReferences": owners } }))
}

/// Returns the merge patch that expands a claim, if one is needed. Kubernetes expands only bound claims, and a volume may already be larger
/// than requested.
pub fn expansion_patch(storage: &Storage, claim: &PersistentVolumeClaim) -> Option<Value> {
    let requested = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?;
    let is_bound = claim.status.as_ref()?.phase.as_deref() == Some("Bound");
    (is_bound
        && is_undersized(storage, claim)
        && parse_quantity(&requested.0)? < parse_quantity(&storage.size)?)
    .then(|| json!({ "spec": { "resources": { "requests": { "storage": storage.size } } } }))
}

/// Returns true if the volume's capacity is below the size in the spec.
pub fn is_undersized(storage: &Storage, claim: &PersistentVolumeClaim) -> bool {
    let capacity = || parse_quantity(&claim.status.as_ref()?.capacity.as_ref()?.get("storage")?.0);
    capacity().is_some_and(|capacity| Some(capacity) < parse_quantity(&storage.size))
}

/// Parses a Kubernetes quantity, such as `1.5Gi`, into whole bytes.
fn parse_quantity(quantity: &str) -> Option<u64> {
    let number = quantity.trim_end_matches(char::is_alphabetic);
    let factor = match &quantity[number.len()..] {
        "" => 1.0,
        "m" => 0.001,
        unit => {
            let power = "KMGTPE".find(unit.chars().next()?.to_ascii_uppercase())? as i32 + 1;
            if unit.ends_with('i') { 1024f64 } else { 1000f64 }.powi(power)
        }
    };
    Some((number.parse::<f64>().ok()? * factor).round() as u64)
}

#[cfg(test)]
#[test]
fn only_a_volume_that_is_too_small_grows() {
    let storage = serde_json::from_value(json!({ "size": "50Gi" })).unwrap();
    for (requested, capacity, expected) in
        [("20Gi", "20Gi", true), ("50Gi", "20Gi", false), ("20Gi", "1Ti", false)]
    {
        let claim = json!({
            "spec": { "resources": { "requests": { "storage": requested } } },
            "status": { "phase": "Bound", "capacity": { "storage": capacity } },
        });
        let patch = expansion_patch(&storage, &serde_json::from_value(claim).unwrap());
        assert_eq!(patch.is_some(), expected, "{requested} {capacity}");
    }
}

#[cfg(test)]
#[test]
fn own_claim_is_recognized_by_its_label() {
    let names = ClusterNames { cluster: "demo".into(), namespace: "prod".into(), uid: "1".into() };
    for (labels, expected) in [
        (json!(names.selector_labels(Some(1))), true),
        (json!({ CLUSTER_LABEL: "demo" }), true),
        (json!({ CLUSTER_LABEL: "other" }), false),
        (json!({ "app": "demo" }), false),
        (json!({}), false),
    ] {
        let claim = json!({ "metadata": { "name": names.volume_claim_name(1), "labels": labels } });
        assert_eq!(belongs_to_cluster(&names, &serde_json::from_value(claim).unwrap()), expected, "{labels}");
    }
}

#[cfg(test)]
#[test]
fn quantities_compare_by_value() {
    for (one, other) in
        [("1Gi", "1024Mi"), ("1.5Gi", "1536Mi"), ("1T", "1e12"), ("2k", "2000"), ("1.1Gi", "1181116006400m")]
    {
        assert_eq!(parse_quantity(one).unwrap(), parse_quantity(other).unwrap(), "{one}");
    }
    assert_eq!(parse_quantity("large"), None);
}
