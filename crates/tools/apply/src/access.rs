//! Plans and makes the changes of users, roles, teams and other principals.

use std::collections::{BTreeMap, BTreeSet};

use klamm_api::access::AccessClient;
use klamm_client::{Client, Effect};
use klamm_resources::principal::{AclRule, PasswordAction, PrincipalSettings, Step, plan};
use klamm_security::{ANY, Acl, Pattern, Permission, Quota, QuotaOwner, ROLE_PREFIX, ResourceType};

use crate::{
    Action, ApplyError, Change, Problem,
    cluster::AccessRules,
    draft::{Draft, Item},
    error::Document,
    format::CapsSpec,
    ledger::{Entry, Key},
    resources::{Described, PrincipalResource},
    rules::{
        Rates, USER_PREFIX, acl_of, describe_rate_changes, quota_owner, quotas_of, rate_changes, rate_label,
        rates_of, rule_of,
    },
};

/// The most ACLs in a request.
const ACLS_PER_REQUEST_MAX: usize = 1_000;

pub(crate) struct PrincipalWork {
    pub(crate) principal: String,
    pub(crate) steps: Vec<Step>,
    pub(crate) rate_changes: Vec<(Quota, Option<f64>)>,
    pub(crate) caps: Option<CapsSpec>,
    /// Whether the user loses its password and is revoked.
    deletes_user: bool,
}

/// Returns the name of a user, or None for `User:*` and other principals.
fn user_name(principal: &str) -> Option<&str> {
    principal.strip_prefix(USER_PREFIX).filter(|name| ![ANY, "ANONYMOUS"].contains(name))
}

/// The state of the cluster that principals are compared with.
pub(crate) struct Observed<'a> {
    pub(crate) rules: &'a AccessRules,
    pub(crate) quotas: &'a BTreeMap<QuotaOwner, Rates>,
    /// The users with a password; None if the caller may not list them.
    pub(crate) users: Option<BTreeSet<String>>,
}

impl Observed<'_> {
    fn rates(&self, principal: &str) -> Rates {
        quota_owner(principal).and_then(|owner| self.quotas.get(&owner)).cloned().unwrap_or_default()
    }

    fn settings(&self, principal: &str) -> PrincipalSettings {
        PrincipalSettings {
            rules: self.rules.acls.get(principal).into_iter().flatten().map(rule_of).collect(),
            limits: (&quotas_of(&self.rates(principal))).into(),
            members: self.rules.members.get(principal).cloned().unwrap_or_default(),
        }
    }

    fn has_password(&self, principal: &str) -> bool {
        user_name(principal).zip(self.users.as_ref()).is_some_and(|(name, users)| users.contains(name))
    }

    fn exists(&self, principal: &str) -> bool {
        self.rules.acls.contains_key(principal)
            || self.rules.members.contains_key(principal)
            || !self.rates(principal).is_empty()
    }

    /// Whether the cluster certainly knows nothing of this user.
    fn is_new_user(&self, principal: &str) -> bool {
        self.users.is_some()
            && !self.exists(principal)
            && !self.has_password(principal)
            && !self.rules.members.values().flatten().any(|member| member == principal)
    }

    /// Returns the change of a principal, unless it has the desired state.
    fn change(
        &self,
        action: Action,
        principal: &str,
        desired: &PrincipalSettings,
        caps: Option<&CapsSpec>,
        deletes_user: bool,
    ) -> Option<(Change, PrincipalWork)> {
        let steps = plan(desired, &self.settings(principal), PasswordAction::Keep);
        let rate_changes = rate_changes(&rates_of(desired.limits), &self.rates(principal));
        let caps = caps
            .filter(|caps| **caps != self.rules.caps.get(principal).cloned().unwrap_or_default())
            .cloned();
        let rule = |verb: &str, rule: &AclRule| format!("{verb} {}", rule_label(rule));
        let mut details = Vec::new();
        for step in &steps {
            match step {
                Step::AddRules(rules) => details.extend(rules.iter().map(|one| rule("add", one))),
                Step::RemoveRules(rules) => details.extend(rules.iter().map(|one| rule("remove", one))),
                Step::AddMembers(members) => {
                    details.extend(members.iter().map(|member| format!("add member {member}")))
                }
                Step::RemoveMembers(members) => {
                    details.extend(members.iter().map(|member| format!("remove member {member}")))
                }
                Step::SetQuotas(_) => details.extend(describe_rate_changes(&rate_changes)),
                Step::SetPassword | Step::DeletePassword => {}
            }
        }
        details.extend(caps.as_ref().map(|caps| format!("set caps {}", serde_json::json!(caps))));
        if deletes_user {
            let password = if self.has_password(principal) { "delete its password, and " } else { "" };
            details.push(format!("{password}end its logins and memberships"));
        }
        let work = PrincipalWork { principal: principal.to_owned(), steps, rate_changes, caps, deletes_user };
        (!details.is_empty()).then(|| (Change::new(action, label(principal), details), work))
    }
}

