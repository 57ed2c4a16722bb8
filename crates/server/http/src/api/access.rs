//! `/api/v1/users`, `/api/v1/acls` and `/api/v1/quotas`.

use axum::{Json, http::StatusCode};
use klamm_client::Effect;
use klamm_security::{
    ANY, Acl, AclFilter, Named, Operation, Pattern, Permission, Quota, QuotaOwner, resource,
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{Body, Path, Query, page::Page};
use crate::{caller::Caller, problem::Problem};

const SEARCH_CHARS_MAX: usize = 1000;

/// A user.
#[derive(Serialize, ToSchema)]
pub(super) struct User {
    /// The user's name.
    name: String,
    /// The SASL mechanisms with which the user can authenticate.
    mechanisms: Vec<&'static str>,
}

/// A user's password.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Password {
    /// The password.
    #[schema(min_length = 1)]
    password: String,
}

/// A rule of an access control list.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Rule {
    /// `User:NAME`, `Group:NAME` or `Role:NAME`; `User:*` for everyone.
    #[schema(example = "User:alice")]
    principal: String,
    /// `allow` or `deny`.
    #[schema(example = "allow")]
    permission: String,
    /// The operation, such as `read`.
    #[schema(example = "read")]
    operation: String,
    /// The resource: `topic:NAME`, `group:NAME`, `transactionalid:NAME` or `cluster`. A trailing `*` makes the name a prefix.
    #[schema(example = "topic:orders")]
    resource: String,
    /// The address from which the user connects; `*` for any.
    #[serde(default = "any_host")]
    host: String,
    /// If true, a trailing `*` in the resource is part of its name. Responses include this field only if it is true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    literal: bool,
}

fn any_host() -> String {
    ANY.to_owned()
}

/// Filters and paging for the list of rules.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct AclQuery {
    /// Only rules for this principal, such as `User:alice`.
    principal: Option<String>,
    /// Only rules that contain each of these words in one of their fields, ignoring case.
    #[param(max_length = 1000)]
    search: Option<String>,
    /// The `next` value of the previous page.
    after: Option<String>,
    /// The maximum number of results; 100 by default.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
}

/// Filters and paging for the lists of users, roles and quotas.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Selection {
    /// Only items that contain each of these words in a name, ignoring case.
    #[param(max_length = 1000)]
    pub(super) search: Option<String>,
    /// Only items after this name. Pass the `next` value of the previous page.
    pub(super) after: Option<String>,
    /// The maximum number of results; 100 by default.
    #[param(minimum = 1, maximum = 1000)]
    pub(super) limit: Option<usize>,
}

/// The words of a search, in lower case.
pub(super) struct SearchWords(Vec<String>);

impl SearchWords {
    pub(super) fn new(text: Option<&str>) -> Result<Self, Problem> {
        let text = text.unwrap_or_default();
        if text.chars().count() > SEARCH_CHARS_MAX {
            return Err(Problem::bad_request(format!("search is longer than {SEARCH_CHARS_MAX} characters")));
        }
        Ok(Self(text.split_whitespace().map(str::to_lowercase).collect()))
    }

    /// Returns whether each search word occurs in at least one of the fields.
    pub(super) fn matches<'a>(&self, fields: impl IntoIterator<Item = &'a String>) -> bool {
        let text = fields.into_iter().map(|field| field.to_lowercase()).collect::<Vec<_>>().join(" ");
        self.0.iter().all(|word| text.contains(word))
    }
}

/// The quotas of a user, client id or address, enforced on each broker. Null means no limit.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Limits {
    /// The user; `*` for every user without a quota of its own.
    user: Option<String>,
    /// The client id; `*` for every client id without a quota of its own.
    client: Option<String>,
    /// An IP address, which excludes `user` and `client`; `*` for every address without a quota of its own.
    address: Option<String>,
    /// The produce rate, in bytes per second.
    #[schema(minimum = 0)]
    produce: Option<f64>,
    /// The fetch rate, in bytes per second.
    #[schema(minimum = 0)]
    fetch: Option<f64>,
    /// The request processing time, in percent of one processor.
    #[schema(minimum = 0)]
    requests: Option<f64>,
    /// The number of partitions created or deleted per second.
    #[schema(minimum = 0)]
    mutations: Option<f64>,
    /// The number of connections that an address may open per second.
    #[schema(minimum = 0)]
    connections: Option<f64>,
}

