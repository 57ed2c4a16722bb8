//! Plans and makes the changes of subjects.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use klamm_registry_client::{Definition, Error, Reference, RegistryClient, Setting};
use klamm_resources::topic::DeletionPolicy;
use klamm_schema::{Import, Schema};
use serde_json::json;

use crate::{
    Action, ApplyError, Change, RiskKind,
    draft::{Draft, Item},
    format::SchemaSpec,
    ledger::{Entry, Key},
    resources::Described,
};

/// The version in a reference to a schema that the plan has yet to register.
const PENDING_VERSION: i32 = 0;

pub(crate) enum SchemaWork {
    /// A `level` of `Some(None)` removes the subject's own.
    Update {
        subject: String,
        level: Option<Option<String>>,
        definition: Option<Definition>,
    },
    Delete(String),
}

/// A subject's schema in the files.
struct Planned {
    /// The version that has it, or [`PENDING_VERSION`].
    version: i32,
    /// The parsed schema, if it is pending.
    schema: Option<Arc<Schema>>,
}

/// Returns the subjects in an order in which each follows those that it refers to. Subjects in a cycle are missing.
fn in_order(resources: &Described<String, SchemaSpec>) -> Vec<&String> {
    let (mut order, mut waiting) = (Vec::new(), BTreeSet::from_iter(resources.keys()));
    loop {
        let is_ready = |subject: &&String| {
            let mut references = resources[*subject].0.references.iter();
            references.all(|one| {
                !waiting.contains(&one.subject) || one.subject == **subject && one.version.is_some()
            })
        };
        let ready = Vec::from_iter(waiting.iter().copied().filter(is_ready));
        if ready.is_empty() {
            return order;
        }
        ready.iter().for_each(|subject| _ = waiting.remove(subject));
        order.extend(ready);
    }
}

pub(crate) async fn own_level(
    registry: &RegistryClient,
    subject: &str,
    inherit: bool,
) -> Result<Option<String>, Error> {
    let config = registry.api().setting(Setting::Config, Some(subject), inherit).await?;
    Ok(config.and_then(|config| Some(config.get("compatibility")?.as_str()?.to_owned())))
}

/// Returns the identity of a subject: the number and the schema id of its first version.
async fn identity(registry: &RegistryClient, subject: &str) -> Result<Option<String>, Error> {
    let first = registry.api().first_version(subject).await?;
    Ok(first.map(|first| format!("{}:{}", first.version, first.id)))
}

struct SchemaPlanner<'a> {
    registry: &'a RegistryClient,
    planned: BTreeMap<&'a str, Planned>,
}

impl<'a> SchemaPlanner<'a> {
    async fn definition(&self, spec: &SchemaSpec) -> Result<Definition, Error> {
        let mut references = Vec::new();
        for one in &spec.references {
            let (api, planned) =
                (self.registry.api(), self.planned.get(one.subject.as_str()).map(|planned| planned.version));
            let version = match (one.version, planned) {
                (None, Some(version)) => version,
                (version, _) => match api.version(&one.subject, version, false).await? {
                    Some(found) => found.version,
                    None => {
                        let next = api
                            .version(&one.subject, None, false)
                            .await?
                            .map_or(1, |latest| latest.version + 1);
                        let is_next =
                            !one.existing && planned == Some(PENDING_VERSION) && version == Some(next);
                        is_next
                            .then_some(PENDING_VERSION)
                            .ok_or_else(|| Error::no_version(&one.subject, version))?
                    }
                },
            };
            references.push(Reference { name: one.name.clone(), subject: one.subject.clone(), version });
        }
        let unread =
            || Error::Invalid("only the command line reads file; give the text as schema".to_owned());
        Ok(Definition {
            schema: spec.schema.clone().ok_or_else(unread)?,
            schema_type: spec.r#type.clone().filter(|name| name != "AVRO"),
            references,
            metadata: spec.metadata.clone(),
            rule_set: spec.rule_set.clone(),
        })
    }

