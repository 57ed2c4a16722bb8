//! Manifests, which list a table's files, and the manifest list of a snapshot.

mod avro;

use apache_avro::types::Value;
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::avro::{field, items, number, record, text};
use crate::{
    FormatError, PartitionValue,
    metadata::{PartitionField, Snapshot, TableMetadata},
    schema::{Primitive, Type},
};

/// The kind of rows in a file, or in the files of a manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Content {
    /// Rows.
    Data = 0,
    /// The positions of deleted rows.
    Deletes = 1,
}

/// A partition of a table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Partition {
    /// The id of the partition spec.
    pub spec_id: i32,
    /// The value of the spec's field. None if it is null, or the spec has no field.
    pub value: Option<PartitionValue>,
}

/// The statistics of a column outside lists and maps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnStats {
    pub(crate) id: i32,
    pub(crate) nulls: i64,
    pub(crate) bytes: Option<i64>,
    /// The lower and the upper bound.
    pub(crate) bounds: Option<[Vec<u8>; 2]>,
}

/// A data file or a delete file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableFile {
    /// The file's URL.
    pub path: String,
    /// The kind of its rows.
    pub content: Content,
    /// The partition of its rows, or of the rows that it deletes.
    pub partition: Partition,
    /// The number of its rows.
    pub rows: u64,
    /// Its size.
    pub bytes: u64,
    /// Optional statistics, with which readers skip the file.
    #[serde(skip)]
    pub stats: Vec<ColumnStats>,
}

/// The change to a file in the snapshot that wrote the manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// It kept the file.
    Existing = 0,
    /// It added the file.
    Added = 1,
    /// It removed the file.
    Deleted = 2,
}

/// An entry of a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The entry's status.
    pub status: Status,
    /// The snapshot that added or removed the file.
    pub snapshot_id: i64,
    /// The sequence number of the snapshot that added the file.
    pub sequence: i64,
    /// The file.
    pub file: TableFile,
}

/// An entry of a manifest list.
#[derive(Debug, Clone)]
pub struct Manifest {
    /// The manifest's URL.
    pub path: String,
    /// The kind of rows in its files.
    pub content: Content,
    /// The id of their partition spec.
    pub spec_id: i32,
    /// The number of entries that are not deleted.
    pub live_files: usize,
    /// The values of the complete entry, which later lists repeat.
    encoded: Box<[Value]>,
}

impl Manifest {
    /// Encodes a manifest of a new snapshot. There must be entries, all with the same content and spec.
    pub fn encode(
        path: String,
        table: &TableMetadata,
        snapshot: &Snapshot,
        entries: &[Entry],
    ) -> Result<(Self, Vec<u8>), FormatError> {
        let TableFile { content, ref partition, .. } = entries[0].file;
        let spec = table
            .partition_specs
            .get(partition.spec_id as usize)
            .ok_or(FormatError::Invalid("partition spec"))?;
        let field = spec
            .fields
            .first()
            .map(|field| partition_type(field, table).map(|kind| (field, kind)))
            .transpose()?;
        let properties = [
            ("schema", table.schema().to_owned()),
            ("schema-id", table.schema_id().to_string()),
            ("partition-spec", json!(spec.fields).to_string()),
            ("partition-spec-id", spec.spec_id.to_string()),
            ("content", if content == Content::Data { "data" } else { "deletes" }.to_owned()),
        ];
        let bytes = avro::encode(
            &avro::entry_schema(field),
            &properties,
            &mut entries.iter().map(|entry| entry.to_avro(field)),
        )?;
        let with_status = |status| entries.iter().filter(move |entry| entry.status == status);
        let files = |status| Value::Int(with_status(status).count() as i32);
        let rows = |status| Value::Long(with_status(status).map(|entry| entry.file.rows as i64).sum());
        let sequences = with_status(Status::Existing).map(|entry| entry.sequence);
        let encoded = record(vec![
            ("manifest_path", path.into()),
            ("manifest_length", Value::Long(bytes.len() as i64)),
            ("partition_spec_id", spec.spec_id.into()),
            ("content", Value::Int(content as i32)),
            ("sequence_number", snapshot.sequence_number.into()),
            ("min_sequence_number", sequences.fold(snapshot.sequence_number, i64::min).into()),
            ("added_snapshot_id", snapshot.snapshot_id.into()),
            ("added_files_count", files(Status::Added)),
            ("existing_files_count", files(Status::Existing)),
            ("deleted_files_count", files(Status::Deleted)),
            ("added_rows_count", rows(Status::Added)),
            ("existing_rows_count", rows(Status::Existing)),
            ("deleted_rows_count", rows(Status::Deleted)),
            (
                "partitions",
                Some(Value::Array(field.iter().map(|(_, kind)| partition_summary(entries, *kind)).collect()))
                    .into(),
            ),
        ]);
        Ok((Self::from_avro(&encoded).expect("it has all fields"), bytes))
    }