/// A page of users.
#[derive(Serialize, ToSchema)]
pub(super) struct Users {
    users: Vec<User>,
    /// The value to pass as `after` for the next page; null on the last page.
    next: Option<String>,
}

/// A page of rules.
#[derive(Serialize, ToSchema)]
pub(super) struct Rules {
    acls: Vec<Rule>,
    /// The value to pass as `after` for the next page; null on the last page.
    next: Option<String>,
}

/// A page of quotas.
#[derive(Serialize, ToSchema)]
pub(super) struct Quotas {
    quotas: Vec<Limits>,
    /// The value to pass as `after` for the next page; null on the last page.
    next: Option<String>,
}

/// List the users who can log in
#[utoipa::path(get, path = "/api/v1/users", tag = "access", params(Selection), responses((status = 200, body = Users), Problem))]
pub(super) async fn users(
    caller: Caller,
    Query(selection): Query<Selection>,
) -> Result<Json<Users>, Problem> {
    let search = SearchWords::new(selection.search.as_deref())?;
    let page = Page { after: selection.after, limit: selection.limit };
    let user = |user: klamm_client::ListedUser| User { name: user.name, mechanisms: user.mechanisms };
    let found = caller.client().users().await?.into_iter().filter(|user| search.matches([&user.name]));
    let (users, next) = page.sorted(found.map(user), |user| user.name.clone())?;
    Ok(Json(Users { users, next }))
}

/// Set a user's password, creating the user if necessary
#[utoipa::path(put, path = "/api/v1/users/{user}", tag = "access", request_body = Password, params(("user" = String, Path)),
    responses((status = 204, description = "The user can log in"), Problem))]
pub(super) async fn set_user(
    caller: Caller,
    Path(user): Path<String>,
    Body(Password { password }): Body<Password>,
) -> Result<StatusCode, Problem> {
    if password.is_empty() {
        return Err(Problem::bad_request("the password is empty"));
    }
    caller.client().set_password(&user, &password).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Delete a user's password, and end its logins, memberships and background work
#[utoipa::path(delete, path = "/api/v1/users/{user}", tag = "access", params(("user" = String, Path)),
    responses((status = 204, description = "The user was deleted"), Problem))]
pub(super) async fn delete_user(caller: Caller, Path(name): Path<String>) -> Result<StatusCode, Problem> {
    let client = caller.client();
    let user = client.users().await?.into_iter().find(|user| user.name == name);
    let user = user.ok_or_else(|| Problem::not_found(format!("there is no user {name}")))?;
    client.delete_user(&user).await?;
    Ok(StatusCode::NO_CONTENT)
}

impl Rule {
    pub(super) fn of(acl: &Acl) -> Self {
        Self {
            principal: acl.principal.clone(),
            permission: acl.permission.name().to_lowercase(),
            operation: acl.operation.name().to_lowercase(),
            resource: acl.resource_text(),
            host: acl.host.clone(),
            literal: acl.pattern == Pattern::Literal && acl.name != ANY && acl.name.ends_with(ANY),
        }
    }

    fn acl(&self) -> Result<Acl, Problem> {
        let bad =
            |field: &str, value: &str| Problem::bad_request(format!("{value:?} is not a valid {field}"));
        let (resource, pattern, name) =
            resource(&self.resource).ok_or_else(|| bad("resource", &self.resource))?;
        let (pattern, name) = match pattern {
            Pattern::Prefixed if self.literal => (Pattern::Literal, format!("{name}{ANY}")),
            _ => (pattern, name.to_owned()),
        };
        Ok(Acl {
            resource,
            pattern,
            name,
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: Operation::named(&self.operation).ok_or_else(|| bad("operation", &self.operation))?,
            permission: Permission::named(&self.permission)
                .ok_or_else(|| bad("permission", &self.permission))?,
        })
    }
}

/// List the rules of the access control lists
#[utoipa::path(get, path = "/api/v1/acls", tag = "access", params(AclQuery), responses((status = 200, body = Rules), Problem))]
pub(super) async fn acls(caller: Caller, Query(query): Query<AclQuery>) -> Result<Json<Rules>, Problem> {
    let filter = AclFilter { principal: query.principal, ..AclFilter::default() };
    let page = Page { after: query.after, limit: query.limit };
    let search = SearchWords::new(query.search.as_deref())?;
    let found = caller.client().acls(&filter).await?.into_iter().filter(|acl| {
        let Rule { principal, permission, operation, resource, host, .. } = &Rule::of(acl);
        search.matches([principal, permission, operation, resource, host])
    });
    let (acls, next) = page.sorted(found, |acl| format!("{acl:?}"))?;
    Ok(Json(Rules { acls: acls.iter().map(Rule::of).collect(), next }))
}

