//! A broker's PersistentVolumeClaim. Pure.
//!
//! A claim's annotation says whether its disk belongs to the cluster, so that fact lives exactly as long as the data.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::names::{CLUSTER_LABEL, MEMBERSHIP, Names};
use super::spec::{BrokerId, Storage};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Membership {
    /// Made before the cluster began, or by somebody else.
    Unknown,
    Member,
    /// Its removal has begun, and can't be taken back.
    Leaving,
    /// Other disks have its data, and the cluster would refuse it.
    Removed,
}

impl Membership {
    pub fn of(claim: &PersistentVolumeClaim) -> Self {
        let text = claim.annotations().get(MEMBERSHIP).map(String::as_str);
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

/// A new claim. It has no owner yet: see [`ownership`].
pub fn desired(names: &Names, storage: &Storage, id: BrokerId, membership: Membership) -> Value {
    let annotations = membership.annotation().map(|text| json!({ MEMBERSHIP: text }));
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": { "name": names.claim(id), "labels": names.selector(Some(id)), "annotations": annotations },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": storage.class_name,
            "resources": { "requests": { "storage": storage.size } },
        },
    })
}

/// Whether a claim is the cluster's. Its name is no proof: a StatefulSet of the cluster's name, such as a Helm release's, has the same.
pub fn is_own(names: &Names, claim: &PersistentVolumeClaim) -> bool {
    claim.labels().get(CLUSTER_LABEL) == Some(&names.cluster)
}

/// The merge patch that makes the cluster a claim's owner or ends that, if one is due.
pub fn ownership(names: &Names, storage: &Storage, claim: &PersistentVolumeClaim) -> Option<Value> {
    let (own, others): (Vec<_>, Vec<_>) =
        claim.owner_references().iter().partition(|owner| owner.uid == names.uid);
    let mut owners: Vec<_> = others.iter().map(|owner| json!(owner)).collect();
    owners.extend(storage.delete_claims.then(|| names.owner()));
    (own.is_empty() == storage.delete_claims).then(|| json!({ "metadata": { "ownerReferences": owners } }))
}

/// The merge patch that grows a claim, if one is due. Kubernetes grows only bound claims, and a volume may be larger than its request.
pub fn growth(storage: &Storage, claim: &PersistentVolumeClaim) -> Option<Value> {
    let requested = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?;
    let is_bound = claim.status.as_ref()?.phase.as_deref() == Some("Bound");
    (is_bound && is_small(storage, claim) && bytes(&requested.0)? < bytes(&storage.size)?)
        .then(|| json!({ "spec": { "resources": { "requests": { "storage": storage.size } } } }))
}

/// Whether the volume is smaller than the spec says.
pub fn is_small(storage: &Storage, claim: &PersistentVolumeClaim) -> bool {
    let capacity = || bytes(&claim.status.as_ref()?.capacity.as_ref()?.get("storage")?.0);
    capacity().is_some_and(|capacity| Some(capacity) < bytes(&storage.size))
}

/// The value of a Kubernetes quantity, in whole bytes.
fn bytes(quantity: &str) -> Option<u64> {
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
        let patch = growth(&storage, &serde_json::from_value(claim).unwrap());
        assert_eq!(patch.is_some(), expected, "{requested} {capacity}");
    }
}

#[cfg(test)]
#[test]
fn a_claim_is_known_by_its_label() {
    let names = Names { cluster: "demo".into(), namespace: "prod".into(), uid: "1".into() };
    for (labels, expected) in [
        (json!(names.selector(Some(1))), true),
        (json!({ CLUSTER_LABEL: "demo" }), true),
        (json!({ CLUSTER_LABEL: "other" }), false),
        (json!({ "app": "demo" }), false),
        (json!({}), false),
    ] {
        let claim = json!({ "metadata": { "name": names.claim(1), "labels": labels } });
        assert_eq!(is_own(&names, &serde_json::from_value(claim).unwrap()), expected, "{labels}");
    }
}

#[cfg(test)]
#[test]
fn quantities_compare_by_value() {
    for (one, other) in
        [("1Gi", "1024Mi"), ("1.5Gi", "1536Mi"), ("1T", "1e12"), ("2k", "2000"), ("1.1Gi", "1181116006400m")]
    {
        assert_eq!(bytes(one).unwrap(), bytes(other).unwrap(), "{one}");
    }
    assert_eq!(bytes("large"), None);
}
