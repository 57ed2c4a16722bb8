//! Copies one registry into another, preserving ids and version numbers.
//!
//! Contract: both registries are read first, and nothing is changed if they conflict. The target's versions are never replaced or
//! permanently deleted. Each step depends only on the contents of the two registries, so an import can be repeated, even after it was
//! killed. Only the subject that is being copied is in IMPORT mode, so the target's other subjects still accept registrations.

mod apply;
mod contents;
mod plan;

use std::sync::atomic::AtomicBool;

pub use self::apply::Report;
use self::{contents::RegistryContents, plan::Plan};
use crate::{client::RegistryClient, error::Error};

/// A planned import of one registry into another, ready to be previewed or run.
#[derive(Debug)]
pub struct Import {
    target: RegistryClient,
    plan: Plan,
}

impl Import {
    /// Reads and compares the two registries, and plans the import. Changes nothing.
    ///
    /// # Errors
    /// If either registry is unavailable or rejects a read.
    #[klamm_env::boxed]
    pub async fn prepare(source: &RegistryClient, target: &RegistryClient) -> Result<Self, Error> {
        let source_contents = RegistryContents::read(source.api()).await?;
        let target_contents = RegistryContents::read(target.api()).await?;
        let modes = contents::read_target_modes(target.api(), &source_contents).await?;
        let mut plan = Plan::new(&source_contents, &target_contents, modes);
        for (source_version, target_version) in
            plan::version_pairs_with_same_id(&source_contents, &target_contents)
        {
            if !contents::is_same_schema((source, source_version), (target, target_version)).await? {
                plan.conflicts.push(format!(
                    "id {} is version {} of subject {} in the source, and another schema here: version {} of subject {}",
                    source_version.id, source_version.version, source_version.subject, target_version.version, target_version.subject
                ));
            }
        }
        Ok(Self { target: target.clone(), plan })
    }

    /// Returns the report that [`Self::run`] would produce if the target accepted every step.
    pub fn preview(&self) -> Report {
        apply::preview(&self.plan)
    }

    /// Copies everything that the target lacks, unless there are conflicts. When `stop` is set, it restores the current subject's mode and
    /// returns.
    #[klamm_env::boxed]
    pub async fn run(&self, stop: &AtomicBool) -> Report {
        apply::run(self.target.api(), &self.plan, stop).await
    }
}
