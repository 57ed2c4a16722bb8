//! Finds the decoders for a key or value: by its schema id, by its subject's JSON Schemas, or by the schema that it carries.

use std::{borrow::Cow, sync::Arc};

use foldhash::HashMap;
use klamm_debezium::split_schema_and_payload;
use klamm_schema::{FramedPayload, Mismatch, Schema, SchemaId, SchemaType, Side};

use crate::decoder::{Decoder, Purpose};

/// The number of registered schemas, and of Protobuf messages, that are kept.
const CACHED_SCHEMAS_MAX: usize = 256;
const EMBEDDED_SCHEMAS_MAX: usize = 16;

/// A question to the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lookup {
    /// [`Schemas::set_has_subject`] takes the answer.
    Subject(Side),
    /// [`Schemas::add_schema`] takes the answer.
    Schema(Side, SchemaId),
    /// [`Schemas::set_json_versions`] takes the answer.
    JsonVersions {
        /// The part of the record.
        side: Side,
        /// False if the subject's latest version is enough.
        needs_all: bool,
    },
}

/// The reason why a key or value has no decoder.
pub(crate) enum Undecoded {
    /// Nothing says that it has a schema.
    Plain(Mismatch),
    /// It names a schema that can't be used.
    NoSchema(Mismatch),
    /// It does not match its schema.
    Invalid(Mismatch),
}

type Decoders = Arc<[Decoder]>;

/// The decoders to try in turn, and their input.
pub(crate) struct Candidates<'a> {
    pub(crate) decoders: Decoders,
    pub(crate) body: Cow<'a, [u8]>,
    /// The lookup that may find more decoders.
    pub(crate) more: Option<Lookup>,
}

/// What a converter knows of the registry.
#[derive(Default)]
pub struct Schemas {
    unwraps_envelopes: bool,
    has_subject: [Option<bool>; 2],
    schemas: HashMap<(Side, SchemaId), Result<Arc<Schema>, Mismatch>>,
    /// By schema and Protobuf message.
    registered: HashMap<(Side, SchemaId, Option<String>), Decoders>,
    /// The decoders of each subject's JSON Schemas, latest first, and whether they are all.
    json_versions: [Option<(Decoders, bool)>; 2],
    /// By the schema's text.
    embedded: [HashMap<String, Decoders>; 2],
    decoders_created: usize,
}

impl Schemas {
    /// `has_subject` is true for a side whose subject need not be checked.
    pub(crate) fn new(unwraps_envelopes: bool, has_subject: [bool; 2]) -> Self {
        Self {
            unwraps_envelopes,
            has_subject: has_subject.map(|known| known.then_some(true)),
            ..Self::default()
        }
    }

    /// Sets whether the topic's keys or values have schemas. Without a subject, bytes that look like a schema's id are just bytes.
    pub fn set_has_subject(&mut self, side: Side, has_subject: bool) {
        self.has_subject[side as usize] = Some(has_subject);
        if has_subject {
            self.json_versions[side as usize] = None;
        }
    }

    /// Adds a schema, or the error of all records with this id.
    pub fn add_schema(&mut self, side: Side, id: SchemaId, schema: Result<Arc<Schema>, Mismatch>) {
        if self.schemas.len() >= CACHED_SCHEMAS_MAX {
            self.schemas.clear();
        }
        self.schemas.insert((side, id), schema);
    }

    /// Sets the subject's versions for JSON without a schema id, latest first, each with its id. Other formats are left out.
    pub fn set_json_versions(&mut self, side: Side, versions: &[(i32, Arc<Schema>)], are_all: bool) {
        let versions = versions.iter().filter(|(_, schema)| schema.kind() == SchemaType::Json);
        let decoders = versions.filter_map(|(id, schema)| {
            Decoder::registered(self.purpose(side), SchemaId::Id(*id), schema, None).ok()
        });
        self.json_versions[side as usize] = Some((decoders.collect(), are_all));
    }

    /// Forgets what was missing. A producer may have registered it before the next records.
    pub fn recheck(&mut self) {
        self.has_subject = self.has_subject.map(|known| known.filter(|exists| *exists));
        for versions in &mut self.json_versions {
            *versions = versions
                .take()
                .filter(|(decoders, _)| !decoders.is_empty())
                .map(|(decoders, _)| (decoders, false));
        }
    }