fn rule_label(rule: &AclRule) -> String {
    let from = if rule.host == ANY { String::new() } else { format!(" from {}", rule.host) };
    format!("{} {} {}{from}", rule.permission, rule.operation, rule.resource)
}

pub(crate) fn label(principal: &str) -> String {
    match (
        principal.strip_prefix(ROLE_PREFIX),
        principal.strip_prefix(USER_PREFIX).filter(|name| *name != ANY),
    ) {
        (Some(role), _) => format!("role {role}"),
        (_, Some(user)) => format!("user {user}"),
        _ => format!("ACLs of {principal}"),
    }
}

impl PrincipalWork {
    pub(crate) fn added_rules(&self) -> impl Iterator<Item = &AclRule> {
        self.steps.iter().flat_map(|step| if let Step::AddRules(rules) = step { &rules[..] } else { &[] })
    }
}

/// Returns the mistake in a rule that is new to the cluster.
fn check_rule(rule: &AclRule, document: &Document) -> Result<Acl, Problem> {
    let acl = acl_of(rule)
        .ok_or_else(|| document.problem("acls", format!("{} is not a resource", rule.resource)))?;
    if acl.name.ends_with(ANY) && (acl.name != ANY || acl.pattern == Pattern::Prefixed) {
        return Err(
            document.problem(&acl.name, "for a prefix, leave out the * and set patternType: Prefixed")
        );
    }
    let word = if acl.host != ANY {
        &acl.host
    } else if acl.resource == ResourceType::Cluster {
        "Cluster"
    } else {
        &acl.name
    };
    match acl.defect() {
        Some(defect) => Err(document.problem(
            word,
            format!("the rule {} {} would have no effect: {defect}", rule.operation, rule.resource),
        )),
        None => Ok(acl),
    }
}

/// Checks the change of a resource. `grants` has the ACLs with which teams own prefixes after the plan.
fn check(
    work: &PrincipalWork,
    is_team: bool,
    document: &Document,
    rules: &AccessRules,
    grants: &[Acl],
) -> Result<(), Problem> {
    if let Some(reason) = rules.lacks_roles.as_ref().filter(|_| work.principal.starts_with(ROLE_PREFIX)) {
        return Err(document.problem("kind", reason));
    }
    for rule in work.added_rules() {
        let acl = check_rule(rule, document)?;
        if let Some(reason) = rules.lacks_acls {
            return Err(document.problem("acls", reason));
        }
        if let Some(other) = grants
            .iter()
            .find(|other| is_team && acl.is_team_grant() && other.overlaps_team(&acl.principal, &acl.name))
        {
            let message = format!(
                "the prefix {} overlaps {}, which {} owns",
                acl.name,
                other.resource_text(),
                other.principal
            );
            return Err(document.problem(&acl.name, message));
        }
    }
    let owns_prefix = grants
        .iter()
        .any(|acl| acl.principal == work.principal && acl.resource != ResourceType::TransactionalId);
    if is_team && !owns_prefix { Err(document.problem("prefixes", "a team needs a prefix")) } else { Ok(()) }
}

