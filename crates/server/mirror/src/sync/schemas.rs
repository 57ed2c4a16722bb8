//! Copies the source's schema registry with its ids, as `klamm schema import` does.
//!
//! A pass over a large registry takes minutes, so it runs in a task of its own (`docs/adr/0062`). A round starts it, waits briefly, and
//! reports how far it has come. Cancelling the round does not cancel the pass.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use klamm_api::mirror::{Part, Registry, Source};
use klamm_client::{Metadata, TopicPartition};
use klamm_model::Offset;
use klamm_registry_client::{Error, ImportProgress, ImportScope, Importer, RegistryClient, Report};
use tokio::{
    sync::{Mutex, oneshot},
    time::timeout,
};

use super::{RoundOutcome, RoundPurpose, SyncRound, SyncState};
use crate::{findings::Finding, task::ScopedTask};

/// The topic in which Confluent's registry stores its schemas.
const CONFLUENT_SCHEMAS_TOPIC: &str = "_schemas";
/// How long a periodic round waits for a pass, so that a small registry's schemas arrive before the records that need them.
const ROUND_WAIT: Duration = Duration::from_secs(3);
/// How long an API call waits for a pass.
const CALL_WAIT: Duration = Duration::from_secs(10);
/// A promotion that is retried within this time continues to wait for the same final pass.
const FINAL_PASS_RETRY_WINDOW: Duration = Duration::from_secs(60);

/// The import of one registry, over all its passes.
pub(crate) struct SchemaImport {
    /// The settings from which the importer's client of the source was made.
    settings: (Source, Option<Registry>),
    /// Locked by the pass that is reading.
    importer: Arc<Mutex<Importer>>,
    progress: ImportProgress,
    pass: Option<Pass>,
    /// The result of the last pass that has ended.
    last_result: Option<Result<Report, Error>>,
    /// Set if a promotion gave up waiting for its final pass: the source's end offsets before that pass, and the monotonic time.
    overdue_final_pass: Option<(BTreeMap<TopicPartition, Offset>, Duration)>,
}

/// A running pass. Dropping it cancels its reads at once. Its writes stop after the current step, and restore the subject's mode.
struct Pass {
    result: oneshot::Receiver<Result<Report, Error>>,
    stop: Arc<AtomicBool>,
    _reading: ScopedTask,
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl SchemaImport {
    /// Starts a pass, unless one is running. A pass with [`ImportScope::Versions`] is a dry run.
    fn start(&mut self, scope: ImportScope) {
        if self.pass.is_some() {
            return;
        }
        let (sender, result) = oneshot::channel();
        let (importer, stop) = (Arc::clone(&self.importer), Arc::new(AtomicBool::new(false)));
        let stop_requested = Arc::clone(&stop);
        let reading = ScopedTask::spawn(async move {
            let prepared = importer.lock().await.prepare(scope).await;
            match prepared {
                Ok(import) if scope != ImportScope::Versions => {
                    tokio::spawn(async move {
                        let report = import.run(&stop_requested).await;
                        let _ = sender.send(Ok(report));
                    });
                }
                prepared => {
                    let _ = sender.send(prepared.map(|import| import.preview()));
                }
            }
        });
        self.pass = Some(Pass { result, stop, _reading: reading });
    }

    /// Waits up to `limit` for the running pass, and records its result. Returns true if no pass is running any more.
    async fn wait(&mut self, limit: Duration) -> bool {
        let Some(pass) = &mut self.pass else { return true };
        let Ok(result) = timeout(limit, &mut pass.result).await else { return false };
        let aborted = |_| Err(Error::Unavailable("the import's task was aborted".to_owned()));
        (self.pass, self.last_result) = (None, Some(result.unwrap_or_else(aborted)));
        true
    }

    /// Returns true if the last pass could read the registry, or found that the source has none.
    fn has_read_source(&self) -> bool {
        matches!(self.last_result, Some(Ok(_) | Err(Error::NoRegistry)))
    }

    /// Returns true if the running pass is the first to read the source, or has found changes. Other passes only look for changes.
    fn lacks_schemas(&self) -> bool {
        !self.has_read_source() || self.progress.is_copying()
    }

    /// Returns a message with the progress of the running pass, or None if no pass is running.
    pub(crate) fn progress_message(&self) -> Option<String> {
        self.pass.as_ref().map(|_| format!("the import of schemas has not finished ({})", self.progress))
    }
}

/// Returns a finding for each subject that has a difference which the import does not resolve.
fn schema_findings(report: &Report) -> Vec<Finding> {
    let mut by_subject = BTreeMap::new();
    for (subject, version) in &report.only_in_target {
        let reason = format!("only this cluster has version {version}");
        // The topics that were promoted earlier may have new schemas, so this finding concerns no call for chosen topics.
        by_subject.insert(subject, Finding::new(format!("schema:{subject}"), reason).only_for(Vec::new()));
    }
    for (subject, version) in &report.deleted_only_in_target {
        let reason = format!("version {version} is deleted only here");
        by_subject.insert(subject, Finding::new(format!("schema:{subject}"), reason));
    }
    by_subject.into_values().collect()
}

impl SyncRound<'_> {
    pub(super) async fn sync_schemas(
        &self,
        metadata: &Metadata,
        sync_state: &mut SyncState,
        outcome: &mut RoundOutcome,
    ) {
        let import = match self.schema_import(sync_state) {
            Ok(import) => import,
            Err(error) => return outcome.errors.push(format!("schemas are not copied: {error}")),
        };
        match self.purpose {
            RoundPurpose::Plan => {
                import.start(ImportScope::Versions);
                if !import.wait(CALL_WAIT).await {
                    outcome.plan.warnings.push(format!(
                        "the schemas are not counted or checked for conflicts, because the registry takes too long to read ({}); a \
                         running mirror imports them in the background",
                        import.progress
                    ));
                }
            }
            // `run_final_schema_pass` has run the pass for this round.
            RoundPurpose::BeforePromotion => outcome.errors.extend(import.progress_message()),
            RoundPurpose::Verify => {
                if import.wait(CALL_WAIT).await {
                    import.start(ImportScope::Incremental);
                    import.wait(CALL_WAIT).await;
                }
                match import.progress_message() {
                    Some(message) if import.lacks_schemas() => outcome.errors.push(message),
                    // The user may accept that only an earlier pass has compared the registries.
                    message => {
                        outcome.findings.extend(message.map(|message| Finding::new("schemas", message)))
                    }
                }
            }
            RoundPurpose::Follow { with_schemas } => {
                let is_idle = import.wait(Duration::ZERO).await;
                if with_schemas || (is_idle && !import.has_read_source()) {
                    import.start(ImportScope::Incremental);
                    import.wait(ROUND_WAIT).await;
                }
                if import.lacks_schemas() {
                    outcome.schema_progress = import.progress_message();
                    outcome.plan.warnings.extend(outcome.schema_progress.clone());
                }
            }
        }
        match &import.last_result {
            None => {}
            Some(Ok(report)) => {
                outcome.plan.schemas = (report.copied + report.present) as u64;
                if self.compares_everything() {
                    outcome.findings.extend(schema_findings(report));
                }
                // Records can't be read without their schemas, so these problems are errors, which block a cut-over.
                outcome.errors.extend(
                    report.conflicts.iter().map(|conflict| format!("no schema is copied: {conflict}")),
                );
                outcome.errors.extend(report.failures.iter().map(|reason| format!("schemas: {reason}")));
            }
            Some(Err(Error::NoRegistry)) => {
                let warning =
                    "schemas are not copied: the source seems to have a registry, whose URL --registry takes";
                if metadata.topics.contains_key(CONFLUENT_SCHEMAS_TOPIC) {
                    outcome.findings.push(Finding::new("schemas", warning));
                    outcome.plan.warnings.push(warning.to_owned());
                }
            }
            Some(Err(error)) => outcome.errors.push(format!("schemas are not copied: {error}")),
        }
    }

