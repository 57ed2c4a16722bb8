//! Decides from the stores' labels and the metadata whether a broker's stores are its cluster's (`docs/adr/0082`). This module does no I/O.

use std::collections::BTreeMap;

use klamm_cluster::{Cluster, StoreBinding, StoreBindings};
use klamm_model::StorageClass;
use klamm_protocol::Uuid;
use klamm_store_blobs::Label;

use super::{
    plan::{REPLICATED_PREFIX, StoreLocation, without_secrets},
    verdict::{Contents, Expectation, Refusal, Unlabelled, Verdict, judge},
};

/// The name of every data directory. A directory is bound only to its cluster, because shards may move between directories.
pub(super) const DIRECTORY: &str = "directory";

/// The options of a URL that select a server, or a part of one.
const LOCATION_OPTIONS: [&str; 6] = ["endpoint", "schema", "prefix", "host", "port", "dbname"];

/// The labels of a broker's remote stores, by their URLs.
pub(super) type Labels = BTreeMap<String, Label>;

/// The job of a store in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Meta,
    Log(StorageClass),
    Index,
    Journal,
}

impl Role {
    /// Returns the role's name in the metadata.
    pub(super) fn name(self) -> String {
        match self {
            Self::Meta => "meta".to_owned(),
            Self::Log(class) => format!("log-{}", class.name()),
            Self::Index => "index".to_owned(),
            Self::Journal => "journal".to_owned(),
        }
    }

    fn key(self) -> &'static str {
        match self {
            Self::Meta => "store.meta",
            Self::Log(_) => "store.log",
            Self::Index => "store.index",
            Self::Journal => "store.journal",
        }
    }
}

/// A store that the configuration names for a role.
#[derive(Debug, Clone)]
pub(super) struct ConfiguredStore {
    pub(super) role: Role,
    /// None for a data directory.
    pub(super) url: Option<String>,
}

impl ConfiguredStore {
    /// Returns the parts of the URL that tell a store from a copy of it, without secrets and mount points.
    pub(super) fn location(&self) -> String {
        match self.url.as_deref() {
            None => "a data directory".to_owned(),
            Some(url) if url.starts_with(REPLICATED_PREFIX) => REPLICATED_PREFIX.to_owned(),
            Some(url) if url.split(':').next().is_some_and(|scheme| scheme.ends_with("file")) => {
                "a directory".to_owned()
            }
            Some(url) => {
                let options = url.split(['?', '&']).skip(1).filter_map(|option| option.split_once('='));
                let options = options.filter(|(name, _)| LOCATION_OPTIONS.contains(name));
                options.fold(
                    without_secrets(url).trim_end_matches('/').to_owned(),
                    |location, (name, value)| {
                        format!(
                            "{location}{}{name}={}",
                            if location.contains('?') { '&' } else { '?' },
                            without_secrets(value)
                        )
                    },
                )
            }
        }
    }

    /// Describes the setting for a message.
    pub(super) fn setting(&self) -> String {
        format!(
            "{} ({})",
            self.role.key(),
            self.url.as_deref().map_or_else(|| self.location(), without_secrets)
        )
    }

    /// A bucket with another name or prefix is another store. A server may have several addresses.
    pub(super) fn is_bucket(&self) -> bool {
        let class = self
            .url
            .as_deref()
            .and_then(|url| StoreLocation::parse(url).ok())
            .map(|location| location.class());
        matches!(class, Some(StorageClass::Object | StorageClass::Tiered))
    }

    fn name<'a>(&self, labels: &'a Labels) -> Option<&'a str> {
        self.url.as_ref().map_or(Some(DIRECTORY), |url| labels.get(url).map(|label| label.name.as_str()))
    }
}

