//! The frames of the private API for mirrors. `klamm-mirror-api` describes them, and has the other side.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;

use super::Caller;
use crate::{
    Answer, Broker, Operation, Principal, Resource,
    request::{private_api, restoring},
};

/// The API's key, far from Kafka's (the bytes `KI`), and its only version.
pub(crate) const API: (i16, i16) = (0x4b49, 0);
/// ApiVersions names the API only to clients with this id.
pub(crate) const CLIENT_ID: &str = "klamm-mirror";

const MAY_NOT_READ: &str = "it takes the right DescribeConfigs on the cluster to see mirrors";
const MAY_NOT_CHANGE: &str =
    "it takes the right Alter on the cluster to start, verify, promote or stop a mirror";

/// A call.
pub(crate) struct Call {
    correlation_id: i32,
    is_read_only: bool,
    request: Bytes,
}

/// Whether a frame is a call of this API.
pub(crate) fn is_call(frame: &[u8]) -> bool {
    frame.starts_with(&API.0.to_be_bytes())
}

/// None if the frame is cut short, or of another version.
pub(crate) fn parse(frame: Bytes) -> Option<Call> {
    let private_api::Call { correlation_id, body } = private_api::parse(API, frame)?;
    let is_read_only = *body.first()? == 1;
    Some(Call { correlation_id, is_read_only, request: body.slice(1..) })
}

/// A failure, as the service writes it. The texts need no escapes.
fn failure(kind: &str, message: &'static str) -> Vec<u8> {
    format!(r#"{{"Err":{{"kind":"{kind}","message":"{message}"}}}}"#).into_bytes()
}

/// Responds to a call.
pub(crate) async fn respond(
    broker: Arc<Broker>,
    principal: Principal,
    from: SocketAddr,
    call: Call,
) -> Answer {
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
    private_api::response(call.correlation_id, body, "mirrors")
}

#[cfg(test)]
#[test]
fn refuses_frames_that_are_cut_short() {
    let frame = Bytes::from_static(b"KI\0\0\0\0\0\x07\0\x02me\x01{}");
    let call = parse(frame.clone()).unwrap();
    assert_eq!((call.correlation_id, call.is_read_only, &call.request[..]), (7, true, &b"{}"[..]));
    for cut in 0..frame.len() - 2 {
        assert!(parse(frame.slice(..cut)).is_none(), "cut at {cut}");
    }
}
