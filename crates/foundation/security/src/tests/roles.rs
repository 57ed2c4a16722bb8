//! Tests of the permissions and quotas that callers get through groups and roles.

use super::{acl, acls};
use crate::{
    Membership, Named, Operation, Quota, QuotaOwner, Quotas, Rate, ResourceType, Roles, Subject, Verdict,
};

fn roles(memberships: &[(&str, &str)]) -> Roles {
    let mut roles = Roles::default();
    memberships.iter().for_each(|(role, member)| roles.add(&Membership::new(role, member).unwrap()));
    roles
}

#[test]
fn any_principal_allows_and_any_denial_wins() {
    let roles = roles(&[("direct", "User:a"), ("indirect", "Group:h"), ("other", "User:b")]);
    let groups = ["Group:g".to_owned(), "Group:h".to_owned()];
    let subject = Subject { principal: "User:a", groups: &groups, roles: Some(&roles), host: "10.0.0.1" };
    let decide = |rules: &[&str]| acls(rules).decide(subject, Operation::Read, ResourceType::Topic, "t");
    let own = ["User:a", "Group:g", "Role:direct", "Role:indirect", "Group:*", "Role:*"];
    for allowed in own {
        let allow = format!("allow {allowed} Read Topic:t");
        assert_eq!(decide(&[&allow]), Verdict::Allowed, "{allowed}");
        for denied in own {
            let deny = format!("deny {denied} All Topic:t*");
            assert_eq!(decide(&[&allow, &deny]), Verdict::Denied, "{allowed}, {denied}");
            let both = acls(&[&allow, &deny]);
            let applicable = both.applicable_acls(subject, Operation::Read, ResourceType::Topic, "t");
            assert_eq!(applicable, [&acl(&deny), &acl(&allow)]);
        }
    }
    for foreign in ["User:g", "Group:a", "Role:other", "Role:g", "Group:direct"] {
        assert_eq!(decide(&[&format!("allow {foreign} Read Topic:t")]), Verdict::Denied, "{foreign}");
    }
}

#[test]
fn removing_all_members_leaves_nothing() {
    let mut all = roles(&[("r", "User:a"), ("r", "Group:g"), ("s", "User:a")]);
    all.iter().collect::<Vec<_>>().iter().for_each(|membership| all.remove(membership));
    assert_eq!(all, Roles::default());
}

#[test]
fn invalid_names_are_refused() {
    for (role, member) in
        [("", "User:a"), ("a b", "User:a"), ("..", "User:a"), ("r", "a"), ("r", "User:*"), ("r", "Role:s")]
    {
        assert!(Membership::new(role, member).is_err(), "{role} {member}");
    }
}

#[test]
fn own_quota_comes_before_the_role_and_the_role_before_the_default() {
    let roles = roles(&[("team", "User:a"), ("team", "User:b")]);
    let mut quotas = Quotas::default();
    for user in [Named::Exactly("a".to_owned()), Named::Exactly("Role:team".to_owned()), Named::Default] {
        quotas.set(QuotaOwner { user: Some(user), ..QuotaOwner::default() }, Quota::Produce, Rate::new(1.0));
    }
    for (principal, expected) in [("User:a", "a"), ("User:b", "Role:team"), ("User:c", "c")] {
        let subject = Subject { principal, groups: &[], roles: Some(&roles), host: "" };
        assert_eq!(quotas.account_name(Quota::Produce, &principal[5..], subject, "client"), expected);
    }
}
