//! Requests and responses, apart from how they travel.

use bytes::Bytes;

/// The media type of responses.
pub const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// The bytes of a request's body.
pub const BODY_BYTES_MAX: usize = 4 << 20;

/// A request of the REST API.
#[derive(Debug, Clone)]
pub struct Request {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: String,
    /// The path and the query, as they were sent.
    pub target: String,
    /// JSON, or nothing.
    pub body: Bytes,
}

/// A response of the REST API.
#[derive(Debug, Clone)]
pub struct Response {
    /// HTTP's status.
    pub status: u16,
    /// Of the type [`CONTENT_TYPE`].
    pub body: Bytes,
}

impl Response {
    /// A success.
    pub(crate) fn json(value: &impl serde::Serialize) -> Self {
        Self::json_of_about(128, value)
    }

    /// A success whose size is roughly known.
    pub(crate) fn json_of_about(bytes: usize, value: &impl serde::Serialize) -> Self {
        let mut body = Vec::with_capacity(bytes);
        match serde_json::to_writer(&mut body, value) {
            Ok(()) => Self { status: 200, body: body.into() },
            Err(error) => Self::error(500, &error.to_string()),
        }
    }

    /// An error in Confluent's form. The status is the first three digits of `code`.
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
