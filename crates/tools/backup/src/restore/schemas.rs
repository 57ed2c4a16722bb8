//! Restores the schemas of selected topics. Their records keep their bytes, so each schema must get the id that it had.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use klamm_records::{BatchError, Limits, RecordIter, batches, decompress, validate};
use klamm_registry::{Command, Format, Outcome, Registry, Version, names};
use klamm_registry_client::{
    Api, Definition, Error as RegistryError, Portable, Reference, SubjectVersion, subject_beside,
};
use klamm_schema::{FramedPayload, Guid, SchemaId, SchemaType, Side};
use parking_lot::Mutex;

use super::{
    TopicChoice,
    until::{DECOMPRESS_CAP, damaged_batch_error},
};
use crate::{
    Archive, Error, Progress, Result, concurrently,
    manifest::{Manifest, log_folder, registry_folder, topic_names},
};

/// A topic with more ids than this has binary data that only looks like them.
const UNKNOWN_IDS_MAX: usize = 100;

/// The versions to add to the cluster's registry, each with those that it references.
#[derive(Default)]
pub(super) struct SchemaPlan(Vec<(SubjectVersion, Vec<SubjectVersion>)>);

/// Reads the registry of a backup.
pub(super) async fn read_registry(archive: &Archive, manifest: &Manifest) -> Result<Registry> {
    let (folder, mut registry) = (registry_folder(&manifest.catalog.cluster_id), Registry::default());
    for part in manifest.registry_parts() {
        let (piece, _) = archive.read_part(&folder, part, "the schema registry").await?;
        match registry.decide(Command::Restore(piece)) {
            (_, Outcome::NotRestored(reason)) => {
                return Err(Error::Damaged(vec![format!("the schema registry: {reason}")]));
            }
            (change, _) => change.iter().for_each(|change| registry.replay(change)),
        }
    }
    Ok(registry)
}

/// The schemas that a topic's records name.
#[derive(Default)]
struct UsedIds {
    known: HashSet<(Side, SchemaId)>,
    /// The ids that the backup's registry lacks.
    unknown: HashSet<(Side, SchemaId)>,
    /// By [`Side`]: whether some payload is not a 64-bit integer.
    has_other_data: [bool; 2],
}

/// The backup's schemas of one topic.
struct TopicSchemas<'a> {
    registry: &'a Registry,
    choice: &'a TopicChoice,
    /// The prefix of the context that has the topic's subjects.
    context: &'a str,
}

impl<'a> TopicSchemas<'a> {
    fn new(registry: &'a Registry, choice: &'a TopicChoice) -> Self {
        let has_subject = |context: &&str| {
            let subject = |side: Side| format!("{context}{}", side.subject(&choice.source));
            registry.has_subject(&subject(Side::Key), true)
                || registry.has_subject(&subject(Side::Value), true)
        };
        Self { registry, choice, context: registry.contexts().find(has_subject).unwrap_or_default() }
    }

    /// Returns a subject and a version with this id. The topic's own subject comes first.
    fn find(&self, side: Side, id: SchemaId) -> Option<(&'a str, &'a Version)> {
        let guid = match id {
            SchemaId::Id(id) => self.registry.guid_of(self.context, id)?,
            SchemaId::Guid(guid) => self.registry.resolve_guid(guid.0),
        };
        let own = side.subject(&self.choice.source);
        let uses = self.registry.uses_in_context(guid, self.context);
        let uses = uses.filter(|found| !matches!(id, SchemaId::Id(id) if id != found.id));
        let found = uses.min_by_key(|found| names::split(found.subject).1 != own)?;
        Some((found.subject, self.registry.version(found.subject, found.version)?))
    }

