//! Encodes rows with the latest version of a topic's subject.
//!
//! Contract: a NULL is `null` where the schema takes that. Elsewhere its field is left out, so it has its default, or the row is refused.

use std::{collections::HashSet, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use datafusion::{
    arrow::{
        array::RecordBatch,
        datatypes::{DataType, Fields},
    },
    common::{exec_datafusion_err, plan_err},
    error::Result,
};
use klamm_client::Record;
use klamm_registry_client::{RegistryClient, Version};
use klamm_schema::{Mismatch, Schema, SchemaType, Shape, Side, frame};
use klamm_sql_core::{bytes::to_text, json};
use serde_json::{Value, value::RawValue};

use super::{
    columns::{VALUE, field_named, fields_of},
    convert::{items, members, value_type},
};
use crate::{
    ErrorKind,
    entry::{Format, Layout},
    error::of_registry,
};

/// Makes the values of one statement.
pub(in crate::topic) struct Encoder {
    subject: String,
    version: Version,
    message: Option<String>,
    shape: Shape,
    /// Whether the column [`VALUE`] is the whole record.
    is_single: bool,
    /// The fields that have turned out to take no `null`, as [`Place::field`].
    omitted: HashSet<String>,
}

/// Where a value is in a record.
#[derive(Clone, Default)]
struct Place {
    /// As a [`Mismatch`] names it.
    path: String,
    /// The same without the keys of maps and the indexes of lists.
    field: String,
}

impl Place {
    fn member(&self, name: &str, is_field: bool) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        let field = format!("{}.{}", self.field, if is_field { name } else { "" });
        Self { path: format!("{}{dot}{name}", self.path), field }
    }
}

impl Encoder {
    pub(in crate::topic) async fn new(
        registry: &RegistryClient,
        topic: &str,
        layout: &Layout,
    ) -> Result<Self> {
        let subject = Side::Value.subject(topic);
        let Some(version) = registry.latest(&subject).await.map_err(of_registry)? else {
            return plan_err!(
                "the records of {topic} need a schema, and the schema registry has no subject {subject}; register one, or insert _value"
            );
        };
        let schema: &Arc<Schema> = &version.schema;
        let readers = if let Format::Registry(readers) = &layout.format { &readers[..] } else { &[] };
        let mut names = readers.iter().filter_map(|reader| reader.name.clone());
        let message =
            names.find(|name| schema.kind() == SchemaType::Protobuf && schema.shape(Some(name)).is_ok());
        let shape = schema.shape(message.as_deref()).map_err(|error| ErrorKind::Invalid.because(error))?;
        let may_be_object = matches!(shape, Shape::Record(_) | Shape::Map(_) | Shape::Json);
        let is_single = fields_of(&shape).is_none() && !(readers.is_empty() && may_be_object);
        Ok(Self { subject, version, message, shape, is_single, omitted: HashSet::new() })
    }

    /// A record for each row.
    pub(in crate::topic) fn encode(&mut self, rows: &RecordBatch) -> Result<Vec<Record>> {
        let (lines, fields) = (json::lines(rows)?, rows.schema_ref().fields());
        let lines = String::from_utf8_lossy(&lines);
        let records = lines.lines().map(|row| {
            let body = self.body(row, fields).map_err(|why| {
                let (version, subject) = (self.version.version, &self.subject);
                exec_datafusion_err!("a row does not fit version {version} of the subject {subject}: {why}")
            })?;
            Ok(Record::new(frame(self.version.id, &body)))
        });
        records.collect()
    }

    /// A shape does not tell which fields take `null`, or which records are unions. So the schema's refusals do.
    fn body(&mut self, row: &str, fields: &Fields) -> Result<Vec<u8>, Mismatch> {
        loop {
            let mut writer = Writer { omitted: &self.omitted, nulls: Vec::new() };
            let json = match self.is_single {
                true => writer.single(row, &self.shape, fields)?,
                false => writer.object(row, &self.shape, fields, &Place::default()).unwrap_or_default(),
            };
            let nulls = writer.nulls;
            let refusal = match self.version.schema.encode(&json, self.message.as_deref()) {
                Ok(body) => return Ok(body),
                Err(refusal) => refusal,
            };
            let depth_below = |null: &Place| {
                let rest = null.path.strip_prefix(&refusal.field)?;
                let is_below = refusal.field.is_empty() || rest.is_empty() || rest.starts_with(['.', '[']);
                is_below.then(|| rest.matches(['.', '[']).count())
            };
            let Some(nearest) = nulls.iter().filter_map(depth_below).min() else { return Err(refusal) };
            let refused = nulls.iter().filter(|null| depth_below(null) == Some(nearest));
            self.omitted.extend(refused.map(|null| null.field.clone()));
        }
    }
}

