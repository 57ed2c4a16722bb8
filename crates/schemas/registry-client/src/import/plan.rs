//! Plans the steps of an import and their order. It does no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::{Map, Value};

use super::contents::RegistryContents;
use crate::{
    subject::{context_of, qualified},
    wire::SubjectVersion,
};

/// One change that the import makes in the target registry.
#[derive(Debug)]
pub(super) enum Step {
    Copy(Box<SubjectVersion>),
    SoftDelete {
        subject: String,
        version: i32,
    },
    /// Sets the configuration of a subject or context, or the global configuration if `name` is `None`.
    Configure {
        name: Option<String>,
        config: Map<String, Value>,
    },
}

impl Step {
    /// Returns the subject whose mode must permit this step, or `None` if the step configures a context or the whole registry.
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
    /// The original subject-level modes in the target, which are restored after each subject is imported.
    pub(super) modes: BTreeMap<String, String>,
    /// The subjects that an earlier, interrupted import left in IMPORT mode.
    pub(super) left_in_import: Vec<String>,
    /// The number of source versions that the target already has.
    pub(super) present: usize,
    pub(super) conflicts: Vec<String>,
    pub(super) notes: Vec<String>,
    pub(super) only_in_target: Vec<(String, i32)>,
    pub(super) deleted_only_in_target: Vec<(String, i32)>,
}

impl Plan {
    /// Plans the import of `source` into `target`. `modes` holds the target's subject-level modes for the source's subjects.
    pub(super) fn new(
        source: &RegistryContents,
        target: &RegistryContents,
        mut modes: BTreeMap<String, String>,
    ) -> Self {
        let left_in_import =
            modes.extract_if(.., |_, mode| mode == "IMPORT").map(|(subject, _)| subject).collect();
        let mut plan = Self { modes, left_in_import, ..Self::default() };
        let (existing, references) =
            (index_by_version(&target.versions), referenced_indexes(&source.versions));
        let referred: BTreeSet<_> = references.iter().flatten().collect();
        let mut deferred_deletions = Vec::new();
        for position in import_order(&source.versions, &references) {
            let source_version @ SubjectVersion { subject, version, id, .. } = &source.versions[position];
            let target_version =
                existing.get(&(subject.as_str(), *version)).map(|position| &target.versions[*position]);
            match target_version {
                None => plan.steps.push(Step::Copy(Box::new(source_version.clone()))),
                Some(target_version) if target_version.id == *id => plan.present += 1,
                Some(target_version) => {
                    plan.conflicts.push(format!(
                        "version {version} of subject {subject} has id {id} in the source, and id {} here",
                        target_version.id
                    ));
                }
            }
            match (
                source_version.deleted,
                target_version.is_some_and(|target_version| target_version.deleted),
            ) {
                // Delete the version right away unless another refers to it, because a later version may have the same schema.
                (true, false) => {
                    let steps =
                        if referred.contains(&position) { &mut deferred_deletions } else { &mut plan.steps };
                    steps.push(Step::SoftDelete { subject: subject.clone(), version: *version });
                }
                (false, true) => {
                    plan.notes.push(format!(
                        "version {version} of subject {subject} is deleted only here, and stays so"
                    ));
                    plan.deleted_only_in_target.push((subject.clone(), *version));
                }
                _ => {}
            }
        }
        plan.steps.extend(deferred_deletions.into_iter().rev());
        let in_source = index_by_version(&source.versions);
        for SubjectVersion { subject, version, deleted, .. } in &target.versions {
            if !*deleted && !in_source.contains_key(&(subject.as_str(), *version)) {
                plan.only_in_target.push((subject.clone(), *version));
            }
        }
        // Configurations are copied last, because a configuration may alter the schemas that are registered under it.
        for (name, config) in &source.configs {
            let target_has = |(key, value): (&String, &Value)| {
                target
                    .configs
                    .get(name)
                    .and_then(|target_value| target_value.get(key))
                    .map_or(*value == false, |target_value| target_value == value)
            };
            if !config.iter().all(target_has) {
                plan.steps.push(Step::Configure { name: name.clone(), config: config.clone() });
            }
        }
        plan
    }
}

/// Returns a source version and a target version for each schema id that both registries use in the same context.
pub(super) fn version_pairs_with_same_id<'a>(
    source: &'a RegistryContents,
    target: &'a RegistryContents,
) -> Vec<(&'a SubjectVersion, &'a SubjectVersion)> {
    let key = |version: &'a SubjectVersion| (context_of(&version.subject), version.id);
    let mut target_by_id: HashMap<_, _> =
        target.versions.iter().map(|target_version| (key(target_version), target_version)).collect();
    source
        .versions
        .iter()
        .filter_map(|source_version| Some((source_version, target_by_id.remove(&key(source_version))?)))
        .collect()
}

fn index_by_version(versions: &[SubjectVersion]) -> HashMap<(&str, i32), usize> {
    versions
        .iter()
        .enumerate()
        .map(|(position, entry)| ((entry.subject.as_str(), entry.version), position))
        .collect()
}

/// Returns, for each version, the indexes of the versions that it refers to.
fn referenced_indexes(versions: &[SubjectVersion]) -> Vec<Vec<usize>> {
    let index = index_by_version(versions);
    let indexes_of = |referrer: &SubjectVersion| {
        let names = referrer.definition.references.iter().map(|reference| {
            (qualified(context_of(&referrer.subject), &reference.subject), reference.version)
        });
        names.filter_map(|(subject, version)| index.get(&(subject.as_str(), version)).copied()).collect()
    };
    versions.iter().map(indexes_of).collect()
}

/// Sorts the versions topologically and returns their indexes. Each version follows its references and its subject's earlier versions.
/// Versions in a reference cycle come last.
fn import_order(versions: &[SubjectVersion], references: &[Vec<usize>]) -> Vec<usize> {
    let (mut pending_dependencies, mut dependents) =
        (vec![0_usize; versions.len()], vec![Vec::new(); versions.len()]);
    for (position, referred) in references.iter().enumerate() {
        let previous = position
            .checked_sub(1)
            .filter(|previous| versions[*previous].subject == versions[position].subject);
        for needed in referred.iter().copied().chain(previous) {
            pending_dependencies[position] += 1;
            dependents[needed].push(position);
        }
    }
    // Taking the lowest index first keeps the versions of a subject together, so the subject's mode is switched less often.
    let mut ready: BTreeSet<_> =
        (0..versions.len()).filter(|position| pending_dependencies[*position] == 0).collect();
    let mut ordered = Vec::new();
    while let Some(position) = ready.pop_first() {
        ordered.push(position);
        for dependent in &dependents[position] {
            pending_dependencies[*dependent] -= 1;
            ready.extend((pending_dependencies[*dependent] == 0).then_some(*dependent));
        }
    }
    ordered.extend((0..versions.len()).filter(|position| pending_dependencies[*position] > 0));
    ordered
}