    fn scan(&self, body: &Bytes, used: &mut UsedIds) -> std::result::Result<(), BatchError> {
        for batch in batches(body) {
            let batch = validate(batch?, &Limits::broker())?;
            let header = batch.header();
            if header.attributes.is_control() {
                continue;
            }
            let payload = decompress(header.attributes.codec()?, &batch.payload(), DECOMPRESS_CAP)?;
            for record in RecordIter::new(&payload, header.record_count) {
                let record = record?;
                for (side, bytes) in [(Side::Key, record.key), (Side::Value, record.value)] {
                    let headers =
                        record.headers.into_iter().filter(|(name, _)| *name == side.header().as_bytes());
                    let header = headers.last().and_then(|(_, value)| value);
                    used.has_other_data[side as usize] |=
                        header.is_some() || bytes.is_some_and(|bytes| bytes.len() != size_of::<i64>());
                    let bytes = bytes.filter(|bytes| header.is_some() || matches!(bytes, [0 | 1, ..]));
                    let Some(Ok(FramedPayload { id, .. })) =
                        bytes.map(|bytes| FramedPayload::parse(bytes, header))
                    else {
                        continue;
                    };
                    if !id.is_plausible() || used.known.contains(&(side, id)) {
                        continue;
                    } else if self.find(side, id).is_some() {
                        used.known.insert((side, id));
                    } else if used.unknown.len() < UNKNOWN_IDS_MAX && matches!(id, SchemaId::Id(_)) {
                        used.unknown.insert((side, id));
                    }
                }
            }
        }
        Ok(())
    }

    /// Drops the ids of other topics' schemas that 64-bit integers only happen to begin with.
    fn drop_numbers(&self, UsedIds { known, unknown, has_other_data }: &mut UsedIds) {
        let is_native = |side: Side, (subject, _): (&str, _)| {
            Side::of_subject(subject).is_none()
                || names::split(subject).1 == side.subject(&self.choice.source)
        };
        known.retain(|(side, id)| {
            has_other_data[*side as usize]
                || self.find(*side, *id).is_some_and(|found| is_native(*side, found))
        });
        unknown.retain(|(side, _)| *side == Side::Value || has_other_data[*side as usize]);
    }

    /// Returns the topic's own versions and those that its records name, by their subjects in the cluster and their numbers.
    fn versions(&self, used: &UsedIds) -> BTreeMap<(String, i32), &'a Version> {
        let (TopicChoice { source, target }, mut versions) = (self.choice, BTreeMap::new());
        for side in [Side::Key, Side::Value] {
            let own = self.registry.versions(&format!("{}{}", self.context, side.subject(source)));
            versions
                .extend(own.filter(|one| !one.deleted).map(|one| ((side.subject(target), one.number), one)));
        }
        for (side, (subject, version)) in
            used.known.iter().filter_map(|(side, id)| Some((side, self.find(*side, *id)?)))
        {
            let name = names::split(subject).1;
            let name = match name.strip_prefix(&format!("{source}-")) {
                Some(rest) => format!("{target}-{rest}"),
                None if Side::of_subject(name).is_some() => side.subject(target),
                None => name.to_owned(),
            };
            // A withdrawn schema, or one of another topic, must not become the latest.
            let is_foreign =
                Side::of_subject(subject).is_some() && names::split(subject).1 != side.subject(source);
            let has_own = |name: &str| versions.keys().any(|(other, _)| other == name);
            let is_beside = version.deleted || is_foreign && has_own(&name);
            let name = if is_beside { subject_beside(&name, version.id.unsigned_abs()) } else { name };
            versions.insert((name, version.number), version);
        }
        versions
    }

    fn exported(&self, subject: String, number: i32, version: &Version) -> SubjectVersion {
        let content = &version.content;
        let kind = match content.format {
            Format::Avro => SchemaType::Avro,
            Format::Protobuf => SchemaType::Protobuf,
            Format::Json => SchemaType::Json,
        };
        let json = |text: &Option<String>| serde_json::from_str(text.as_ref()?).ok();
        let reference = |one: &klamm_registry::Reference| Reference {
            name: one.name.clone(),
            subject: one.subject.clone(),
            version: one.version,
        };
        let definition = Definition {
            schema: content.text.clone(),
            schema_type: Some(kind.name().to_owned()),
            references: content.references.iter().map(reference).collect(),
            metadata: json(&content.metadata),
            rule_set: json(&content.rule_set),
        };
        let guid = self.registry.imported_guid(self.context, version.id).map(|guid| Guid(guid).to_string());
        SubjectVersion { subject, version: number, id: version.id, guid, deleted: false, definition }
    }

    /// Adds the versions that a version references. The registry limits their depth, and has no cycles.
    fn add_imports(&self, version: &Version, imports: &mut Vec<SubjectVersion>) {
        for reference in &version.content.references {
            let subject = names::qualify(self.context, &reference.subject);
            let is_added =
                imports.iter().any(|one| (&one.subject, one.version) == (&subject, reference.version));
            if let Some(found) = self.registry.version(&subject, reference.version).filter(|_| !is_added) {
                self.add_imports(found, imports);
                imports.push(self.exported(subject, found.number, found));
            }
        }
    }

    /// Returns whether the cluster's registry has a version under its id. Fails if that id belongs to another schema.
    async fn is_known(&self, api: &Api, version: &Version) -> Result<bool> {
        let (mut imports, id) = (Vec::new(), SchemaId::Id(version.id));
        self.add_imports(version, &mut imports);
        let definition = self.exported(String::new(), version.number, version).definition;
        match api.has_same(id, &Portable { definition, imports }).await? {
            Some(false) => Err(Error::SchemaIdTaken { topic: self.choice.source.clone(), id }),
            same => Ok(same.is_some()),
        }
    }
}

