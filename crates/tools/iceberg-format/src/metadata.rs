//! A table's metadata file. The fields have the names and meanings of Iceberg's specification.
#![allow(missing_docs, reason = "the specification documents the fields")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    FormatError, Mapping, Partitioning,
    schema::{struct_from_json, struct_to_json},
    system_columns::TIMESTAMP_FIELD_ID,
};

const ORIGINS_PROPERTY: &str = "klamm.columns";
const SNAPSHOTS_MAX: usize = 2000;
const SUMMARIES_BYTES_MAX: usize = 8 << 20;

/// Invariants: Schemas and specs have their positions as ids. Snapshots form one line, whose last is current.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TableMetadata {
    pub table_uuid: String,
    pub location: String,
    pub last_updated_ms: i64,
    last_column_id: i32,
    schemas: Vec<Value>,
    pub partition_specs: Vec<PartitionSpec>,
    pub default_spec_id: i32,
    pub properties: BTreeMap<String, String>,
    pub snapshots: Vec<Snapshot>,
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

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Snapshot {
    pub snapshot_id: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_snapshot_id: Option<i64>,
    pub sequence_number: i64,
    pub timestamp_ms: i64,
    pub manifest_list: String,
    pub summary: BTreeMap<String, String>,
    pub schema_id: usize,
}

impl TableMetadata {
    /// Returns the metadata of an empty table.
    pub fn new(table_uuid: String, location: String, mapping: &Mapping, partitioning: Partitioning) -> Self {
        let mut metadata = Self { table_uuid, location, ..Self::default() };
        metadata.set_mapping(mapping);
        metadata.set_partitioning(partitioning);
        // Spark and Trino then refuse to delete the table's files.
        metadata.properties.insert("gc.enabled".to_owned(), "false".to_owned());
        metadata
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        Ok(serde_json::from_slice(bytes)?)
    }

    /// Returns the file's content, with the fields that follow from the others.
    pub fn to_json(&self) -> Value {
        let mut json = json!(self);
        json["format-version"] = json!(2);
        json["last-sequence-number"] = json!(self.sequence());
        json["current-schema-id"] = json!(self.schema_id());
        json["last-partition-id"] = json!(self.last_partition_id());
        json["sort-orders"] = json!([{"order-id": 0, "fields": []}]);
        json["default-sort-order-id"] = json!(0);
        let log_entry = |snapshot: &Snapshot| json!({"snapshot-id": snapshot.snapshot_id, "timestamp-ms": snapshot.timestamp_ms});
        json["snapshot-log"] = self.snapshots.iter().map(log_entry).collect();
        json["metadata-log"] = json!([]);
        let current = self.snapshots.last().map(|snapshot| snapshot.snapshot_id);
        json["current-snapshot-id"] = json!(current.unwrap_or(-1));
        json["refs"] = current.map_or(json!({}), |id| json!({"main": {"snapshot-id": id, "type": "branch"}}));
        json
    }

    /// Returns the sequence number of the current snapshot, or 0 if there is none.
    pub fn sequence(&self) -> i64 {
        self.snapshots.last().map_or(0, |snapshot| snapshot.sequence_number)
    }

    pub fn schema_id(&self) -> usize {
        self.schemas.len().saturating_sub(1)
    }

    pub(crate) fn schema(&self) -> &Value {
        self.schemas.last().unwrap_or(&Value::Null)
    }

    pub fn mapping(&self) -> Result<Mapping, FormatError> {
        let origins = self.properties.get(ORIGINS_PROPERTY).ok_or(FormatError::Invalid(ORIGINS_PROPERTY))?;
        let fields = struct_from_json(self.schema()).ok_or(FormatError::Invalid("schema"))?;
        Ok(Mapping { fields, last_id: self.last_column_id, origins: serde_json::from_str(origins)? })
    }

    /// Makes the mapping's schema the current one.
    pub fn set_mapping(&mut self, mapping: &Mapping) {
        let mut schema = struct_to_json(&mapping.fields);
        if schema["fields"] != self.schema()["fields"] {
            schema["schema-id"] = json!(self.schemas.len());
            self.schemas.push(schema);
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

    /// Makes the spec of this partitioning the default one.
    pub fn set_partitioning(&mut self, partitioning: Partitioning) {
        let transform = Some(partitioning.name()).filter(|_| partitioning != Partitioning::None);
        let matches = |spec: &PartitionSpec| spec.fields.first().map(|field| &*field.transform) == transform;
        let known = self.partition_specs.iter().position(matches);
        self.default_spec_id = known.unwrap_or(self.partition_specs.len()) as i32;
        if known.is_none() {
            let field = transform.map(|transform| PartitionField {
                source_id: TIMESTAMP_FIELD_ID,
                field_id: self.last_partition_id() + 1,
                name: format!("kafka_timestamp_{transform}"),
                transform: transform.to_owned(),
            });
            self.partition_specs
                .push(PartitionSpec { spec_id: self.default_spec_id, fields: Vec::from_iter(field) });
        }
    }

    /// Returns how many of the oldest snapshots were replaced by `cutoff_ms`, or exceed the limits. That never includes the current one.
    pub fn expired_snapshots(&self, cutoff_ms: i64) -> usize {
        let mut bytes = 0;
        let is_kept = |pair: &&[Snapshot]| {
            bytes += pair[0].summary.values().map(String::len).sum::<usize>();
            pair[1].timestamp_ms > cutoff_ms && bytes <= SUMMARIES_BYTES_MAX
        };
        let kept = self.snapshots.windows(2).rev().take(SNAPSHOTS_MAX - 1).take_while(is_kept).count();
        self.snapshots.len().saturating_sub(kept + 1)
    }
}