/// Turns the JSON of a row into that of a record.
struct Writer<'a> {
    omitted: &'a HashSet<String>,
    /// The fields that it has given `null`.
    nulls: Vec<Place>,
}

impl Writer<'_> {
    fn single(&mut self, row: &str, shape: &Shape, fields: &Fields) -> Result<String, Mismatch> {
        let members = members(row).unwrap_or_default();
        let mut given = members.iter().filter(|(_, member)| member.get() != "null");
        match (given.next(), given.next(), fields.find(VALUE)) {
            (Some((name, member)), None, Some((_, field))) if name == VALUE => {
                Ok(self.value(member.get(), shape, field.data_type(), &Place::default))
            }
            _ => Err(Mismatch::new(format!("the schema has no fields, and takes only the column {VALUE}"))),
        }
    }

    fn object(&mut self, json: &str, shape: &Shape, fields: &Fields, place: &Place) -> Option<String> {
        let (members, mut written) = (members(json)?, Vec::new());
        // With its other branches as `null`, a union might pass for the contents of its branch `map`.
        let is_union = !place.path.is_empty()
            && field_named(shape, "map").is_some_and(|field| matches!(field.shape, Shape::Map(_)))
            && members.values().filter(|member| member.get() != "null").count() == 1;
        for column in fields {
            let (member, field) = (members.get(column.name())?.get(), field_named(shape, column.name()));
            let (name, shape) =
                field.map_or((column.name(), &Shape::Json), |field| (&field.name, &field.shape));
            let place = || place.member(name, true);
            if member == "null" {
                let place = place();
                if field.is_none() || is_union || self.omitted.contains(&place.field) {
                    continue;
                }
                self.nulls.push(place);
            }
            // Only a column that a schema has made holds JSON text.
            let member = match field.is_none() && column.data_type().is_string() {
                true => member.to_owned(),
                false => self.value(member, shape, column.data_type(), &place),
            };
            written.push(format!("{}:{member}", Value::from(&**name)));
        }
        Some(format!("{{{}}}", written.join(",")))
    }

    fn value(
        &mut self,
        json: &str,
        shape: &Shape,
        data_type: &DataType,
        place: &dyn Fn() -> Place,
    ) -> String {
        let inner = match shape {
            Shape::List(inner) | Shape::Map(inner) => inner,
            _ => &Shape::Json,
        };
        let text = || serde_json::from_str::<String>(json).ok();
        let converted = match (data_type, shape) {
            (DataType::Struct(fields), _) => self.object(json, shape, fields, &place()),
            (DataType::List(item), _) => items(json).map(|items| {
                let list = place();
                let items = items.iter().enumerate().map(|(index, one)| {
                    let place =
                        || Place { path: format!("{}[{index}]", list.path), field: list.field.clone() };
                    self.value(one.get(), inner, item.data_type(), &place)
                });
                format!("[{}]", items.collect::<Vec<_>>().join(","))
            }),
            (DataType::Map(entries, _), _) => members(json).map(|members| {
                let map = place();
                let members = members.iter().map(|(key, member)| {
                    let member =
                        self.value(member.get(), inner, value_type(entries), &|| map.member(key, false));
                    format!("{}:{member}", Value::from(&**key))
                });
                format!("{{{}}}", members.collect::<Vec<_>>().join(","))
            }),
            (DataType::Binary | DataType::FixedSizeBinary(_), _) => {
                text().and_then(|hex| from_hex(&hex)).map(|bytes| {
                    let text =
                        if *shape == Shape::Bytes { STANDARD.encode(bytes).into() } else { to_text(&bytes) };
                    Value::from(text).to_string()
                })
            }
            (DataType::Timestamp(_, None), Shape::Timestamp(_)) => text().map(|time| format!("\"{time}Z\"")),
            (
                DataType::Utf8 | DataType::Utf8View,
                Shape::Json | Shape::Record(_) | Shape::List(_) | Shape::Map(_) | Shape::Decimal { .. },
            ) => text().filter(|text| serde_json::from_str::<&RawValue>(text).is_ok()),
            _ => None,
        };
        converted.unwrap_or_else(|| json.to_owned())
    }
}

fn from_hex(digits: &str) -> Option<Vec<u8>> {
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok()).collect()
}