impl SchemaPlan {
    /// Reads, and so verifies, all records of a manifest whose topics are those of `choices`. Checks that their ids can keep their meaning.
    pub(super) async fn new(
        (archive, manifest, progress): (&Archive, &Manifest, &Progress),
        choices: &[TopicChoice],
        registry: &Registry,
        api: &Api,
    ) -> Result<Self> {
        progress.start_phase("verifying", Some(manifest.summary().bytes));
        let (names, mut plan) = (topic_names(&manifest.catalog), Self::default());
        for choice in choices {
            let (schemas, used) = (TopicSchemas::new(registry, choice), Mutex::new(UsedIds::default()));
            let logs = manifest
                .logs
                .iter()
                .filter(|log| names[log.offsets.partition.topic_id.as_slice()] == choice.source);
            concurrently(logs.map(async |log| {
                let key = &log.offsets.partition;
                let (folder, label) = (
                    log_folder(&manifest.catalog.cluster_id, key),
                    format!("{}[{}]", choice.source, key.index),
                );
                for part in &log.parts {
                    let (body, _) = archive.read_part(&folder, part, &label).await?;
                    schemas.scan(&body, &mut used.lock()).map_err(damaged_batch_error)?;
                    progress.add(part.bytes);
                }
                Ok(())
            }))
            .await?;
            let mut used = used.into_inner();
            schemas.drop_numbers(&mut used);
            for (_, id) in used.unknown.iter().filter(|_| used.unknown.len() < UNKNOWN_IDS_MAX) {
                if api.schema("", *id).await?.is_some() {
                    return Err(Error::SchemaIdTaken { topic: choice.source.clone(), id: *id });
                }
            }
            Box::pin(plan.add(&schemas, &used, api)).await?;
        }
        Ok(plan)
    }

    async fn add(&mut self, schemas: &TopicSchemas<'_>, used: &UsedIds, api: &Api) -> Result<()> {
        let versions = schemas.versions(used);
        for ((subject, number), version) in versions.clone() {
            let is_known = schemas.is_known(api, version).await?;
            // The subject may have gone on since the backup. If it has only earlier versions, a killed run has left it.
            let latest = api.version(&subject, None, false).await?;
            let is_earlier = |latest: &SubjectVersion| latest.version < number && latest.id != version.id;
            let is_restored = |latest: &SubjectVersion| {
                versions.iter().any(|(key, one)| key.0 == subject && one.id == latest.id)
            };
            let withdrawn =
                api.version(&subject, Some(number), true).await?.filter(|found| found.id == version.id);
            match latest {
                None if is_known && version.deleted => continue,
                Some(_) if withdrawn.is_some() => continue,
                Some(latest) if is_known && !is_earlier(&latest) => continue,
                // An import would replace the schema with which the subject's producers write.
                Some(latest) if !is_restored(&latest) => return Err(Error::SubjectTaken(subject)),
                _ => {}
            }
            let mut imports = Vec::new();
            schemas.add_imports(version, &mut imports);
            for import in &imports {
                if let Some(found) = schemas.registry.version(&import.subject, import.version) {
                    schemas.is_known(api, found).await?;
                }
            }
            self.0.push((schemas.exported(subject, number, version), imports));
        }
        Ok(())
    }

    /// Adds the schemas to the cluster's registry. Returns their number.
    pub(super) async fn apply(&self, api: &Api) -> std::result::Result<u64, RegistryError> {
        for (version, imports) in &self.0 {
            api.adopt_with_id(version, imports).await?;
        }
        Ok(self.0.len() as u64)
    }
}