    /// Decodes the manifest's file, and returns the entries that are not deleted.
    pub fn decode_live_entries(&self, bytes: &[u8]) -> Result<Vec<Entry>, FormatError> {
        let mut entries = avro::decode(bytes, Entry::from_avro)?;
        entries.retain(|entry| entry.status != Status::Deleted);
        entries.iter_mut().for_each(|entry| entry.file.partition.spec_id = self.spec_id);
        // An Avro file that is cut after a block is still valid.
        if entries.len() == self.live_files {
            Ok(entries)
        } else {
            Err(FormatError::Invalid("number of entries"))
        }
    }

    /// Encodes a snapshot's manifest list.
    pub fn encode_list(snapshot: &Snapshot, manifests: &[Self]) -> Result<Vec<u8>, FormatError> {
        let properties = [
            ("snapshot-id", snapshot.snapshot_id.to_string()),
            ("parent-snapshot-id", json!(snapshot.parent_snapshot_id).to_string()),
            ("sequence-number", snapshot.sequence_number.to_string()),
        ];
        let schema = avro::list_schema();
        let names =
            || schema["fields"].as_array().into_iter().flatten().filter_map(|field| field["name"].as_str());
        avro::encode(
            &schema,
            &properties,
            &mut manifests.iter().map(|manifest| record(names().zip(manifest.encoded.clone()).collect())),
        )
    }

    /// Decodes a snapshot's manifest list, and checks it against the summary.
    pub fn decode_list(snapshot: &Snapshot, bytes: &[u8]) -> Result<Vec<Self>, FormatError> {
        let manifests = avro::decode(bytes, Self::from_avro)?;
        let totals = ["total-data-files", "total-delete-files"]
            .map(|name| snapshot.summary.get(name)?.parse::<usize>().ok());
        let listed: usize = manifests.iter().map(|manifest| manifest.live_files).sum();
        if Some(listed) == totals.into_iter().sum() {
            Ok(manifests)
        } else {
            Err(FormatError::Invalid("number of files"))
        }
    }

    fn from_avro(encoded: &Value) -> Option<Self> {
        let Value::Record(fields) = encoded else { return None };
        Some(Self {
            path: text(encoded, "manifest_path")?,
            content: content_of(encoded)?,
            spec_id: number(encoded, "partition_spec_id")? as i32,
            live_files: (number(encoded, "added_files_count")? + number(encoded, "existing_files_count")?)
                as usize,
            encoded: fields.iter().map(|(_, value)| value.clone()).collect(),
        })
    }
}

fn content_of(record: &Value) -> Option<Content> {
    [Content::Data, Content::Deletes].get(number(record, "content")? as usize).copied()
}

/// Returns the paths in a manifest list, or those of a manifest's files that are not deleted. Any engine may have written it.
pub fn listed_paths(bytes: &[u8]) -> Result<Vec<String>, FormatError> {
    let path = |entry: &Value| match field(entry, "data_file") {
        Some(_) if number(entry, "status")? == Status::Deleted as i64 => Some(None),
        Some(file) => text(file, "file_path").map(Some),
        None => text(entry, "manifest_path").map(Some),
    };
    Ok(avro::decode(bytes, path)?.into_iter().flatten().collect())
}

/// The only field of a partition spec, with the type of its values.
type TypedField<'a> = (&'a PartitionField, Primitive);

fn partition_type(field: &PartitionField, table: &TableMetadata) -> Result<Primitive, FormatError> {
    match &*field.transform {
        "identity" => match table
            .mapping()?
            .fields
            .iter()
            .find(|column| column.id == field.source_id)
            .map(|column| &column.kind)
        {
            Some(Type::Primitive(primitive)) => Ok(*primitive),
            _ => Err(FormatError::Invalid("partition spec")),
        },
        "day" => Ok(Primitive::Date),
        _ => Ok(Primitive::Int),
    }
}

fn partition_summary(entries: &[Entry], kind: Primitive) -> Value {
    let values = || entries.iter().map(|entry| entry.file.partition.value.as_ref());
    let encode = |value: &PartitionValue| match value {
        PartitionValue::Number(number) => {
            number.to_le_bytes()[..if kind == Primitive::Long { 8 } else { 4 }].to_vec()
        }
        PartitionValue::Boolean(flag) => vec![u8::from(*flag)],
        PartitionValue::Text(text) => text.clone().into(),
    };
    let bound = |value: Option<&PartitionValue>| value.map(|value| Value::Bytes(encode(value))).into();
    record(vec![
        ("contains_null", values().any(|value| value.is_none()).into()),
        ("contains_nan", Some(false).into()),
        ("lower_bound", bound(values().flatten().min())),
        ("upper_bound", bound(values().flatten().max())),
    ])
}

