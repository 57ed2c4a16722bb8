//! Carries out the steps of an import. A step that the target refuses is reported, and the others go on; if the target fails, it ends.

use std::sync::atomic::{AtomicBool, Ordering};

use klamm_schema::SchemaId;
use serde::Serialize;
use serde_json::{Value, json};

use super::plan::{Plan, Step};
use crate::{
    api::{Api, Setting},
    error::Error,
    wire::SubjectVersion,
};

/// What came of an import.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The versions that were copied.
    pub copied: usize,
    /// The versions that the target had already.
    pub present: usize,
    /// The versions that were soft-deleted, as they are in the source.
    pub deleted: usize,
    /// The configurations of subjects, contexts and the registry that were set.
    pub configs: usize,
    /// Why nothing was changed.
    pub conflicts: Vec<String>,
    /// What was not copied, and why.
    pub failures: Vec<String>,
    /// What else differs, or was changed.
    pub notes: Vec<String>,
}

impl Report {
    fn new(plan: &Plan) -> Self {
        Self {
            present: plan.present,
            conflicts: plan.conflicts.clone(),
            notes: plan.notes.clone(),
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

    /// Records a failure. Err if no later step would work.
    fn fail(&mut self, what: &str, error: &Error) -> Result<(), Ended> {
        self.failures.push(format!("can't {what}: {error}"));
        if matches!(error, Error::Unavailable(_) | Error::NoRegistry) { Err(Ended) } else { Ok(()) }
    }
}

/// The import ends before its last step.
struct Ended;

pub(super) fn preview(plan: &Plan) -> Report {
    let mut report = Report::new(plan);
    if plan.conflicts.is_empty() {
        plan.steps.iter().for_each(|step| report.count(step));
    }
    report
}

pub(super) async fn run(target: &Api, plan: &Plan, stop: &AtomicBool) -> Report {
    let mut run = Run { target, plan, stop, report: Report::new(plan), other_guids: 0 };
    if plan.conflicts.is_empty() && run.all().await.is_err() {
        run.report.failures.push("the import was interrupted; run it again to copy the rest".to_owned());
    }
    if run.other_guids > 0 {
        run.report.notes.push(format!(
            "the GUIDs of {} of the copied versions are unknown here; records that name their schema by such a GUID can't be decoded",
            run.other_guids
        ));
    }
    run.report
}

struct Run<'a> {
    target: &'a Api,
    plan: &'a Plan,
    stop: &'a AtomicBool,
    report: Report,
    other_guids: usize,
}

impl Run<'_> {
    async fn all(&mut self) -> Result<(), Ended> {
        for subject in &self.plan.left_in_import {
            if self.restore_mode(subject).await? {
                self.report
                    .notes
                    .push(format!("subject {subject} was left in the mode IMPORT, and is no longer"));
            }
        }
        for steps in self.plan.steps.chunk_by(|one, next| one.subject() == next.subject()) {
            let Some(subject) = steps[0].subject() else {
                self.steps(steps).await?;
                continue;
            };
            let done =
                match self.target.set(Setting::Mode, Some(subject), &json!({"mode": "IMPORT"}), true).await {
                    Ok(()) => self.steps(steps).await,
                    Err(error) => {
                        let ended =
                            self.report.fail(&format!("put subject {subject} in the mode IMPORT"), &error);
                        // Without a response, the mode may have changed.
                        if ended.is_ok() {
                            continue;
                        }
                        ended
                    }
                };
            self.restore_mode(subject).await?;
            done?;
        }
        Ok(())
    }

    /// Whether it worked.
    async fn restore_mode(&mut self, subject: &str) -> Result<bool, Ended> {
        let mode = self.plan.modes.get(subject);
        let restored = match mode {
            Some(mode) => self.target.set(Setting::Mode, Some(subject), &json!({"mode": mode}), false).await,
            None => self.target.unset(Setting::Mode, Some(subject)).await,
        };
        if let Err(error) = &restored {
            let mode = mode.map_or("inherited", String::as_str);
            self.report.fail(&format!("give subject {subject} its {mode} mode back"), error)?;
        }
        Ok(restored.is_ok())
    }

    async fn steps(&mut self, steps: &[Step]) -> Result<(), Ended> {
        for step in steps {
            if self.stop.load(Ordering::Relaxed) {
                return Err(Ended);
            }
            let (what, done) = match step {
                Step::Copy(one) => {
                    (format!("copy version {} of subject {}", one.version, one.subject), self.copy(one).await)
                }
                Step::SoftDelete { subject, version } => {
                    match self.target.delete(subject, Some(*version), false).await {
                        // It could not be copied, which is reported.
                        Err(error) if error.is_not_found() => continue,
                        done => (format!("delete version {version} of subject {subject}"), done),
                    }
                }
                Step::Configure { name, config } => (
                    format!("copy the configuration of {}", name.as_deref().unwrap_or("the registry")),
                    self.configure(name.as_deref(), json!(config)).await,
                ),
            };
            match done {
                Ok(()) => self.report.count(step),
                Err(error) => self.report.fail(&what, &error)?,
            }
        }
        Ok(())
    }

    async fn copy(&mut self, their: &SubjectVersion) -> Result<(), Error> {
        match self.target.register_copy(their).await {
            // In Confluent's registry, one text has one GUID in all contexts, although its references may name other schemas in each.
            Err(Error::Refused { code: 42205, message }) if their.guid.is_some() => {
                self.target.register_copy(&SubjectVersion { guid: None, ..their.clone() }).await?;
                let SubjectVersion { subject, version, .. } = their;
                self.report.notes.push(format!(
                    "version {version} of subject {subject} was copied without its GUID: {message}"
                ));
            }
            done => done?,
        }
        // A registry may respond with a version that has the same schema.
        let our = self.target.version(&their.subject, Some(their.version), true).await?;
        let our = our.filter(|our| our.id == their.id).ok_or_else(|| {
            Error::Invalid(format!("the registry did not store it under that number, with id {}", their.id))
        })?;
        // A registry may know a schema by its own GUID and by the imported one.
        if our.guid != their.guid
            && let Some(guid) = their.guid.as_ref().and_then(|guid| guid.parse().ok())
        {
            self.other_guids +=
                usize::from(self.target.definition("", SchemaId::Guid(guid)).await?.is_none());
        }
        Ok(())
    }

    /// If the target refuses a part of a configuration, it still gets the level.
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
            done => done,
        }
    }
}
