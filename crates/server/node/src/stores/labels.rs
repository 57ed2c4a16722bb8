//! Reads and writes the labels that bind stores and data directories to their cluster (`docs/adr/0082`).

use std::{collections::BTreeMap, fmt::Display, io::ErrorKind, path::Path, time::Duration};

use bytes::Bytes;
use futures_util::future::try_join_all;
use klamm_cluster::{Cluster, StoreBindings};
use klamm_member::{MarkScope, OpenError, StoreComparison, VerifyError};
use klamm_model::{Bug, NEWER_RELEASE_PHRASE, StorageClass, planted};
use klamm_store::Fault;
use klamm_store_blobs::{FAR_STORE_MARKER, Label};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{
    STORE_CHECK_TIMEOUT, StoreLocation, Stores, layout, plan,
    roles::{self, ConfiguredStore, DIRECTORY, Labels, Role},
    verdict::Unlabelled,
};

/// How long the object store of the class `tiered` is left out after it did not respond.
const TIER_RETRY_DELAY: Duration = Duration::from_secs(30);
const TIERED: Role = Role::Log(StorageClass::Tiered);

/// The state of a broker's comparisons.
pub(super) struct LabelState {
    /// The names in `store.replace`.
    pub(super) replaced: Vec<String>,
    /// The bindings that all labels were found to match.
    matched: Mutex<Option<StoreBindings>>,
    tier_failed_at: Mutex<Option<Duration>>,
}

impl LabelState {
    pub(super) fn new(replaced: &str, tier_failed_at: Option<Duration>) -> Self {
        let replaced = replaced.split(',').map(|name| name.trim().to_owned()).collect();
        Self { replaced, matched: Mutex::default(), tier_failed_at: Mutex::new(tier_failed_at) }
    }

    /// Returns true once all stores have been compared with the metadata.
    pub(super) fn have_matched(&self) -> bool {
        self.matched.lock().is_some()
    }
}

/// The labels and contents of a broker's stores.
#[derive(Default)]
struct Survey {
    /// They lack the object store of the class `tiered` if it does not respond, because a broker must start without it.
    stores: Vec<ConfiguredStore>,
    labels: Labels,
    unlabelled: BTreeMap<String, Unlabelled>,
}

pub(super) fn refused(error: impl Display) -> VerifyError {
    VerifyError::Refused(OpenError(error.to_string()))
}

pub(super) fn unavailable(error: impl Display) -> VerifyError {
    VerifyError::Unavailable(OpenError(error.to_string()))
}

fn unreadable_label(setting: impl Display, fault: Fault) -> VerifyError {
    refused(match fault {
        Fault::TooNew => format!("the label of {setting} was {NEWER_RELEASE_PHRASE}; use a newer release"),
        _ => format!(
            "the blob {} of {setting} is damaged; restore it, or delete it and start again",
            Label::NAME
        ),
    })
}

impl Stores {
    /// Returns the stores by role, with that of the metadata first. Directories for records have no role of their own.
    pub(super) fn configured(&self) -> Vec<ConfiguredStore> {
        if self.plan.meta == StoreLocation::Memory || planted(Bug::IgnoreStoreLabels) {
            return Vec::new();
        }
        let url = |location: &StoreLocation| match location {
            StoreLocation::Remote(_, url) => Some(url.clone()),
            StoreLocation::Folder(_) | StoreLocation::Memory => None,
        };
        let logs = self
            .plan
            .logs
            .iter()
            .map(|log| (Role::Log(log.class()), url(log)))
            .filter(|(_, url)| url.is_some());
        let all = [(Role::Meta, url(&self.plan.meta))]
            .into_iter()
            .chain(logs)
            .chain([(Role::Index, self.index_url())])
            .chain(self.plan.journal_url().map(|url| (Role::Journal, Some(url.clone()))));
        all.map(|(role, url)| ConfiguredStore { role, url }).collect()
    }

    /// Calls the object store of the class `tiered`. Returns None if that fails, or has failed recently.
    pub(super) async fn try_tier<T>(&self, call: impl Future<Output = Option<T>>) -> Option<T> {
        let now = self.env.clock.monotonic();
        if self.labels.tier_failed_at.lock().is_some_and(|at| now < at + TIER_RETRY_DELAY) {
            return None;
        }
        let result = timeout(STORE_CHECK_TIMEOUT, call).await.ok().flatten();
        if result.is_none() {
            *self.labels.tier_failed_at.lock() = Some(now);
        }
        result
    }