pub(crate) fn plan_principals(
    resources: &Described<String, PrincipalResource>,
    observed: &Observed<'_>,
    draft: &mut Draft,
) -> Vec<Item<PrincipalWork>> {
    let (mut items, mut without_password) = (Vec::new(), Vec::new());
    for (principal, (resource, document)) in resources {
        let (key, exists) = (Key::Principal(principal.clone()), observed.exists(principal));
        let created = !exists || draft.stored.get(&key).is_some_and(|entry| entry.created);
        let PrincipalSettings { rules, limits, members } = &resource.settings;
        let mut keys = Vec::from_iter(rules.iter().map(rule_label).chain(members.iter().cloned()));
        keys.extend(rates_of(*limits).iter().map(rate_label));
        let owns_user = match draft.stored.get(&key) {
            Some(entry) => entry.owns_user,
            None => resource.is_user && user_name(principal).is_some() && observed.is_new_user(principal),
        };
        draft.entries.insert(key.clone(), Entry { created, keys, owns_user, ..Entry::default() });
        let user = principal.strip_prefix(USER_PREFIX).filter(|_| resource.needs_password);
        without_password
            .extend(user.filter(|user| observed.users.as_ref().is_some_and(|users| !users.contains(*user))));
        let action = if exists { Action::Update } else { Action::Create };
        if let Some((change, work)) =
            observed.change(action, principal, &resource.settings, resource.caps.as_ref(), false)
        {
            items.push(Item { key, change, work, document: Some(document.clone()) });
        }
    }
    draft.notes.extend(
        without_password
            .iter()
            .map(|user| format!("user {user} has no password yet; `klamm user set` gives it one")),
    );
    let existing = |key: &Key| {
        if let Key::Principal(name) = key {
            (observed.exists(name) || observed.has_password(name)).then(|| name.clone())
        } else {
            None
        }
    };
    for (principal, key, entry) in draft.abandoned(existing) {
        if draft.decide_prune(&label(&principal), &key, &entry, None) {
            let (applied, mut rest, mut rates) =
                (BTreeSet::from_iter(&entry.keys), observed.settings(&principal), observed.rates(&principal));
            rest.rules.retain(|rule| !applied.contains(&rule_label(rule)));
            rest.members.retain(|member| !applied.contains(member));
            rates.retain(|quota, rate| !applied.contains(&rate_label((quota, rate))));
            rest.limits = (&quotas_of(&rates)).into();
            let has_rest = !(rest.rules.is_empty() && rest.members.is_empty() && rates.is_empty());
            draft.note_rest(&label(&principal), has_rest);
            let is_declared = resources.values().any(|(role, _)| role.settings.members.contains(&principal));
            let is_foreign_member = observed.rules.members.iter().any(|(role, members)| {
                let applied = draft.stored.get(&Key::Principal(role.clone()));
                members.contains(&principal) && applied.is_none_or(|entry| !entry.keys.contains(&principal))
            });
            // Whatever else refers to the user shows that somebody relies on it.
            let deletes_user = entry.owns_user && !(has_rest || is_declared || is_foreign_member);
            if !deletes_user && observed.has_password(&principal) {
                let user = label(&principal);
                draft.notes.push(format!("{user} keeps its password; `klamm user delete` ends its access"));
            }
            let action = if has_rest { Action::Update } else { Action::Delete };
            let no_caps = (!has_rest).then(CapsSpec::default);
            let removal = observed.change(action, &principal, &rest, no_caps.as_ref(), deletes_user);
            items.extend(removal.map(|(change, work)| Item { key, change, work, document: None }));
        }
    }
    let changed = BTreeSet::from_iter(items.iter().map(|item| &item.work.principal));
    let unchanged = observed
        .rules
        .acls
        .iter()
        .filter(|(principal, _)| !changed.contains(principal))
        .flat_map(|(_, acls)| acls.iter().cloned());
    let desired = changed
        .iter()
        .filter_map(|principal| resources.get(*principal))
        .flat_map(|(resource, _)| &resource.settings.rules);
    let grants = Vec::from_iter(unchanged.chain(desired.filter_map(acl_of)).filter(Acl::is_team_grant));
    for item in &items {
        if let Some((resource, document)) = resources.get(&item.work.principal) {
            draft
                .problems
                .extend(check(&item.work, resource.caps.is_some(), document, observed.rules, &grants).err());
        }
    }
    // Principals with rights on the cluster change first, so that a caller whose rights move to one of them keeps them throughout.
    let is_for_cluster =
        |acl: Acl| (acl.resource, acl.permission) == (ResourceType::Cluster, Permission::Allow);
    items.sort_by_cached_key(|item| {
        let rules = resources
            .get(&item.work.principal)
            .into_iter()
            .flat_map(|(resource, _)| &resource.settings.rules);
        let only_adds =
            !item.work.steps.iter().any(|step| matches!(step, Step::RemoveRules(_) | Step::RemoveMembers(_)));
        (!only_adds, !rules.filter_map(acl_of).any(is_for_cluster))
    });
    items
}