    pub(crate) fn has_subject(&self, side: Side) -> Result<bool, Lookup> {
        self.has_subject[side as usize].ok_or(Lookup::Subject(side))
    }

    fn purpose(&mut self, side: Side) -> Purpose {
        self.decoders_created += 1;
        Purpose { serial: self.decoders_created, side, unwraps_envelopes: self.unwraps_envelopes }
    }

    /// Returns the decoders of a payload with this schema header. `takes_embedded` is None if that depends on the subject's absence.
    pub(crate) fn find<'a>(
        &mut self,
        side: Side,
        (payload, header): (&'a [u8], Option<&'a [u8]>),
        takes_embedded: Option<bool>,
    ) -> Result<Result<Candidates<'a>, Undecoded>, Lookup> {
        let unframed = match FramedPayload::parse(payload, header) {
            Ok(framed) if self.has_subject(side)? => {
                let body = framed.body();
                return Ok(self.registered(side, framed.id, &body)?.map(|decoders| Candidates {
                    decoders,
                    body,
                    more: None,
                }));
            }
            Ok(_) => Mismatch::new("the topic has no subject"),
            Err(mismatch) => mismatch,
        };
        let json = payload.strip_prefix(b"\xef\xbb\xbf").unwrap_or(payload).trim_ascii_start();
        let is_structured = matches!(json, [b'{' | b'[', ..]);
        if is_structured || side == Side::Value && self.has_subject(side) == Ok(true) {
            let lookup = |needs_all| Lookup::JsonVersions { side, needs_all };
            let (decoders, are_all) = self.json_versions[side as usize].clone().ok_or(lookup(false))?;
            if !decoders.is_empty() {
                let more = (is_structured && !are_all).then_some(lookup(true));
                // A schema of Kafka Connect's wrapper would hide the change event in it.
                let is_wrapped = self.unwraps_envelopes && json.starts_with(br#"{"schema""#);
                let payload = if is_wrapped { self.embedded(side, json) } else { None };
                let body = payload.map_or(json.into(), |found| found.body);
                return Ok(Ok(Candidates { decoders, body, more }));
            }
        }
        if takes_embedded != Some(false)
            && let Some(found) = self.embedded(side, json)
            && (takes_embedded.is_some() || !self.has_subject(side)?)
        {
            return Ok(Ok(found));
        }
        Ok(Err(Undecoded::Plain(unframed)))
    }

    fn registered(
        &mut self,
        side: Side,
        id: SchemaId,
        body: &[u8],
    ) -> Result<Result<Decoders, Undecoded>, Lookup> {
        let schema = match self.schemas.get(&(side, id)).ok_or(Lookup::Schema(side, id))? {
            Ok(schema) => schema,
            Err(reason) => return Ok(Err(Undecoded::NoSchema(reason.clone()))),
        };
        let key =
            (side, id, if schema.kind() == SchemaType::Protobuf { schema.record_name(body) } else { None });
        if let Some(decoders) = self.registered.get(&key) {
            return Ok(Ok(Arc::clone(decoders)));
        }
        if self.registered.len() >= CACHED_SCHEMAS_MAX {
            self.registered.clear();
        }
        let schema = Arc::clone(schema);
        Ok(match Decoder::registered(self.purpose(side), id, &schema, key.2.clone()) {
            Ok(decoder) => Ok(Arc::clone(self.registered.entry(key).or_insert(Arc::new([decoder])))),
            Err(invalid) => Err(Undecoded::Invalid(Mismatch::new(invalid.0))),
        })
    }

    fn embedded<'a>(&mut self, side: Side, json: &'a [u8]) -> Option<Candidates<'a>> {
        let object = json.starts_with(b"{").then(|| serde_json::from_slice(json).ok())??;
        let (schema, payload) = split_schema_and_payload(&object)?;
        if !self.embedded[side as usize].contains_key(schema) {
            let (decoder, cache) =
                (Decoder::embedded(self.purpose(side), schema)?, &mut self.embedded[side as usize]);
            if cache.len() >= EMBEDDED_SCHEMAS_MAX {
                cache.clear();
            }
            cache.insert(schema.to_owned(), Arc::new([decoder]));
        }
        Some(Candidates {
            decoders: Arc::clone(&self.embedded[side as usize][schema]),
            body: payload.as_bytes().into(),
            more: None,
        })
    }
}
