//! Decides the steps of an import, and their order. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::{Map, Value};

use super::contents::Contents;
use crate::{
    subject::{context_of, qualified},
    wire::SubjectVersion,
};

/// A change of the target.
#[derive(Debug)]
pub(super) enum Step {
    Copy(Box<SubjectVersion>),
    SoftDelete {
        subject: String,
        version: i32,
    },
    /// Of a subject or a context, or of the registry.
    Configure {
        name: Option<String>,
        config: Map<String, Value>,
    },
}

impl Step {
    /// The subject whose mode must allow it.
    pub(super) fn subject(&self) -> Option<&str> {
        match self {
            Self::Copy(version) => Some(&version.subject),
            Self::SoftDelete { subject, .. } => Some(subject),
            Self::Configure { name, .. } => name.as_deref().filter(|name| context_of(name) != *name),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// The modes of their own that subjects get back.
    pub(super) modes: BTreeMap<String, String>,
    /// The subjects that an import which was killed has left in the mode IMPORT.
    pub(super) left_in_import: Vec<String>,
    /// How many of the source's versions the target has.
    pub(super) present: usize,
    pub(super) conflicts: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Plan {
    /// `modes` are those that the source's subjects have in the target.
    pub(super) fn new(source: &Contents, target: &Contents, mut modes: BTreeMap<String, String>) -> Self {
        let left_in_import =
            modes.extract_if(.., |_, mode| mode == "IMPORT").map(|(subject, _)| subject).collect();
        let mut plan = Self { modes, left_in_import, ..Self::default() };
        let (existing, references) = (index(&target.versions), references(&source.versions));
        let referred: BTreeSet<_> = references.iter().flatten().collect();
        let mut last_deletions = Vec::new();
        for at in order(&source.versions, &references) {
            let their @ SubjectVersion { subject, version, id, .. } = &source.versions[at];
            let our = existing.get(&(subject.as_str(), *version)).map(|at| &target.versions[*at]);
            match our {
                None => plan.steps.push(Step::Copy(Box::new(their.clone()))),
                Some(our) if our.id == *id => plan.present += 1,
                Some(our) => {
                    plan.conflicts.push(format!(
                        "version {version} of subject {subject} has id {id} in the source, and id {} here",
                        our.id
                    ));
                }
            }
            match (their.deleted, our.is_some_and(|our| our.deleted)) {
                // At once if possible, because a later version may have the same schema.
                (true, false) => {
                    let steps = if referred.contains(&at) { &mut last_deletions } else { &mut plan.steps };
                    steps.push(Step::SoftDelete { subject: subject.clone(), version: *version });
                }
                (false, true) => plan.notes.push(format!(
                    "version {version} of subject {subject} is deleted only here, and stays so"
                )),
                _ => {}
            }
        }
        plan.steps.extend(last_deletions.into_iter().rev());
        // They come last: a configuration may change the schemas that are registered under it.
        for (name, config) in &source.configs {
            let has = |(key, value): (&String, &Value)| {
                target
                    .configs
                    .get(name)
                    .and_then(|ours| ours.get(key))
                    .map_or(*value == false, |ours| ours == value)
            };
            if !config.iter().all(has) {
                plan.steps.push(Step::Configure { name: name.clone(), config: config.clone() });
            }
        }
        plan
    }
}

/// For each id that both registries have in one context, a version of the source's and one of the target's.
pub(super) fn shared_ids<'a>(
    source: &'a Contents,
    target: &'a Contents,
) -> Vec<(&'a SubjectVersion, &'a SubjectVersion)> {
    let key = |version: &'a SubjectVersion| (context_of(&version.subject), version.id);
    let mut ours: HashMap<_, _> = target.versions.iter().map(|our| (key(our), our)).collect();
    source.versions.iter().filter_map(|their| Some((their, ours.remove(&key(their))?))).collect()
}

fn index(versions: &[SubjectVersion]) -> HashMap<(&str, i32), usize> {
    versions.iter().enumerate().map(|(at, one)| ((one.subject.as_str(), one.version), at)).collect()
}

/// For each version, the indexes of those that it refers to.
fn references(versions: &[SubjectVersion]) -> Vec<Vec<usize>> {
    let index = index(versions);
    let of = |one: &SubjectVersion| {
        let names = one
            .definition
            .references
            .iter()
            .map(|to| (qualified(context_of(&one.subject), &to.subject), to.version));
        names.filter_map(|(subject, version)| index.get(&(subject.as_str(), version)).copied()).collect()
    };
    versions.iter().map(of).collect()
}

/// The indexes of the versions, each behind its references and its subject's earlier versions. Those in a cycle come last.
fn order(versions: &[SubjectVersion], references: &[Vec<usize>]) -> Vec<usize> {
    let (mut waits_for, mut dependents) = (vec![0_usize; versions.len()], vec![Vec::new(); versions.len()]);
    for (at, referred) in references.iter().enumerate() {
        let previous =
            at.checked_sub(1).filter(|previous| versions[*previous].subject == versions[at].subject);
        for needed in referred.iter().copied().chain(previous) {
            waits_for[at] += 1;
            dependents[needed].push(at);
        }
    }
    // The lowest index first keeps the versions of a subject together, which saves changes of its mode.
    let mut ready: BTreeSet<_> = (0..versions.len()).filter(|at| waits_for[*at] == 0).collect();
    let mut ordered = Vec::new();
    while let Some(at) = ready.pop_first() {
        ordered.push(at);
        for dependent in &dependents[at] {
            waits_for[*dependent] -= 1;
            ready.extend((waits_for[*dependent] == 0).then_some(*dependent));
        }
    }
    ordered.extend((0..versions.len()).filter(|at| waits_for[*at] > 0));
    ordered
}