/// A difference between a broker's stores and its cluster's. `setting` describes the broker's store.
#[derive(Debug, thiserror::Error)]
pub(super) enum Mismatch {
    #[error(
        "{setting} belongs to cluster {}, which was set up with {}, but this broker's metadata is that of cluster {}; correct the setting",
        Uuid(label.cluster), label.stores, Uuid(*own)
    )]
    Foreign { setting: String, label: Box<Label>, own: [u8; 16] },
    #[error(
        "{setting} belongs to cluster {}, which was set up with {}, but this broker's store.meta has no metadata; name the cluster's \
         stores with --meta, --log and --index. If the metadata is lost, restore it, or run `klamm storage salvage -c store.replace=meta`",
        Uuid(label.cluster), label.stores
    )]
    NoMetadata { setting: String, label: Box<Label> },
    #[error(
        "{setting} is not the store that the cluster uses for this, which is {}{}; correct the setting and the options in its URL, or \
         complete the copy. If that store is gone for good, set store.replace={}",
        recorded.location, if *is_labelled { "" } else { ", or it has lost its label" }, recorded.name
    )]
    Differs { setting: String, recorded: StoreBinding, is_labelled: bool },
    #[error(
        "{setting} is not the store that the cluster uses for this: it was set up with {stores}; correct the setting, or complete the \
         copy. If that store is gone for good, set store.replace={name}"
    )]
    DiffersFromLabel { setting: String, stores: String, name: String },
    #[error(
        "{0} has the data of a cluster that this broker's store.meta does not know; name that cluster's stores with --meta, --log and --index, or choose an empty store"
    )]
    Occupied(String),
    #[error(
        "{setting} is not the object store that this cluster has used; correct the setting. If that store is gone for good, set store.replace={role}"
    )]
    OtherTier { setting: String, role: String },
    #[error(
        "{partitions} partitions are kept in storage class {class}, and the configuration names no such store; add it to store.log"
    )]
    Omitted { class: &'static str, partitions: u32 },
    #[error("the cluster's newest writes are in {0}; name that database with --journal")]
    JournalOmitted(String),
    #[error(
        "store.journal ({configured}) does not have the cluster's newest writes, which went to {location}; correct the setting, or restore the database. If \
         those writes are lost, run `klamm storage salvage -c store.replace={name}`, and start once with that key too"
    )]
    JournalDiffers { configured: String, location: String, name: String },
}

/// The acceptable differences between a broker's stores and the metadata.
#[derive(Default)]
pub(super) struct Differences {
    pub(super) unrecorded: StoreBindings,
    pub(super) moved: Option<String>,
    /// The names for the stores that have no label, by their URLs.
    pub(super) new_names: BTreeMap<String, String>,
}

/// Fails if a label is not that of the cluster with the id `own`.
pub(super) fn check_cluster(setting: String, label: &Label, own: Option<[u8; 16]>) -> Result<(), Mismatch> {
    if own == Some(label.cluster) { Ok(()) } else { Err(foreign(setting, label, own)) }
}

fn foreign(setting: String, label: &Label, own: Option<[u8; 16]>) -> Mismatch {
    let label = Box::new(label.clone());
    match own {
        Some(own) => Mismatch::Foreign { setting, label, own },
        None => Mismatch::NoMetadata { setting, label },
    }
}

/// Fails if the cluster has partitions in another storage class than these.
pub(super) fn check_classes(cluster: &Cluster, configured: &[StorageClass]) -> Result<(), Mismatch> {
    let used = || cluster.shards().filter_map(|(id, shard)| Some((cluster.class_of(id)?, shard.partitions)));
    let Some((class, _)) = used().find(|(class, partitions)| *partitions > 0 && !configured.contains(class))
    else {
        return Ok(());
    };
    let partitions = used().filter(|(other, _)| *other == class).map(|(_, partitions)| partitions).sum();
    Err(Mismatch::Omitted { class: class.name(), partitions })
}

