//! Refuses to prune by a set's topic if somebody may write that topic who may not make the same deletions. No I/O.

use klamm_security::{
    Acls, CLUSTER, Membership, Operation, Permission, ROLE_PREFIX, ResourceType, Roles, Subject, Verdict,
};

use crate::{ApplyError, Change, cluster::AccessRules, ledger::Key};

pub(crate) fn check_writers<'a>(
    rules: &AccessRules,
    topic: &str,
    pruned: impl Iterator<Item = (&'a Key, &'a Change)>,
) -> Result<(), ApplyError> {
    let (mut acls, mut roles) = (Acls::default(), Roles::default());
    rules.acls.values().flatten().for_each(|acl| acls.add(acl.clone()));
    for (role, members) in &rules.members {
        let role = role.strip_prefix(ROLE_PREFIX).unwrap_or(role);
        members
            .iter()
            .filter_map(|member| Membership::new(role, member).ok())
            .for_each(|one| roles.add(&one));
    }
    let may = |subject, operation, resource, name: &str| {
        acls.decide(subject, operation, resource, name) == Verdict::Allowed
    };
    let grants =
        acls.iter().filter(|acl| acl.permission == Permission::Allow && acl.resource == ResourceType::Topic);
    let writers = grants.map(|acl| {
        let host = acl.host.split('/').next().unwrap_or_default();
        Subject { principal: &acl.principal, groups: &[], roles: Some(&roles), host }
    });
    let writers = Vec::from_iter(writers.filter(|writer: &Subject<'_>| {
        may(*writer, Operation::Write, ResourceType::Topic, topic)
            && !may(*writer, Operation::Alter, ResourceType::Cluster, CLUSTER)
    }));
    for (key, change) in pruned {
        let may_prune = |writer: Subject<'_>| match key {
            Key::Topic(name) | Key::Subject(name) => {
                acls.decide(writer, Operation::Delete, ResourceType::Topic, name) == Verdict::Allowed
            }
            Key::Quota(_) => {
                acls.decide(writer, Operation::AlterConfigs, ResourceType::Cluster, CLUSTER)
                    == Verdict::Allowed
            }
            Key::Principal(_) => false,
        };
        if let Some(writer) = writers.iter().find(|writer| !may_prune(**writer)) {
            let (resource, writer, topic) =
                (change.resource.clone(), writer.principal.to_owned(), topic.to_owned());
            return Err(ApplyError::UntrustedSet { resource, writer, topic });
        }
    }
    Ok(())
}