/// Add rules
#[utoipa::path(post, path = "/api/v1/acls", tag = "access", request_body = Vec<Rule>,
    responses((status = 204, description = "Applied"), Problem))]
pub(super) async fn add_acls(caller: Caller, Body(rules): Body<Vec<Rule>>) -> Result<StatusCode, Problem> {
    let acls = rules.iter().map(Rule::acl).collect::<Result<Vec<_>, _>>()?;
    for acl in &acls {
        let exemption = caller.app.broker.access.exemption(&acl.principal);
        acl.check_denial(exemption).map_err(|error| Problem::bad_request(error.to_string()))?;
    }
    caller.client().add_acls(&acls).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Remove rules, ignoring those that do not exist
#[utoipa::path(delete, path = "/api/v1/acls", tag = "access", request_body = Vec<Rule>,
    responses((status = 204, description = "Deleted"), Problem))]
pub(super) async fn remove_acls(caller: Caller, Body(rules): Body<Vec<Rule>>) -> Result<StatusCode, Problem> {
    let acls = rules.iter().map(Rule::acl).collect::<Result<Vec<_>, _>>()?;
    caller.client().remove_acls(&acls).await?;
    Ok(StatusCode::NO_CONTENT)
}

impl Limits {
    fn of((owner, rates): (QuotaOwner, Vec<(Quota, f64)>)) -> Self {
        let name = |name| match name {
            Named::Default => ANY.to_owned(),
            Named::Exactly(name) => name,
        };
        let rate = |quota| rates.iter().find(|(of, _)| *of == quota).map(|(_, rate)| *rate);
        let [produce, fetch, requests, mutations, connections] = Quota::ALL.map(rate);
        let [user, client, address] = [owner.user, owner.client, owner.address].map(|part| part.map(name));
        Self { user, client, address, produce, fetch, requests, mutations, connections }
    }
}

/// List the quotas of users, clients and addresses
#[utoipa::path(get, path = "/api/v1/quotas", tag = "access", params(Selection), responses((status = 200, body = Quotas), Problem))]
pub(super) async fn quotas(
    caller: Caller,
    Query(selection): Query<Selection>,
) -> Result<Json<Quotas>, Problem> {
    let search = SearchWords::new(selection.search.as_deref())?;
    let page = Page { after: selection.after, limit: selection.limit };
    let all = caller.client().quotas().await?.into_iter();
    let found = all.map(|quota| (format!("{:?}", quota.0), Limits::of(quota))).filter(|(_, limits)| {
        search.matches([&limits.user, &limits.client, &limits.address].into_iter().flatten())
    });
    let (quotas, next) = page.sorted(found, |(key, _)| key.clone())?;
    Ok(Json(Quotas { quotas: quotas.into_iter().map(|(_, limits)| limits).collect(), next }))
}

/// Replace all quotas of a user, a client or an address; omitted quotas are removed
#[utoipa::path(put, path = "/api/v1/quotas", tag = "access", request_body = Limits, responses((status = 204, description = "Applied"), Problem))]
pub(super) async fn set_quotas(caller: Caller, Body(limits): Body<Limits>) -> Result<StatusCode, Problem> {
    let named = |name: Option<String>| match name?.as_str() {
        ANY => Some(Named::Default),
        name => Some(Named::Exactly(name.to_owned())),
    };
    let owner =
        QuotaOwner { user: named(limits.user), client: named(limits.client), address: named(limits.address) };
    if owner == QuotaOwner::default() {
        return Err(Problem::bad_request("specify the quota entity: user, client or both, or address"));
    }
    let rates = [limits.produce, limits.fetch, limits.requests, limits.mutations, limits.connections];
    let changes = Quota::ALL.into_iter().zip(rates);
    let changes: Vec<_> = changes.filter(|(quota, rate)| rate.is_some() || owner.can_have(*quota)).collect();
    caller.client().alter_quotas(&owner, &changes, Effect::Apply).await?;
    Ok(StatusCode::NO_CONTENT)
}
