//! Finds the schemas that give a topic its columns.
//!
//! Contract: a topic has schemas if most of its sample is framed, or if it is empty and has a subject. Otherwise no registry is asked. The
//! subject's latest version comes first. Each other type of records in the sample follows, with its newest schema.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    sync::Arc,
};

use datafusion::{arrow::datatypes::Fields, error::Result};
use klamm_client::Record;
use klamm_registry_client::{Error as RegistryError, RegistryClient};
use klamm_schema::{Schema, SchemaId, SchemaType, Side};
use klamm_sql_core::Warnings;

use super::{
    columns,
    framing::{RecordType, framed, is_framed},
};
use crate::{
    Caller, Error, ErrorKind,
    entry::ReaderSchema,
    error::{is_absent_or_denied, registry_error},
    shared::Shared,
    topic::sample::sample,
};

/// Binary values may look framed, each with another id. After so many unknown ids, the others count as unknown, too.
const UNKNOWN_IDS_MAX: usize = 8;
/// So many records tell whether a topic takes plain JSON.
const GLANCE_RECORDS: usize = 4;
/// The indexes of a Protobuf file's first message.
const FIRST_MESSAGE: [u8; 1] = [0];

struct Found {
    id: SchemaId,
    schema: Arc<Schema>,
    name: Option<String>,
}

impl Found {
    fn record_type(&self) -> RecordType<'_> {
        RecordType { schema: &self.schema, name: self.name.as_deref() }
    }
}

/// The reader schemas and their columns. None if the topic has no schemas, or none that the client may see.
pub(in crate::topic) async fn discover(
    registry: &RegistryClient,
    topic: &str,
    sample: &[Record],
    warnings: &Warnings,
) -> Result<Option<(Vec<ReaderSchema>, Fields)>> {
    if !sample.is_empty() && sample.iter().filter(|record| is_framed(record)).count() * 2 <= sample.len() {
        return Ok(None);
    }
    let subject = Side::Value.subject(topic);
    let latest = match registry.latest(&subject).await {
        Err(RegistryError::NoRegistry) => return Ok(None),
        Err(error) if is_absent_or_denied(&error) => None,
        latest => latest.map_err(registry_error)?,
    };
    let (writers, decodable) = writers(registry, &subject, sample, warnings).await?;
    let mut readers = Vec::new();
    match latest {
        Some(latest) => {
            let (id, schema) = (SchemaId::Id(latest.id), latest.schema);
            let names = writers.iter().filter_map(|writer| writer.name.as_ref());
            let mut messages: Vec<_> = names
                .filter(|name| schema.kind() == SchemaType::Protobuf && schema.shape(Some(name)).is_ok())
                .map(|name| Some(name.clone()))
                .collect();
            if messages.is_empty() {
                messages.push(schema.record_name(&FIRST_MESSAGE));
            }
            readers.extend(messages.into_iter().map(|name| Found { id, schema: Arc::clone(&schema), name }));
        }
        None if decodable * 2 <= sample.len() => return Ok(None),
        None => {}
    }
    let mut distinct: Vec<Found> = Vec::new();
    for next in readers.into_iter().chain(writers) {
        if !distinct.iter().any(|reader| reader.record_type().reads(next.record_type())) {
            distinct.push(next);
        }
    }
    let shapes = distinct.iter().map(|reader| reader.schema.shape(reader.record_type().message()));
    let shapes = shapes.collect::<Result<Vec<_>, _>>().map_err(|error| ErrorKind::Invalid.because(error))?;
    let readers =
        distinct.into_iter().map(|Found { id, name, .. }| ReaderSchema { id: id.to_string(), name });
    Ok(Some((readers.collect(), columns::of_shapes(&shapes))))
}

/// The types of the records that their schemas decode, the newest first, and how many such records there are.
async fn writers(
    registry: &RegistryClient,
    subject: &str,
    sample: &[Record],
    warnings: &Warnings,
) -> Result<(Vec<Found>, usize)> {
    let mut newest_first: Vec<_> = sample.iter().collect();
    newest_first.sort_by_key(|record| Reverse((record.timestamp_ms, record.offset)));
    let (mut schemas, mut unknown_ids) = (HashMap::new(), HashSet::new());
    let (mut seen, mut writers, mut decodable) = (HashSet::new(), Vec::new(), 0);
    for record in newest_first {
        let Some(Ok(framed)) = framed(record) else { continue };
        let id = framed.id;
        if !schemas.contains_key(&id) && !unknown_ids.contains(&id) && unknown_ids.len() < UNKNOWN_IDS_MAX {
            match registry.schema(subject, id).await {
                Ok(schema) => _ = schemas.insert(id, schema),
                Err(RegistryError::Record(_)) => _ = unknown_ids.insert(id),
                Err(error) if is_absent_or_denied(&error) => {
                    warnings.note(&format!("the schema {id} that records name gives no columns: {error}"));
                    unknown_ids.insert(id);
                }
                Err(error) => return Err(registry_error(error)),
            }
        }
        let Some(schema) = schemas.get(&id) else { continue };
        let body = framed.body();
        let key = (id, schema.record_name(&body));
        // The id may be one of another registry.
        if seen.contains(&key) || schema.decode(&body, None).is_ok() {
            decodable += 1;
            if seen.insert(key.clone()) {
                writers.push(Found { id, schema: Arc::clone(schema), name: key.1 });
            }
        }
    }
    // A producer of an old version may have written last. GUIDs have no order.
    writers.sort_by_key(|writer| match writer.id {
        SchemaId::Id(id) => Reverse(id),
        SchemaId::Guid(_) => Reverse(i32::MAX),
    });
    Ok((writers, decodable))
}

/// Whether plain JSON must stay out of a topic. It looks with the program's rights, since whoever writes need not be allowed to read.
pub(crate) async fn has_schemas(shared: &Shared, topic: &str) -> Result<bool> {
    let client = shared.internal_client()?;
    let sample = match sample(&client, topic, GLANCE_RECORDS).await.map_err(Error::from) {
        Err(error) if matches!(error.kind, ErrorKind::Denied | ErrorKind::NotFound) => Vec::new(),
        sample => sample.map_err(|error| error.kind.because(error))?,
    };
    Ok(discover(&shared.registry(&Caller::PROGRAM, &client), topic, &sample, &Warnings::default())
        .await?
        .is_some())
}
