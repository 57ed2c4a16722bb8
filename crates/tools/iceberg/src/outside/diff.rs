//! Computes the commit that brings a catalog's table (`published`) up to Klamm's metadata (`source`).
//!
//! Field ids, partition spec ids and snapshot ids are the same on both sides, because files refer to them. Schema ids can differ, because
//! catalogs merge equal schemas. They also merge equal partition specs, so the source's specs must be distinct.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

/// The summary key that marks Klamm's snapshots.
const WRITER_KEY: &str = "klamm.writer";
/// The property that makes a catalog delete its own old metadata files.
const DELETE_OLD_METADATA: &str = "write.metadata.delete-after-commit.enabled";
const REMEDY: &str = "rename it there, or drop it without purging, and Klamm creates it again";

/// Why the catalog's table must not be changed. Each message continues a sentence that names the table.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    #[error("has another UUID or location, as after a topic was recreated or its mode changed; {}", REMEDY)]
    OtherTable,
    #[error("has a current snapshot that Klamm did not write; {}", REMEDY)]
    ForeignSnapshot,
    #[error("has a partition spec that Klamm did not write; {}", REMEDY)]
    ForeignSpec,
    #[error("has later commits than this broker, as during a failover; if that persists, {}", REMEDY)]
    Ahead,
}

/// The content of an `updateTable` request. There are no updates if the table is current.
pub(super) struct Commit {
    pub(super) requirements: Vec<Value>,
    pub(super) updates: Vec<Value>,
}

/// Compares two table metadata documents. `published` is null if the catalog lacks the table.
pub(super) fn diff(published: &Value, source: &Value) -> Result<Commit, Conflict> {
    let is_new = published.is_null();
    let mut updates = Vec::new();
    if is_new {
        updates.push(json!({"action": "assign-uuid", "uuid": source["table-uuid"]}));
        updates.push(json!({"action": "upgrade-format-version", "format-version": 2}));
        updates.push(json!({"action": "set-location", "location": source["location"]}));
    } else if published["table-uuid"] != source["table-uuid"] || location(published) != location(source) {
        return Err(Conflict::OtherTable);
    }
    let schema_ids = update_schemas(published, source, &mut updates);
    update_specs(published, source, &mut updates)?;
    if is_new {
        // Catalogs bind a sort order to the current schema, so it comes after the schemas.
        updates.push(json!({"action": "add-sort-order", "sort-order": {"order-id": 0, "fields": []}}));
        updates.push(json!({"action": "set-default-sort-order", "sort-order-id": -1}));
    }
    update_snapshots(published, source, &schema_ids, &mut updates)?;
    update_properties(published, source, &mut updates);
    Ok(Commit { requirements: requirements(published), updates })
}

/// Returns the requirements that make a delayed or repeated commit fail.
fn requirements(published: &Value) -> Vec<Value> {
    if published.is_null() {
        return vec![json!({"type": "assert-create"})];
    }
    vec![
        json!({"type": "assert-table-uuid", "uuid": published["table-uuid"]}),
        json!({"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": current_snapshot_id(published)}),
        json!({"type": "assert-current-schema-id", "current-schema-id": published["current-schema-id"]}),
        json!({"type": "assert-last-assigned-field-id", "last-assigned-field-id": published["last-column-id"]}),
        json!({"type": "assert-default-spec-id", "default-spec-id": published["default-spec-id"]}),
    ]
}

/// Adds the missing schemas, and returns the catalog's id for each schema id of the source.
fn update_schemas(published: &Value, source: &Value, updates: &mut Vec<Value>) -> BTreeMap<i64, i64> {
    let mut known: Vec<(i64, Value)> = list(published, "schemas")
        .iter()
        .map(|schema| (number(schema, "schema-id"), canonical_type(schema)))
        .collect();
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
            updates.push(json!({"action": "add-schema", "schema": added, "last-column-id": last_column_id}));
            id
        };
        ids.insert(number(schema, "schema-id"), id);
    }
    let current = ids.get(&number(source, "current-schema-id")).copied();
    if published["current-schema-id"].as_i64() != current {
        updates.push(json!({"action": "set-current-schema", "schema-id": current}));
    }
    ids
}