impl TableFile {
    /// Returns the path of a delete file's only data file.
    fn referenced_data_file(&self) -> Option<String> {
        let [lower, upper] =
            self.stats.first().filter(|_| self.content == Content::Deletes)?.bounds.as_ref()?;
        String::from_utf8(lower.clone()).ok().filter(|_| lower == upper)
    }
}

impl Entry {
    fn to_avro(&self, partition: Option<TypedField<'_>>) -> Value {
        let file = &self.file;
        let partition = partition.map(|(field, kind)| {
            let value = file.partition.value.clone().map(|value| match value {
                PartitionValue::Number(number) if kind == Primitive::Long => Value::Long(number),
                PartitionValue::Number(number) => Value::Int(number as i32),
                PartitionValue::Boolean(flag) => Value::Boolean(flag),
                PartitionValue::Text(text) => Value::String(text),
            });
            (&*field.name, value.into())
        });
        let by_column = |value: &dyn Fn(&ColumnStats) -> Option<Value>| {
            let pair =
                |stats: &ColumnStats| Some(record(vec![("key", stats.id.into()), ("value", value(stats)?)]));
            Some(Value::Array(file.stats.iter().filter_map(pair).collect())).into()
        };
        let bounds =
            |side: usize| by_column(&|stats| Some(Value::Bytes(stats.bounds.as_ref()?[side].clone())));
        let data_file = record(vec![
            ("content", Value::Int(file.content as i32)),
            ("file_path", file.path.clone().into()),
            ("file_format", "PARQUET".into()),
            ("partition", record(Vec::from_iter(partition))),
            ("record_count", Value::Long(file.rows as i64)),
            ("file_size_in_bytes", Value::Long(file.bytes as i64)),
            ("column_sizes", by_column(&|stats| stats.bytes.map(Value::Long))),
            ("value_counts", by_column(&|_| Some(Value::Long(file.rows as i64)))),
            ("null_value_counts", by_column(&|stats| Some(stats.nulls.into()))),
            ("lower_bounds", bounds(0)),
            ("upper_bounds", bounds(1)),
            ("referenced_data_file", file.referenced_data_file().into()),
        ]);
        record(vec![
            ("status", Value::Int(self.status as i32)),
            ("snapshot_id", Some(self.snapshot_id).into()),
            ("sequence_number", Some(self.sequence).into()),
            ("file_sequence_number", Some(self.sequence).into()),
            ("data_file", data_file),
        ])
    }

    fn from_avro(entry: &Value) -> Option<Self> {
        let file = field(entry, "data_file")?;
        let find = |name, id| items(file, name).iter().find(|pair| number(pair, "key") == Some(id));
        let bound = |name, id| {
            if let Value::Bytes(bytes) = field(find(name, id)?, "value")? {
                Some(bytes.clone())
            } else {
                None
            }
        };
        let column_stats = |pair| {
            let id = number(pair, "key")?;
            let bounds = bound("lower_bounds", id).zip(bound("upper_bounds", id)).map(Into::into);
            let bytes = find("column_sizes", id).and_then(|size| number(size, "value"));
            Some(ColumnStats { id: id as i32, nulls: number(pair, "value")?, bytes, bounds })
        };
        let partition @ Value::Record(fields) = field(file, "partition")? else { return None };
        let value = fields.first().and_then(|(name, _)| match field(partition, name)? {
            Value::Boolean(flag) => Some(PartitionValue::Boolean(*flag)),
            Value::String(text) => Some(PartitionValue::Text(text.clone())),
            _ => number(partition, name).map(PartitionValue::Number),
        });
        Some(Self {
            status: *[Status::Existing, Status::Added, Status::Deleted]
                .get(number(entry, "status")? as usize)?,
            snapshot_id: number(entry, "snapshot_id")?,
            sequence: number(entry, "sequence_number")?,
            file: TableFile {
                path: text(file, "file_path")?,
                content: content_of(file)?,
                partition: Partition { spec_id: 0, value },
                rows: number(file, "record_count")? as u64,
                bytes: number(file, "file_size_in_bytes")? as u64,
                stats: items(file, "null_value_counts").iter().map(column_stats).collect::<Option<_>>()?,
            },
        })
    }
}
