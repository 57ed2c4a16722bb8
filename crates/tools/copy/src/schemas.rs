//! Takes the schemas of copied records along. Each registry counts its ids from 1, so in another one the records get that registry's ids.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use klamm_client::Record;
use klamm_registry_client::{Definition, Error, RegistryClient};
use klamm_schema::{FramedPayload, Schema, SchemaId, Side, frame};

use crate::{
    CopyError, Guard, Refusal, Risk,
    job::hash,
    survey::{Survey, framed},
};

const CACHED_SCHEMAS_MAX: usize = 1000;

/// A schema of the source's registry.
struct Found {
    /// The schema, unless the topic's subject has it. Other bytes can look like an id, so each record must then fit it.
    test: Option<Arc<Schema>>,
    /// Whether the topic has 64-bit integers that only happen to begin with the id.
    has_numbers: bool,
    /// Its subject in the target's registry.
    subject: String,
    definition: Definition,
    /// Its id there, once a record has needed it.
    new_id: Option<SchemaId>,
}

pub(crate) struct SchemaCarrier {
    target: RegistryClient,
    /// The source and the target topic.
    topics: [String; 2],
    /// The prefix of the context that has the source's subjects. None if the source has no registry.
    context: Option<String>,
    found: HashMap<(Side, SchemaId), Found>,
}

fn target_error(error: Error) -> CopyError {
    match error {
        Error::NoRegistry => Refusal::NoTargetRegistry.into(),
        error => error.into(),
    }
}

impl SchemaCarrier {
    pub(crate) async fn new(source: &Survey, target: RegistryClient, topic: &str) -> Result<Self, CopyError> {
        let context = match source.registry.api().context_of_topic(&source.topic.name).await {
            Err(Error::NoRegistry) => None,
            context => Some(context?),
        };
        Ok(Self {
            target,
            topics: [source.topic.name.clone(), topic.to_owned()],
            context,
            found: HashMap::new(),
        })
    }

    /// Gives the target topic the subjects of the source, unless its own have another history.
    /// `existing` is the guard of a target that had records of others before the first run.
    pub(crate) async fn copy_subjects(
        &self,
        source: &mut Survey,
        mut existing: Option<&mut Guard>,
    ) -> Result<(), CopyError> {
        let (Some(context), [from, to]) = (&self.context, &self.topics) else { return Ok(()) };
        let mut followed = Vec::new();
        for side in [Side::Key, Side::Value] {
            let subject = format!("{context}{}", side.subject(from));
            if let Some(latest) = source.registry.api().version(&subject, None, false).await?
                && source.framed_payloads(side).await.is_none_or(|framed| !framed.is_empty())
                && Box::pin(self.suits(existing.as_deref_mut(), side, &latest.definition)).await?
            {
                followed.push((side.subject(to), subject));
            }
        }
        for (to, subject) in followed {
            self.target
                .api()
                .follow_subject(&to, source.registry.api(), &subject)
                .await
                .map_err(target_error)?;
        }
        Ok(())
    }

    /// Refuses a schema that the target's consumers could not read. Returns false if the user accepts that.
    async fn suits(
        &self,
        target: Option<&mut Guard>,
        side: Side,
        schema: &Definition,
    ) -> Result<bool, CopyError> {
        let (Some(Guard { survey, choices, .. }), [_, topic]) = (target, &self.topics) else {
            return Ok(true);
        };
        let (subject, api) = (side.subject(topic), self.target.api());
        let has_subject = api.version(&subject, None, false).await.map_err(target_error)?.is_some();
        let (risk, refusal) =
            if !has_subject && survey.framed_payloads(side).await.is_some_and(|framed| framed.is_empty()) {
                (Risk::Plain, Refusal::Framed { topic: topic.clone(), side })
            } else if has_subject
            // The target's registry may not have the references yet. It tests the schema when it gets them.
            && schema.references.is_empty()
            && api.find(&subject, schema).await?.is_none()
            && let Some(reason) = api.check(&subject, None, schema).await?.into_iter().next()
            {
                (Risk::Foreign, Refusal::Incompatible { subject, reason })
            } else {
                return Ok(true);
            };
        if choices.allowed.contains(&risk) { Ok(false) } else { Err(refusal.into()) }
    }

    /// Registers the schema of a key or value, and writes its new id into the record. Returns whether the payload has changed.
    pub(crate) async fn translate(
        &mut self,
        source: &mut Survey,
        record: &mut Record,
        side: Side,
    ) -> Result<bool, CopyError> {
        let Some(parts @ FramedPayload { id, .. }) = &framed(record, side) else { return Ok(false) };
        let id = *id;
        if !self.found.contains_key(&(side, id)) && !Box::pin(self.look_up(source, side, id)).await? {
            return Box::pin(self.check_unknown(source, side, parts)).await.map(|()| false);
        }
        let found = self.found.get_mut(&(side, id)).expect("it was looked up");
        let is_other_data = found.test.as_ref().is_some_and(|schema| !fits(schema, side, parts));
        if found.new_id == Some(id) || is_other_data || found.has_numbers && parts.may_be_long() {
            return Ok(false);
        }
        if found.new_id.is_none() {
            let context = self.context.as_deref().unwrap_or_default();
            found.new_id =
                Some(Box::pin(register(&source.registry, context, &self.target, found, id)).await?);
        }
        Ok(match found.new_id {
            Some(SchemaId::Id(new_id)) if found.new_id != Some(id) => replace_id(record, side, id, new_id),
            _ => false,
        })
    }

