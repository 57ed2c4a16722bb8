//! Checks whether a principal may perform an operation, and reports the ACLs that decided the result.
//!
//! Invariant: the result is always that of [`AccessService::may`]. The reported ACLs only explain it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use klamm_api::access::{Check, Decision, Failure, Reason};
use klamm_security::{
    ANY, Acl, GROUP_PREFIX, Operation, Pattern, Permission, ROLE_PREFIX, ResourceType, Verdict, resource,
};

use crate::{AccessService, Principal, Resource};

/// A principal with an empty type and name, which no client can authenticate as. It has only the permissions that everyone has.
const EMPTY_PRINCIPAL: &str = ":";
const RULES_MAX: usize = 1000;
const GROUPS_MAX: usize = 1000;

/// A parsed and validated access check.
struct ParsedAccessCheck<'a> {
    principal: Principal,
    address: IpAddr,
    operation: Operation,
    kind: ResourceType,
    name: &'a str,
}

impl<'a> ParsedAccessCheck<'a> {
    fn parse(check: &'a Check, caller_address: IpAddr) -> Result<Self, Failure> {
        let invalid = |field: &str, value: &str, expected: &str| {
            Failure::Invalid(format!("\"{value:.255}\" is not a valid {field}; expected {expected}"))
        };
        let Check { principal, groups, operation, resource: text, host } = check;
        if principal.split_once(':').is_none_or(|(kind, name)| kind.is_empty() || name.is_empty()) {
            return Err(invalid("principal", principal, "a type and a name, such as User:alice"));
        }
        if groups.len() > GROUPS_MAX {
            return Err(Failure::Invalid(format!("a user has at most {GROUPS_MAX} groups")));
        }
        let operation = Operation::named(operation)
            .filter(|operation| *operation != Operation::All)
            .ok_or_else(|| invalid("operation", operation, "a single one, such as read"))?;
        let (kind, _, name) = resource(text)
            .filter(|(_, pattern, name)| *pattern == Pattern::Literal && *name != ANY)
            .ok_or_else(|| invalid("resource", text, "a single one, such as topic:orders or cluster"))?;
        let address = match host {
            Some(host) => host.parse().map_err(|_| invalid("host", host, "an IP address"))?,
            None => caller_address,
        };
        let principal = Principal::named(principal).with_groups(groups.iter().map(String::as_str));
        Ok(Self { principal, address: address.to_canonical(), operation, kind, name })
    }

    fn resource(&self) -> Resource<'a> {
        match self.kind {
            ResourceType::Cluster => Resource::Cluster,
            ResourceType::Topic => Resource::Topic(self.name),
            ResourceType::Group => Resource::Group(self.name),
            ResourceType::TransactionalId => Resource::TransactionalId(self.name),
            ResourceType::DelegationToken => Resource::Token(self.name),
            ResourceType::User => Resource::User(self.name),
        }
    }
}

impl AccessService {
    /// Returns a caller for each user and group that an ACL or a role names, from each address that its ACLs name, and one that nothing
    /// names. Users in several groups are left out, because the cluster does not know them.
    pub(crate) fn distinct_callers(&self) -> Vec<(Principal, IpAddr)> {
        let (image, anywhere) = (self.local_shards.image.load(), IpAddr::from(Ipv4Addr::UNSPECIFIED));
        let mut addresses = BTreeMap::<&str, BTreeSet<IpAddr>>::new();
        for acl in image.acls().iter() {
            let first_address = acl.host.split('/').next().and_then(|address| address.parse().ok());
            addresses.entry(&acl.principal).or_default().insert(first_address.unwrap_or(anywhere));
        }
        let members = Vec::from_iter(image.roles().iter());
        let of_members =
            members.iter().filter_map(|one| Some((one.member.as_str(), addresses.get(one.role.as_str())?)));
        let named = addresses
            .iter()
            .map(|(name, from)| (*name, from))
            .filter(|(name, _)| !name.starts_with(ROLE_PREFIX));
        let caller = |name: &str| match name.strip_prefix(GROUP_PREFIX) {
            Some(group) => Principal::user(ANY).with_groups([group]),
            None => Principal::named(name),
        };
        let all = named
            .chain(of_members)
            .flat_map(|(name, from)| from.iter().map(move |from| (caller(name), *from)));
        all.chain([(Principal::user(ANY), anywhere)]).collect()
    }

    /// Evaluates an access check. The caller must be allowed to describe the cluster. `caller_address` is used if the check names no host.
    ///
    /// # Errors
    /// If a field of the check is invalid.
    pub fn check_access(&self, check: &Check, caller_address: IpAddr) -> Result<Decision<Acl>, Failure> {
        let parsed = ParsedAccessCheck::parse(check, caller_address)?;
        let ParsedAccessCheck { ref principal, address, operation, kind, name } = parsed;
        let may = |principal: &Principal| self.may(principal, address, operation, parsed.resource());
        let (allowed, host) = (may(principal), address.to_string());
        if !self.authorizer.has_acls() {
            let reason = Reason::NoAuthorizer;
            return Ok(Decision { allowed, reason, host, roles: Vec::new(), rules: Vec::new() });
        }
        let image = self.local_shards.image.load();
        let subject = principal.subject(&image, &host);
        let has_no_acls = image.acls().decide(subject, operation, kind, name) == Verdict::NoAcls;
        let rules = image.acls().applicable_acls(subject, operation, kind, name);
        let reason = match (allowed, rules.first().map(|acl| acl.permission)) {
            _ if allowed != may(principal) => Reason::Unknown,
            (true, Some(Permission::Allow)) => Reason::AllowRule,
            (true, None) if has_no_acls && may(&Principal::named(EMPTY_PRINCIPAL)) => Reason::AllowEveryone,
            (true, _) => Reason::SuperUser,
            (false, Some(Permission::Deny)) => Reason::DenyRule,
            (false, Some(Permission::Allow)) if !self.is_audit_topic(parsed.resource()) => Reason::Unknown,
            (false, _) => Reason::NoRule,
        };
        let rules = rules.into_iter().take(RULES_MAX).cloned().collect();
        Ok(Decision { allowed, reason, roles: self.roles_of(principal), rules, host })
    }
}
