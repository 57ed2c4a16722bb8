//! The server side of the private API for mirrors. `klamm_api::mirror` documents the frames and has the client side.

use bytes::Bytes;

use super::Caller;
use crate::{
    Operation, Resource,
    request::{
        private_api::{self, PrivateApi, Request, Response},
        restoring,
    },
};

/// The API's key and its only version.
pub(crate) const API: (i16, i16) = klamm_protocol::PrivateApiKey::Mirror.with_version();
/// ApiVersions advertises this API only to clients with this client id.
pub(crate) const CLIENT_ID: &str = klamm_protocol::PrivateApiKey::Mirror.client_name();

const READ_DENIED_MESSAGE: &str = "it takes the right DescribeConfigs on the cluster to see mirrors";
const CHANGE_DENIED_MESSAGE: &str =
    "it takes the right Alter on the cluster to start, verify, promote or stop a mirror";

pub(crate) const PRIVATE_API: PrivateApi = PrivateApi {
    key_and_version: API,
    call_name: "call about mirrors",
    response_name: "the response about mirrors",
    handle,
};

struct Call {
    is_read_only: bool,
    request: Bytes,
}

fn handle(caller: private_api::Caller, request: Request) -> Option<Response> {
    Some(Box::pin(respond(caller, parse(&request.body)?)))
}

/// Parses a request body: a flag byte for read-only calls, and then the service's request. Returns None if the body is empty.
fn parse(body: &Bytes) -> Option<Call> {
    let is_read_only = *body.first()? == 1;
    Some(Call { is_read_only, request: body.slice(1..) })
}

/// Encodes an error in the JSON format of the mirror service. `kind` and `message` must not need JSON escaping.
fn error_body(kind: &str, message: &'static str) -> Vec<u8> {
    format!(r#"{{"Err":{{"kind":"{kind}","message":"{message}"}}}}"#).into_bytes()
}

async fn respond(caller: private_api::Caller, call: Call) -> Vec<Bytes> {
    let private_api::Caller { broker, principal, peer: from } = caller;
    let (operation, denial) = match call.is_read_only {
        true => (Operation::DescribeConfigs, READ_DENIED_MESSAGE),
        false => (Operation::Alter, CHANGE_DENIED_MESSAGE),
    };
    // A principal that may start a mirror must also be able to see its progress, so Alter permits read-only calls too.
    let is_allowed = broker.access.may(&principal, from.ip(), Operation::Alter, Resource::Cluster)
        || broker.access.authorize(&principal, from, operation, Resource::Cluster);
    let body = match broker.process.mirrors() {
        _ if !is_allowed => error_body("denied", denial),
        _ if restoring::unfinished_restore_message(&broker.requests).is_some() => {
            error_body("conflict", "a restore is unfinished")
        }
        None => error_body("unavailable", "the broker is starting or stopping"),
        Some(service) => {
            let caller = Caller { principal, address: from, may_change: !call.is_read_only };
            service.respond(caller, call.request).await
        }
    };
    vec![body.into()]
}

#[cfg(test)]
#[test]
fn refuses_an_empty_body() {
    let call = parse(&Bytes::from_static(b"\x01{}")).unwrap();
    assert_eq!((call.is_read_only, &call.request[..]), (true, &b"{}"[..]));
    assert!(parse(&Bytes::new()).is_none());
}
