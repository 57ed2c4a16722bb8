//! The frames of the private API for roles and access checks. `klamm-access-api` describes them, and has the client.

use std::{net::SocketAddr, sync::Arc};

use bytes::{Buf as _, Bytes};
use klamm_access_api::{API, Decision, Failure, Request, Rule};
use klamm_security::Acl;
use serde_json::{Value, json};

use super::roles::{MemberChange, RoleAdmin};
use crate::{Answer, Broker, Operation, Principal, Resource};

/// Enough for tens of thousands of members.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// A call.
pub(crate) struct Call {
    correlation_id: i32,
    request: Bytes,
}

/// Whether a frame is a call of this API.
pub(crate) fn is_call(frame: &[u8]) -> bool {
    frame.starts_with(&API.0.to_be_bytes())
}

/// None if the frame is truncated, or has another version.
pub(crate) fn parse(mut frame: Bytes) -> Option<Call> {
    let api = (frame.try_get_i16().ok()?, frame.try_get_i16().ok()?);
    let correlation_id = frame.try_get_i32().ok().filter(|_| api == API)?;
    let client_id_bytes = usize::try_from(frame.try_get_i16().ok()?).unwrap_or(0);
    (client_id_bytes <= frame.len()).then(|| Call { correlation_id, request: frame.slice(client_id_bytes..) })
}

/// Responds to a call.
pub(crate) async fn respond(
    broker: Arc<Broker>,
    principal: Principal,
    from: SocketAddr,
    call: Call,
) -> Answer {
    let body = json!(handle(&broker, &principal, from, &call.request).await).to_string();
    let Ok(length) = i32::try_from(4 + body.len()) else {
        return Answer::Close("the response about roles is too large for a frame".to_owned());
    };
    let head = [length.to_be_bytes(), call.correlation_id.to_be_bytes()].concat();
    Answer::Frame(vec![head.into(), body.into()])
}

async fn handle(
    broker: &Broker,
    principal: &Principal,
    address: SocketAddr,
    body: &[u8],
) -> Result<Value, Failure> {
    if body.len() > REQUEST_BYTES_MAX {
        let why = format!("the request is larger than {REQUEST_BYTES_MAX} bytes; send fewer members at once");
        return Err(Failure::Invalid(why));
    }
    let request: Request = serde_json::from_slice(body)
        .map_err(|_| Failure::Invalid("this broker does not know the call; upgrade it".to_owned()))?;
    let operation = if request.is_change() { Operation::Alter } else { Operation::Describe };
    if !broker.authorize(principal, address, operation, Resource::Cluster) {
        return Err(Failure::Denied(format!(
            "{principal} lacks the right {} on the cluster",
            operation.name()
        )));
    }
    let admin = RoleAdmin { broker, principal, address };
    Ok(match request {
        Request::ListRoles => json!(broker.list_roles()?),
        Request::AddMembers(members) => json!(admin.change_members(MemberChange::Add, &members).await?),
        Request::RemoveMembers(members) => json!(admin.change_members(MemberChange::Remove, &members).await?),
        Request::DeleteRole(role) => admin.delete(&role).await.map(|()| Value::Null)?,
        Request::Check(check) => {
            let Decision { allowed, reason, host, roles, rules } =
                broker.check_access(&check, address.ip())?;
            json!(Decision { allowed, reason, host, roles, rules: rules.iter().map(rule).collect() })
        }
    })
}

fn rule(acl: &Acl) -> Rule {
    Rule {
        principal: acl.principal.clone(),
        permission: acl.permission.name().to_lowercase(),
        operation: acl.operation.name().to_lowercase(),
        resource: acl.resource_text(),
        host: acl.host.clone(),
    }
}

#[cfg(test)]
#[test]
fn refuses_truncated_frames() {
    let frame = Bytes::from_static(b"KA\0\0\0\0\0\x07\0\x02me{}");
    let call = parse(frame.clone()).unwrap();
    assert_eq!((call.correlation_id, &call.request[..]), (7, &b"{}"[..]));
    for length in 0..frame.len() - 2 {
        assert!(parse(frame.slice(..length)).is_none(), "{length} bytes");
    }
}
