//! Tests of the commits for an outside catalog.

use serde_json::{Value, json};

use super::{Conflict, expiry, is_current, next_commit};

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
    let updates = next_commit(published, source).unwrap().updates;
    let actions: Vec<&str> = updates.iter().map(|update| update["action"].as_str().unwrap()).collect();
    assert_eq!(actions.join(" "), expected);
    updates
}

#[test]
fn applied_commit_is_not_repeated() {
    let mut published = table(&["a"], &[2]);
    published["schemas"][0]["fields"][0]["type"] = json!("decimal(20,0)");
    published["properties"] = json!({"owner": "catalog"});
    check(&published, &table(&["a"], &[1, 2]), "");
}

#[test]
fn catches_up_one_snapshot_at_a_time_and_with_a_recent_timestamp() {
    let (mut published, source) = (table(&["a"], &[1]), table(&["a"], &[4, 5]));
    published["last-updated-ms"] = json!(100_000);
    let updates = check(&published, &source, "add-snapshot set-snapshot-ref");
    assert_eq!(
        (&updates[0]["snapshot"]["timestamp-ms"], &updates[1]["snapshot-id"]),
        (&json!(100_000), &json!(4))
    );
    assert_eq!(next_commit(&published, &source).unwrap().requirements[1]["snapshot-id"], 1);
}

#[test]
fn expiry_leaves_named_and_foreign_snapshots() {
    let (mut published, source) = (table(&["a"], &[1, 2, 3, 4]), table(&["a"], &[4]));
    published["refs"]["audit"] = json!({"snapshot-id": 1, "type": "tag"});
    published["snapshots"][1]["summary"] = json!({});
    assert_eq!(
        expiry(&published, &source).updates,
        [json!({"action": "remove-snapshots", "snapshot-ids": [3]})]
    );
}

#[test]
fn sequence_number_of_a_branch_is_skipped() {
    let mut published = table(&["a"], &[1]);
    published["last-sequence-number"] = json!(2);
    check(&published, &table(&["a"], &[1, 2]), "");
    assert!(!is_current(&published, &table(&["a"], &[1, 2])));
    assert_eq!(
        check(&published, &table(&["a"], &[1, 2, 3]), "add-snapshot set-snapshot-ref")[1]["snapshot-id"],
        3
    );
}

#[test]
fn comments_survive_a_new_schema() {
    let mut published = table(&["a", "a"], &[]);
    published["schemas"][1]["fields"][0]["doc"] = json!("a comment");
    check(&published, &table(&["a"], &[]), "");
    assert_eq!(
        check(&published, &table(&["a", "b"], &[]), "add-schema set-current-schema")[0]["schema"]["fields"]
            [0]["doc"],
        "a comment"
    );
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
    let source = table(&["a"], &[1, 2]);
    for (pointer, value, conflict) in [
        ("/snapshots/1/summary", json!({}), Conflict::ForeignSnapshot),
        ("/refs/main/snapshot-id", json!(1), Conflict::RolledBack),
        ("/schemas/0/fields/0/name", json!("renamed"), Conflict::ForeignSchema),
        ("/partition-specs/0/fields", json!([{"transform": "day"}]), Conflict::ForeignSpec),
        ("/default-spec-id", json!(1), Conflict::ForeignSpec),
        ("/snapshots/1/sequence-number", json!(3), Conflict::Ahead),
    ] {
        let mut published = source.clone();
        *published.pointer_mut(pointer).unwrap() = value;
        assert_eq!(next_commit(&published, &source).err(), Some(conflict));
    }
}
