//! Runs the steps of an import. If the target rejects a step, the failure is reported and the remaining steps still run. If the target
//! becomes unavailable, the import stops.

use std::sync::atomic::{AtomicBool, Ordering};

use klamm_schema::SchemaId;
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    plan::{Plan, Step},
    progress::{ImportProgress, Stage},
};
use crate::{
    api::{Api, Setting},
    error::Error,
    wire::SubjectVersion,
};

/// The result of an import.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The number of versions that were copied.
    pub copied: usize,
    /// The number of versions that the target already had.
    pub present: usize,
    /// The number of versions that were soft-deleted in the target to match the source.
    pub deleted: usize,
    /// The number of configurations that were copied, for subjects, contexts and the registry itself.
    pub configs: usize,
    /// The conflicts between the two registries. If there are any, nothing was changed.
    pub conflicts: Vec<String>,
    /// A message for each step that failed, with the reason.
    pub failures: Vec<String>,
    /// Messages about other differences between the registries, and about other changes to the target.
    pub notes: Vec<String>,
    /// The subject and number of each live version that only the target has.
    #[serde(skip)]
    pub only_in_target: Vec<(String, i32)>,
    /// The subject and number of each version that is soft-deleted only in the target.
    #[serde(skip)]
    pub deleted_only_in_target: Vec<(String, i32)>,
}

impl Report {
    fn new(plan: &Plan) -> Self {
        Self {
            present: plan.present,
            conflicts: plan.conflicts.clone(),
            notes: plan.notes.clone(),
            only_in_target: plan.only_in_target.clone(),
            deleted_only_in_target: plan.deleted_only_in_target.clone(),
            ..Self::default()
        }
    }

    fn count(&mut self, step: &Step) {
        match step {
            Step::Copy(_) => self.copied += 1,
            Step::SoftDelete { .. } => self.deleted += 1,
            Step::Configure { name: Some(_), .. } => self.configs += 1,
            Step::Configure { name: None, config } => {
                self.configs += 1;
                self.notes
                    .push(format!("the whole registry takes the source's configuration: {}", json!(config)));
            }
        }
    }

    /// Records that `action` failed. Returns `ImportAborted` if the target is unavailable, so that no later step could succeed.
    fn record_failure(&mut self, action: &str, error: &Error) -> Result<(), ImportAborted> {
        self.failures.push(format!("can't {action}: {error}"));
        if matches!(error, Error::Unavailable(_) | Error::NoRegistry) { Err(ImportAborted) } else { Ok(()) }
    }
}

/// The error that stops an import before its last step.
struct ImportAborted;

pub(super) fn preview(plan: &Plan) -> Report {
    let mut report = Report::new(plan);
    if plan.conflicts.is_empty() {
        plan.steps.iter().for_each(|step| report.count(step));
    }
    report
}

pub(super) async fn run(target: &Api, plan: &Plan, stop: &AtomicBool, progress: &ImportProgress) -> Report {
    progress.begin(Stage::Copying, plan.steps.len());
    let mut run = ImportRun { target, plan, stop, progress, report: Report::new(plan), unresolved_guids: 0 };
    if plan.conflicts.is_empty() && run.run_all().await.is_err() {
        run.report.failures.push("the import was interrupted; run it again to copy the rest".to_owned());
    }
    if run.unresolved_guids > 0 {
        run.report.notes.push(format!(
            "the GUIDs of {} of the copied versions are unknown here; records that name their schema by such a GUID can't be decoded",
            run.unresolved_guids
        ));
    }
    run.report
}

struct ImportRun<'a> {
    target: &'a Api,
    plan: &'a Plan,
    stop: &'a AtomicBool,
    progress: &'a ImportProgress,
    report: Report,
    unresolved_guids: usize,
}

