//! Decides what to change in a user's password, a role's members, and the ACLs and quotas of both. Pure.
//!
//! Invariant: rules are added before others are removed, so an operation that the old and the new spec both allow is never
//! refused for lack of a rule, and one that both deny is never allowed.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Principal;
use super::spec::{Acl, Operation, PatternType, Quotas, ResourceType};

/// A rule, in the form of the REST API.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct Rule {
    pub principal: String,
    pub permission: String,
    pub operation: String,
    pub resource: String,
    pub host: String,
    #[serde(default)]
    pub literal: bool,
}

/// The quotas of a user or a role, in the form of the REST API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
pub struct Limits {
    pub produce: Option<f64>,
    pub fetch: Option<f64>,
    pub requests: Option<f64>,
    pub mutations: Option<f64>,
}

/// What a user or a role has, or shall have, beside a password.
#[derive(Clone, Debug, Default)]
pub struct Rights {
    pub rules: BTreeSet<Rule>,
    pub limits: Limits,
    /// The principals of a role's members.
    pub members: BTreeSet<String>,
}

/// How the cluster's password compares with the wanted one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Credential {
    /// It is right, or not the operator's business.
    Fine,
    /// It is missing or different.
    Wrong,
    /// The user shall have none.
    Unwanted,
}

#[derive(Debug, PartialEq)]
pub enum Step {
    SetPassword,
    DeletePassword,
    AddRules(Vec<Rule>),
    RemoveRules(Vec<Rule>),
    SetQuotas(Limits),
    AddMembers(Vec<String>),
    RemoveMembers(Vec<String>),
}

impl Rights {
    pub fn of(principal: Principal, acls: &[Acl], quotas: Option<&Quotas>, members: &[String]) -> Self {
        let quotas = quotas.cloned().unwrap_or_default();
        let limits = Limits {
            produce: quotas.producer_byte_rate.map(|rate| rate as f64),
            fetch: quotas.consumer_byte_rate.map(|rate| rate as f64),
            requests: quotas.request_percentage,
            mutations: quotas.controller_mutation_rate,
        };
        let rules = acls.iter().flat_map(|acl| rules(principal, acl)).collect();
        Self { rules, limits, members: members.iter().cloned().collect() }
    }
}

fn rules(principal: Principal, acl: &Acl) -> Vec<Rule> {
    // The REST API's words are the variants' names in lower case.
    let word = |variant: &dyn std::fmt::Debug| format!("{variant:?}").to_lowercase();
    let (kind, name) = (word(&acl.resource), acl.name.as_deref().unwrap_or_default());
    let resource = match (acl.resource, acl.pattern_type) {
        (ResourceType::Cluster, _) => kind,
        (_, PatternType::Literal) => format!("{kind}:{name}"),
        (_, PatternType::Prefixed) => format!("{kind}:{name}*"),
    };
    let rule = |operation: &Operation| Rule {
        principal: principal.to_string(),
        permission: word(&acl.permission),
        operation: word(operation),
        resource: resource.clone(),
        host: acl.host.clone(),
        literal: false,
    };
    acl.operations.iter().map(rule).collect()
}

/// A password is deleted first and set last, so that nobody logs in with it before its limits hold.
/// Likewise, members leave before the rules change and join afterwards, so that they get only the rules of their own spec.
pub fn plan(wanted: &Rights, actual: &Rights, credential: Credential) -> Vec<Step> {
    let mut missing: Vec<_> = wanted.rules.difference(&actual.rules).cloned().collect();
    missing.sort_by_key(|rule| rule.permission != "deny");
    // A rule that denies may shield one that allows, so it goes last.
    let mut extra: Vec<_> = actual.rules.difference(&wanted.rules).cloned().collect();
    extra.sort_by_key(|rule| rule.permission == "deny");
    let joining: Vec<_> = wanted.members.difference(&actual.members).cloned().collect();
    let leaving: Vec<_> = actual.members.difference(&wanted.members).cloned().collect();
    let leave = (!leaving.is_empty()).then_some(Step::RemoveMembers(leaving));
    // If the rules stay, members leave last: a user who is replaced by its group then has the role throughout.
    let (leave_first, leave_last) = if wanted.rules == actual.rules { (None, leave) } else { (leave, None) };
    let steps = [
        (credential == Credential::Unwanted).then_some(Step::DeletePassword),
        leave_first,
        (wanted.limits != actual.limits).then_some(Step::SetQuotas(wanted.limits)),
        (!missing.is_empty()).then_some(Step::AddRules(missing)),
        (!extra.is_empty()).then_some(Step::RemoveRules(extra)),
        (!joining.is_empty()).then_some(Step::AddMembers(joining)),
        leave_last,
        (credential == Credential::Wrong).then_some(Step::SetPassword),
    ];
    steps.into_iter().flatten().collect()
}

impl Step {
    /// An event's reason and note.
    pub fn describe(&self) -> (&'static str, String) {
        let list = |rules: &[Rule]| {
            let text = |rule: &Rule| {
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
            Self::SetQuotas(limits) if *limits == Limits::default() => {
                ("QuotasSet", "lifted the quotas".to_owned())
            }
            Self::SetQuotas(_) => ("QuotasSet", "set the quotas".to_owned()),
            Self::AddMembers(members) => ("MembersAdded", format!("added {}", members.join(", "))),
            Self::RemoveMembers(members) => ("MembersRemoved", format!("removed {}", members.join(", "))),
        }
    }
}
