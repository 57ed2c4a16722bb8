//! The framing, login check and dispatch that all private APIs on the Kafka listeners share.
//!
//! | frame | contents |
//! |---|---|
//! | request | Kafka's request header of version 1, and a body |
//! | response | the correlation id, and a body |
//!
//! Each API declares a [`PrivateApi`], and `session` lists them. An API decodes its own bodies and authorizes its own calls.

use std::{net::SocketAddr, sync::Arc};

use bytes::{Buf as _, Bytes};
use futures_util::{FutureExt as _, future::BoxFuture};

use crate::{Broker, Principal, ResponseAction};

/// The future of a response's body, as a list of buffers.
pub(crate) type Response = BoxFuture<'static, Vec<Bytes>>;

/// The declaration of one of Klamm's own APIs on the Kafka listeners.
pub(crate) struct PrivateApi {
    /// The API's key, which is far outside the range of Kafka's keys, and its only version.
    pub(crate) key_and_version: (i16, i16),
    /// The name of a call in error messages, where it follows the article "a".
    pub(crate) call_name: &'static str,
    /// The name of a response in error messages, including its article.
    pub(crate) response_name: &'static str,
    /// Starts to handle a request. Returns None if it is malformed.
    pub(crate) handle: fn(Caller, Request) -> Option<Response>,
}

/// The authenticated client of a call.
pub(crate) struct Caller {
    pub(crate) broker: Arc<Broker>,
    pub(crate) principal: Principal,
    pub(crate) peer: SocketAddr,
}

/// A request whose header was parsed.
pub(crate) struct Request {
    pub(crate) client_id: Bytes,
    pub(crate) body: Bytes,
}

/// The reason why a call is rejected and its connection closed. Each variant holds the API's `call_name`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RejectedCall {
    #[error("a {0} came before the client logged in")]
    NotLoggedIn(&'static str),
    #[error("a malformed {0}")]
    Malformed(&'static str),
}

impl PrivateApi {
    /// Whether a frame has this API's key.
    pub(crate) fn matches(&self, frame: &[u8]) -> bool {
        frame.starts_with(&self.key_and_version.0.to_be_bytes())
    }

    /// Starts a call, and returns the future of its framed response. `caller` is None before the login.
    pub(crate) fn call(
        &self,
        caller: Option<Caller>,
        frame: Bytes,
    ) -> Result<BoxFuture<'static, ResponseAction>, RejectedCall> {
        let caller = caller.ok_or(RejectedCall::NotLoggedIn(self.call_name))?;
        let malformed = || RejectedCall::Malformed(self.call_name);
        let (correlation_id, request) = parse(self.key_and_version, frame).ok_or_else(malformed)?;
        let response = (self.handle)(caller, request).ok_or_else(malformed)?;
        let name = self.response_name;
        Ok(response.map(move |body| frame_response(correlation_id, body, name)).boxed())
    }
}

/// Parses a frame into its correlation id and request. Returns None if the frame is truncated, or has another key or version.
fn parse(api: (i16, i16), mut frame: Bytes) -> Option<(i32, Request)> {
    let requested = (frame.try_get_i16().ok()?, frame.try_get_i16().ok()?);
    let correlation_id = frame.try_get_i32().ok().filter(|_| requested == api)?;
    let client_id_bytes = usize::try_from(frame.try_get_i16().ok()?).unwrap_or(0);
    let client_id = (client_id_bytes <= frame.len()).then(|| frame.split_to(client_id_bytes))?;
    Some((correlation_id, Request { client_id, body: frame }))
}

fn frame_response(correlation_id: i32, mut pieces: Vec<Bytes>, name: &str) -> ResponseAction {
    let Ok(length) = i32::try_from(4 + pieces.iter().map(Bytes::len).sum::<usize>()) else {
        return ResponseAction::Close(format!("{name} is too large for a frame"));
    };
    pieces.retain(|piece| !piece.is_empty());
    pieces.insert(0, [length.to_be_bytes(), correlation_id.to_be_bytes()].concat().into());
    ResponseAction::Frame(pieces)
}

#[cfg(test)]
#[test]
fn refuses_truncated_frames_and_other_versions() {
    let (api, frame) = ((0x4b41, 0), Bytes::from_static(b"KA\0\0\0\0\0\x07\0\x02me{}"));
    let (correlation_id, request) = parse(api, frame.clone()).unwrap();
    assert_eq!((correlation_id, &request.client_id[..], &request.body[..]), (7, &b"me"[..], &b"{}"[..]));
    for length in 0..frame.len() - 2 {
        assert!(parse(api, frame.slice(..length)).is_none(), "{length} bytes");
    }
    assert!(parse((0x4b41, 1), frame).is_none());
}