    async fn parse(&self, definition: &Definition) -> Result<Arc<Schema>, Error> {
        let mut imports = Vec::new();
        for Reference { name, subject, version } in &definition.references {
            let pending = self.planned.get(subject.as_str()).and_then(|planned| planned.schema.clone());
            let schema = match pending.filter(|_| *version == PENDING_VERSION) {
                Some(schema) => schema,
                None => {
                    self.registry
                        .version(subject, Some(*version))
                        .await?
                        .ok_or_else(|| Error::no_version(subject, Some(*version)))?
                        .schema
                }
            };
            imports.push(Import { name: name.clone(), schema });
        }
        let schema = definition
            .type_name()
            .parse()
            .and_then(|kind| Schema::parse_new(kind, &definition.schema, imports));
        schema.map(Arc::new).map_err(|error| Error::Invalid(format!("the schema is invalid: {error}")))
    }

    /// Checks a schema's compatibility where the registry can't, because the level or a reference does not exist yet.
    async fn incompatibilities(
        &self,
        subject: &str,
        schema: &Schema,
        level: &str,
    ) -> Result<Vec<String>, Error> {
        let versions = match level.ends_with("_TRANSITIVE") {
            true => self.registry.versions(subject).await?,
            false => Vec::from_iter(self.registry.version(subject, None).await?),
        };
        let mut reasons = Vec::new();
        for old in &versions {
            if level.starts_with("BACKWARD") || level.starts_with("FULL") {
                reasons.extend(schema.incompatibilities(&old.schema));
            }
            if level.starts_with("FORWARD") || level.starts_with("FULL") {
                reasons.extend(old.schema.incompatibilities(schema));
            }
        }
        Ok(reasons)
    }

    async fn plan(
        &mut self,
        subject: &'a str,
        spec: &SchemaSpec,
        has_set_level: bool,
        notes: &mut Vec<String>,
    ) -> Result<Option<(Change, SchemaWork)>, Error> {
        let (api, definition) = (self.registry.api(), self.definition(spec).await?);
        let latest = api.version(subject, None, false).await?.map(|latest| latest.version);
        let has_pending = definition.references.iter().any(|one| one.version == PENDING_VERSION);
        let found =
            if has_pending || latest.is_none() { None } else { api.find(subject, &definition).await? };
        let mut level = (has_set_level || spec.compatibility.is_some()).then(|| spec.compatibility.clone());
        if level.is_some() && level == Some(own_level(self.registry, subject, false).await?) {
            level = None;
        }
        let mut details = Vec::from_iter(level.as_ref().map(|level| match level {
            Some(level) => format!("set compatibility={level}"),
            None => "reset compatibility".to_owned(),
        }));
        let mut planned = Planned { version: found.unwrap_or(PENDING_VERSION), schema: None };
        if let Some((found, latest)) = found.zip(latest).filter(|(found, latest)| found != latest) {
            notes.push(format!(
                "subject {subject} has the schema as version {found}, and its latest version is {latest}"
            ));
        } else if found.is_none() {
            let schema = self.parse(&definition).await?;
            let reasons = match &level {
                _ if latest.is_none() => Vec::new(),
                Some(Some(level)) => self.incompatibilities(subject, &schema, level).await?,
                Some(None) => {
                    let config = api.setting(Setting::Config, None, true).await?;
                    let level = config.as_ref().and_then(|config| config.get("compatibility")?.as_str());
                    self.incompatibilities(subject, &schema, level.unwrap_or_default()).await?
                }
                None if has_pending => {
                    let level = own_level(self.registry, subject, true).await?.unwrap_or_default();
                    self.incompatibilities(subject, &schema, &level).await?
                }
                None => api.check(subject, None, &definition).await?,
            };
            if !reasons.is_empty() {
                return Err(Error::Invalid(format!(
                    "the schema is incompatible with subject {subject}: {}",
                    reasons.join("; ")
                )));
            }
            details.push("register the schema".to_owned());
            planned.schema = Some(schema);
        }
        self.planned.insert(subject, planned);
        let action = if latest.is_some() { Action::Update } else { Action::Create };
        let work = SchemaWork::Update {
            subject: subject.to_owned(),
            level,
            definition: found.is_none().then_some(definition),
        };
        Ok((!details.is_empty()).then(|| (Change::new(action, format!("subject {subject}"), details), work)))
    }
}

