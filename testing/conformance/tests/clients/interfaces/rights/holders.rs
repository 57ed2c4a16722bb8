//! The principals through which a user holds a right, and the check that each row of a table gets for each of them.

use std::collections::BTreeMap;
use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

use klamm_conformance::unique;
use serde_json::{Value, json};

use super::Fixture;

const ALL: &str = "all:topic all:group all:transactionalid all:cluster";

/// The principal that a rule names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holder {
    User,
    /// A group in the user's token.
    Group,
    /// A role that has the user as a member.
    Role,
    /// A role that has a group in the user's token as a member.
    GroupInRole,
}

/// Checks rows against one broker, with rules for one kind of holder.
pub(super) struct Checker<'a> {
    broker: &'a Fixture,
    holder: Holder,
    /// The logins made so far, by their permission and rights.
    logins: BTreeMap<(&'static str, String), String>,
}

/// A broker that takes groups from tokens.
pub(super) fn start() -> Fixture {
    Fixture::secured(&["sasl.oauthbearer.groups.claim.name=groups"])
}

/// Runs a table for each holder. Rows change the cluster, so each run has its own broker.
pub(super) fn for_each_holder(run: impl Fn(&Fixture, &mut Checker<'_>) + Sync) {
    thread::scope(|scope| {
        for holder in [Holder::User, Holder::Group, Holder::Role, Holder::GroupInRole] {
            let run = &run;
            scope.spawn(move || {
                let broker = start().with_orders();
                run(&broker, &mut Checker { broker: &broker, holder, logins: BTreeMap::new() });
            });
        }
    });
}

/// The header `Authorization` of a user who is in these groups.
pub(super) fn token_with_groups(broker: &Fixture, user: &str, groups: &[&str]) -> String {
    let expires = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + 3600;
    let claims = json!({"sub": user, "aud": "klamm", "exp": expires, "groups": groups});
    format!("Bearer {}", broker.issuer.token(&claims.to_string()))
}

/// `rights` are such as `read:topic describe:cluster`, each for all resources of its type.
pub(super) fn rules(principal: &str, permission: &str, rights: &str) -> Vec<Value> {
    let rule = |right: &str| {
        let (operation, kind) = right.split_once(':').unwrap();
        let resource = if kind == "cluster" { kind.to_owned() } else { format!("{kind}:*") };
        json!({"principal": principal, "permission": permission, "operation": operation, "resource": resource})
    };
    rights.split_whitespace().map(rule).collect()
}

impl Checker<'_> {
    /// Checks a row. `succeeds` runs the operation with a login. Of rights such as `a|b`, either is enough.
    pub(super) fn check(&mut self, what: &str, rights: &str, succeeds: impl Fn(&str) -> bool) {
        let holder = self.holder;
        assert!(holder != Holder::User || !succeeds(""), "{what} needs no login");
        for right in rights.split_whitespace() {
            let mut denied = right.replace('|', " ");
            // As in Kafka, these two on the cluster hold for all topics.
            if matches!(right, "create:topic" | "delete:topic") {
                denied = format!("{right} {}", right.replace("topic", "cluster"));
            }
            let login = self.login("deny", denied);
            assert!(!succeeds(&login), "{what} succeeds though {right} is denied to the {holder:?}");
        }
        let (required, either) = rights.rsplit_once(' ').unwrap_or(("", rights));
        for last in either.split('|') {
            let login = self.login("allow", format!("{required} {last}"));
            assert!(succeeds(&login), "{what} needs more than {required} {last} for the {holder:?}");
        }
    }

    /// A login whose holder has these rules. Beside a Deny, the user is allowed everything by name.
    fn login(&mut self, permission: &'static str, rights: String) -> String {
        let key = (permission, rights);
        if let Some(login) = self.logins.get(&key) {
            return login.clone();
        }
        let [user, group, role] = ["user", "group", "role"].map(unique);
        let (principal, member) = match self.holder {
            Holder::User => (format!("User:{user}"), None),
            Holder::Group => (format!("Group:{group}"), None),
            Holder::Role => (format!("Role:{role}"), Some(format!("User:{user}"))),
            Holder::GroupInRole => (format!("Role:{role}"), Some(format!("Group:{group}"))),
        };
        if let Some(member) = member {
            self.broker.admin(&format!("POST /api/v1/roles/{role}/members {}", json!([member])));
        }
        let mut all = rules(&principal, permission, &key.1);
        if permission == "deny" {
            all.extend(rules(&format!("User:{user}"), "allow", ALL));
        }
        if !all.is_empty() {
            self.broker.admin(&format!("POST /api/v1/acls {}", json!(all)));
        }
        let login = match self.holder {
            Holder::User | Holder::Role => self.broker.token(&user),
            Holder::Group | Holder::GroupInRole => token_with_groups(self.broker, &user, &["other", &group]),
        };
        self.logins.insert(key, login.clone());
        login
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn only_members_have_the_rights_of_a_group_or_role() {
    let broker = start().with_orders();
    let all = [
        rules("Group:finance", "allow", "describe:topic"),
        rules("Role:readers", "allow", "describe:topic"),
        rules("User:mallory", "deny", "describe:topic"),
    ];
    broker.admin(&format!("POST /api/v1/acls {}", json!(all.concat())));
    let members = r#"/api/v1/roles/readers/members ["User:alice","Group:sales"]"#;
    broker.admin(&format!("POST {members}"));
    let status = |user: &str, group: &str| {
        broker.http(&token_with_groups(&broker, user, &[group]), "GET /api/v1/topics/orders").0
    };
    for (user, group, expected) in [
        ("bob", "finance", 200),
        ("bob", "sales", 200),
        ("alice", "other", 200),
        // The groups of an earlier login do not stay with the user.
        ("bob", "other", 403),
        // Users, groups and roles have separate namespaces.
        ("finance", "readers", 403),
        ("readers", "alice", 403),
        ("mallory", "finance", 403),
        ("mallory", "sales", 403),
    ] {
        assert_eq!(status(user, group), expected, "{user} in {group}");
    }
    broker.admin(&format!("DELETE {members}"));
    assert_eq!([status("alice", "other"), status("bob", "sales")], [403, 403]);
}
