//! The frames of the private API for snapshots.
//!
//! | frame | contents |
//! |---|---|
//! | request | Kafka's request header of version 1 |
//! | response | the correlation id; an error code in two bytes; without an error, a [`Snapshot`] |

use std::{net::SocketAddr, sync::Arc};

use bytes::Buf as _;
use klamm_protocol::ErrorCode;
use prost::Message as _;

use super::messages::Snapshot;
use crate::{Answer, Broker, Operation, Principal, Resource};

/// The API's key, far from Kafka's (the bytes `KM`), and its only version.
pub const API: (i16, i16) = (0x4b4d, 0);
/// ApiVersions names the API only to clients with this id.
pub const CLIENT_ID: &str = "klamm-overview";

/// Whether a frame is a call of this API.
pub(crate) fn is_call(frame: &[u8]) -> bool {
    frame.starts_with(&API.0.to_be_bytes())
}

/// The correlation id of a call. None if the frame is cut short, or of another version.
pub(crate) fn parse(mut frame: &[u8]) -> Option<i32> {
    let api = (frame.try_get_i16().ok()?, frame.try_get_i16().ok()?);
    frame.try_get_i32().ok().filter(|_| api == API)
}

/// Responds to a call.
pub(crate) async fn respond(
    broker: Arc<Broker>,
    principal: Principal,
    from: SocketAddr,
    correlation_id: i32,
) -> Answer {
    let (code, body) = match broker.authorize(&principal, from, Operation::Describe, Resource::Cluster) {
        true => (ErrorCode::NONE, broker.snapshot(&principal, from.ip()).await.encode_to_vec()),
        false => (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, Vec::new()),
    };
    let Ok(length) = i32::try_from(6 + body.len()) else {
        return Answer::Close("the snapshot is too large for a frame".to_owned());
    };
    let frame =
        [&length.to_be_bytes()[..], &correlation_id.to_be_bytes(), &code.0.to_be_bytes(), &body].concat();
    Answer::Frame(vec![frame.into()])
}

/// Reads a response, from behind its correlation id.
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