pub(crate) async fn plan_subjects(
    registry: &RegistryClient,
    resources: &Described<String, SchemaSpec>,
    draft: &mut Draft,
) -> Result<Vec<Item<SchemaWork>>, ApplyError> {
    let (mut planner, mut items) = (SchemaPlanner { registry, planned: BTreeMap::new() }, Vec::new());
    let order = in_order(resources);
    let ordered = BTreeSet::from_iter(order.iter().copied());
    for (_, (_, document)) in resources.iter().filter(|(subject, _)| !ordered.contains(subject)) {
        draft.problems.push(document.problem("references", "the references form a cycle"));
    }
    for subject in order {
        let (key, (spec, document)) = (Key::Subject(subject.clone()), &resources[subject]);
        let id = identity(registry, subject).await?;
        let created =
            id.as_ref().is_none_or(|id| draft.stored.get(&key).is_some_and(|entry| entry.has_created(id)));
        let retains = spec.deletion_policy == DeletionPolicy::Retain;
        let keys = Vec::from_iter(spec.compatibility.as_ref().map(|_| "compatibility".to_owned()));
        let has_set_level = draft.stored.get(&key).is_some_and(|entry| !entry.keys.is_empty());
        draft.entries.insert(key.clone(), Entry { created, id, keys, retains, owns_user: false });
        match Box::pin(planner.plan(subject, spec, has_set_level, &mut draft.notes)).await {
            Ok(planned) => items.extend(planned.map(|(change, work)| Item {
                key,
                change,
                work,
                document: Some(document.clone()),
            })),
            Err(error @ (Error::Invalid(_) | Error::Refused { code: 40400..40500 | 42200..42300, .. })) => {
                draft.problems.push(document.problem(spec.file.as_deref().unwrap_or("schema:"), error));
            }
            Err(error) => return Err(error.into()),
        }
    }
    for (subject, key, entry) in
        draft.abandoned(|key| if let Key::Subject(name) = key { Some(name.clone()) } else { None })
    {
        let (Some(id), resource) = (identity(registry, &subject).await?, format!("subject {subject}")) else {
            continue;
        };
        if draft.decide_prune(&resource, &key, &entry, Some(&id)) {
            let mut change = Change::new(Action::Delete, resource, Vec::new());
            change.add_risk(RiskKind::DataLoss, "its versions are soft-deleted");
            items.push(Item { key, change, work: SchemaWork::Delete(subject), document: None });
        }
    }
    Ok(items)
}

/// Sets the levels, and registers the schemas.
pub(crate) async fn update(
    registry: &RegistryClient,
    items: &mut [Item<SchemaWork>],
) -> Result<(), ApplyError> {
    let (api, mut registered) = (registry.api(), BTreeMap::<String, i32>::new());
    for Item { change, work, document, .. } in items {
        let (SchemaWork::Update { subject, level, definition }, Some(document)) = (work, document) else {
            continue;
        };
        let refused = |error: Error| ApplyError::Invalid(vec![document.problem("", error)]);
        if let Some(None) = level {
            api.unset(Setting::Config, Some(subject)).await.map_err(refused)?;
        } else if let Some(Some(level)) = level {
            api.set(Setting::Config, Some(subject), &json!({ "compatibility": level }), false)
                .await
                .map_err(refused)?;
        }
        if let Some(definition) = definition {
            for one in definition.references.iter_mut().filter(|one| one.version == PENDING_VERSION) {
                one.version = registered.get(&one.subject).copied().unwrap_or(-1);
            }
            let version = api.register(subject, definition, false).await.map_err(refused)?.version;
            registered.extend(version.map(|version| (subject.clone(), version)));
        }
        change.applied = true;
    }
    Ok(())
}

/// Deletes the pruned subjects. The registry refuses one that another still refers to, so this repeats while any succeeds.
pub(crate) async fn delete(
    registry: &RegistryClient,
    items: &mut [Item<SchemaWork>],
) -> Result<(), ApplyError> {
    loop {
        let (mut result, mut has_progressed) = (Ok(()), false);
        for item in items.iter_mut().filter(|item| !item.change.applied) {
            let SchemaWork::Delete(subject) = &item.work else { continue };
            let deleted = registry.api().delete(subject, None, false).await;
            item.change.applied = deleted.is_ok();
            (has_progressed, result) = (has_progressed || deleted.is_ok(), result.and(deleted));
        }
        if result.is_ok() || !has_progressed {
            return Ok(result?);
        }
    }
}
