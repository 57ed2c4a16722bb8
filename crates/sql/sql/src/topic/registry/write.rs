//! Encodes rows with the latest schema version of a topic's subject.
//!
//! Contract: a NULL is written as `null` where the schema allows it. Elsewhere the field is omitted, so it gets its default or the row is
//! rejected.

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
    columns::{VALUE_COLUMN_NAME, field_named, fields_of},
    convert::{map_value_type, parse_array_items, parse_object_members},
};
use crate::{
    ErrorKind,
    entry::{TopicLayout, ValueFormat},
    error::registry_error,
};

/// Encodes the rows of one statement as record values in the schema registry's framing.
pub(in crate::topic) struct Encoder {
    subject: String,
    version: Version,
    message: Option<String>,
    shape: Shape,
    /// Whether the column [`VALUE_COLUMN_NAME`] holds the entire record, instead of one column for each field.
    is_single_column: bool,
    /// The fields for which the schema has rejected `null`, as `FieldLocation::schema_path`. Their NULLs are omitted.
    omitted_fields: HashSet<String>,
}

/// The location of a value within a record.
#[derive(Clone, Default)]
struct FieldLocation {
    /// The path in the form that a [`Mismatch`] reports.
    path: String,
    /// The path without map keys and list indexes, which identifies the field in the schema.
    schema_path: String,
}

impl FieldLocation {
    fn member(&self, name: &str, is_field: bool) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        let schema_path = format!("{}.{}", self.schema_path, if is_field { name } else { "" });
        Self { path: format!("{}{dot}{name}", self.path), schema_path }
    }
}

impl Encoder {
    pub(in crate::topic) async fn new(
        registry: &RegistryClient,
        topic: &str,
        layout: &TopicLayout,
    ) -> Result<Self> {
        let subject = Side::Value.subject(topic);
        let Some(version) = registry.latest(&subject).await.map_err(registry_error)? else {
            return plan_err!(
                "the records of {topic} need a schema, and the schema registry has no subject {subject}; register one, or insert _value"
            );
        };
        let schema: &Arc<Schema> = &version.schema;
        let readers = if let ValueFormat::Registry(readers) = &layout.format { &readers[..] } else { &[] };
        let mut names = readers.iter().filter_map(|reader| reader.name.clone());
        let message =
            names.find(|name| schema.kind() == SchemaType::Protobuf && schema.shape(Some(name)).is_ok());
        let shape =
            schema.shape(message.as_deref()).map_err(|error| ErrorKind::Invalid.with_message(error))?;
        let may_be_object = matches!(shape, Shape::Record(_) | Shape::Map(_) | Shape::Json);
        let is_single_column = fields_of(&shape).is_none() && !(readers.is_empty() && may_be_object);
        Ok(Self { subject, version, message, shape, is_single_column, omitted_fields: HashSet::new() })
    }

    /// Encodes each row as a record.
    pub(in crate::topic) fn encode(&mut self, rows: &RecordBatch) -> Result<Vec<Record>> {
        let (lines, fields) = (json::lines(rows)?, rows.schema_ref().fields());
        let lines = String::from_utf8_lossy(&lines);
        let records = lines.lines().map(|row| {
            let body = self.encode_row(row, fields).map_err(|error| {
                let (version, subject) = (self.version.version, &self.subject);
                exec_datafusion_err!("a row does not fit version {version} of the subject {subject}: {error}")
            })?;
            Ok(Record::new(frame(self.version.id, &body)))
        });
        records.collect()
    }

    /// Encodes one row, without the framing. A `Shape` does not show which fields accept `null`, or which records are unions. So if the
    /// schema rejects the row, this omits the NULLs nearest to the rejected field and retries.
    fn encode_row(&mut self, row: &str, fields: &Fields) -> Result<Vec<u8>, Mismatch> {
        loop {
            let mut rewriter = JsonRewriter { omitted_fields: &self.omitted_fields, nulls: Vec::new() };
            let json = match self.is_single_column {
                true => rewriter.rewrite_single_column(row, &self.shape, fields)?,
                false => rewriter
                    .rewrite_object(row, &self.shape, fields, &FieldLocation::default())
                    .unwrap_or_default(),
            };
            let nulls = rewriter.nulls;
            let mismatch = match self.version.schema.encode(&json, self.message.as_deref()) {
                Ok(body) => return Ok(body),
                Err(mismatch) => mismatch,
            };
            let depth_below = |null: &FieldLocation| {
                let rest = null.path.strip_prefix(&mismatch.field)?;
                let is_below = mismatch.field.is_empty() || rest.is_empty() || rest.starts_with(['.', '[']);
                is_below.then(|| rest.matches(['.', '[']).count())
            };
            let Some(nearest) = nulls.iter().filter_map(depth_below).min() else { return Err(mismatch) };
            let rejected = nulls.iter().filter(|null| depth_below(null) == Some(nearest));
            self.omitted_fields.extend(rejected.map(|null| null.schema_path.clone()));
        }
    }
}

