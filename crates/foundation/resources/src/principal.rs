//! Plans the changes to a user's password, a role's members, and the ACLs and quotas of both. Does no I/O.
//!
//! Invariant: new rules are added before old ones are removed. So an operation that both the old and the new spec allow is never denied for
//! lack of a rule, and an operation that both deny is never allowed.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::access::{Acl, Operation, PatternType, Quotas, ResourceType};

/// An ACL rule, as the REST API represents it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct AclRule {
    pub principal: String,
    pub permission: String,
    pub operation: String,
    pub resource: String,
    pub host: String,
    #[serde(default)]
    pub literal: bool,
}

/// The quotas of a user or a role, as the REST API represents them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
pub struct QuotaLimits {
    pub produce: Option<f64>,
    pub fetch: Option<f64>,
    pub requests: Option<f64>,
    pub mutations: Option<f64>,
}

/// The actual or desired ACLs, quotas and members of a user or a role. The password is handled separately.
#[derive(Clone, Debug, Default)]
pub struct PrincipalSettings {
    pub rules: BTreeSet<AclRule>,
    pub limits: QuotaLimits,
    /// The principals of a role's members.
    pub members: BTreeSet<String>,
}

/// The change that a user's password in the cluster needs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum PasswordAction {
    /// The password is correct, or the operator does not manage it.
    Keep,
    /// The password is missing, or differs from the one in the Secret.
    Set,
    /// The user has a password and should have none.
    Delete,
}

#[derive(Debug, PartialEq)]
pub enum Step {
    SetPassword,
    DeletePassword,
    AddRules(Vec<AclRule>),
    RemoveRules(Vec<AclRule>),
    SetQuotas(QuotaLimits),
    AddMembers(Vec<String>),
    RemoveMembers(Vec<String>),
}

impl From<&Quotas> for QuotaLimits {
    fn from(quotas: &Quotas) -> Self {
        Self {
            produce: quotas.producer_byte_rate.map(|rate| rate as f64),
            fetch: quotas.consumer_byte_rate.map(|rate| rate as f64),
            requests: quotas.request_percentage,
            mutations: quotas.controller_mutation_rate,
        }
    }
}

impl PrincipalSettings {
    pub fn from_spec(principal: &str, acls: &[Acl], quotas: Option<&Quotas>, members: &[String]) -> Self {
        let limits = quotas.map(QuotaLimits::from).unwrap_or_default();
        let rules = acls.iter().flat_map(|acl| expand_acl_rules(principal, acl)).collect();
        Self { rules, limits, members: members.iter().cloned().collect() }
    }
}

/// Returns the rule for each operation of an ACL.
pub fn expand_acl_rules(principal: &str, acl: &Acl) -> Vec<AclRule> {
    // The REST API uses the variant names in lower case.
    let api_name = |variant: &dyn std::fmt::Debug| format!("{variant:?}").to_lowercase();
    let (kind, name) = (api_name(&acl.resource), acl.name.as_deref().unwrap_or_default());
    let resource = match (acl.resource, acl.pattern_type) {
        (ResourceType::Cluster, _) => kind,
        (_, PatternType::Literal) => format!("{kind}:{name}"),
        (_, PatternType::Prefixed) => format!("{kind}:{name}*"),
    };
    let rule = |operation: &Operation| AclRule {
        principal: principal.to_owned(),
        permission: api_name(&acl.permission),
        operation: api_name(operation),
        resource: resource.clone(),
        host: acl.host.clone(),
        literal: acl.pattern_type == PatternType::Literal && name != "*" && name.ends_with('*'),
    };
    acl.operations.iter().map(rule).collect()
}

/// Returns the steps that turn `actual` into `desired`, in the order in which they must run.
///
/// A password is deleted first and set last, so that nobody can log in with it before the user's ACLs and quotas apply. Likewise, old
/// members are removed before the rules change and new ones are added afterwards, so that a member only gets the rules of the spec that
/// lists it.
pub fn plan(
    desired: &PrincipalSettings,
    actual: &PrincipalSettings,
    password_action: PasswordAction,
) -> Vec<Step> {
    let mut missing: Vec<_> = desired.rules.difference(&actual.rules).cloned().collect();
    missing.sort_by_key(|rule| rule.permission != "deny");
    // A deny rule may restrict an allow rule, so deny rules are removed last.
    let mut extra: Vec<_> = actual.rules.difference(&desired.rules).cloned().collect();
    extra.sort_by_key(|rule| rule.permission == "deny");
    let joining: Vec<_> = desired.members.difference(&actual.members).cloned().collect();
    let leaving: Vec<_> = actual.members.difference(&desired.members).cloned().collect();
    let remove_members = (!leaving.is_empty()).then_some(Step::RemoveMembers(leaving));
    // If the rules do not change, remove members last, so that a user who is replaced by its group never loses the role.
    let (remove_members_first, remove_members_last) =
        if desired.rules == actual.rules { (None, remove_members) } else { (remove_members, None) };
    let steps = [
        (password_action == PasswordAction::Delete).then_some(Step::DeletePassword),
        remove_members_first,
        (desired.limits != actual.limits).then_some(Step::SetQuotas(desired.limits)),
        (!missing.is_empty()).then_some(Step::AddRules(missing)),
        (!extra.is_empty()).then_some(Step::RemoveRules(extra)),
        (!joining.is_empty()).then_some(Step::AddMembers(joining)),
        remove_members_last,
        (password_action == PasswordAction::Set).then_some(Step::SetPassword),
    ];
    steps.into_iter().flatten().collect()
}

impl Step {
    /// Returns the reason and the note of the Kubernetes event for this step.
    pub fn describe(&self) -> (&'static str, String) {
        let list = |rules: &[AclRule]| {
            let text = |rule: &AclRule| {
                let from = if rule.host == "*" { String::new() } else { format!(" from {}", rule.host) };
                format!("{} {} {}{from}", rule.permission, rule.operation, rule.resource)
            };
            rules.iter().map(text).collect::<Vec<_>>().join(", ")
        };
        match self {
            Self::SetPassword => ("PasswordSet", "set the password".to_owned()),
            Self::DeletePassword => ("PasswordDeleted", "deleted the password".to_owned()),
            Self::AddRules(rules) => ("AclsAdded", format!("added {}", list(rules))),
            Self::RemoveRules(rules) => ("AclsRemoved", format!("removed {}", list(rules))),
            Self::SetQuotas(limits) if *limits == QuotaLimits::default() => {
                ("QuotasSet", "lifted the quotas".to_owned())
            }
            Self::SetQuotas(_) => ("QuotasSet", "set the quotas".to_owned()),
            Self::AddMembers(members) => ("MembersAdded", format!("added {}", members.join(", "))),
            Self::RemoveMembers(members) => ("MembersRemoved", format!("removed {}", members.join(", "))),
        }
    }
}
