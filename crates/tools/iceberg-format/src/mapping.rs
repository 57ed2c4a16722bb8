//! Assigns the fields of registered schemas to a table's columns, and evolves the table's schema.
//!
//! Invariants: Columns are only added, renamed and widened. Binding a schema again changes nothing, whichever others were bound in between.

mod binder;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use klamm_schema::Side;
use serde::{Deserialize, Serialize};

use self::binder::Binder;
use crate::{
    layout::Layout,
    schema::{Field, Primitive, Type},
    source::SourceField,
    system_columns::{self, LAST_FIELD_ID},
    warning::Warning,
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
    /// No key of this schema would equal an earlier one.
    #[error(
        "the key has other fields or types than before, so its records would not replace the earlier rows"
    )]
    KeyFields,
    /// The source database has given earlier rows a value in the named column, without events for them.
    #[error(
        "the source's new column {0:.200} has a default or replaces another, so earlier rows lack its values until you take a snapshot"
    )]
    SourceColumn(String),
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
    pub(crate) by_id: BTreeMap<i32, Origin>,
    /// True if that column has had the rows of change events.
    #[serde(default)]
    pub(crate) has_raw_events: bool,
    /// The hash of the source table of the first change event, and whether later events had another.
    #[serde(default)]
    pub(crate) source_table: Option<(u32, bool)>,
    /// The id of the column with the positions of change events.
    #[serde(default)]
    pub(crate) position: Option<i32>,
    /// For keys and for values: the name of the first schema that a record has carried.
    #[serde(default)]
    pub(crate) embedded_types: [Option<String>; 2],
    /// The forms of the keys in a table of upserts.
    #[serde(default)]
    pub(crate) key_forms: BTreeSet<String>,
}

/// The schema field that fills a column.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    is_key: bool,
    /// The field's names and aliases in all schemas so far. The column is named after the first.
    pub(crate) names: Vec<String>,
    /// The id of the schema that named the column.
    named_by: i32,
    /// The outermost Protobuf message, and the field's number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) number: Option<(String, u32)>,
    /// The id of the column with the field's nanoseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) nanos: Option<i32>,
    /// For each other name, the id of the schema from which on the field no longer has it. The default is `named_by`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    named_until: BTreeMap<String, i32>,
    /// The name before the first change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_name: Option<String>,
    /// What the values stand for. A column without it takes that of its next field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) meaning: Option<String>,
    /// The time of the first change event with this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    added_ns: Option<i64>,
    /// True once a later change event has lacked the field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_dropped: bool,
}

impl Origin {
    pub(crate) fn first_name(&self) -> &str {
        self.first_name.as_ref().or(self.names.first()).map_or("", String::as_str)
    }
}

/// The column of a source field, with those of its struct's fields or of its collection's items.
pub(crate) struct Binding {
    pub(crate) id: i32,
    pub(crate) nanos: Option<i32>,
    pub(crate) uses_fallback: bool,
    /// The columns that the field has for its other types.
    pub(crate) other_ids: Vec<i32>,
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

    /// Returns the smallest layout that has each row's place, its key, and its position in the source database.
    pub fn key_layout(&self) -> Arc<Layout> {
        let nanos: Vec<_> =
            self.columns_of(Side::Key).map(|field| self.origins.by_id[&field.id].nanos).collect();
        let others = self
            .fields
            .iter()
            .filter(|field| Some(field.id) == self.origins.position || nanos.contains(&Some(field.id)));
        let fields =
            self.fields[..=system_columns::KEY].iter().chain(self.columns_of(Side::Key)).chain(others);
        Layout::new(&Vec::from_iter(fields.cloned()))
    }

    /// Iterates over the top-level columns that the schemas of keys, or of values, fill.
    pub(crate) fn columns_of(&self, side: Side) -> impl Iterator<Item = &Field> {
        let is_of_side = move |origin: &Origin| origin.is_key == (side == Side::Key);
        self.fields.iter().filter(move |field| self.origins.by_id.get(&field.id).is_some_and(is_of_side))
    }

    pub(crate) fn add_position_column(&mut self) {
        let id = self.last_id + 1;
        let parts = vec![
            Field::optional(id + 1, "ts_ns", Primitive::Long),
            Field::optional(id + 2, "lsn", Primitive::Long),
        ];
        self.fields.push(Field::optional(id, &free_name(&self.fields, "kafka_source"), Type::Struct(parts)));
        (self.origins.position, self.last_id) = (Some(id), id + 2);
    }

    /// Compares the columns with those of a change event at this time. Changes of the source's columns come without events for its rows.
    pub(crate) fn follow_source_columns(
        &mut self,
        before: &Self,
        sources: &[Option<SourceField>],
        bindings: &[Option<Binding>],
        time_ns: i64,
        policy: OnIncompatible,
    ) -> Result<Vec<Warning>, Incompatible> {
        let bound = || sources.iter().flatten().zip(bindings.iter().flatten());
        let (mut warnings, mut added) = (Vec::new(), None);
        for (source, binding) in bound().filter(|(_, binding)| binding.id > before.last_id) {
            self.origins.by_id.entry(binding.id).and_modify(|origin| origin.added_ns = Some(time_ns));
            if binding.other_ids.is_empty() && before.has_decoded(Side::Value) {
                warnings.extend(source.has_default.then(|| Warning::NewDefault(source.name.clone())));
                added = added.filter(|_| !source.has_default).or(Some(&source.name));
            }
        }
        let present: BTreeSet<_> =
            bound().flat_map(|(_, binding)| binding.other_ids.iter().chain([&binding.id])).collect();
        for field in before.columns_of(Side::Value).filter(|field| !present.contains(&field.id)) {
            let origin = self.origins.by_id.get_mut(&field.id).expect("origins stay");
            if !origin.is_dropped && origin.added_ns < Some(time_ns) {
                origin.is_dropped = true;
                warnings.push(Warning::DroppedColumn(field.name.clone()));
            }
        }
        // A new column beside a dropped one may be its new name.
        match added {
            Some(name) if !warnings.is_empty() && policy != OnIncompatible::AddColumn => {
                Err(Incompatible::SourceColumn(name.clone()))
            }
            _ => Ok(warnings),
        }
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

    /// Finds or creates the top-level column of each field. After an error, the mapping must be dropped.
    pub(crate) fn bind(
        &mut self,
        writer: Writer<'_>,
        sources: &[Option<SourceField>],
        policy: OnIncompatible,
    ) -> Result<Vec<Option<Binding>>, Incompatible> {
        let Self { fields, last_id, origins } = self;
        Binder { writer, policy, last_id, origins: &mut origins.by_id }.bind_fields(sources, fields, "")
    }
}

/// Returns a name for a new column. Most readers ignore the case of letters, and take dots for paths.
fn free_name(siblings: &[Field], name: &str) -> String {
    let is_reserved = name.is_empty() || name.to_lowercase().starts_with("kafka_column_");
    let base = format!("{}{}", if is_reserved { "_" } else { "" }, name.replace('.', "_"));
    let taken: Vec<_> =
        siblings.iter().map(|field| &*field.name).chain(RESERVED_NAMES).map(str::to_lowercase).collect();
    let mut names = [base.clone()].into_iter().chain((2..).map(|number| format!("{base}_{number}")));
    names.find(|name| !taken.contains(&name.to_lowercase())).expect("the numbers don't end")
}