    /// Returns false if the source's registry lacks the schema.
    async fn look_up(&mut self, source: &mut Survey, side: Side, id: SchemaId) -> Result<bool, CopyError> {
        let (Some(context), [from, to]) = (&self.context, &self.topics) else { return Ok(false) };
        let registry = source.registry.clone();
        let (own, api) = (format!("{context}{}", side.subject(from)), registry.api());
        let schema = match source.registry.schema(&own, id).await {
            Err(Error::Record(_)) => return Ok(false),
            schema => schema?,
        };
        let Some(definition) = api.schema(context, id).await? else { return Ok(false) };
        let subjects = api.subjects_using_schema(context, id).await?;
        let is_own = subjects.contains(&own);
        let is_for_side =
            subjects.iter().any(|subject| Side::of_subject(subject).is_none_or(|named| named == side));
        let fit = |record: &Record| {
            framed(record, side).is_some_and(|one| one.id == id && fits(&schema, side, &one))
        };
        let has_numbers = !is_own
            && source
                .of_fixed_width(side)
                .await
                .is_some_and(|records| !is_for_side || !records.into_iter().all(fit));
        // Subjects that are named after a record's type keep that name.
        let mut names = subjects.iter().filter_map(|subject| subject.strip_prefix(context));
        let subject = match names.find(|name| !is_own && Side::of_subject(name).is_none()) {
            Some(name) => {
                name.strip_prefix(&format!("{from}-")).map_or(name.to_owned(), |rest| format!("{to}-{rest}"))
            }
            None => side.subject(to),
        };
        if self.found.len() == CACHED_SCHEMAS_MAX {
            self.found.clear();
        }
        self.found.insert(
            (side, id),
            Found { test: (!is_own).then_some(schema), has_numbers, subject, definition, new_id: None },
        );
        Ok(true)
    }

    /// Refuses a payload with an id that the source's registry lacks, unless it is likely to be other binary data.
    async fn check_unknown(
        &self,
        source: &mut Survey,
        side: Side,
        parts: &FramedPayload<'_>,
    ) -> Result<(), CopyError> {
        if !parts.expects_schema() || side == Side::Key && parts.may_be_long() {
            return Ok(());
        }
        let is_typical = !parts.may_be_long()
            && source.framed_payloads(side).await.is_some_and(|framed| !framed.is_empty())
            && (side == Side::Value || source.of_fixed_width(side).await.is_none());
        let id = parts.id;
        if is_typical || self.target.schema("", id).await.is_ok_and(|schema| fits(&schema, side, parts)) {
            return Err(Refusal::NoSourceSchema { id }.into());
        }
        Ok(())
    }
}

fn fits(schema: &Schema, side: Side, framed: &FramedPayload<'_>) -> bool {
    // A key may end with a window.
    schema.validate(&framed.body()).is_ok()
        || side == Side::Key && !framed.may_be_long() && schema.decode_side(side, &framed.body()).is_ok()
}

/// Returns the id under which the target has a schema. That is `id` wherever possible, so that the records stay as they are.
async fn register(
    source: &RegistryClient,
    context: &str,
    target: &RegistryClient,
    found: &Found,
    id: SchemaId,
) -> Result<SchemaId, CopyError> {
    let portable = source.api().portable(context, found.definition.clone()).await?;
    if target.api().has_same(id, &portable).await.map_err(target_error)? == Some(true) {
        return Ok(id);
    }
    let number = hash(portable.definition.schema.as_bytes()) as u32;
    let new_id = target.api().adopt_as_earlier(&found.subject, number, &portable).await?;
    // A GUID follows from the schema's content.
    let keeps_guid = matches!(id, SchemaId::Guid(_)) && target.api().schema("", id).await?.is_some();
    Ok(if keeps_guid { id } else { SchemaId::Id(new_id) })
}

/// Replaces the id in a record's header, or else in its payload. Returns whether the payload has changed.
fn replace_id(record: &mut Record, side: Side, old: SchemaId, new: i32) -> bool {
    let id_bytes = 1 + if matches!(old, SchemaId::Id(_)) { 4 } else { 16 };
    let header = record.headers.iter_mut().rfind(|(name, _)| name == side.header());
    let (bytes, is_payload) = match header.map(|(_, value)| value).filter(|value| value.is_some()) {
        Some(header) => (header, false),
        None => (if side == Side::Key { &mut record.key } else { &mut record.value }, true),
    };
    *bytes = bytes.as_ref().map(|bytes| Bytes::from(frame(new, &bytes[id_bytes..])));
    is_payload
}
