//! Copies the source's schema registry with its ids, as `klamm schema import` does.

use std::sync::atomic::AtomicBool;

use klamm_client::Metadata;
use klamm_mirror_api::Registry;
use klamm_registry_client::{Error, Import, RegistryClient, Report};

use super::{RoundOutcome, RoundPurpose, SyncRound, SyncState};

/// The topic in which Confluent's registry stores its schemas.
const CONFLUENT_SCHEMAS_TOPIC: &str = "_schemas";

impl SyncRound<'_> {
    pub(super) async fn sync_schemas(
        &self,
        metadata: &Metadata,
        sync_state: &mut SyncState,
        outcome: &mut RoundOutcome,
    ) {
        if sync_state.schemas.is_none() || self.purpose != (RoundPurpose::Follow { with_schemas: false }) {
            sync_state.schemas = None;
            match self.import_schemas().await {
                Ok(Report { copied, present, conflicts, failures, .. }) => {
                    let conflicts =
                        conflicts.into_iter().map(|conflict| format!("no schema is copied: {conflict}"));
                    let problems: Vec<_> = conflicts
                        .chain(failures.into_iter().map(|reason| format!("schemas: {reason}")))
                        .collect();
                    // Records can't be read without their schemas, so before a promotion these problems are errors that block it.
                    match self.purpose {
                        RoundPurpose::BeforePromotion if !problems.is_empty() => {
                            outcome.errors.extend(problems)
                        }
                        _ => sync_state.schemas = Some(((copied + present) as u64, problems)),
                    }
                }
                Err(Error::NoRegistry) => {
                    let warning = "schemas are not copied: the source seems to have a registry, whose URL --registry takes";
                    let warnings =
                        metadata.topics.contains_key(CONFLUENT_SCHEMAS_TOPIC).then(|| warning.to_owned());
                    sync_state.schemas = Some((0, Vec::from_iter(warnings)));
                }
                Err(error) => outcome.errors.push(format!("schemas are not copied: {error}")),
            }
        }
        if let Some((count, warnings)) = &sync_state.schemas {
            outcome.plan.schemas = *count;
            outcome.plan.warnings.extend(warnings.iter().cloned());
        }
    }

    async fn import_schemas(&self) -> Result<Report, Error> {
        let source = match &self.stored.settings.registry {
            Some(Registry { url, ca }) => {
                RegistryClient::at_url_trusting(&url.0, ca.as_deref().map(str::as_bytes), self.source.env())?
            }
            None => RegistryClient::of_cluster(self.source.clone()),
        };
        let import = Import::prepare(&source, &RegistryClient::of_cluster(self.target.clone())).await?;
        Ok(if self.is_dry_run() { import.preview() } else { import.run(&AtomicBool::new(false)).await })
    }
}
