//! Copies the source's schema registry with its ids, as `klamm schema import` does.

use std::sync::atomic::AtomicBool;

use klamm_client::Metadata;
use klamm_mirror_api::Registry;
use klamm_registry_client::{Error, Import, RegistryClient, Report};

use super::{Memory, Outcome, Purpose, Round};

/// The topic in which Confluent's registry keeps its schemas.
const CONFLUENTS_TOPIC: &str = "_schemas";

impl Round<'_> {
    pub(super) async fn schemas(&self, known: &Metadata, memory: &mut Memory, outcome: &mut Outcome) {
        if memory.schemas.is_none() || self.purpose != (Purpose::Follow { with_schemas: false }) {
            memory.schemas = None;
            match self.import().await {
                Ok(Report { copied, present, conflicts, failures, .. }) => {
                    let conflicts =
                        conflicts.into_iter().map(|conflict| format!("no schema is copied: {conflict}"));
                    let problems: Vec<_> =
                        conflicts.chain(failures.into_iter().map(|why| format!("schemas: {why}"))).collect();
                    // Records without their schemas can't be read, so this stands in the way of a promotion.
                    match self.purpose {
                        Purpose::Last if !problems.is_empty() => outcome.errors.extend(problems),
                        _ => memory.schemas = Some(((copied + present) as u64, problems)),
                    }
                }
                Err(Error::NoRegistry) => {
                    let warning = "schemas are not copied: the source seems to have a registry, whose URL --registry takes";
                    let warnings = known.topics.contains_key(CONFLUENTS_TOPIC).then(|| warning.to_owned());
                    memory.schemas = Some((0, Vec::from_iter(warnings)));
                }
                Err(error) => outcome.errors.push(format!("schemas are not copied: {error}")),
            }
        }
        if let Some((count, warnings)) = &memory.schemas {
            outcome.plan.schemas = *count;
            outcome.plan.warnings.extend(warnings.iter().cloned());
        }
    }

    async fn import(&self) -> Result<Report, Error> {
        let source = match &self.stored.settings.registry {
            Some(Registry { url, ca }) => {
                RegistryClient::at_url_trusting(&url.0, ca.as_deref().map(str::as_bytes), self.source.env())?
            }
            None => RegistryClient::of_cluster(self.source.clone()),
        };
        let import = Import::prepare(&source, &RegistryClient::of_cluster(self.target.clone())).await?;
        Ok(if self.is_dry() { import.preview() } else { import.run(&AtomicBool::new(false)).await })
    }
}
