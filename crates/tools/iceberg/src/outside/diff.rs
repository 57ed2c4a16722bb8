//! Computes the commits that bring a catalog's table (`published`) up to Klamm's metadata (`source`), and undo nobody else's change
//! of rows, schemas or references. After another engine's compaction, the next snapshot has Klamm's own files again.
//!
//! Field ids, partition spec ids and snapshot ids are the same on both sides, because files refer to them. Schema ids can differ, because
//! catalogs merge equal schemas. They also merge equal partition specs, so the source's specs must be distinct.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use klamm_iceberg_format::metadata::WRITER_KEY;
use serde_json::{Value, json};

/// The number of columns with which every table starts.
const FIRST_COLUMNS: usize = 5;
/// Catalogs refuse a snapshot that is a minute older than their last update.
const SNAPSHOT_AGE_MAX_MS: i64 = 30_000;
const REMEDY: &str =
    "undo that change there, or drop the table without purging it, and Klamm creates it again";

/// Why the catalog's table must not be changed. Each message continues a sentence that names the table.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    #[error(
        "has another UUID, as after a topic was recreated or its mode changed; rename or drop it there, or set klamm.iceberg.table"
    )]
    OtherTable,
    #[error("has a snapshot in which another engine has changed its rows; {}", REMEDY)]
    ForeignSnapshot,
    #[error("was rolled back to an earlier snapshot; {}", REMEDY)]
    RolledBack,
    #[error("has a schema that Klamm did not write; {}", REMEDY)]
    ForeignSchema,
    #[error("has a partition spec that Klamm did not write; {}", REMEDY)]
    ForeignSpec,
    #[error(
        "has later commits than this broker, as during a failover; if that persists, drop it without purging it"
    )]
    Ahead,
}

/// The content of an `updateTable` request. There are no updates if there is nothing to do.
#[derive(PartialEq)]
pub(super) struct Commit {
    pub(super) requirements: Vec<Value>,
    pub(super) updates: Vec<Value>,
}

/// Returns the schema with which a table is created. Catalogs number its fields again, in various orders, and all give these the same ids.
pub(super) fn first_schema(source: &Value) -> Value {
    let fields = list(&source["schemas"][0], "fields").iter().take(FIRST_COLUMNS);
    json!({"type": "struct", "schema-id": 0, "fields": Vec::from_iter(fields)})
}

/// Returns the next commit. It adds at most one snapshot, because some catalogs take no more.
pub(super) fn next_commit(published: &Value, source: &Value) -> Result<Commit, Conflict> {
    let mut updates = Vec::new();
    let next = next_snapshot(published, source)?;
    let schema_ids = update_schemas(published, source, &mut updates)?;
    update_specs(published, source, &mut updates)?;
    if let Some(mut snapshot) = next.cloned() {
        snapshot["schema-id"] = json!(schema_ids.get(&number(&snapshot, "schema-id")));
        if number(&snapshot, "timestamp-ms") + SNAPSHOT_AGE_MAX_MS < number(published, "last-updated-ms") {
            snapshot["timestamp-ms"] = published["last-updated-ms"].clone();
        }
        let id = snapshot["snapshot-id"].clone();
        // A user may have given the branch a retention.
        let mut main = published["refs"]["main"].as_object().cloned().unwrap_or_default();
        main.extend(
            [
                ("action", json!("set-snapshot-ref")),
                ("ref-name", json!("main")),
                ("type", json!("branch")),
                ("snapshot-id", id),
            ]
            .map(|(key, value)| (key.to_owned(), value)),
        );
        updates.extend([json!({"action": "add-snapshot", "snapshot": snapshot}), main.into()]);
    }
    Ok(Commit { requirements: requirements(published), updates })
}

/// Returns true if both have the same current snapshot.
pub(super) fn is_current(published: &Value, source: &Value) -> bool {
    current_snapshot_id(published) == current_snapshot_id(source)
}

/// Returns the commit that removes Klamm's expired snapshots, except those that a tag or a branch names.
pub(super) fn expiry(published: &Value, source: &Value) -> Commit {
    let refs = published["refs"].as_object().into_iter().flatten();
    let named: BTreeSet<_> = refs.map(|(_, reference)| number(reference, "snapshot-id")).collect();
    let expired = other_snapshots(published, source)
        .filter(|snapshot| is_ours(snapshot) && !named.contains(&number(snapshot, "snapshot-id")));
    // Older Java catalogs accept only one id in each update.
    let updates = expired
        .map(|snapshot| json!({"action": "remove-snapshots", "snapshot-ids": [snapshot["snapshot-id"]]}));
    Commit { requirements: requirements(published), updates: updates.collect() }
}

