//! The frames of the private API for mirrors. `klamm-mirror-api` describes them, and has the other side.

use bytes::Bytes;

use super::Caller;
use crate::{
    Operation, Resource,
    request::{
        private_api::{self, PrivateApi, Request, Response},
        restoring,
    },
};

/// The API's key, far from Kafka's (the bytes `KI`), and its only version.
pub(crate) const API: (i16, i16) = (0x4b49, 0);
/// ApiVersions names the API only to clients with this id.
pub(crate) const CLIENT_ID: &str = "klamm-mirror";

const MAY_NOT_READ: &str = "it takes the right DescribeConfigs on the cluster to see mirrors";
const MAY_NOT_CHANGE: &str =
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

/// None if the body is empty.
fn parse(body: &Bytes) -> Option<Call> {
    let is_read_only = *body.first()? == 1;
    Some(Call { is_read_only, request: body.slice(1..) })
}

/// A failure, as the service writes it. The texts need no escapes.
fn failure(kind: &str, message: &'static str) -> Vec<u8> {
    format!(r#"{{"Err":{{"kind":"{kind}","message":"{message}"}}}}"#).into_bytes()
}

async fn respond(caller: private_api::Caller, call: Call) -> Vec<Bytes> {
    let private_api::Caller { broker, principal, peer: from } = caller;
    let (operation, denial) = match call.is_read_only {
        true => (Operation::DescribeConfigs, MAY_NOT_READ),
        false => (Operation::Alter, MAY_NOT_CHANGE),
    };
    // Whoever may start a mirror has to see how it goes.
    let is_allowed = broker.may(&principal, from.ip(), Operation::Alter, Resource::Cluster)
        || broker.authorize(&principal, from, operation, Resource::Cluster);
    let body = match broker.mirror_service() {
        _ if !is_allowed => failure("denied", denial),
        _ if restoring::unfinished(&broker).is_some() => failure("conflict", "a restore is unfinished"),
        None => failure("unavailable", "the broker starts or stops"),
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
