//! `/api/v1/acls/check`: whether a principal may do something, and why.
//!
//! Invariant: the verdict is that of the broker's authorizer. The rules only explain it, and [`Acls::decide`] says which of them match.

use std::net::IpAddr;

use axum::Json;
use klamm_broker::{Principal, Resource};
use klamm_client::ErrorCode;
use klamm_security::{
    ANY, Acl, AclFilter, Acls, Asker, Operation, Pattern, Permission, ResourceType, Verdict, resource,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Body, access::Rule, page::LIMIT_MAX};
use crate::{caller::Caller, problem::Problem};

/// A principal of no type, as which nobody can log in: it may do only what everyone may.
const NOBODY: &str = ":";

/// What a principal wants to do.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AclCheck {
    /// Who does it.
    #[schema(example = "User:alice")]
    principal: String,
    /// One operation, such as `read`; not `all`.
    #[schema(example = "read")]
    operation: String,
    /// One resource: `topic:NAME`, `group:NAME`, `transactionalid:NAME`, `delegationtoken:ID`, `user:PRINCIPAL` or `cluster`. It need not exist.
    #[schema(example = "topic:orders")]
    resource: String,
    /// The IP address from which the principal connects; the caller's if it is not given.
    #[schema(example = "10.0.0.7")]
    host: Option<String>,
}

/// What decides a check.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum AclCheckReason {
    /// The cluster has no authorizer: clients may do everything but what only brokers do.
    NoAuthorizer,
    /// The rules do not allow it, but the principal is in `super.users`.
    SuperUser,
    /// A rule denies it.
    DenyRule,
    /// A rule allows the operation, or one that implies it.
    AllowRule,
    /// No rule allows it.
    NoRule,
    /// No rule names the resource, and `allow.everyone.if.no.acl.found` is set.
    AllowEveryone,
    /// The rules changed during the check.
    Unknown,
}

/// The authorizer's verdict.
#[derive(Serialize, ToSchema)]
pub(super) struct AclCheckResult {
    /// Whether the principal may do it.
    allowed: bool,
    reason: AclCheckReason,
    /// The address for which this holds.
    host: String,
    /// The rules that match the principal, the address, the operation and the resource: at most 1000, those that deny first.
    rules: Vec<Rule>,
}

/// A check whose parts are valid.
struct Question<'a> {
    principal: &'a str,
    address: IpAddr,
    operation: Operation,
    kind: ResourceType,
    name: &'a str,
}

impl<'a> Question<'a> {
    fn parse(check: &'a AclCheck, caller_address: IpAddr) -> Result<Self, Problem> {
        let bad = |what: &str, value: &str, expected: &str| {
            Problem::bad(format!("\"{value:.255}\" is not a valid {what}; expected {expected}"))
        };
        let AclCheck { principal, operation, resource: text, host } = check;
        if principal.split_once(':').is_none_or(|(kind, name)| kind.is_empty() || name.is_empty()) {
            return Err(bad("principal", principal, "a type and a name, such as User:alice"));
        }
        let operation = Operation::named(operation)
            .filter(|operation| *operation != Operation::All)
            .ok_or_else(|| bad("operation", operation, "a single one, such as read"))?;
        let (kind, _, name) = resource(text)
            .filter(|(_, pattern, name)| *pattern == Pattern::Literal && *name != ANY)
            .ok_or_else(|| bad("resource", text, "a single one, such as topic:orders or cluster"))?;
        let address = match host {
            Some(host) => host.parse().map_err(|_| bad("host", host, "an IP address"))?,
            None => caller_address,
        };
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

    /// Whether a rule applies: it does if, turned into the only rule and an allowing one, it allows this.
    fn matches(&self, acl: &Acl) -> bool {
        // Only rules that allow extend to the operations that theirs implies.
        if acl.permission == Permission::Deny && ![self.operation, Operation::All].contains(&acl.operation) {
            return false;
        }
        let mut alone = Acls::default();
        alone.add(Acl { permission: Permission::Allow, ..acl.clone() });
        let asker = Asker { principal: self.principal, host: &self.address.to_string() };
        alone.decide(asker, self.operation, self.kind, self.name) == Verdict::Allowed
    }
}

/// Check whether a principal may do an operation on a resource
#[utoipa::path(post, path = "/api/v1/acls/check", tag = "access", request_body = AclCheck,
    responses((status = 200, body = AclCheckResult), Problem))]
pub(super) async fn check_access(
    caller: Caller,
    Body(check): Body<AclCheck>,
) -> Result<Json<AclCheckResult>, Problem> {
    let question = Question::parse(&check, caller.identity.address.ip())?;
    let may = |principal: &str| {
        let principal = Principal::named(principal);
        caller.watched.broker.may(&principal, question.address, question.operation, question.resource())
    };
    let host = question.address.to_string();
    let allowed_before = may(question.principal);
    let filter = AclFilter { resource: Some(question.kind), ..AclFilter::default() };
    let mut rules = match caller.client().acls(&filter).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
            let reason = AclCheckReason::NoAuthorizer;
            return Ok(Json(AclCheckResult { allowed: allowed_before, reason, host, rules: Vec::new() }));
        }
        listed => listed?,
    };
    let allowed = may(question.principal);
    let on_resource = AclFilter { name: Some(question.name.to_owned()), concerns: true, ..filter };
    rules.retain(|acl| on_resource.matches(acl));
    let is_unruled = rules.is_empty();
    rules.retain(|acl| question.matches(acl));
    rules.sort_by_key(|acl| acl.permission == Permission::Allow);
    let reason = match (allowed, rules.first().map(|acl| acl.permission)) {
        _ if allowed != allowed_before => AclCheckReason::Unknown,
        (true, Some(Permission::Allow)) => AclCheckReason::AllowRule,
        (true, None) if is_unruled && may(NOBODY) => AclCheckReason::AllowEveryone,
        (true, _) => AclCheckReason::SuperUser,
        (false, Some(Permission::Deny)) => AclCheckReason::DenyRule,
        (false, Some(Permission::Allow)) => AclCheckReason::Unknown,
        (false, None) => AclCheckReason::NoRule,
    };
    let rules = rules.iter().take(LIMIT_MAX).map(Rule::of).collect();
    Ok(Json(AclCheckResult { allowed, reason, host, rules }))
}
