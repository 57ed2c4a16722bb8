//! Reads a registry with few requests: in pages where it can, and without repeating what an earlier pass has read.
//!
//! Contract: a read may fail or be cancelled at any point, and the next one keeps what it had fetched. A version counts as soft-deleted
//! only if the registry has said so. Its absence from a listing is not enough, because pages shift while the registry changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::{
    contents::RegistryContents,
    progress::{ImportProgress, Stage},
};
use crate::{
    api::{Api, PAGES_MAX, SCHEMAS_PER_PAGE, Setting},
    error::{Error, none_if_missing_or_unsupported},
    wire::{ListedSchema, SubjectVersion},
};

/// The number of subjects that are read between two updates of the cache and the progress.
const SUBJECTS_PER_CHUNK: usize = 32;
/// The number of known configurations that a pass reads again. No route lists configurations, so each costs a request.
const CONFIG_REFRESHES_PER_PASS: usize = 50;
/// The smallest page size that is tried if larger pages fail.
const SCHEMAS_PER_PAGE_MIN: usize = 10;

/// The items of a listing, by subject and version number.
type Listing<T> = BTreeMap<String, BTreeMap<i32, T>>;

/// Reads one registry, and caches its contents between passes.
#[derive(Debug)]
pub(super) struct RegistryReader {
    api: Api,
    progress: ImportProgress,
    versions: Listing<SubjectVersion>,
    /// The configuration of each subject for which it was read. `None` stands for a subject that only inherits.
    configs: BTreeMap<String, Option<Map<String, Value>>>,
    /// The subject after which the next refresh of known configurations continues.
    refreshed_up_to: Option<String>,
}

impl RegistryReader {
    pub(super) fn new(api: &Api, progress: ImportProgress) -> Self {
        Self {
            api: api.clone(),
            progress,
            versions: Listing::new(),
            configs: BTreeMap::new(),
            refreshed_up_to: None,
        }
    }

    /// Makes the next passes read the configuration of every subject again.
    pub(super) fn forget_configs(&mut self) {
        self.configs.clear();
    }

    /// Reads all versions, including soft-deleted ones. The result has no configurations.
    #[klamm_env::boxed]
    pub(super) async fn read_versions(&mut self) -> Result<RegistryContents, Error> {
        self.progress.begin(Stage::ListingVersions, 0);
        let subjects = self.api.subjects(true).await?;
        self.versions.retain(|subject, _| subjects.binary_search(subject).is_ok());
        self.configs.retain(|subject, _| subjects.binary_search(subject).is_ok());
        let wildcard = self.api.all_contexts_parameter().await?;
        let mut listed = self.list(true, wildcard, key_of_version).await;
        let live =
            if listed.is_empty() { Listing::new() } else { self.list(false, wildcard, key_of_listed).await };

        let mut unconfirmed = Vec::new();
        for subject in subjects {
            if listed.get_mut(&subject).is_some_and(|versions| self.confirm(versions, live.get(&subject))) {
                let versions = listed.remove(&subject).unwrap_or_default();
                self.store(subject, versions);
            } else {
                unconfirmed.push(subject);
            }
        }
        self.progress.begin(Stage::ReadingSubjects, unconfirmed.len());
        for chunk in unconfirmed.chunks(SUBJECTS_PER_CHUNK) {
            let read = |api: Api, subject: String| {
                let known = listed.get(&subject).cloned().unwrap_or_else(|| self.older_versions(&subject));
                async move { api.versions_reusing(&subject, true, known).await }
            };
            let all = self.api.for_each(chunk, read).await?;
            for (subject, versions) in chunk.iter().zip(all) {
                self.store(
                    subject.clone(),
                    versions.into_iter().map(|entry| (entry.version, entry)).collect(),
                );
            }
            self.progress.advance(chunk.len());
        }
        let versions = self.versions.values().flat_map(BTreeMap::values).cloned().collect();
        Ok(RegistryContents { versions, configs: BTreeMap::new() })
    }