/// Iterates over the snapshots that only the catalog has.
pub(super) fn other_snapshots<'a>(published: &'a Value, source: &Value) -> impl Iterator<Item = &'a Value> {
    let own: BTreeSet<_> =
        list(source, "snapshots").iter().map(|snapshot| number(snapshot, "snapshot-id")).collect();
    list(published, "snapshots")
        .iter()
        .filter(move |snapshot| !own.contains(&number(snapshot, "snapshot-id")))
}

/// Returns the requirements that make a delayed or repeated commit fail.
fn requirements(published: &Value) -> Vec<Value> {
    vec![
        json!({"type": "assert-table-uuid", "uuid": published["table-uuid"]}),
        json!({"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": current_snapshot_id(published)}),
        json!({"type": "assert-current-schema-id", "current-schema-id": published["current-schema-id"]}),
        json!({"type": "assert-last-assigned-field-id", "last-assigned-field-id": published["last-column-id"]}),
        json!({"type": "assert-default-spec-id", "default-spec-id": published["default-spec-id"]}),
    ]
}

/// Adds the missing schemas, and returns the catalog's id for each schema id of the source.
fn update_schemas(
    published: &Value,
    source: &Value,
    updates: &mut Vec<Value>,
) -> Result<BTreeMap<i64, i64>, Conflict> {
    let schemas = list(published, "schemas");
    let current = schemas
        .iter()
        .find(|schema| schema["schema-id"] == published["current-schema-id"])
        .unwrap_or(&Value::Null);
    // The current one comes first, so that it wins over an equal one without a user's comments.
    let mut known: Vec<_> = [current]
        .into_iter()
        .chain(schemas)
        .map(|schema| (number(schema, "schema-id"), canonical_type(schema)))
        .collect();
    if !list(source, "schemas")
        .iter()
        .chain([&first_schema(source)])
        .any(|schema| canonical_type(schema) == known[0].1)
    {
        return Err(Conflict::ForeignSchema);
    }
    let last_column_id = number(source, "last-column-id").max(number(published, "last-column-id"));
    let mut ids = BTreeMap::new();
    for schema in list(source, "schemas") {
        let canonical = canonical_type(schema);
        let id = if let Some(index) = known.iter().position(|(_, other)| *other == canonical) {
            known[index].0
        } else {
            let id = known.iter().map(|(id, _)| id.saturating_add(1)).max().unwrap_or(0);
            known.push((id, canonical));
            let mut added = schema.clone();
            added["schema-id"] = json!(id);
            copy_comments(current, &mut added);
            updates.push(json!({"action": "add-schema", "schema": added, "last-column-id": last_column_id}));
            id
        };
        ids.insert(number(schema, "schema-id"), id);
    }
    let current = ids.get(&number(source, "current-schema-id")).copied();
    if published["current-schema-id"].as_i64() != current {
        updates.push(json!({"action": "set-current-schema", "schema-id": current}));
    }
    Ok(ids)
}

/// Copies what users add to a type in the catalog: the comments of its fields, and its identifier fields.
fn copy_comments(from: &Value, to: &mut Value) {
    let Some(members) = to.as_object_mut() else { return };
    for key in ["doc", "identifier-field-ids"].into_iter().filter(|key| !from[key].is_null()) {
        members.insert(key.to_owned(), from[key].clone());
    }
    for (key, inner) in members {
        match inner.as_array_mut() {
            Some(fields) if key == "fields" => fields.iter_mut().for_each(|field| {
                copy_comments(
                    list(from, "fields").iter().find(|old| old["id"] == field["id"]).unwrap_or(&Value::Null),
                    field,
                );
            }),
            _ => copy_comments(&from[key], inner),
        }
    }
}

