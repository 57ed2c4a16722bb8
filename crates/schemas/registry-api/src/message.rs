//! The API's requests and responses, independent of the transport.

use bytes::Bytes;

/// The media type of responses.
pub const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// The maximum size of a request's body, in bytes.
pub const BODY_BYTES_MAX: usize = 4 << 20;

/// A request of the REST API.
#[derive(Debug, Clone)]
pub struct Request {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: String,
    /// The path and the query string, still percent-encoded.
    pub target: String,
    /// The body, which is JSON or empty.
    pub body: Bytes,
}

/// A response of the REST API.
#[derive(Debug, Clone)]
pub struct Response {
    /// The HTTP status code.
    pub status: u16,
    /// The body, whose media type is [`CONTENT_TYPE`].
    pub body: Bytes,
}

impl Response {
    /// Returns a 200 response with `value` as its JSON body.
    pub(crate) fn json(value: &impl serde::Serialize) -> Self {
        Self::json_with_capacity(128, value)
    }

    /// Like `json`, but preallocates `capacity` bytes for the body.
    pub(crate) fn json_with_capacity(capacity: usize, value: &impl serde::Serialize) -> Self {
        let mut body = Vec::with_capacity(capacity);
        match serde_json::to_writer(&mut body, value) {
            Ok(()) => Self { status: 200, body: body.into() },
            Err(error) => Self::error(500, &error.to_string()),
        }
    }

    /// Returns an error response in Confluent's format. The HTTP status is the first three digits of `code`.
    pub fn error(code: u32, message: &str) -> Self {
        let status = std::iter::successors(Some(code), |code| Some(code / 10))
            .find(|code| *code < 1000)
            .unwrap_or(500);
        Self {
            status: status as u16,
            body: serde_json::json!({"error_code": code, "message": message}).to_string().into(),
        }
    }
}
