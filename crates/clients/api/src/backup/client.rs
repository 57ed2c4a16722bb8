//! Performs one call of the backup API: encodes the request, sends it to a broker, and decodes the response. The caller chooses the broker
//! and handles retries.

use std::time::Duration;

use bytes::Bytes;
use klamm_client::Client;
use prost::Message as _;

use super::{API_KEY, API_VERSION, Call, Envelope, Failure, REPLY_TAG};

/// The error of a call to the backup API.
#[derive(Debug)]
pub enum CallError {
    /// The broker did not respond.
    Client(klamm_client::Error),
    /// The broker does not support the backup API.
    Unsupported,
    /// The response is shorter than the length in its envelope.
    Truncated,
    /// The response's message can't be decoded.
    Malformed(prost::DecodeError),
    /// The broker responded with a failure.
    Refused(Failure),
}

/// Calls a broker once, and returns the reply and its payload.
///
/// # Errors
/// See [`CallError`].
pub async fn call_broker<C: Call>(
    client: &Client,
    broker: i32,
    request: &C,
    payload: Bytes,
    wait_max: Duration,
) -> Result<(C::Reply, Bytes), CallError> {
    let body = Envelope::encode(C::METHOD, request, vec![payload]);
    let response = client.call_extension(broker, (API_KEY, API_VERSION), body, wait_max).await;
    let Envelope { message, payload, .. } = reply_envelope(response)?;
    Ok((<C::Reply>::decode(message).map_err(CallError::Malformed)?, payload))
}

fn reply_envelope(response: klamm_client::Result<Option<Bytes>>) -> Result<Envelope, CallError> {
    let response = response.map_err(CallError::Client)?.ok_or(CallError::Unsupported)?;
    let envelope = Envelope::decode(response).ok_or(CallError::Truncated)?;
    if envelope.tag == REPLY_TAG {
        return Ok(envelope);
    }
    Err(Failure::decode(envelope.message).map_or_else(CallError::Malformed, CallError::Refused))
}
