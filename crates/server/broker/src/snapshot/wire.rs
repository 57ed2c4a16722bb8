//! The frames of the private API for snapshots.
//!
//! | frame | contents |
//! |---|---|
//! | request | Kafka's request header of version 1; optionally [`USAGE_REQUEST`] |
//! | response | the correlation id; an error code in two bytes; without an error, a [`Snapshot`] |

use bytes::{Buf as _, Bytes};
use klamm_protocol::ErrorCode;
use prost::Message as _;

use super::messages::Snapshot;
use crate::{
    Operation, Resource,
    request::private_api::{Caller, PrivateApi, Request, Response},
};

/// The API key and its only version.
pub const API: (i16, i16) = klamm_protocol::PrivateApiKey::Overview.with_version();
/// ApiVersions lists this API only for clients with this client id.
pub const CLIENT_ID: &str = klamm_protocol::PrivateApiKey::Overview.client_name();
/// The body of a request for only [`Snapshot::usage`].
pub const USAGE_REQUEST: &[u8] = &[1];

pub(crate) const PRIVATE_API: PrivateApi = PrivateApi {
    key_and_version: API,
    call_name: "call for a snapshot",
    response_name: "the snapshot",
    handle,
};

fn handle(caller: Caller, request: Request) -> Option<Response> {
    Some(Box::pin(respond(caller, request.body.starts_with(USAGE_REQUEST))))
}

async fn respond(caller: Caller, is_usage_request: bool) -> Vec<Bytes> {
    let Caller { broker, principal, peer: from } = caller;
    let (code, body) = match broker.access.authorize(&principal, from, Operation::Describe, Resource::Cluster)
    {
        true if is_usage_request => {
            let usage = Some(broker.monitoring.usage(&principal, from.ip()));
            (ErrorCode::NONE, Snapshot { usage, ..Snapshot::default() }.encode_to_vec())
        }
        true => {
            let snapshot = broker.monitoring.snapshot(&principal, from.ip()).await;
            (ErrorCode::NONE, snapshot.encode_to_vec())
        }
        false => (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, Vec::new()),
    };
    vec![Bytes::copy_from_slice(&code.0.to_be_bytes()), body.into()]
}

/// Decodes the part of a response that follows the correlation id.
///
/// # Errors
/// If the call was refused, or the response is malformed.
pub fn decode(mut response: &[u8]) -> Result<Snapshot, ErrorCode> {
    match response.try_get_i16().map(ErrorCode) {
        Ok(ErrorCode::NONE) => Snapshot::decode(response).map_err(|_| ErrorCode::CORRUPT_MESSAGE),
        Ok(code) => Err(code),
        Err(_) => Err(ErrorCode::CORRUPT_MESSAGE),
    }
}