/// Rewrites the JSON of a row into the JSON that the schema expects for a record.
struct JsonRewriter<'a> {
    omitted_fields: &'a HashSet<String>,
    /// The locations at which `null` has been written.
    nulls: Vec<FieldLocation>,
}

impl JsonRewriter<'_> {
    fn rewrite_single_column(
        &mut self,
        row: &str,
        shape: &Shape,
        fields: &Fields,
    ) -> Result<String, Mismatch> {
        let members = parse_object_members(row).unwrap_or_default();
        let mut non_null = members.iter().filter(|(_, member)| member.get() != "null");
        match (non_null.next(), non_null.next(), fields.find(VALUE_COLUMN_NAME)) {
            (Some((name, member)), None, Some((_, field))) if name == VALUE_COLUMN_NAME => {
                Ok(self.value(member.get(), shape, field.data_type(), &FieldLocation::default))
            }
            _ => Err(Mismatch::new(format!(
                "the schema has no fields, and takes only the column {VALUE_COLUMN_NAME}"
            ))),
        }
    }

    fn rewrite_object(
        &mut self,
        json: &str,
        shape: &Shape,
        fields: &Fields,
        location: &FieldLocation,
    ) -> Option<String> {
        let (members, mut written) = (parse_object_members(json)?, Vec::new());
        // Omit the NULL branches of a union. Otherwise the object could be mistaken for the contents of its `map` branch.
        let is_union = !location.path.is_empty()
            && field_named(shape, "map").is_some_and(|field| matches!(field.shape, Shape::Map(_)))
            && members.values().filter(|member| member.get() != "null").count() == 1;
        for column in fields {
            let (member, field) = (members.get(column.name())?.get(), field_named(shape, column.name()));
            let (name, shape) =
                field.map_or((column.name(), &Shape::Json), |field| (&field.name, &field.shape));
            let location = || location.member(name, true);
            if member == "null" {
                let location = location();
                if field.is_none() || is_union || self.omitted_fields.contains(&location.schema_path) {
                    continue;
                }
                self.nulls.push(location);
            }
            // Only columns that are derived from a schema hold JSON text. Any other string column stays a plain string.
            let member = match field.is_none() && column.data_type().is_string() {
                true => member.to_owned(),
                false => self.value(member, shape, column.data_type(), &location),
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
        location: &dyn Fn() -> FieldLocation,
    ) -> String {
        let inner = match shape {
            Shape::List(inner) | Shape::Map(inner) => inner,
            _ => &Shape::Json,
        };
        let text = || serde_json::from_str::<String>(json).ok();
        let converted = match (data_type, shape) {
            (DataType::Struct(fields), _) => self.rewrite_object(json, shape, fields, &location()),
            (DataType::List(item), _) => parse_array_items(json).map(|items| {
                let list = location();
                let items = items.iter().enumerate().map(|(index, element)| {
                    let location = || FieldLocation {
                        path: format!("{}[{index}]", list.path),
                        schema_path: list.schema_path.clone(),
                    };
                    self.value(element.get(), inner, item.data_type(), &location)
                });
                format!("[{}]", items.collect::<Vec<_>>().join(","))
            }),
            (DataType::Map(entries, _), _) => parse_object_members(json).map(|members| {
                let map = location();
                let members = members.iter().map(|(key, member)| {
                    let member =
                        self.value(member.get(), inner, map_value_type(entries), &|| map.member(key, false));
                    format!("{}:{member}", Value::from(&**key))
                });
                format!("{{{}}}", members.collect::<Vec<_>>().join(","))
            }),
            (DataType::Binary | DataType::FixedSizeBinary(_), _) => {
                text().and_then(|digits| hex::decode(&*digits).ok()).map(|bytes| {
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
