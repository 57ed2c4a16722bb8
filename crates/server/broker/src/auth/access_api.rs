//! Serves the private API for roles, access checks and connections. `klamm_api::access` defines its messages and has the client.

use std::net::SocketAddr;

use bytes::Bytes;
use klamm_api::access::{API, Decision, Failure, Identity, Request, Rule};
use klamm_env::offload;
use klamm_security::{Acl, ROLE_PREFIX};
use serde::Serialize;
use serde_json::{Value, json};

use super::roles::{MemberChange, RoleAdmin};
use crate::{
    AccessService, Operation, Principal, Resource,
    request::private_api::{self, Caller, PrivateApi, Response},
};

/// The maximum request size, which is enough for tens of thousands of role members.
const REQUEST_BYTES_MAX: usize = 4 << 20;

pub(crate) const PRIVATE_API: PrivateApi = PrivateApi {
    key_and_version: API,
    call_name: "call about roles",
    response_name: "the response about roles",
    handle,
};

fn handle(caller: Caller, request: private_api::Request) -> Option<Response> {
    Some(Box::pin(async move {
        let Caller { broker, principal, peer } = &caller;
        let response = match parse(&request.body) {
            // A list can have thousands of rows.
            Ok(Request::ListConnections(query)) => {
                offload(|| encode(&Ok(broker.access.list_connections(principal, peer.ip(), &query)))).await
            }
            Ok(request) => encode(&dispatch(&broker.access, principal, *peer, request).await),
            Err(failure) => encode::<()>(&Err(failure)),
        };
        vec![response]
    }))
}

fn encode<T: Serialize>(result: &Result<T, Failure>) -> Bytes {
    serde_json::to_vec(result).expect("responses are JSON").into()
}

fn parse(body: &[u8]) -> Result<Request, Failure> {
    if body.len() > REQUEST_BYTES_MAX {
        let message =
            format!("the request is larger than {REQUEST_BYTES_MAX} bytes; send fewer members at once");
        return Err(Failure::Invalid(message));
    }
    serde_json::from_slice(body)
        .map_err(|_| Failure::Invalid("this broker does not know the call; upgrade it".to_owned()))
}

async fn dispatch(
    service: &AccessService,
    principal: &Principal,
    address: SocketAddr,
    request: Request,
) -> Result<Value, Failure> {
    let operation = if request.is_change() { Operation::Alter } else { Operation::Describe };
    if matches!(request, Request::ListTeams)
        && !service.may(principal, address.ip(), operation, Resource::Cluster)
    {
        return Ok(json!(service.list_teams(Some(principal)).await?));
    }
    if !matches!(request, Request::Identify)
        && !service.authorize(principal, address, operation, Resource::Cluster)
    {
        return Err(Failure::Denied(format!(
            "{principal} lacks the right {} on the cluster",
            operation.name()
        )));
    }
    let admin = RoleAdmin { service, principal, address };
    Ok(match request {
        Request::Identify => json!(identify(service, principal, address)),
        Request::ListConnections(_) => unreachable!("`handle` serves it"),
        Request::ListRoles => json!(service.list_roles()?),
        Request::AddMembers(members) => json!(admin.change_members(MemberChange::Add, &members).await?),
        Request::RemoveMembers(members) => json!(admin.change_members(MemberChange::Remove, &members).await?),
        Request::DeleteRole(role) => admin.delete(&role).await.map(|()| Value::Null)?,
        Request::ListTeams => json!(service.list_teams(None).await?),
        Request::SetCaps(team, caps) => admin.set_caps(team, caps).await.map(|()| Value::Null)?,
        Request::Revoke(user) => json!(service.revoke(&user, principal, address).await?),
        Request::Exemption(principal) => json!(service.exemption(&principal)),
        Request::Check(check) => {
            let Decision { allowed, reason, host, roles, rules } =
                service.check_access(&check, address.ip())?;
            json!(Decision { allowed, reason, host, roles, rules: rules.iter().map(acl_to_rule).collect() })
        }
    })
}

fn identify(service: &AccessService, principal: &Principal, address: SocketAddr) -> Identity {
    let principals = [&[principal.as_str().to_owned()], principal.groups()].concat();
    let roles = service.roles_of(principal).into_iter().map(|role| format!("{ROLE_PREFIX}{role}"));
    let super_users =
        principals.iter().cloned().chain(roles).filter(|name| service.authorizer.is_super_user(name));
    Identity { super_users: super_users.collect(), host: address.ip().to_canonical().to_string(), principals }
}

fn acl_to_rule(acl: &Acl) -> Rule {
    Rule {
        principal: acl.principal.clone(),
        permission: acl.permission.name().to_lowercase(),
        operation: acl.operation.name().to_lowercase(),
        resource: acl.resource_text(),
        host: acl.host.clone(),
    }
}
