//! Assigns the fields of registered schemas to a table's columns, and evolves the table's schema.
//!
//! Invariants: Columns are only added, renamed and widened. Binding a schema again changes nothing, whichever others were bound in between.

use std::{collections::BTreeMap, sync::Arc};

use klamm_schema::Side;
use serde::{Deserialize, Serialize};

use crate::{
    layout::Layout,
    schema::{Field, Primitive, Type},
    source::{SourceField, SourceType},
    system_columns::{self, LAST_FIELD_ID},
};

const FIELDS_MAX: i32 = 2000;
/// The names of readers' metadata columns, and of the partition fields.
const RESERVED_NAMES: [&str; 11] = [
    "_file",
    "_pos",
    "_deleted",
    "_spec_id",
    "_partition",
    "_row_id",
    "_last_updated_sequence_number",
    "kafka_timestamp_hour",
    "kafka_timestamp_day",
    "kafka_timestamp_month",
    "kafka_timestamp_year",
];

/// The values of `klamm.iceberg.incompatible.schema`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnIncompatible {
    /// The export stops before the record.
    Pause,
    /// The field gets another column.
    AddColumn,
    /// The record goes to the error table.
    Reject,
}

impl OnIncompatible {
    /// Parses the configuration's value.
    pub fn parse(value: &str) -> Option<Self> {
        match value {
            "pause" => Some(Self::Pause),
            "add-column" => Some(Self::AddColumn),
            "reject" => Some(Self::Reject),
            _ => None,
        }
    }
}

/// The reason why a schema does not fit a table.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Incompatible {
    /// Iceberg can't change the column to the field's type.
    #[error("the field {} is {new}, and its column is {old}", path.escape_debug())]
    Type {
        /// The field's path.
        path: String,
        /// The column's type.
        old: String,
        /// The field's type.
        new: String,
    },
    /// The table would be too wide.
    #[error("the table would have more than {FIELDS_MAX} fields")]
    TooManyFields,
}

/// A table's schema, and the origin of its columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mapping {
    pub(crate) fields: Vec<Field>,
    pub(crate) last_id: i32,
    pub(crate) origins: Origins,
}

/// The part of a [`Mapping`] that is stored as a table property.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origins {
    /// The id of the column for values without a schema.
    pub(crate) raw_value: Option<i32>,
    by_id: BTreeMap<i32, Origin>,
}

/// The schema field that fills a column.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Origin {
    is_key: bool,
    /// The field's names and aliases in all schemas so far. The column is named after the first.
    names: Vec<String>,
    /// The id of the schema that named the column.
    named_by: i32,
    /// The outermost Protobuf message, and the field's number.
    #[serde(skip_serializing_if = "Option::is_none")]
    number: Option<(String, u32)>,
    /// The id of the column with the field's nanoseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    nanos: Option<i32>,
}

/// The column of a source field, with those of its struct's fields or of its collection's items.
pub(crate) struct Binding {
    pub(crate) id: i32,
    pub(crate) nanos: Option<i32>,
    pub(crate) children: Vec<Option<Self>>,
}

/// The schema that is being bound.
#[derive(Clone, Copy)]
pub(crate) struct Writer<'a> {
    pub(crate) side: Side,
    /// Schemas with higher ids are taken to be newer.
    pub(crate) id: i32,
    pub(crate) message: Option<&'a str>,
}

impl Mapping {
    /// Returns the mapping of a topic's new table.
    pub fn for_topic() -> Self {
        Self { fields: system_columns::kafka_fields(), last_id: LAST_FIELD_ID, origins: Origins::default() }
    }

    /// Returns the mapping of an error table.
    pub fn for_errors() -> Self {
        let mut mapping = Self::for_topic();
        mapping.add_column("value", Primitive::Binary);
        mapping.add_column("error", Primitive::String);
        mapping
    }

    /// Returns the layout of files with this schema.
    pub fn layout(&self) -> Arc<Layout> {
        Layout::new(&self.fields)
    }

    fn add_column(&mut self, name: &str, primitive: Primitive) {
        self.last_id += 1;
        self.fields.push(Field::optional(self.last_id, &free_name(&self.fields, name), primitive));
    }