    /// Runs the pass that precedes a promotion, which reads everything again. `source_ends` are the end offsets of the topics to promote.
    ///
    /// If the pass outlasts the call, the final round reports it as an obstacle. A retried promotion waits for the same pass, unless the
    /// topics have new records, which may use schemas that the pass has missed.
    pub(crate) async fn run_final_schema_pass(
        &self,
        source_ends: &BTreeMap<TopicPartition, Offset>,
        sync_state: &mut SyncState,
    ) {
        if !self.stored.copies(Part::Schemas) {
            return;
        }
        // The final round gets the same error, and reports it.
        let Ok(import) = self.schema_import(sync_state) else { return };
        let clock = &self.source.env().clock;
        let now = clock.monotonic();
        import
            .overdue_final_pass
            .take_if(|(ends, at)| *ends != *source_ends || now > *at + FINAL_PASS_RETRY_WINDOW);
        if import.overdue_final_pass.is_none() {
            if !import.wait(CALL_WAIT).await {
                return;
            }
            import.start(ImportScope::Full);
        }
        if !import.wait(CALL_WAIT).await {
            import.overdue_final_pass = Some((source_ends.clone(), clock.monotonic()));
        }
    }

    /// Returns the import for the mirror's current settings. It replaces an import that has other settings.
    fn schema_import<'s>(&self, sync_state: &'s mut SyncState) -> Result<&'s mut SchemaImport, Error> {
        let settings = (self.stored.settings.source.clone(), self.stored.settings.registry.clone());
        if let Some(import) = sync_state.schemas.take().filter(|import| import.settings == settings) {
            return Ok(sync_state.schemas.insert(import));
        }
        let source = match &settings.1 {
            Some(Registry { url, ca }) => {
                RegistryClient::at_url_trusting(&url.0, ca.as_deref().map(str::as_bytes), self.source.env())?
            }
            None => RegistryClient::of_cluster(self.source.apart()),
        };
        let target = RegistryClient::of_cluster(self.target.apart());
        let importer = Importer::new(&source, &target, Importer::DEFAULT_RATE);
        Ok(sync_state.schemas.insert(SchemaImport {
            settings,
            progress: importer.progress(),
            importer: Arc::new(Mutex::new(importer)),
            pass: None,
            last_result: None,
            overdue_final_pass: None,
        }))
    }
}