impl ImportRun<'_> {
    async fn run_all(&mut self) -> Result<(), ImportAborted> {
        for subject in &self.plan.left_in_import {
            if self.restore_mode(subject).await? {
                self.report
                    .notes
                    .push(format!("subject {subject} was left in the mode IMPORT, and is no longer"));
            }
        }
        for steps in self.plan.steps.chunk_by(|one, next| one.subject() == next.subject()) {
            let Some(subject) = steps[0].subject() else {
                self.run_steps(steps).await?;
                continue;
            };
            let result =
                match self.target.set(Setting::Mode, Some(subject), &json!({"mode": "IMPORT"}), true).await {
                    Ok(()) => self.run_steps(steps).await,
                    Err(error) => {
                        let recorded = self
                            .report
                            .record_failure(&format!("put subject {subject} in the mode IMPORT"), &error);
                        // If the target refused, skip the subject. If it did not respond, the mode may have changed, so try to restore it.
                        if recorded.is_ok() {
                            continue;
                        }
                        recorded
                    }
                };
            self.restore_mode(subject).await?;
            result?;
        }
        Ok(())
    }

    /// Restores the mode that `subject` had before the import, and returns whether that succeeded.
    async fn restore_mode(&mut self, subject: &str) -> Result<bool, ImportAborted> {
        let mode = self.plan.modes.get(subject);
        let restored = match mode {
            Some(mode) => self.target.set(Setting::Mode, Some(subject), &json!({"mode": mode}), false).await,
            None => self.target.unset(Setting::Mode, Some(subject)).await,
        };
        if let Err(error) = &restored {
            let mode = mode.map_or("inherited", String::as_str);
            self.report.record_failure(&format!("give subject {subject} its {mode} mode back"), error)?;
        }
        Ok(restored.is_ok())
    }

    async fn run_steps(&mut self, steps: &[Step]) -> Result<(), ImportAborted> {
        for step in steps {
            if self.stop.load(Ordering::Relaxed) {
                return Err(ImportAborted);
            }
            self.progress.advance(1);
            let (action, result) = match step {
                Step::Copy(source_version) => (
                    format!("copy version {} of subject {}", source_version.version, source_version.subject),
                    self.copy(source_version).await,
                ),
                Step::SoftDelete { subject, version } => {
                    match self.target.delete(subject, Some(*version), false).await {
                        // The version does not exist because copying it failed, and that failure is already reported.
                        Err(error) if error.is_not_found() => continue,
                        result => (format!("delete version {version} of subject {subject}"), result),
                    }
                }
                Step::Configure { name, config } => (
                    format!("copy the configuration of {}", name.as_deref().unwrap_or("the registry")),
                    self.configure(name.as_deref(), json!(config)).await,
                ),
            };
            match result {
                Ok(()) => self.report.count(step),
                Err(error) => self.report.record_failure(&action, &error)?,
            }
        }
        Ok(())
    }

    async fn copy(&mut self, source_version: &SubjectVersion) -> Result<(), Error> {
        match self.target.import_version(source_version).await {
            // The GUID may conflict, so retry without it. Confluent's registry gives one text the same GUID in all contexts, even if its
            // references resolve to different schemas in each.
            Err(Error::Refused { code: 42205, message }) if source_version.guid.is_some() => {
                self.target.import_version(&SubjectVersion { guid: None, ..source_version.clone() }).await?;
                let SubjectVersion { subject, version, .. } = source_version;
                self.report.notes.push(format!(
                    "version {version} of subject {subject} was copied without its GUID: {message}"
                ));
            }
            result => result?,
        }
        // Verify the copy: a registry may report success by returning another version that has the same schema.
        let target_version =
            self.target.version(&source_version.subject, Some(source_version.version), true).await?;
        let target_version =
            target_version.filter(|stored| stored.id == source_version.id).ok_or_else(|| {
                Error::Invalid(format!(
                    "the registry did not store it under that number, with id {}",
                    source_version.id
                ))
            })?;
        // A different GUID in the response is harmless if the target also resolves the imported GUID, so look that one up.
        if target_version.guid != source_version.guid
            && let Some(guid) = source_version.guid.as_ref().and_then(|guid| guid.parse().ok())
        {
            self.unresolved_guids +=
                usize::from(self.target.definition("", SchemaId::Guid(guid)).await?.is_none());
        }
        Ok(())
    }

    /// Copies a configuration to the target. If the target rejects it, copies only the compatibility level, and still returns the error.
    async fn configure(&self, name: Option<&str>, config: Value) -> Result<(), Error> {
        let level = json!({"compatibility": config["compatibility"]});
        match self.target.set(Setting::Config, name, &config, false).await {
            Err(Error::Refused { code, message })
                if level != config && !config["compatibility"].is_null() =>
            {
                self.target.set(Setting::Config, name, &level, false).await?;
                Err(Error::Refused {
                    code,
                    message: format!("{message}; only its compatibility level was copied"),
                })
            }
            result => result,
        }
    }
}