/// Returns a form of a type that does not depend on how a catalog serializes it, nor on comments.
fn canonical_type(of: &Value) -> Value {
    let field = |field: &Value| {
        json!([field["id"], field["name"], field["required"], canonical_type(&field["type"])])
    };
    match of["type"].as_str() {
        Some("struct") => list(of, "fields").iter().map(field).collect(),
        Some("list") => json!([of["element-id"], of["element-required"], canonical_type(&of["element"])]),
        Some("map") => {
            let (key, value) = (canonical_type(&of["key"]), canonical_type(&of["value"]));
            json!([of["key-id"], key, of["value-id"], of["value-required"], value])
        }
        _ => Value::String(of.as_str().unwrap_or_default().replace(' ', "")),
    }
}

fn update_specs(published: &Value, source: &Value, updates: &mut Vec<Value>) -> Result<(), Conflict> {
    if !list(source, "partition-specs").iter().any(|spec| spec["spec-id"] == published["default-spec-id"]) {
        return Err(Conflict::ForeignSpec);
    }
    for spec in list(source, "partition-specs") {
        match list(published, "partition-specs").iter().find(|other| other["spec-id"] == spec["spec-id"]) {
            None => updates.push(json!({"action": "add-spec", "spec": spec})),
            Some(other) if list(other, "fields") != list(spec, "fields") => {
                return Err(Conflict::ForeignSpec);
            }
            Some(_) => {}
        }
    }
    if published["default-spec-id"] != source["default-spec-id"] {
        updates.push(json!({"action": "set-default-spec", "spec-id": source["default-spec-id"]}));
    }
    Ok(())
}

/// Returns the last snapshot of Klamm's on the main branch. Later ones may have rewritten its files, and must not have changed its rows. The
/// catalog may have expired it since.
fn base_snapshot<'a>(published: &'a Value, source: &'a Value) -> Result<Option<&'a Value>, Conflict> {
    let by_id = |metadata: &'a Value| {
        BTreeMap::from_iter(list(metadata, "snapshots").iter().map(|one| (number(one, "snapshot-id"), one)))
    };
    let (mut snapshots, own) = (by_id(published), by_id(source));
    let Some(mut snapshot) = current_snapshot_id(published).and_then(|id| snapshots.remove(&id)) else {
        return Ok(None);
    };
    while !is_ours(snapshot) {
        let parent =
            snapshot["parent-snapshot-id"].as_i64().filter(|_| snapshot["summary"]["operation"] == "replace");
        let parent = parent.and_then(|id| snapshots.remove(&id).or(own.get(&id).copied()));
        snapshot = parent.ok_or(Conflict::ForeignSnapshot)?;
    }
    Ok(Some(snapshot))
}

/// Returns true if another engine has rewritten the table and expired Klamm's last snapshot, so that its files may be gone.
pub(crate) fn may_have_lost_files(published: &Value, source: &Value) -> bool {
    let is_listed = |base: &Value| {
        list(published, "snapshots").iter().any(|one| one["snapshot-id"] == base["snapshot-id"])
    };
    matches!(base_snapshot(published, source), Ok(Some(base)) if !is_listed(base))
}

/// Returns the first snapshot that the catalog can take. It takes none at or below the sequence number of another engine's commit.
fn next_snapshot<'a>(published: &Value, source: &'a Value) -> Result<Option<&'a Value>, Conflict> {
    let sequence = |snapshot: &Value| number(snapshot, "sequence-number");
    if let Some(base) = base_snapshot(published, source)? {
        if sequence(base) > number(source, "last-sequence-number") {
            return Err(Conflict::Ahead);
        } else if list(published, "snapshots")
            .iter()
            .any(|snapshot| is_ours(snapshot) && sequence(snapshot) > sequence(base))
        {
            return Err(Conflict::RolledBack);
        }
    }
    Ok(list(source, "snapshots")
        .iter()
        .find(|snapshot| sequence(snapshot) > number(published, "last-sequence-number")))
}

fn current_snapshot_id(metadata: &Value) -> Option<i64> {
    metadata["refs"]["main"]["snapshot-id"]
        .as_i64()
        .or(metadata["current-snapshot-id"].as_i64().filter(|id| *id >= 0))
}

fn is_ours(snapshot: &Value) -> bool {
    snapshot["summary"][WRITER_KEY].is_string()
}

fn list<'a>(object: &'a Value, key: &str) -> &'a [Value] {
    object[key].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn number(object: &Value, key: &str) -> i64 {
    object[key].as_i64().unwrap_or(0)
}
