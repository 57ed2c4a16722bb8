//! Reads all that an import needs to know of a registry.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::{
    api::{Api, Setting},
    client::RegistryClient,
    error::{Error, offered},
    subject::{context_of, qualified},
    wire::{Definition, SubjectVersion},
};

/// What a registry has.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// With the soft-deleted ones, sorted by subject and version.
    pub(super) versions: Vec<SubjectVersion>,
    /// By subject or context; under none, the registry's own.
    pub(super) configs: BTreeMap<Option<String>, Map<String, Value>>,
}

impl Contents {
    pub(super) async fn read(api: &Api) -> Result<Self, Error> {
        let mut names = api.subjects(true).await?;
        let versions =
            api.for_each(&names, |api, subject| async move { api.versions(&subject, true).await }).await?;
        names.extend(api.contexts().await?);
        let mut configs: BTreeMap<_, _> =
            settings(api, Setting::Config, names).await?.map(|(name, config)| (Some(name), config)).collect();
        configs.extend(api.setting(Setting::Config, None, false).await?.map(|config| (None, config)));
        Ok(Self { versions: versions.into_iter().flatten().collect(), configs })
    }
}

/// The settings of those that have their own.
async fn settings(
    api: &Api,
    setting: Setting,
    names: Vec<String>,
) -> Result<impl Iterator<Item = (String, Map<String, Value>)>, Error> {
    let read =
        |api: Api, name: String| async move { offered(api.setting(setting, Some(&name), false).await) };
    let all = api.for_each(&names, read).await?;
    Ok(names.into_iter().zip(all).filter_map(|(name, own)| Some((name, own??))))
}

/// The modes of their own that the source's subjects have in the target. A subject may have one before its first version.
pub(super) async fn modes(target: &Api, source: &Contents) -> Result<BTreeMap<String, String>, Error> {
    let subjects: BTreeSet<_> = source.versions.iter().map(|version| version.subject.clone()).collect();
    let all = settings(target, Setting::Mode, subjects.into_iter().collect()).await?;
    Ok(all.filter_map(|(subject, own)| Some((subject, own.get("mode")?.as_str()?.to_owned()))).collect())
}

/// Whether two registries have the same schema in these versions. Each lays out its texts in its own way.
pub(super) async fn is_same_schema(
    (source, their): (&RegistryClient, &SubjectVersion),
    (target, our): (&RegistryClient, &SubjectVersion),
) -> Result<bool, Error> {
    let outline = |version: &SubjectVersion| {
        let references = version.definition.references.iter();
        let context = context_of(&version.subject);
        let references: BTreeSet<_> =
            references.map(|to| (to.name.clone(), qualified(context, &to.subject), to.version)).collect();
        let Definition { metadata, rule_set, .. } = &version.definition;
        let attached = [metadata, rule_set].map(|value| value.as_ref().and_then(without_blanks));
        (version.definition.type_name().to_owned(), references, attached)
    };
    if outline(their) != outline(our) {
        return Ok(false);
    }
    if their.definition.schema == our.definition.schema {
        return Ok(true);
    }
    let theirs = source.parse(&their.subject, their.definition.clone()).await;
    match (theirs, target.parse(&our.subject, our.definition.clone()).await) {
        (Ok(theirs), Ok(ours)) => Ok(theirs.normalized() == ours.normalized()),
        (Err(Error::Invalid(_)), _) | (_, Err(Error::Invalid(_))) => Ok(false),
        (Err(error), _) | (_, Err(error)) => Err(error),
    }
}

/// A value without the members that are null or empty, which some registries write and others leave out.
fn without_blanks(value: &Value) -> Option<Value> {
    match value {
        Value::Null => None,
        Value::Array(items) if items.is_empty() => None,
        Value::Object(members) => {
            let kept =
                members.iter().filter_map(|(name, value)| Some((name.clone(), without_blanks(value)?)));
            Some(kept.collect::<Map<_, _>>()).filter(|kept| !kept.is_empty()).map(Value::Object)
        }
        other => Some(other.clone()),
    }
}