    /// Reads the `/schemas` listing. The result lacks some or all subjects if the registry can't list them, and the caller then reads
    /// those one by one, which also reports any lasting error.
    async fn list<T: DeserializeOwned>(
        &self,
        include_deleted: bool,
        wildcard: &str,
        key_of: fn(&T) -> (String, i32),
    ) -> Listing<T> {
        let (mut all, mut offset, mut limit) = (Listing::<T>::new(), 0, SCHEMAS_PER_PAGE);
        let mut last_subject = None;
        for _ in 0..PAGES_MAX {
            let target =
                format!("/schemas?deleted={include_deleted}&limit={limit}{wildcard}&offset={offset}");
            let page: Vec<T> = match self.api.get(&target).await {
                Ok(page) => page,
                // A page of large schemas may exceed a limit of size or time.
                Err(Error::Unavailable(_)) if limit > SCHEMAS_PER_PAGE_MIN => {
                    limit /= 10;
                    continue;
                }
                Err(_) => break,
            };
            if page.is_empty() {
                return all;
            }
            offset += page.len();
            let mut new_items = 0;
            for item in page {
                let (subject, version) = key_of(&item);
                new_items +=
                    usize::from(all.entry(subject.clone()).or_default().insert(version, item).is_none());
                last_subject = Some(subject);
            }
            // The registry ignores `offset`.
            if new_items == 0 {
                break;
            }
            self.progress.advance(if include_deleted { new_items } else { 0 });
        }
        // The listing did not reach its end, so it may have stopped amid the versions of a subject.
        if let Some(subject) = last_subject {
            all.remove(&subject);
        }
        all
    }

    /// Returns whether the listing of all versions of a subject agrees with the listing of its live versions. Not every registry flags
    /// soft-deleted versions, so it first adds the flags that earlier passes have established.
    fn confirm(
        &self,
        versions: &mut BTreeMap<i32, SubjectVersion>,
        live: Option<&BTreeMap<i32, ListedSchema>>,
    ) -> bool {
        for entry in versions.values_mut() {
            let cached = self.versions.get(&entry.subject).and_then(|cached| cached.get(&entry.version));
            entry.deleted |= cached.is_some_and(|cached| cached.deleted && cached.id == entry.id);
        }
        let expected = versions.values().filter(|entry| !entry.deleted).map(|entry| &entry.version);
        expected.eq(live.into_iter().flat_map(BTreeMap::keys))
    }

    /// Returns the cached versions of a subject except the latest. Fetching that one again reveals a subject that was created anew.
    fn older_versions(&self, subject: &str) -> BTreeMap<i32, SubjectVersion> {
        let mut versions = self.versions.get(subject).cloned().unwrap_or_default();
        versions.pop_last();
        versions
    }

    /// Caches a subject's versions. If they have changed, its configuration may have changed with them, and is read again.
    fn store(&mut self, subject: String, versions: BTreeMap<i32, SubjectVersion>) {
        if self.versions.get(&subject) != Some(&versions) {
            self.configs.remove(&subject);
            self.versions.insert(subject, versions);
        }
    }

    /// Reads the configurations of the subjects that are new or have changed, and of a few others in rotation. Returns the configurations
    /// of all subjects that have their own.
    #[klamm_env::boxed]
    pub(super) async fn read_subject_configs(&mut self) -> Result<Vec<(String, Map<String, Value>)>, Error> {
        let start = self.refreshed_up_to.take().map_or(Bound::Unbounded, Bound::Excluded);
        let known =
            self.configs.range::<String, _>((start, Bound::Unbounded)).map(|(subject, _)| subject.clone());
        let mut due: BTreeSet<String> = known.take(CONFIG_REFRESHES_PER_PASS).collect();
        self.refreshed_up_to =
            due.last().filter(|last| Some(*last) != self.configs.keys().next_back()).cloned();
        due.extend(self.versions.keys().filter(|subject| !self.configs.contains_key(*subject)).cloned());
        let due = Vec::from_iter(due);

        self.progress.begin(Stage::ReadingConfigs, due.len());
        for chunk in due.chunks(SUBJECTS_PER_CHUNK) {
            let read = |api: Api, subject: String| async move {
                none_if_missing_or_unsupported(api.setting(Setting::Config, Some(&subject), false).await)
            };
            let all = self.api.for_each(chunk, read).await?;
            self.configs.extend(chunk.iter().cloned().zip(all.into_iter().map(Option::flatten)));
            self.progress.advance(chunk.len());
        }
        Ok(self.configs.iter().filter_map(|(subject, own)| Some((subject.clone(), own.clone()?))).collect())
    }
}

fn key_of_version(entry: &SubjectVersion) -> (String, i32) {
    (entry.subject.clone(), entry.version)
}

fn key_of_listed(entry: &ListedSchema) -> (String, i32) {
    (entry.subject.clone(), entry.version)
}
