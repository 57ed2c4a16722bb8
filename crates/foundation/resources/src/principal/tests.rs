//! Table tests of the planner for users and roles.

use serde_json::{Value, json};

use super::*;

#[derive(Default, Deserialize)]
#[serde(default)]
struct RoleSpec {
    acls: Vec<Acl>,
    quotas: Option<Quotas>,
    members: Vec<String>,
}

fn check(desired: Value, actual: Value, password_action: PasswordAction, expected: &str) {
    let settings = |spec: Value| {
        let RoleSpec { acls, quotas, members } = serde_json::from_value(spec).unwrap();
        PrincipalSettings::from_spec("Role:billing", &acls, quotas.as_ref(), &members)
    };
    let steps = plan(&settings(desired.clone()), &settings(actual), password_action);
    let notes: Vec<_> = steps.iter().map(|step| step.describe().1).collect();
    assert_eq!(notes.join("; "), expected, "{desired}");
}

fn read_acl(topic: &str, permission: &str) -> Value {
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
        check(json!({ "acls": [acl] }), json!({}), PasswordAction::Keep, &format!("added {expected}"));
    }
}

#[test]
fn equal_settings_need_no_steps() {
    let desired = json!({ "acls": [read_acl("a", "Allow"), read_acl("b", "Allow")], "quotas": {} });
    check(
        desired,
        json!({ "acls": [read_acl("b", "Allow"), read_acl("a", "Allow")] }),
        PasswordAction::Keep,
        "",
    );
}

#[test]
fn rule_order_never_grants_or_denies_access_temporarily() {
    let desired = json!({ "acls": [read_acl("a", "Allow"), read_acl("b", "Deny")] });
    let actual = json!({ "acls": [read_acl("c", "Deny"), read_acl("*", "Allow")] });
    let expected =
        "added deny read topic:b, allow read topic:a; removed allow read topic:*, deny read topic:c";
    check(desired, actual, PasswordAction::Keep, expected);
}

#[test]
fn quotas_follow_the_spec() {
    let quotas = |rate: i64| json!({ "quotas": { "producerByteRate": rate, "requestPercentage": 0.5 } });
    check(quotas(1), quotas(1), PasswordAction::Keep, "");
    check(quotas(1), quotas(2), PasswordAction::Keep, "set the quotas");
    check(json!({}), quotas(2), PasswordAction::Keep, "lifted the quotas");
}

#[test]
fn password_is_set_last_and_deleted_first() {
    let full = json!({ "acls": [read_acl("a", "Allow")], "quotas": { "consumerByteRate": 9 } });
    check(
        full.clone(),
        json!({}),
        PasswordAction::Set,
        "set the quotas; added allow read topic:a; set the password",
    );
    let removal = "deleted the password; lifted the quotas; removed allow read topic:a";
    check(json!({}), full, PasswordAction::Delete, removal);
}

#[test]
fn members_get_only_the_rules_of_their_own_spec() {
    let role = |members: &[&str], topic| json!({ "members": members, "acls": [read_acl(topic, "Allow")] });
    let (old, new) = (["User:a", "User:b"], ["Group:g", "User:b", "Group:g"]);
    let expected = "removed User:a; added allow read topic:y; removed allow read topic:x; added Group:g";
    check(role(&new, "y"), role(&old, "x"), PasswordAction::Keep, expected);
    check(role(&new, "x"), role(&old, "x"), PasswordAction::Keep, "added Group:g; removed User:a");
    check(role(&["User:b", "User:a"], "x"), role(&old, "x"), PasswordAction::Keep, "");
}