    /// Gives the table the columns `key` and `value` of a topic without a schema.
    pub(crate) fn add_raw_columns(&mut self) {
        self.fields[system_columns::KEY].name = free_name(&self.fields, "key");
        self.add_column("value", Primitive::Binary);
        self.origins.raw_value = Some(self.last_id);
    }

    /// Returns true if a schema of keys, or of values, has been bound.
    pub(crate) fn has_decoded(&self, side: Side) -> bool {
        self.origins.by_id.values().any(|origin| origin.is_key == (side == Side::Key))
    }

    /// Finds or creates the top-level column of each field. After an error, the mapping is unchanged.
    pub(crate) fn bind(
        &mut self,
        writer: Writer<'_>,
        sources: &[Option<SourceField>],
        policy: OnIncompatible,
    ) -> Result<Vec<Option<Binding>>, Incompatible> {
        let mut fields = self.fields.clone();
        let mut binder =
            Binder { writer, policy, last_id: self.last_id, origins: self.origins.by_id.clone() };
        let bindings = binder.bind_fields(sources, &mut fields, "")?;
        (self.fields, self.last_id, self.origins.by_id) = (fields, binder.last_id, binder.origins);
        Ok(bindings)
    }
}

/// Returns a name for a new column. Most readers ignore the case of letters, and take dots for paths.
fn free_name(siblings: &[Field], name: &str) -> String {
    let base = if name.is_empty() { "_".to_owned() } else { name.replace('.', "_") };
    let taken: Vec<_> =
        siblings.iter().map(|field| &*field.name).chain(RESERVED_NAMES).map(str::to_lowercase).collect();
    let mut names = [base.clone()].into_iter().chain((2..).map(|number| format!("{base}_{number}")));
    names.find(|name| !taken.contains(&name.to_lowercase())).expect("the numbers don't end")
}

fn fits(source: &SourceType, column: &Type) -> bool {
    match (source, column) {
        (SourceType::Primitive { primitive, .. }, Type::Primitive(column)) => {
            column.widened_for(*primitive).is_some()
        }
        (SourceType::Struct(_), Type::Struct(_)) => true,
        (SourceType::List(item), Type::List(element)) => fits(item, &element.kind),
        (SourceType::Map(value), Type::Map(entry)) => fits(value, &entry[1].kind),
        _ => false,
    }
}

struct Binder<'a> {
    writer: Writer<'a>,
    policy: OnIncompatible,
    last_id: i32,
    origins: BTreeMap<i32, Origin>,
}

