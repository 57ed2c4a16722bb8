//! Converts ACLs and quotas between the forms of specs, of plans and of Kafka's protocol. No I/O.

use std::collections::BTreeMap;

use klamm_resources::{
    access::{self, PatternType, Quotas},
    principal::{AclRule, QuotaLimits},
};
use klamm_security::{
    ANY, Acl, Named, Operation, Pattern, Permission, Quota, QuotaOwner, ROLE_PREFIX, ResourceType,
};
use serde::de::DeserializeOwned;

pub(crate) const USER_PREFIX: &str = "User:";

/// The rates of one owner of quotas.
pub(crate) type Rates = BTreeMap<Quota, f64>;

pub(crate) fn rule_of(acl: &Acl) -> AclRule {
    AclRule {
        principal: acl.principal.clone(),
        permission: acl.permission.name().to_lowercase(),
        operation: acl.operation.name().to_lowercase(),
        resource: acl.resource_text(),
        host: acl.host.clone(),
        literal: acl.pattern == Pattern::Literal && acl.name != ANY && acl.name.ends_with(ANY),
    }
}

/// Returns None if the rule has no valid resource.
pub(crate) fn acl_of(rule: &AclRule) -> Option<Acl> {
    let (resource, pattern, name) = klamm_security::resource(&rule.resource)?;
    let (pattern, name) =
        if rule.literal { (Pattern::Literal, format!("{name}{ANY}")) } else { (pattern, name.to_owned()) };
    let (operation, permission) = (Operation::named(&rule.operation)?, Permission::named(&rule.permission)?);
    Some(Acl {
        resource,
        pattern,
        name,
        principal: rule.principal.clone(),
        host: rule.host.clone(),
        operation,
        permission,
    })
}

/// Returns the entries of a spec for the ACLs of one principal. ACLs that differ only in their operation share an entry.
pub(crate) fn spec_of<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> Vec<access::Acl> {
    fn variant<T: DeserializeOwned>(name: &str) -> T {
        serde_json::from_value(name.into()).expect("specs have Kafka's names")
    }
    let mut entries = BTreeMap::new();
    for acl in acls {
        let entry = entries
            .entry((acl.resource, &acl.name, acl.pattern, acl.permission, &acl.host))
            .or_insert_with(|| access::Acl {
                resource: variant(acl.resource.name()),
                name: (acl.resource != ResourceType::Cluster).then(|| acl.name.clone()),
                pattern_type: if acl.pattern == Pattern::Prefixed {
                    PatternType::Prefixed
                } else {
                    PatternType::Literal
                },
                operations: Vec::new(),
                permission: variant(acl.permission.name()),
                host: acl.host.clone(),
            });
        entry.operations.push(variant(acl.operation.name()));
    }
    entries.into_values().collect()
}

/// Returns the entries with which a team owns a prefix.
pub(crate) fn team_grants(prefix: &str) -> [access::Acl; 3] {
    use access::ResourceType::{Group, Topic, TransactionalId};
    [Topic, Group, TransactionalId].map(|resource| access::Acl {
        resource,
        name: Some(prefix.to_owned()),
        pattern_type: PatternType::Prefixed,
        operations: vec![access::Operation::All],
        permission: access::Permission::Allow,
        host: ANY.to_owned(),
    })
}

/// Returns the owner of a principal's own quotas. Only a single user and a role have one.
pub(crate) fn quota_owner(principal: &str) -> Option<QuotaOwner> {
    let user = principal.strip_prefix(USER_PREFIX).filter(|name| *name != ANY);
    let user = user.or(principal.starts_with(ROLE_PREFIX).then_some(principal))?;
    Some(QuotaOwner { user: Some(Named::Exactly(user.to_owned())), ..QuotaOwner::default() })
}

/// Returns the principal whose resource has these quotas. It is the inverse of [`quota_owner`].
pub(crate) fn principal_of(owner: &QuotaOwner) -> Option<String> {
    match owner {
        QuotaOwner { user: Some(Named::Exactly(user)), client: None, address: None } => {
            Some(if user.starts_with(ROLE_PREFIX) { user.clone() } else { format!("{USER_PREFIX}{user}") })
        }
        _ => None,
    }
}

pub(crate) fn rates_of(QuotaLimits { produce, fetch, requests, mutations }: QuotaLimits) -> Rates {
    let all = [
        (Quota::Produce, produce),
        (Quota::Fetch, fetch),
        (Quota::Requests, requests),
        (Quota::Mutations, mutations),
    ];
    all.into_iter().filter_map(|(quota, rate)| Some((quota, rate?))).collect()
}

pub(crate) fn quotas_of(rates: &Rates) -> Quotas {
    let rate = |quota| rates.get(&quota).copied();
    Quotas {
        producer_byte_rate: rate(Quota::Produce).map(|rate| rate as i64),
        consumer_byte_rate: rate(Quota::Fetch).map(|rate| rate as i64),
        request_percentage: rate(Quota::Requests),
        controller_mutation_rate: rate(Quota::Mutations),
    }
}

/// Returns the changes that turn `actual` into `desired`. None removes a quota.
pub(crate) fn rate_changes(desired: &Rates, actual: &Rates) -> Vec<(Quota, Option<f64>)> {
    let differing = Quota::ALL.into_iter().filter(|quota| desired.get(quota) != actual.get(quota));
    differing.map(|quota| (quota, desired.get(&quota).copied())).collect()
}

/// Returns the text by which a set remembers a quota.
pub(crate) fn rate_label((quota, rate): (&Quota, &f64)) -> String {
    format!("{}={rate}", quota.name())
}

pub(crate) fn describe_rate_changes(changes: &[(Quota, Option<f64>)]) -> Vec<String> {
    let describe = |(quota, rate): &(Quota, Option<f64>)| match rate {
        Some(rate) => format!("set {}={rate}", quota.name()),
        None => format!("remove {}", quota.name()),
    };
    changes.iter().map(describe).collect()
}

#[cfg(test)]
#[test]
fn every_acl_has_a_spec_that_gives_it_back() {
    for (resource, operation) in
        ResourceType::ALL.iter().flat_map(|kind| Operation::ALL.iter().map(move |one| (*kind, *one)))
    {
        let name = if resource == ResourceType::Cluster { klamm_security::CLUSTER } else { "a*" }.to_owned();
        let (principal, host) = ("User:a".to_owned(), "::1".to_owned());
        let acl = Acl {
            resource,
            pattern: Pattern::Literal,
            name,
            principal,
            host,
            operation,
            permission: Permission::Deny,
        };
        let rules = klamm_resources::principal::expand_acl_rules("User:a", &spec_of([&acl])[0]);
        assert_eq!((acl_of(&rules[0]), &rules[0]), (Some(acl.clone()), &rule_of(&acl)));
    }
}
