//! Copies one registry into another, preserving ids and version numbers.
//!
//! Contract: both registries are read first, and nothing is changed if they conflict. The target's versions are never replaced or
//! permanently deleted. Each step depends only on the contents of the two registries, so an import can be repeated, even after it was
//! killed. Only the subject that is being copied is in IMPORT mode, so the target's other subjects still accept registrations.

mod apply;
mod contents;
mod plan;
mod progress;
mod reader;

use std::{collections::BTreeSet, num::NonZeroU32, sync::atomic::AtomicBool};

pub use self::{apply::Report, progress::ImportProgress};
use self::{plan::Plan, progress::Stage, reader::RegistryReader};
use crate::{client::RegistryClient, error::Error, subject::context_of};

/// The data that one pass of an [`Importer`] reads from the source. Every pass finds all new and all soft-deleted versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportScope {
    /// No configurations. This is enough to count the versions and to find conflicts.
    Versions,
    /// The configurations that no earlier pass has read, those of changed subjects, and a few others in rotation.
    Incremental,
    /// All configurations, which takes one request for each subject. If the pass fails, the next incremental one reads the rest.
    Full,
}

/// Plans imports from one registry into another. It limits the rate of its requests to the source, and keeps what it has read for its
/// next pass.
#[derive(Debug)]
pub struct Importer {
    source: RegistryClient,
    target: RegistryClient,
    reader: RegistryReader,
    /// The contexts and ids that are known to name the same schema in both registries.
    matching_ids: BTreeSet<(String, i32)>,
    progress: ImportProgress,
}

impl Importer {
    /// The default number of requests per second to the source: a third of the 75 reads that Confluent Cloud allows.
    pub const DEFAULT_RATE: NonZeroU32 = NonZeroU32::new(25).unwrap();

    /// Creates an importer that sends at most `requests_per_second` to the source. It sends no request yet.
    pub fn new(source: &RegistryClient, target: &RegistryClient, requests_per_second: NonZeroU32) -> Self {
        let source = source.paced(requests_per_second);
        let progress = ImportProgress::new(source.api());
        let reader = RegistryReader::new(source.api(), progress.clone());
        Self { source, target: target.clone(), reader, matching_ids: BTreeSet::new(), progress }
    }

    /// Returns a view of the progress of [`Self::prepare`], and of the imports that it returns.
    pub fn progress(&self) -> ImportProgress {
        self.progress.clone()
    }

    /// Reads and compares the two registries, and plans the import. Changes nothing, and may be cancelled.
    ///
    /// # Errors
    /// If either registry is unavailable or rejects a read.
    #[klamm_env::boxed]
    pub async fn prepare(&mut self, scope: ImportScope) -> Result<Import, Error> {
        if scope == ImportScope::Full {
            self.reader.forget_configs();
            self.matching_ids.clear();
        }
        let (source, target) = (self.source.api(), self.target.api());
        let mut source_contents = self.reader.read_versions().await?;
        if scope != ImportScope::Versions {
            let configs = self.reader.read_subject_configs().await?;
            source_contents
                .configs
                .extend(configs.into_iter().map(|(subject, config)| (Some(subject), config)));
            source_contents.read_configs(source, source.contexts().await?).await?;
        }

        self.progress.begin(Stage::Comparing, 0);
        let mut target_reader = RegistryReader::new(target, ImportProgress::new(target));
        let mut target_contents = target_reader.read_versions().await?;
        let configured: Vec<String> = source_contents.configs.keys().flatten().cloned().collect();
        target_contents.read_configs(target, configured).await?;
        let modes = contents::read_target_modes(target, &source_contents).await?;
        let mut plan = Plan::new(&source_contents, &target_contents, modes);
        for (source_version, target_version) in
            plan::version_pairs_with_same_id(&source_contents, &target_contents)
        {
            let key = (context_of(&source_version.subject).to_owned(), source_version.id);
            if self.matching_ids.contains(&key) {
                continue;
            }
            if contents::is_same_schema((&self.source, source_version), (&self.target, target_version))
                .await?
            {
                self.matching_ids.insert(key);
            } else {
                plan.conflicts.push(format!(
                    "id {} is version {} of subject {} in the source, and another schema here: version {} of subject {}",
                    source_version.id, source_version.version, source_version.subject, target_version.version, target_version.subject
                ));
            }
        }
        Ok(Import { target: self.target.clone(), plan, progress: self.progress() })
    }
}

/// A planned import of one registry into another, ready to be previewed or run.
#[derive(Debug)]
pub struct Import {
    target: RegistryClient,
    plan: Plan,
    progress: ImportProgress,
}

impl Import {
    /// Plans a single import with a full pass of a new [`Importer`], at the default rate.
    ///
    /// # Errors
    /// If either registry is unavailable or rejects a read.
    #[klamm_env::boxed]
    pub async fn prepare(source: &RegistryClient, target: &RegistryClient) -> Result<Self, Error> {
        let mut importer = Importer::new(source, target, Importer::DEFAULT_RATE);
        importer.prepare(ImportScope::Full).await
    }

    /// Returns the report that [`Self::run`] would produce if the target accepted every step.
    pub fn preview(&self) -> Report {
        apply::preview(&self.plan)
    }

    /// Copies everything that the target lacks, unless there are conflicts. When `stop` is set, it restores the current subject's mode and
    /// returns.
    #[klamm_env::boxed]
    pub async fn run(&self, stop: &AtomicBool) -> Report {
        apply::run(self.target.api(), &self.plan, stop, &self.progress).await
    }
}