impl Binder<'_> {
    fn next_id(&mut self) -> Result<i32, Incompatible> {
        self.last_id += 1;
        if self.last_id > FIELDS_MAX { Err(Incompatible::TooManyFields) } else { Ok(self.last_id) }
    }

    /// Returns a column type for `source`. Its structs get their fields when they are bound.
    fn new_type(&mut self, source: &SourceType) -> Result<Type, Incompatible> {
        Ok(match source {
            SourceType::Primitive { primitive, .. } => Type::Primitive(*primitive),
            SourceType::Struct(_) => Type::Struct(Vec::new()),
            SourceType::List(item) => {
                Type::List(Box::new(Field::optional(self.next_id()?, "element", self.new_type(item)?)))
            }
            SourceType::Map(value) => Type::Map(Box::new([
                Field::required(self.next_id()?, "key", Primitive::String),
                Field::optional(self.next_id()?, "value", self.new_type(value)?),
            ])),
        })
    }

    /// Returns how closely a column's origin matches a field, where 0 is closest, or None if it does not.
    fn distance(&self, origin: &Origin, source: &SourceField) -> Option<u8> {
        let number = origin.number.as_ref().map(|(message, number)| (message.as_str(), *number));
        if origin.is_key != (self.writer.side == Side::Key) {
            None
        } else if number.is_some() && number == self.writer.message.zip(source.identity.number) {
            Some(0)
        } else if origin.names.first() == Some(&source.name) {
            Some(1)
        } else {
            let is_known = |name: &String| *name == source.name || source.identity.aliases.contains(name);
            origin.names.iter().any(is_known).then_some(2)
        }
    }

    fn bind_fields(
        &mut self,
        sources: &[Option<SourceField>],
        fields: &mut Vec<Field>,
        parent: &str,
    ) -> Result<Vec<Option<Binding>>, Incompatible> {
        // Each column is a candidate for only one field, so no two fields can share it.
        let mut candidates = vec![Vec::new(); sources.len()];
        for (position, field) in fields.iter().enumerate() {
            let Some(origin) = self.origins.get(&field.id) else { continue };
            let distances = sources.iter().enumerate();
            let closest = distances
                .filter_map(|(index, source)| Some((self.distance(origin, source.as_ref()?)?, index)))
                .min();
            if let Some((distance, index)) = closest {
                candidates[index].push((distance, position));
            }
        }
        let bind = |(source, candidates): (&Option<SourceField>, &Vec<_>)| {
            source.as_ref().map(|source| self.bind_field(source, candidates, fields, parent)).transpose()
        };
        sources.iter().zip(&candidates).map(bind).collect()
    }

    fn bind_field(
        &mut self,
        source: &SourceField,
        candidates: &[(u8, usize)],
        fields: &mut Vec<Field>,
        parent: &str,
    ) -> Result<Binding, Incompatible> {
        let path = format!("{parent}{:.200}", source.name);
        let fitting =
            candidates.iter().filter(|(_, position)| fits(&source.kind, &fields[*position].kind)).min();
        let position = fitting.map_or(fields.len(), |(_, position)| *position);
        if fitting.is_none() {
            let (id, kind) = (self.next_id()?, self.new_type(&source.kind)?);
            if let Some((_, old)) = candidates.first().filter(|_| self.policy != OnIncompatible::AddColumn) {
                return Err(Incompatible::Type {
                    path,
                    old: fields[*old].kind.to_string(),
                    new: kind.to_string(),
                });
            }
            fields.push(Field::optional(id, &free_name(fields, &source.name), kind));
        }
        let nanos = self.update_origin(source, fields, position)?;
        Ok(Binding { nanos, ..self.bind_type(&source.kind, &mut fields[position], &path)? })
    }

    /// Records that `source` fills the column at `position`, which may rename it. Returns the id of the column for its nanoseconds.
    fn update_origin(
        &mut self,
        source: &SourceField,
        fields: &mut Vec<Field>,
        position: usize,
    ) -> Result<Option<i32>, Incompatible> {
        let (id, writer) = (fields[position].id, self.writer);
        let mut origin = self.origins.remove(&id).unwrap_or_else(|| Origin {
            is_key: writer.side == Side::Key,
            names: vec![source.name.clone()],
            named_by: writer.id,
            number: writer.message.map(str::to_owned).zip(source.identity.number),
            nanos: None,
        });
        if !origin.names.contains(&source.name) && writer.id >= origin.named_by {
            origin.names.insert(0, source.name.clone());
            origin.named_by = writer.id;
            fields[position].name.clear();
            fields[position].name = free_name(fields, &source.name);
            if let Some(nanos) = fields.iter().position(|field| Some(field.id) == origin.nanos) {
                fields[nanos].name.clear();
                fields[nanos].name = free_name(fields, &format!("{}_nanos", fields[position].name));
            }
        }
        for name in source.identity.aliases.iter().chain([&source.name]) {
            if !origin.names.contains(name) {
                origin.names.push(name.clone());
            }
        }
        if matches!(source.kind, SourceType::Primitive { has_nanos: true, .. }) && origin.nanos.is_none() {
            let name = free_name(fields, &format!("{}_nanos", fields[position].name));
            fields.push(Field::optional(*origin.nanos.insert(self.next_id()?), &name, Primitive::Int));
        }
        Ok(self.origins.entry(id).or_insert(origin).nanos)
    }

    fn bind_type(
        &mut self,
        source: &SourceType,
        field: &mut Field,
        path: &str,
    ) -> Result<Binding, Incompatible> {
        let children = match (source, &mut field.kind) {
            (SourceType::Primitive { primitive, .. }, Type::Primitive(column)) => {
                *column = column.widened_for(*primitive).expect("the field fits its column");
                Vec::new()
            }
            (SourceType::Struct(sources), Type::Struct(fields)) => {
                self.bind_fields(sources, fields, &format!("{path}."))?
            }
            (SourceType::List(item), Type::List(element)) => vec![Some(self.bind_type(item, element, path)?)],
            (SourceType::Map(value), Type::Map(entry)) => {
                vec![Some(self.bind_type(value, &mut entry[1], path)?)]
            }
            _ => unreachable!("the field fits its column"),
        };
        Ok(Binding { id: field.id, nanos: None, children })
    }
}
