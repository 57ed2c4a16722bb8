//! Tests that ACLs, credentials, quotas, roles and ended sessions survive in records and snapshots.

use klamm_machine::Machine as _;
use klamm_security::{
    Acl, Credential, Mechanism, Membership, Named, Operation, Pattern, Permission, Quota, QuotaOwner, Rate,
    ResourceType, session::SessionId,
};

use super::Harness;
use crate::{Cluster, Command, Reply, SecurityChange};

fn acl(name: &str) -> Acl {
    Acl {
        resource: ResourceType::Topic,
        pattern: Pattern::Prefixed,
        name: name.to_owned(),
        principal: "User:a".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    }
}

fn password(user: &str, text: &str) -> SecurityChange {
    let mechanism = Mechanism::Sha256;
    let credential = Credential::from_password(mechanism, text, vec![1; 16]);
    SecurityChange::SetCredential { user: user.to_owned(), mechanism, credential }
}

#[test]
fn adds_and_removes_acls_credentials_and_quotas() {
    use SecurityChange::{AddAcl, RemoveAcl, RemoveCredential};
    let mut harness = Harness::initialized();
    harness.submit(Command::AlterSecurity(vec![
        AddAcl(acl("a")),
        AddAcl(acl("b")),
        password("u", "1"),
        password("v", "1"),
    ]));
    let owner = QuotaOwner {
        user: Some(Named::Default),
        client: Some(Named::Exactly("c".to_owned())),
        address: None,
    };
    let quota = |quota, rate| SecurityChange::SetQuota { owner: owner.clone(), quota, rate: Rate::new(rate) };
    harness.submit(Command::AlterSecurity(vec![quota(Quota::Produce, 5.0), quota(Quota::Requests, 0.5)]));
    let removal = RemoveCredential { user: "v".to_owned(), mechanism: Mechanism::Sha256 };
    harness.submit(Command::AlterSecurity(vec![RemoveAcl(acl("b")), removal]));
    let mut restored = Cluster::default();
    harness.0.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, harness.0);
    assert!(restored.acls().iter().eq([&acl("a")]));
    assert!(restored.credential("u", Mechanism::Sha256).unwrap().accepts(Mechanism::Sha256, "1"));
    assert_eq!(restored.credentials().count(), 1);
    assert_eq!(restored.quotas().find(Quota::Requests, "u", "c").map(|found| found.rate.get()), Some(0.5));
}

#[test]
fn the_first_user_is_created_only_once() {
    let mut harness = Harness::initialized();
    for text in ["first", "second"] {
        harness.submit(Command::AddFirstUser(vec![password("admin", text)]));
    }
    let credential = harness.0.credential("admin", Mechanism::Sha256).unwrap();
    assert!(credential.accepts(Mechanism::Sha256, "first"));
}

#[test]
fn roles_and_ended_sessions_survive_snapshots() {
    let member = |member| Membership::new("billing", member).unwrap();
    let id = SessionId { issued_ms: 5, nonce: 6 };
    let changes = vec![
        SecurityChange::AddMember(member("User:a")),
        SecurityChange::AddMember(member("Group:g")),
        SecurityChange::RemoveMember(member("User:a")),
        SecurityChange::EndSession { user: "User:a".to_owned(), id, expired_before_ms: 0 },
    ];
    let mut harness = Harness::initialized();
    assert_eq!(harness.submit(Command::AlterSecurity(changes)), Reply::Done);
    let mut restored = Cluster::default();
    harness.0.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, harness.0);
    assert!(restored.roles().iter().eq([member("Group:g")]));
    assert!(restored.ended_sessions().contains("User:a", id));
}

#[test]
fn a_snapshot_keeps_a_password_that_follows_a_revocation() {
    let revoke =
        || Command::AlterSecurity(vec![SecurityChange::Revoke { principal: "User:u".to_owned(), at_ms: 7 }]);
    let mut harness = Harness::initialized();
    harness.submit(Command::AlterSecurity(vec![password("u", "1")]));
    assert_eq!(harness.submit(revoke()), Reply::Done);
    harness.submit(Command::AddFirstUser(vec![password("u", "1")]));
    assert!(!harness.0.has_user("u"));
    harness.submit(Command::AlterSecurity(vec![password("u", "2")]));
    let mut restored = Cluster::default();
    harness.0.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, harness.0);
    assert_eq!([0, 1].map(|number| restored.revocations().is_revoked_since("User:u", number)), [true, false]);
}
