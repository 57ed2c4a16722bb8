//! Table tests of the planner for users and roles.

use serde_json::{Value, json};

use super::*;
use crate::role::RoleSpec;

fn check(wanted: Value, actual: Value, credential: Credential, expected: &str) {
    let rights = |mut spec: Value| {
        spec["cluster"] = json!("c");
        let RoleSpec { acls, quotas, members, .. } = serde_json::from_value(spec).unwrap();
        Rights::of(Principal::Role("billing"), &acls, quotas.as_ref(), &members)
    };
    let steps = plan(&rights(wanted.clone()), &rights(actual), credential);
    let notes: Vec<_> = steps.iter().map(|step| step.describe().1).collect();
    assert_eq!(notes.join("; "), expected, "{wanted}");
}

fn read(topic: &str, permission: &str) -> Value {
    json!({ "resource": "Topic", "name": topic, "operations": ["Read"], "permission": permission })
}

#[test]
fn rules_have_the_form_of_the_rest_api() {
    for (acl, expected) in [
        (
            json!({ "resource": "Cluster", "operations": ["DescribeConfigs"] }),
            "allow describeconfigs cluster",
        ),
        (
            json!({ "resource": "TransactionalId", "name": "a-", "patternType": "Prefixed", "operations": ["Write"] }),
            "allow write transactionalid:a-*",
        ),
        (
            json!({ "resource": "Group", "name": "*", "operations": ["Read", "Delete", "Read"], "host": "::1" }),
            "allow delete group:* from ::1, allow read group:* from ::1",
        ),
    ] {
        check(json!({ "acls": [acl] }), json!({}), Credential::Fine, &format!("added {expected}"));
    }
}

#[test]
fn equal_rights_need_no_step() {
    let wanted = json!({ "acls": [read("a", "Allow"), read("b", "Allow")], "quotas": {} });
    check(wanted, json!({ "acls": [read("b", "Allow"), read("a", "Allow")] }), Credential::Fine, "");
}

#[test]
fn no_change_opens_or_closes_a_gap() {
    let wanted = json!({ "acls": [read("a", "Allow"), read("b", "Deny")] });
    let actual = json!({ "acls": [read("c", "Deny"), read("*", "Allow")] });
    let expected =
        "added deny read topic:b, allow read topic:a; removed allow read topic:*, deny read topic:c";
    check(wanted, actual, Credential::Fine, expected);
}

#[test]
fn quotas_follow_the_spec() {
    let quotas = |rate: i64| json!({ "quotas": { "producerByteRate": rate, "requestPercentage": 0.5 } });
    check(quotas(1), quotas(1), Credential::Fine, "");
    check(quotas(1), quotas(2), Credential::Fine, "set the quotas");
    check(json!({}), quotas(2), Credential::Fine, "lifted the quotas");
}

#[test]
fn the_password_comes_last_and_goes_first() {
    let full = json!({ "acls": [read("a", "Allow")], "quotas": { "consumerByteRate": 9 } });
    check(
        full.clone(),
        json!({}),
        Credential::Wrong,
        "set the quotas; added allow read topic:a; set the password",
    );
    let removal = "deleted the password; lifted the quotas; removed allow read topic:a";
    check(json!({}), full, Credential::Unwanted, removal);
}

#[test]
fn members_get_only_the_rules_of_their_own_spec() {
    let role = |members: &[&str], topic| json!({ "members": members, "acls": [read(topic, "Allow")] });
    let (old, new) = (["User:a", "User:b"], ["Group:g", "User:b", "Group:g"]);
    let expected = "removed User:a; added allow read topic:y; removed allow read topic:x; added Group:g";
    check(role(&new, "y"), role(&old, "x"), Credential::Fine, expected);
    check(role(&new, "x"), role(&old, "x"), Credential::Fine, "added Group:g; removed User:a");
    check(role(&["User:b", "User:a"], "x"), role(&old, "x"), Credential::Fine, "");
}