/// Returns a form of a type that does not depend on how a catalog serializes it.
fn canonical_type(of: &Value) -> Value {
    let field = |field: &Value| {
        json!([field["id"], field["name"], field["required"], field["doc"], canonical_type(&field["type"])])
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
    for spec in list(source, "partition-specs") {
        match list(published, "partition-specs").iter().find(|other| other["spec-id"] == spec["spec-id"]) {
            None => updates.push(json!({"action": "add-spec", "spec": spec})),
            Some(other) if other["fields"] != spec["fields"] => return Err(Conflict::ForeignSpec),
            Some(_) => {}
        }
    }
    if published["default-spec-id"] != source["default-spec-id"] {
        updates.push(json!({"action": "set-default-spec", "spec-id": source["default-spec-id"]}));
    }
    Ok(())
}

fn update_snapshots(
    published: &Value,
    source: &Value,
    schema_ids: &BTreeMap<i64, i64>,
    updates: &mut Vec<Value>,
) -> Result<(), Conflict> {
    let source_sequence = number(source, "last-sequence-number");
    let published_sequence = number(published, "last-sequence-number");
    if current_snapshot(published).is_some_and(|snapshot| !is_ours(snapshot)) {
        return Err(Conflict::ForeignSnapshot);
    }
    if published_sequence > source_sequence {
        return Err(Conflict::Ahead);
    }
    // Selecting by sequence number skips the snapshots that the catalog has expired itself.
    for snapshot in list(source, "snapshots") {
        if number(snapshot, "sequence-number") > published_sequence {
            let mut added = snapshot.clone();
            if let Some(id) = snapshot["schema-id"].as_i64().and_then(|id| schema_ids.get(&id)) {
                added["schema-id"] = json!(id);
            }
            updates.push(json!({"action": "add-snapshot", "snapshot": added}));
        }
    }
    if let Some(id) = current_snapshot_id(source)
        && current_snapshot_id(published) != Some(id)
    {
        updates.push(
            json!({"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": id}),
        );
    }
    let retained: BTreeSet<i64> =
        list(source, "snapshots").iter().map(|snapshot| number(snapshot, "snapshot-id")).collect();
    for snapshot in list(published, "snapshots") {
        let id = number(snapshot, "snapshot-id");
        if is_ours(snapshot) && !retained.contains(&id) {
            // Older Java catalogs accept only one id in each update.
            updates.push(json!({"action": "remove-snapshots", "snapshot-ids": [id]}));
        }
    }
    Ok(())
}

/// Sets the source's properties. Those that only the catalog has stay.
fn update_properties(published: &Value, source: &Value, updates: &mut Vec<Value>) {
    let mut changed = source["properties"].as_object().cloned().unwrap_or_default();
    changed
        .retain(|key, value| !key.starts_with("klamm.") && published["properties"][key.as_str()] != *value);
    if published.is_null() {
        changed.insert(DELETE_OLD_METADATA.to_owned(), json!("true"));
    }
    if !changed.is_empty() {
        updates.push(json!({"action": "set-properties", "updates": changed}));
    }
}

fn current_snapshot_id(metadata: &Value) -> Option<i64> {
    metadata["refs"]["main"]["snapshot-id"].as_i64()
}

fn current_snapshot(metadata: &Value) -> Option<&Value> {
    let id = current_snapshot_id(metadata)?;
    list(metadata, "snapshots").iter().find(|snapshot| number(snapshot, "snapshot-id") == id)
}

fn is_ours(snapshot: &Value) -> bool {
    snapshot["summary"][WRITER_KEY].is_string()
}

fn location(metadata: &Value) -> &str {
    metadata["location"].as_str().unwrap_or_default().trim_end_matches('/')
}

fn list<'a>(object: &'a Value, key: &str) -> &'a [Value] {
    object[key].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn number(object: &Value, key: &str) -> i64 {
    object[key].as_i64().unwrap_or(0)
}
