//! Copies one registry into another, with its ids and versions.
//!
//! Contract: both registries are read first, and nothing is changed if they conflict. The target's versions are never replaced or
//! deleted for good. Each step depends only on what the registries have, so an import can be repeated, also after it was killed.
//! Only the subject that is being copied is in the mode IMPORT: the target's other subjects take registrations meanwhile.

mod apply;
mod contents;
mod plan;

use std::sync::atomic::AtomicBool;

pub use self::apply::Report;
use self::{contents::Contents, plan::Plan};
use crate::{client::RegistryClient, error::Error};

/// What an import has to do.
#[derive(Debug)]
pub struct Import {
    target: RegistryClient,
    plan: Plan,
}

impl Import {
    /// Reads and compares the registries. It changes nothing.
    ///
    /// # Errors
    /// If one of them fails, or refuses to show something.
    #[klamm_env::boxed]
    pub async fn prepare(source: &RegistryClient, target: &RegistryClient) -> Result<Self, Error> {
        let theirs = Contents::read(source.api()).await?;
        let ours = Contents::read(target.api()).await?;
        let modes = contents::read_target_modes(target.api(), &theirs).await?;
        let mut plan = Plan::new(&theirs, &ours, modes);
        for (their, our) in plan::shared_ids(&theirs, &ours) {
            if !contents::is_same_schema((source, their), (target, our)).await? {
                plan.conflicts.push(format!(
                    "id {} is version {} of subject {} in the source, and another schema here: version {} of subject {}",
                    their.id, their.version, their.subject, our.version, our.subject
                ));
            }
        }
        Ok(Self { target: target.clone(), plan })
    }

    /// What [`Self::run`] would report if the target refused nothing.
    pub fn preview(&self) -> Report {
        apply::preview(&self.plan)
    }

    /// Copies what the target lacks, unless there are conflicts. Once `stop` is set, it restores the current subject's mode and returns.
    #[klamm_env::boxed]
    pub async fn run(&self, stop: &AtomicBool) -> Report {
        apply::run(self.target.api(), &self.plan, stop).await
    }
}