    /// Reads the labels. With `cluster`, it also examines the stores that have none.
    async fn read_labels(&self, cluster: Option<&Cluster>) -> Result<Survey, VerifyError> {
        let mut survey = Survey::default();
        for store in self.configured() {
            let is_read = survey.stores.iter().any(|other| other.url == store.url);
            if let Some(url) = store.url.as_ref().filter(|_| !is_read) {
                let read = async {
                    Ok(match (self.read_label(&store, url).await?, cluster) {
                        (None, Some(cluster)) => (None, Some(self.examine(&store, url, cluster).await?)),
                        (label, _) => (label, None),
                    })
                };
                let (label, contents) = if store.role != TIERED {
                    read.await?
                } else {
                    let responded = async {
                        Some(read.await).filter(|read| !matches!(read, Err(VerifyError::Unavailable(_))))
                    };
                    let Some(read) = self.try_tier(responded).await else { continue };
                    read?
                };
                survey.labels.extend(label.map(|label| (url.clone(), label)));
                survey.unlabelled.extend(contents.map(|contents| (url.clone(), contents)));
            }
            survey.stores.push(store);
        }
        Ok(survey)
    }

    async fn read_label(&self, store: &ConfiguredStore, url: &str) -> Result<Option<Label>, VerifyError> {
        let label = self.backends[url].blobs().get(Label::NAME).await.map_err(unavailable)?;
        label
            .map(|label| Label::decode(&label))
            .transpose()
            .map_err(|fault| unreadable_label(store.setting(), fault))
    }

    /// Compares the labels with the metadata. With `writes`, it also labels the stores that have none.
    #[klamm_env::boxed]
    pub(super) async fn compare_labels(
        &self,
        cluster: &Cluster,
        writes: bool,
    ) -> Result<StoreComparison, VerifyError> {
        let (bindings, count) = (cluster.store_bindings(), self.configured().len());
        let mut comparison = StoreComparison::default();
        // On a full disk, shard 0 may have refused to initialize the cluster.
        if writes && cluster.id().is_none() {
            return Ok(comparison);
        }
        if self.labels.matched.lock().as_ref() != Some(&bindings) {
            let compare = |Survey { stores, labels, unlabelled }| {
                let differences =
                    roles::compare(&stores, &labels, &unlabelled, cluster, &self.labels.replaced)
                        .map_err(refused)?;
                Ok((differences, stores.len() < count))
            };
            let (mut differences, mut is_partial) = compare(self.read_labels(Some(cluster)).await?)?;
            if writes && !differences.new_names.is_empty() {
                let label = |name: &str| self.new_label(cluster, name, &differences.unrecorded);
                let puts: Vec<_> = differences
                    .new_names
                    .iter()
                    .map(|(url, name)| self.write_label(url, label(name)))
                    .collect();
                try_join_all(puts).await?;
                (differences, is_partial) = compare(self.read_labels(None).await?)?;
                if !differences.new_names.is_empty() {
                    return Err(unavailable("a store does not return the label that it has just stored"));
                }
            }
            if let Some(binding) = differences.unrecorded.get(&Role::Journal.name()).filter(|_| writes)
                && !self.prepare_journal_binding(cluster, binding).await?
            {
                differences.unrecorded.remove(&Role::Journal.name());
                is_partial = true;
            }
            comparison = StoreComparison {
                unrecorded: differences.unrecorded,
                moved: differences.moved.map(OpenError),
                is_partial,
            };
            if !is_partial && (writes || comparison.unrecorded.is_empty()) {
                *self.labels.matched.lock() =
                    Some(bindings.into_iter().chain(comparison.unrecorded.clone()).collect());
            }
        }
        if writes {
            self.label_directories(&self.new_label(cluster, DIRECTORY, &comparison.unrecorded)).await;
        }
        Ok(comparison)
    }

    fn new_label(&self, cluster: &Cluster, name: &str, unrecorded: &StoreBindings) -> Label {
        let mut bindings: StoreBindings =
            cluster.store_bindings().into_iter().chain(unrecorded.clone()).collect();
        let stores: Vec<_> =
            bindings.iter().rev().map(|(role, store)| format!("{role} in {}", store.location)).collect();
        Label {
            cluster: cluster.id().expect("stores are labelled after the cluster is initialized"),
            name: name.to_owned(),
            index: bindings.remove(&Role::Index.name()).map(|index| index.name).unwrap_or_default(),
            stores: stores.join(", "),
        }
    }

