//! Tests of the commits for an outside catalog.

use serde_json::{Value, json};

use super::{Conflict, diff};

/// Returns metadata with a schema for each column name, and these snapshots.
fn table(columns: &[&str], snapshot_ids: &[i64]) -> Value {
    let schema_id = columns.len() - 1;
    let schemas: Vec<Value> = columns
        .iter()
        .enumerate()
        .map(|(id, name)| {
            let field = json!({"id": 1, "name": name, "required": false, "type": "decimal(20, 0)"});
            json!({"type": "struct", "schema-id": id, "fields": [field]})
        })
        .collect();
    let summary = json!({"klamm.writer": "1"});
    let snapshots: Vec<Value> = snapshot_ids.iter()
        .map(|id| json!({"snapshot-id": id, "sequence-number": id, "schema-id": schema_id, "summary": summary}))
        .collect();
    let last = snapshot_ids.last();
    json!({
        "table-uuid": "uuid", "location": "file:///table", "properties": {"klamm.private": "1"},
        "schemas": schemas, "current-schema-id": schema_id, "last-column-id": 1,
        "partition-specs": [{"spec-id": 0, "fields": []}], "default-spec-id": 0,
        "snapshots": snapshots, "last-sequence-number": last, "refs": {"main": {"snapshot-id": last}},
    })
}

#[track_caller]
fn check(published: &Value, source: &Value, expected: &str) -> Vec<Value> {
    let updates = diff(published, source).unwrap().updates;
    let actions: Vec<&str> = updates.iter().map(|update| update["action"].as_str().unwrap()).collect();
    assert_eq!(actions.join(" "), expected);
    updates
}

#[test]
fn creates_missing_table() {
    let source = table(&["a"], &[]);
    let expected = "assign-uuid upgrade-format-version set-location add-schema set-current-schema add-spec \
                    set-default-spec add-sort-order set-default-sort-order set-properties";
    let updates = check(&Value::Null, &source, expected);
    assert!(updates[9]["updates"]["klamm.private"].is_null());
    assert_eq!(diff(&Value::Null, &source).unwrap().requirements, [json!({"type": "assert-create"})]);
}

#[test]
fn applied_commit_is_not_repeated() {
    let mut published = table(&["a"], &[2]);
    published["schemas"][0]["fields"][0]["type"] = json!("decimal(20,0)");
    published["properties"] = json!({"owner": "catalog"});
    check(&published, &table(&["a"], &[1, 2]), "");
}

#[test]
fn catches_up_past_expired_snapshots() {
    let (published, source) = (table(&["a"], &[1]), table(&["a"], &[4, 5]));
    let updates = check(&published, &source, "add-snapshot add-snapshot set-snapshot-ref remove-snapshots");
    assert_eq!(updates[2]["snapshot-id"], 5);
    assert_eq!(updates[3]["snapshot-ids"], json!([1]));
    assert_eq!(diff(&published, &source).unwrap().requirements[1]["snapshot-id"], 1);
}

#[test]
fn equal_schemas_share_an_id() {
    let published = table(&["a", "b"], &[]);
    let updates = check(&published, &table(&["a", "b", "a"], &[]), "set-current-schema");
    assert_eq!(updates[0]["schema-id"], 0);

    let source = table(&["a", "b", "a", "c"], &[1]);
    let updates = check(&published, &source, "add-schema set-current-schema add-snapshot set-snapshot-ref");
    assert_eq!(updates[0]["schema"]["schema-id"], 2);
    assert_eq!(updates[2]["snapshot"]["schema-id"], 2);
}

#[test]
fn refuses_tables_changed_by_others() {
    let source = table(&["a"], &[1]);
    for (pointer, value, conflict) in [
        ("/table-uuid", json!("other"), Conflict::OtherTable),
        ("/location", json!("file:///other"), Conflict::OtherTable),
        ("/snapshots/0/summary", json!({}), Conflict::ForeignSnapshot),
        ("/partition-specs/0/fields", json!([{"transform": "day"}]), Conflict::ForeignSpec),
        ("/last-sequence-number", json!(2), Conflict::Ahead),
    ] {
        let mut published = source.clone();
        *published.pointer_mut(pointer).unwrap() = value;
        assert_eq!(diff(&published, &source).err(), Some(conflict));
    }
}
