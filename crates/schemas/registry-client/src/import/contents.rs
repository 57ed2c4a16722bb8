//! The contents of a registry as an import sees them: how its configurations and modes are read, and how its schemas are compared.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::{
    api::{Api, Setting},
    client::RegistryClient,
    error::{Error, none_if_missing_or_unsupported},
    subject::{context_of, qualified},
    wire::{Definition, SubjectVersion},
};

/// The subject versions and configurations of one registry.
#[derive(Debug, Default)]
pub(super) struct RegistryContents {
    /// All versions, including soft-deleted ones, sorted by subject and version.
    pub(super) versions: Vec<SubjectVersion>,
    /// The configurations, keyed by subject or context. The key `None` holds the registry's global configuration.
    pub(super) configs: BTreeMap<Option<String>, Map<String, Value>>,
}

impl RegistryContents {
    /// Reads the registry's global configuration, and those of the subjects and contexts in `names`.
    pub(super) async fn read_configs(&mut self, api: &Api, names: Vec<String>) -> Result<(), Error> {
        let named = read_settings(api, Setting::Config, names).await?;
        self.configs.extend(named.map(|(name, config)| (Some(name), config)));
        let global = api.setting(Setting::Config, None, false).await?;
        self.configs.extend(global.map(|config| (None, config)));
        Ok(())
    }
}

/// Reads `setting` for each subject or context in `names`, and omits the names that only inherit it.
async fn read_settings(
    api: &Api,
    setting: Setting,
    names: Vec<String>,
) -> Result<impl Iterator<Item = (String, Map<String, Value>)>, Error> {
    let read = |api: Api, name: String| async move {
        none_if_missing_or_unsupported(api.setting(setting, Some(&name), false).await)
    };
    let all = api.for_each(&names, read).await?;
    Ok(names.into_iter().zip(all).filter_map(|(name, own)| Some((name, own??))))
}

/// Returns the subject-level modes that the target registry has for the source's subjects. A subject can have a mode before it has a
/// version.
pub(super) async fn read_target_modes(
    target: &Api,
    source: &RegistryContents,
) -> Result<BTreeMap<String, String>, Error> {
    let subjects: BTreeSet<_> = source.versions.iter().map(|version| version.subject.clone()).collect();
    let all = read_settings(target, Setting::Mode, subjects.into_iter().collect()).await?;
    Ok(all.filter_map(|(subject, own)| Some((subject, own.get("mode")?.as_str()?.to_owned()))).collect())
}

/// Returns whether a source version and a target version have the same schema. Texts that differ are compared in normalized form, because
/// each registry formats them in its own way.
pub(super) async fn is_same_schema(
    (source, source_version): (&RegistryClient, &SubjectVersion),
    (target, target_version): (&RegistryClient, &SubjectVersion),
) -> Result<bool, Error> {
    let outline = |version: &SubjectVersion| {
        let references = version.definition.references.iter();
        let context = context_of(&version.subject);
        let references: BTreeSet<_> = references
            .map(|reference| {
                (reference.name.clone(), qualified(context, &reference.subject), reference.version)
            })
            .collect();
        let Definition { metadata, rule_set, .. } = &version.definition;
        let attached = [metadata, rule_set].map(|value| value.as_ref().and_then(without_empty_members));
        (version.definition.type_name().to_owned(), references, attached)
    };
    if outline(source_version) != outline(target_version) {
        return Ok(false);
    }
    if source_version.definition.schema == target_version.definition.schema {
        return Ok(true);
    }
    let source_schema = source.parse(&source_version.subject, source_version.definition.clone()).await;
    match (source_schema, target.parse(&target_version.subject, target_version.definition.clone()).await) {
        (Ok(source_schema), Ok(target_schema)) => {
            Ok(source_schema.normalized() == target_schema.normalized())
        }
        (Err(Error::Invalid(_)), _) | (_, Err(Error::Invalid(_))) => Ok(false),
        (Err(error), _) | (_, Err(error)) => Err(error),
    }
}

/// Removes null and empty members recursively, because some registries write them and others omit them. Returns `None` if nothing remains.
fn without_empty_members(value: &Value) -> Option<Value> {
    match value {
        Value::Null => None,
        Value::Array(items) if items.is_empty() => None,
        Value::Object(members) => {
            let non_empty = members
                .iter()
                .filter_map(|(name, value)| Some((name.clone(), without_empty_members(value)?)));
            Some(non_empty.collect::<Map<_, _>>())
                .filter(|non_empty| !non_empty.is_empty())
                .map(Value::Object)
        }
        other => Some(other.clone()),
    }
}