/// Returns the new deny rules that can never match, for reasons that only the brokers know.
pub(crate) async fn useless_denials(client: &Client, items: &[Item<PrincipalWork>]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for Item { work, document, .. } in items {
        let denial = work.added_rules().filter_map(acl_of).find(|acl| acl.permission == Permission::Deny);
        if let Some((acl, document)) = denial.zip(document.as_ref()) {
            let exemption = AccessClient::of(client).exemption(&work.principal).await;
            let error = acl.check_denial(exemption).err().filter(|_| acl.defect().is_none());
            problems.extend(error.map(|error| document.problem("acls", error)));
        }
    }
    problems
}

impl PrincipalWork {
    pub(crate) async fn alter_quotas(
        &self,
        client: &Client,
        effect: Effect,
    ) -> Result<(), klamm_client::Error> {
        match quota_owner(&self.principal).filter(|_| !self.rate_changes.is_empty()) {
            Some(owner) => client.alter_quotas(&owner, &self.rate_changes, effect).await,
            None => Ok(()),
        }
    }

    pub(crate) async fn execute(
        &self,
        client: &Client,
        access: &AccessClient,
        action: Action,
    ) -> Result<(), ApplyError> {
        let role = self.principal.strip_prefix(ROLE_PREFIX);
        if let Some(role) = role.filter(|_| action == Action::Delete) {
            return Ok(access.delete_role(role).await?);
        }
        if let Some(user) = user_name(&self.principal).filter(|_| self.deletes_user) {
            // Kafka can't revoke a user, but can delete its password.
            match client.users().await?.iter().find(|listed| listed.name == user) {
                Some(listed) => client.delete_user(listed).await?,
                None => match access.revoke(&self.principal).await {
                    Ok(_) | Err(klamm_api::access::Error::NotServed) => {}
                    Err(error) => return Err(error.into()),
                },
            }
        }
        let (role, mut caps) = (role.unwrap_or_default(), self.caps.clone());
        let acls = |rules: &[AclRule]| Vec::from_iter(rules.iter().filter_map(acl_of));
        for step in &self.steps {
            match step {
                Step::AddRules(rules) => {
                    for rules in rules.chunks(ACLS_PER_REQUEST_MAX) {
                        client.add_acls(&acls(rules)).await?;
                    }
                }
                Step::RemoveRules(rules) => {
                    for rules in rules.chunks(ACLS_PER_REQUEST_MAX) {
                        client.remove_acls(&acls(rules)).await?;
                    }
                }
                Step::SetQuotas(_) => self.alter_quotas(client, Effect::Apply).await?,
                Step::AddMembers(members) => {
                    // New members find the caps in place.
                    if let Some(caps) = caps.take() {
                        access.set_caps(role, caps.into()).await?;
                    }
                    access.add_members(role, members.clone()).await?;
                }
                Step::RemoveMembers(members) => _ = access.remove_members(role, members.clone()).await?,
                Step::SetPassword | Step::DeletePassword => {}
            }
        }
        if let Some(caps) = caps {
            access.set_caps(role, caps.into()).await?;
        }
        Ok(())
    }
}
