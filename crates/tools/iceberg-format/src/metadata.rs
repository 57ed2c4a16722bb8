//! A table's metadata file. The fields have the names and meanings of Iceberg's specification.
#![allow(missing_docs, reason = "the specification documents the fields")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::{
    Value, json,
    value::{RawValue, to_raw_value},
};

pub use crate::snapshots::{Snapshot, Snapshots, VERSION_KEY, WRITER_KEY};
use crate::{
    FormatError, Mapping, PartitionRule,
    schema::{struct_from_json, struct_to_json},
    snapshots::LogEntry,
    system_columns::TIMESTAMP_FIELD_ID,
};

const ORIGINS_PROPERTY: &str = "klamm.columns";

/// Invariant: schemas and specs have their positions as ids.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TableMetadata {
    pub table_uuid: String,
    pub location: String,
    pub last_updated_ms: i64,
    last_column_id: i32,
    schemas: Vec<Box<RawValue>>,
    pub partition_specs: Vec<PartitionSpec>,
    pub default_spec_id: i32,
    pub properties: BTreeMap<String, String>,
    /// The earlier metadata files, the oldest first.
    #[serde(default)]
    pub metadata_log: Vec<EarlierFile>,
    #[serde(skip)]
    pub snapshots: Snapshots,
    /// True if the decoded file has snapshots or references that Klamm does not write.
    #[serde(skip)]
    pub is_foreign: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct EarlierFile {
    pub timestamp_ms: i64,
    pub metadata_file: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionSpec {
    pub spec_id: i32,
    /// At most one field.
    pub fields: Vec<PartitionField>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionField {
    pub source_id: i32,
    pub field_id: i32,
    pub name: String,
    pub transform: String,
}

/// The other parts of a file that is read.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct History {
    snapshots: Vec<Snapshot>,
    #[serde(default)]
    refs: BTreeMap<String, IgnoredAny>,
}

/// A file that is written.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct File<'a> {
    #[serde(flatten)]
    derived: Value,
    #[serde(flatten)]
    table: &'a TableMetadata,
    snapshots: Vec<&'a RawValue>,
    snapshot_log: &'a [LogEntry],
}

impl TableMetadata {
    /// Returns the metadata of an empty table.
    pub fn new(table_uuid: String, location: String, mapping: &Mapping, rule: Option<PartitionRule>) -> Self {
        let mut metadata = Self { table_uuid, location, ..Self::default() };
        metadata.set_mapping(mapping);
        metadata.set_partition_rule(rule);
        // Spark and Trino then refuse to delete the table's files.
        metadata.properties.insert("gc.enabled".to_owned(), "false".to_owned());
        metadata
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let (mut metadata, history): (Self, History) =
            (serde_json::from_slice(bytes)?, serde_json::from_slice(bytes)?);
        metadata.is_foreign =
            history.snapshots.iter().any(|snapshot| !snapshot.summary.contains_key(WRITER_KEY))
                || history.refs.keys().any(|name| name != "main");
        metadata.snapshots.extend(history.snapshots);
        Ok(metadata)
    }

    /// Returns the file's content, with the fields that follow from the others.
    pub fn encode(&self) -> Vec<u8> {
        let current = self.snapshots.current().map(|snapshot| snapshot.snapshot_id);
        let derived = json!({
            "format-version": 2,
            "last-sequence-number": self.sequence(),
            "current-schema-id": self.schema_id(),
            "last-partition-id": self.last_partition_id(),
            "sort-orders": [{"order-id": 0, "fields": []}],
            "default-sort-order-id": 0,
            "current-snapshot-id": current.unwrap_or(-1),
            "refs": current.map_or(json!({}), |id| json!({"main": {"snapshot-id": id, "type": "branch"}})),
        });
        let lines = self.snapshots.lines();
        let snapshots = lines.lines().map(|line| serde_json::from_str(line).expect("it is JSON")).collect();
        serde_json::to_vec(&File { derived, table: self, snapshots, snapshot_log: &self.snapshots.log })
            .expect("it is JSON")
    }

    /// Returns the sequence number of the current snapshot, or 0 if there is none.
    pub fn sequence(&self) -> i64 {
        self.snapshots.current().map_or(0, |snapshot| snapshot.sequence_number)
    }

    pub fn schema_id(&self) -> usize {
        self.schemas.len().saturating_sub(1)
    }

    pub(crate) fn schema(&self) -> &str {
        self.schemas.last().map_or("null", |schema| schema.get())
    }

    pub fn mapping(&self) -> Result<Mapping, FormatError> {
        let origins = self.properties.get(ORIGINS_PROPERTY).ok_or(FormatError::Invalid(ORIGINS_PROPERTY))?;
        let fields =
            struct_from_json(&serde_json::from_str(self.schema())?).ok_or(FormatError::Invalid("schema"))?;
        Ok(Mapping { fields, last_id: self.last_column_id, origins: serde_json::from_str(origins)? })
    }

    /// Makes the mapping's schema the current one.
    pub fn set_mapping(&mut self, mapping: &Mapping) {
        let mut schema = struct_to_json(&mapping.fields);
        if schema["fields"] != serde_json::from_str::<Value>(self.schema()).unwrap_or_default()["fields"] {
            schema["schema-id"] = json!(self.schemas.len());
            self.schemas.push(to_raw_value(&schema).expect("it is JSON"));
        }
        self.last_column_id = mapping.last_id;
        self.properties.insert(ORIGINS_PROPERTY.to_owned(), json!(mapping.origins).to_string());
    }

    fn last_partition_id(&self) -> i32 {
        self.partition_specs
            .iter()
            .flat_map(|spec| &spec.fields)
            .map(|field| field.field_id)
            .fold(999, i32::max)
    }

    /// Returns true if new files have no partitions.
    pub fn is_unpartitioned(&self) -> bool {
        self.partition_specs.get(self.default_spec_id as usize).is_some_and(|spec| spec.fields.is_empty())
    }

    /// Makes the spec of this rule the default one.
    pub fn set_partition_rule(&mut self, rule: Option<PartitionRule>) {
        let wanted = rule.map(|rule| (rule.source_id, rule.transform()));
        let matches = |spec: &PartitionSpec| {
            spec.fields.first().map(|field| (field.source_id, &*field.transform)) == wanted
        };
        let known = self.partition_specs.iter().position(matches);
        self.default_spec_id = known.unwrap_or(self.partition_specs.len()) as i32;
        if known.is_none() {
            let field = wanted.map(|(source_id, transform)| PartitionField {
                source_id,
                field_id: self.last_partition_id() + 1,
                // A column's name can change, and may be invalid in a manifest.
                name: match source_id {
                    TIMESTAMP_FIELD_ID => format!("kafka_timestamp_{transform}"),
                    _ => format!("kafka_column_{source_id}_{transform}"),
                },
                transform: transform.to_owned(),
            });
            self.partition_specs
                .push(PartitionSpec { spec_id: self.default_spec_id, fields: Vec::from_iter(field) });
        }
    }
}
