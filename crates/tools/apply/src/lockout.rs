//! Finds the change after which the caller could no longer repair the ACLs.

use std::collections::BTreeSet;

use klamm_api::access::{AccessClient, Error as AccessError, Failure, Identity};
use klamm_client::{Client, ConfigOwner};
use klamm_resources::principal::Step;
use klamm_security::{
    ANY, Acls, CLUSTER, Membership, Operation, ROLE_PREFIX, ResourceType, Roles, Subject, Verdict,
};

use crate::{
    ApplyError, RiskKind,
    access::PrincipalWork,
    cluster::AccessRules,
    draft::Item,
    rules::{USER_PREFIX, acl_of},
};

/// The ACLs on the cluster, and the roles.
#[derive(Default)]
struct Rights {
    acls: Acls,
    roles: Roles,
}

fn membership(principal: &str, member: &str) -> Option<Membership> {
    Membership::new(principal.strip_prefix(ROLE_PREFIX)?, member).ok()
}

impl Rights {
    fn of(rules: &AccessRules) -> Self {
        let mut rights = Self::default();
        rules
            .acls
            .values()
            .flatten()
            .filter(|acl| acl.resource == ResourceType::Cluster)
            .for_each(|acl| rights.acls.add(acl.clone()));
        for (role, members) in &rules.members {
            members
                .iter()
                .filter_map(|member| membership(role, member))
                .for_each(|one| rights.roles.add(&one));
        }
        rights
    }

    fn change(&mut self, work: &PrincipalWork) {
        for step in &work.steps {
            let (rules, members) = match step {
                Step::AddRules(rules) | Step::RemoveRules(rules) => (&rules[..], &[][..]),
                Step::AddMembers(members) | Step::RemoveMembers(members) => (&[][..], &members[..]),
                _ => continue,
            };
            let adds = matches!(step, Step::AddRules(_) | Step::AddMembers(_));
            for acl in rules.iter().filter_map(acl_of).filter(|acl| acl.resource == ResourceType::Cluster) {
                if adds { self.acls.add(acl) } else { self.acls.remove(&acl) }
            }
            for one in members.iter().filter_map(|member| membership(&work.principal, member)) {
                if adds { self.roles.add(&one) } else { self.roles.remove(&one) }
            }
        }
    }

    /// Returns whether a caller may read and change ACLs. `is_open` tells whether everybody may while no ACL names the cluster.
    fn admit(&self, caller: &Identity, is_open: bool) -> bool {
        let Some((principal, groups)) = caller.principals.split_first() else { return false };
        let subject = Subject { principal, groups, roles: Some(&self.roles), host: &caller.host };
        let may = |operation| match self.acls.decide(subject, operation, ResourceType::Cluster, CLUSTER) {
            Verdict::Allowed => true,
            Verdict::Denied => false,
            Verdict::NoAcls => is_open,
        };
        caller.super_users.iter().any(|name| subject.is(name))
            || may(Operation::Alter) && may(Operation::Describe)
    }
}

/// Returns the caller. A broker that does not tell gets every identity that the caller could have.
async fn possible_callers(
    client: &Client,
    rules: &AccessRules,
    items: &[Item<PrincipalWork>],
) -> Result<Vec<Identity>, ApplyError> {
    match AccessClient::of(client).identify().await {
        Err(AccessError::NotServed | AccessError::Refused(Failure::Invalid(_))) => {}
        identity => return Ok(vec![identity?]),
    }
    let added = items.iter().flat_map(|item| item.work.added_rules()).filter_map(acl_of);
    let acls = Vec::from_iter(
        rules
            .acls
            .values()
            .flatten()
            .cloned()
            .chain(added)
            .filter(|acl| acl.resource == ResourceType::Cluster),
    );
    let principals = match &client.effective_options().login {
        Some(login) => BTreeSet::from([format!("{USER_PREFIX}{}", login.user)]),
        None => {
            acls.iter().map(|acl| acl.principal.clone()).chain([format!("{USER_PREFIX}ANONYMOUS")]).collect()
        }
    };
    let hosts = BTreeSet::from_iter(acls.iter().filter_map(|acl| acl.host.split('/').next()).chain([ANY]));
    let callers = principals.iter().flat_map(|principal| {
        hosts.iter().map(|host| Identity {
            principals: vec![principal.clone()],
            host: (*host).to_owned(),
            super_users: Vec::new(),
        })
    });
    Ok(callers.collect())
}

/// Returns whether `allow.everyone.if.no.acl.found` may be set, and whether it certainly is. Kafka hides its value.
async fn is_open_without_acls(client: &Client) -> (bool, bool) {
    let Some(broker) = client.known().brokers.keys().next().copied() else { return (false, false) };
    let configs = client.configs(&ConfigOwner::Broker(broker)).await.unwrap_or_default();
    match configs
        .iter()
        .find(|entry| entry.name == "allow.everyone.if.no.acl.found")
        .map(|entry| entry.value.as_deref())
    {
        Some(Some("true")) => (true, true),
        Some(None) => (true, false),
        _ => (false, false),
    }
}

/// Adds the risk to the first change after which the caller is locked out. The changes are in the order of their execution.
pub(crate) async fn mark(
    client: &Client,
    rules: &AccessRules,
    items: &mut [Item<PrincipalWork>],
) -> Result<(), ApplyError> {
    if items.is_empty() || rules.lacks_acls.is_some() {
        return Ok(());
    }
    let (mut rights, (may_be_open, is_open)) = (Rights::of(rules), is_open_without_acls(client).await);
    let mut callers = possible_callers(client, rules, items).await?;
    callers.retain(|caller| rights.admit(caller, may_be_open));
    for item in items {
        let had_acls = rights.acls.iter().next().is_some();
        rights.change(&item.work);
        if let Some(caller) =
            callers.iter().find(|caller| !rights.admit(caller, if had_acls { is_open } else { may_be_open }))
        {
            item.change.add_risk(
                RiskKind::Lockout,
                format!("{} loses the right to change ACLs", caller.principals[0]),
            );
            break;
        }
    }
    Ok(())
}