    async fn write_label(&self, url: &str, label: Label) -> Result<(), VerifyError> {
        let blobs = self.backends[url].blobs();
        if !plan::is_tiered(url) {
            return label.write(&*blobs).await.map_err(unavailable);
        }
        let write = async {
            // Brokers of all releases copy segments only to a store with this marker.
            blobs.put(FAR_STORE_MARKER, vec![Bytes::copy_from_slice(&label.cluster)]).await?;
            label.write(&*blobs).await
        };
        if !matches!(timeout(STORE_CHECK_TIMEOUT, write).await, Ok(Ok(()))) {
            *self.labels.tier_failed_at.lock() = Some(self.env.clock.monotonic());
        }
        Ok(())
    }

    /// See [`klamm_member::Stores::verify_without_metadata`].
    pub(super) async fn compare_labels_with_each_other(&self) -> Result<Option<[u8; 16]>, VerifyError> {
        let Survey { stores, labels, .. } = self.read_labels(None).await?;
        let mut reference = stores.iter().find_map(|store| labels.get(store.url.as_ref()?)).cloned();
        if let StoreLocation::Folder(folder) = &self.plan.meta {
            reference = self.directory_label(folder).await?.or(reference);
        }
        let Some(reference) = reference else { return Ok(None) };
        let journal = self.noted_journal_binding().await?;
        roles::compare_with_label(&stores, &labels, &reference, journal, &self.labels.replaced)
            .map_err(refused)?;
        Ok(Some(reference.cluster))
    }

    /// See [`klamm_member::Stores::recheck_labels`].
    pub(super) async fn read_labels_again(&self, cluster: &Cluster) -> Result<(), VerifyError> {
        let (mut urls, bindings) = (self.essential_urls(MarkScope::AllStores), cluster.store_bindings());
        for store in self.configured() {
            if let Some(url) = &store.url
                && bindings.contains_key(&store.role.name())
                && urls.remove(url)
                && self.read_label(&store, url).await?.map(|label| label.cluster) != cluster.id()
            {
                return Err(refused(format_args!(
                    "{} has lost this cluster's label, so it was emptied or replaced; restore it, or see `klamm storage salvage`",
                    store.setting()
                )));
            }
        }
        Ok(())
    }

    /// Returns the data directories that hold shards. The replicas' directory has an identity of its own.
    pub(super) fn shard_directories(&self) -> Vec<&Path> {
        let has_replicas =
            |folder| self.plan.cluster.iter().flat_map(|cluster| cluster.folders()).any(|own| own == folder);
        self.folders.keys().filter(|folder| !has_replicas(*folder)).map(AsRef::as_ref).collect()
    }

    /// Reads a data directory's label. A damaged one counts as none, because the directory's shards can prove its cluster.
    pub(super) async fn directory_label(&self, folder: &Path) -> Result<Option<Label>, VerifyError> {
        let path = folder.join(Label::NAME);
        match self.env.disk.read(&path).await.map(|bytes| Label::decode(&bytes)) {
            Ok(Err(Fault::TooNew)) => Err(unreadable_label(folder.display(), Fault::TooNew)),
            Ok(label) => Ok(label.ok()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(refused(format_args!("cannot read {}: {error}", path.display()))),
        }
    }

    /// Refuses a data directory with the shards of another cluster.
    pub(super) async fn check_directory_labels(&self, cluster: &Cluster) -> Result<(), VerifyError> {
        for folder in self.shard_directories() {
            if let Some(label) = self.directory_label(folder).await?
                && layout::has_other_shards_than_metadata(&*self.env.disk, folder).await.map_err(refused)?
            {
                roles::check_cluster(folder.display().to_string(), &label, cluster.id()).map_err(refused)?;
            }
        }
        Ok(())
    }

    /// A failure is not fatal, because a broker must be able to start on a full disk.
    async fn label_directories(&self, label: &Label) {
        for folder in self.shard_directories() {
            if !self.directory_label(folder).await.is_ok_and(|found| found.as_ref() == Some(label))
                && let Err(error) = self.env.disk.replace(&folder.join(Label::NAME), &label.encode()).await
            {
                tracing::warn!(folder = %folder.display(), %error, "the data folder is not labelled; the next start tries again");
            }
        }
    }
}