/// Compares the stores with the metadata. `replaced` has the names of the stores that the operator has given up.
pub(super) fn compare(
    stores: &[ConfiguredStore],
    labels: &Labels,
    unlabelled: &BTreeMap<String, Unlabelled>,
    cluster: &Cluster,
    replaced: &[String],
) -> Result<Differences, Mismatch> {
    let (bindings, mut differences) = (cluster.store_bindings(), Differences::default());
    if let Some(journal) = bindings.get(&Role::Journal.name())
        && stores.iter().all(|store| store.role != Role::Journal)
    {
        return Err(Mismatch::JournalOmitted(journal.location.clone()));
    }
    for store in stores {
        let (role, labelled, url) =
            (store.role.name(), store.name(labels), store.url.as_deref().unwrap_or_default());
        let (recorded, label) = (bindings.get(&role), labels.get(url));
        let contents = match labelled {
            Some(name) => Contents::Label { cluster: label.map(|label| label.cluster), name },
            None => Contents::Unlabelled(unlabelled.get(url).copied().unwrap_or_default()),
        };
        let expected = Expectation {
            cluster: cluster.id(),
            recorded: recorded.map(|recorded| recorded.name.as_str()),
            is_replaced: recorded.is_some_and(|recorded| replaced.contains(&recorded.name)),
        };
        let is_same = match judge(contents, expected) {
            Verdict::Refuse(refusal) => return Err(explain(refusal, store, label, recorded, cluster.id())),
            verdict => verdict == Verdict::Open,
        };
        let name = labelled.map(str::to_owned).unwrap_or_else(|| {
            let name =
                recorded.map_or_else(|| role.clone(), |recorded| successor_name(&role, &recorded.name));
            differences.new_names.entry(store.url.clone().unwrap_or_default()).or_insert(name).clone()
        });
        let binding = StoreBinding { name, location: store.location() };
        if let Some(recorded) = recorded {
            let has_same_path = without_secrets(&binding.location) == without_secrets(&recorded.location);
            if is_same && (has_same_path || !store.is_bucket()) {
                continue;
            }
            differences.moved =
                Some(format!("{} takes the place of the cluster's {}", store.setting(), recorded.location));
        }
        differences.unrecorded.insert(role, binding);
    }
    Ok(differences)
}

fn explain(
    refusal: Refusal,
    store: &ConfiguredStore,
    label: Option<&Label>,
    recorded: Option<&StoreBinding>,
    own: Option<[u8; 16]>,
) -> Mismatch {
    let setting = store.setting();
    match (refusal, label, recorded.cloned()) {
        (Refusal::Foreign, Some(label), _) => foreign(setting, label, own),
        (Refusal::Differs, _, Some(StoreBinding { name, location })) if store.role == Role::Journal => {
            Mismatch::JournalDiffers { configured: store.location(), location, name }
        }
        (Refusal::Differs, _, Some(recorded)) => {
            Mismatch::Differs { setting, recorded, is_labelled: label.is_some() || store.url.is_none() }
        }
        (Refusal::OtherTier, ..) => Mismatch::OtherTier { setting, role: store.role.name() },
        _ => Mismatch::Occupied(setting),
    }
}

/// Names the store that replaces another. The name differs, so that `store.replace` takes effect only once.
fn successor_name(role: &str, replaced: &str) -> String {
    let number = replaced.rsplit('-').next().and_then(|number| number.parse::<u64>().ok());
    format!("{role}-{}", number.unwrap_or(1) + 1)
}

/// Compares the stores with `reference`, the first of their labels, because the metadata can't be read. `journal` is the journal store that
/// the metadata's bucket names.
pub(super) fn compare_with_label(
    stores: &[ConfiguredStore],
    labels: &Labels,
    reference: &Label,
    journal: Option<StoreBinding>,
    replaced: &[String],
) -> Result<(), Mismatch> {
    if let Some(StoreBinding { name, location }) = journal {
        let Some(store) = stores.iter().find(|store| store.role == Role::Journal) else {
            return Err(Mismatch::JournalOmitted(location));
        };
        if store.name(labels).is_none() && !replaced.contains(&name) {
            return Err(Mismatch::JournalDiffers { configured: store.location(), location, name });
        }
    }
    for store in stores {
        if let Some(label) = store.url.as_ref().and_then(|url| labels.get(url)) {
            check_cluster(store.setting(), label, Some(reference.cluster))?;
        }
        let (role, labelled) = (store.role.name(), store.name(labels));
        let (fits, name) = match store.role {
            Role::Meta => (labelled.is_some_and(|name| name == DIRECTORY || name.starts_with(&role)), role),
            Role::Log(_) => (labelled.is_some(), role),
            Role::Index => (labelled == Some(&reference.index), reference.index.clone()),
            Role::Journal => continue,
        };
        // A store that has another role can't take the place of the lost metadata: --meta was left out.
        let is_replaced = replaced.contains(&name) && (store.role != Role::Meta || labelled.is_none());
        if !fits && !is_replaced {
            return Err(Mismatch::DiffersFromLabel {
                setting: store.setting(),
                stores: reference.stores.clone(),
                name,
            });
        }
    }
    Ok(())
}
