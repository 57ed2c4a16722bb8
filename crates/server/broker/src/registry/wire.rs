//! The registry's private API on the Kafka listeners. It carries the requests of the REST API; `klamm-client` has the other side.
//!
//! | frame | contents |
//! |---|---|
//! | request | Kafka's request header of version 1; the method and the target, each behind a length of four bytes; the body |
//! | response | the correlation id; HTTP's status in two bytes; the body |

use std::sync::Arc;

use bytes::Bytes;
use klamm_machine::PayloadReader;
use klamm_registry_api::Request;

use super::host::Caller;
use crate::request::{
    client_id::ClientId,
    private_api::{self, PrivateApi, Response},
};

/// The API's key.
pub(crate) const API_KEY: i16 = klamm_protocol::PrivateApiKey::Registry.with_version().0;
/// The API's only version.
pub(crate) const API_VERSION: i16 = klamm_protocol::PrivateApiKey::Registry.with_version().1;
/// ApiVersions advertises this API only to clients with this `client_software_name`.
pub(crate) const REQUIRED_CLIENT_SOFTWARE_NAME: &str = klamm_protocol::PrivateApiKey::Registry.client_name();

pub(crate) const PRIVATE_API: PrivateApi = PrivateApi {
    key_and_version: (API_KEY, API_VERSION),
    call_name: "call of the schema registry",
    response_name: "the registry's response",
    handle,
};

fn handle(caller: private_api::Caller, request: private_api::Request) -> Option<Response> {
    let client = ClientId::new(std::str::from_utf8(&request.client_id).ok()?).name;
    let request = parse_rest_request(request.body)?;
    let caller = Caller {
        service: Arc::clone(&caller.broker.registry),
        principal: caller.principal,
        address: caller.peer,
        client,
    };
    Some(Box::pin(async move {
        let response = caller.respond(request).await;
        vec![Bytes::copy_from_slice(&response.status.to_be_bytes()), response.body]
    }))
}

/// Parses the method, target and body of a REST request from a frame's body. Returns None if it is malformed.
fn parse_rest_request(body: Bytes) -> Option<Request> {
    let mut input = PayloadReader::new(body);
    let (method, target) = (input.text().ok()?, input.text().ok()?);
    let body = input.take(input.remaining()).ok()?;
    Some(Request { method, target, body })
}

#[cfg(test)]
#[test]
fn refuses_truncated_bodies() {
    let body = Bytes::from_static(b"\0\0\0\x03PUT\0\0\0\x05/mode{}");
    let request = parse_rest_request(body.clone()).unwrap();
    assert_eq!((&*request.method, &*request.target, &request.body[..]), ("PUT", "/mode", &b"{}"[..]));
    for cut in 0..body.len() - 2 {
        assert!(parse_rest_request(body.slice(..cut)).is_none(), "cut at {cut}");
    }
}
