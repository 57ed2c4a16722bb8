//! Decides whether a store is opened, labelled as the cluster's, or refused (`docs/adr/0082`). This module does no I/O.

/// A cluster's id.
type ClusterId = [u8; 16];

/// The contents of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Contents<'a> {
    /// A label, with the store's name. A data directory has no cluster here, because its label is checked with its shards.
    Label {
        cluster: Option<ClusterId>,
        name: &'a str,
    },
    Unlabelled(Unlabelled),
}

/// The contents of a store without a label. It is new, or the migration has not labelled it yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Unlabelled {
    /// Nothing, or data where the metadata expects some.
    #[default]
    Plausible,
    /// Data, although the cluster has never used a store in this role.
    UnexpectedData,
    /// The marker of an object store to which a cluster's disks copy segments. `None` if it is no cluster's id.
    TierMarker(Option<ClusterId>),
    /// No such marker, although the cluster's disks have copied segments to an object store.
    NoTierMarker,
}

/// The store that the metadata and the configuration expect for a role.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expectation<'a> {
    /// `None` if there is no metadata.
    pub(super) cluster: Option<ClusterId>,
    /// The name of the store that the metadata records for the role.
    pub(super) recorded: Option<&'a str>,
    /// Whether `store.replace` gives that store up.
    pub(super) is_replaced: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It is the recorded store.
    Open,
    /// It becomes the store for the role, and gets a label if it has none.
    Create,
    Refuse(Refusal),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// Its label is not this cluster's.
    Foreign,
    /// It has no label, and data that is not this cluster's.
    Occupied,
    /// It is not the object store to which the disks have copied segments.
    OtherTier,
    /// The metadata records another store.
    Differs,
}

pub(super) fn judge(contents: Contents<'_>, expected: Expectation<'_>) -> Verdict {
    use Verdict::{Create, Open, Refuse};
    match contents {
        Contents::Label { cluster: Some(id), .. } if Some(id) != expected.cluster => Refuse(Refusal::Foreign),
        Contents::Label { name, .. } if Some(name) == expected.recorded => Open,
        Contents::Unlabelled(Unlabelled::UnexpectedData) => Refuse(Refusal::Occupied),
        Contents::Unlabelled(Unlabelled::TierMarker(id)) if id.is_none() || id != expected.cluster => {
            Refuse(Refusal::Occupied)
        }
        Contents::Unlabelled(Unlabelled::NoTierMarker) => Refuse(Refusal::OtherTier),
        _ if expected.recorded.is_some() && !expected.is_replaced => Refuse(Refusal::Differs),
        _ => Create,
    }
}

#[cfg(test)]
#[test]
fn accepts_only_the_clusters_stores_and_new_ones() {
    use self::{Refusal::*, Unlabelled::*, Verdict::*};
    let (own, other) = (Some([1; 16]), Some([2; 16]));
    let (label, unlabelled) = (|cluster, name| Contents::Label { cluster, name }, Contents::Unlabelled);
    let expectations =
        [(None, None, false), (own, None, false), (own, Some("log"), false), (own, Some("log"), true)];
    for (contents, verdicts) in [
        // The columns: no metadata, no recorded store, the store "log" recorded, that store given up.
        (label(own, "log"), [Refuse(Foreign), Create, Open, Open]),
        (label(own, "index"), [Refuse(Foreign), Create, Refuse(Differs), Create]),
        (label(other, "log"), [Refuse(Foreign); 4]),
        (label(None, "directory"), [Create, Create, Refuse(Differs), Create]),
        (unlabelled(Plausible), [Create, Create, Refuse(Differs), Create]),
        (unlabelled(UnexpectedData), [Refuse(Occupied); 4]),
        (unlabelled(TierMarker(own)), [Refuse(Occupied), Create, Refuse(Differs), Create]),
        (unlabelled(TierMarker(other)), [Refuse(Occupied); 4]),
        (unlabelled(TierMarker(None)), [Refuse(Occupied); 4]),
        (unlabelled(NoTierMarker), [Refuse(OtherTier); 4]),
    ] {
        let found = expectations.map(|(cluster, recorded, is_replaced)| {
            judge(contents, Expectation { cluster, recorded, is_replaced })
        });
        assert_eq!(found, verdicts, "{contents:?}");
    }
}
