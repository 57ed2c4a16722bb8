//! What a store's errors say: whether to ask again, one line for people, and what to change.
//! Invariant: a line holds no URL, no header and no more of an answer than its code and message, so no secret.

use std::{error::Error as StdError, fmt, io};

use http::StatusCode;
use klamm_store::{ConnectError, DriverError};
use object_store::Error;

use crate::http::Moved;

/// The longest message that is passed on from a store, in characters.
const MESSAGE_CHARS_MAX: usize = 200;

/// Why a call failed.
pub(crate) struct Failure {
    what: &'static str,
    /// None if no answer came in time.
    error: Option<Error>,
}

impl Failure {
    /// The store answered with an error, or the call never got there.
    pub(crate) fn new(what: &'static str, error: Error) -> Self {
        Self { what, error: Some(error) }
    }

    /// The store did not answer before the deadline.
    pub(crate) fn late(what: &'static str) -> Self {
        Self { what, error: None }
    }

    /// Whether the store will say the same again.
    pub(crate) fn refused(&self) -> bool {
        self.error.as_ref().is_some_and(refused)
    }

    /// What went wrong, as one line.
    pub(crate) fn cause(&self) -> String {
        self.error.as_ref().map_or_else(|| "no response in time".to_owned(), line)
    }

    fn answer(&self) -> Option<Answer> {
        self.error.as_ref().and_then(answer)
    }

    pub(crate) fn is_rate_limited(&self) -> bool {
        self.answer().is_some_and(|answer| answer.status == 429)
    }

    /// Whether other requests made the store reject this one, which had no effect.
    pub(crate) fn is_contended(&self) -> bool {
        self.answer().is_some_and(|answer| answer.is_contended())
    }

    /// Whether a server responded, with an error that may pass.
    pub(crate) fn is_transient_response(&self) -> bool {
        self.answer().is_some_and(|answer| answer.is_transient())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.what, self.cause())
    }
}

impl From<Failure> for DriverError {
    fn from(failure: Failure) -> Self {
        Self(failure.to_string())
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let source = failure.to_string().into();
        failure.error.map_or(Self::Generic { store: "object store", source }, reclassify_conflict)
    }
}

/// An error response that did not pass through the library.
#[derive(Debug, thiserror::Error)]
#[error("Server returned non-2xx status code: {status}: {body}")]
pub(crate) struct StatusError {
    pub(crate) status: StatusCode,
    pub(crate) body: String,
}

/// An HTTP answer that is an error.
#[derive(Debug, Default, PartialEq, Eq)]
struct Answer {
    /// The HTTP status; 0 if it can't be parsed.
    status: u16,
    /// The status and its reason, such as `403 Forbidden`.
    status_line: String,
    /// The store's own code, such as `NoSuchBucket`; empty if there is none.
    code: String,
    /// The store's explanation; empty if there is none.
    message: String,
}

impl Answer {
    /// Reads the store's code and message from a body in XML or JSON.
    fn new(status: u16, status_line: String, body: &str) -> Self {
        let code = between(body, "<Code>", "</Code>").or_else(|| between(body, "\"error\":\"", "\""));
        let message = between(body, "<Message>", "</Message>")
            .or_else(|| between(body, "\"error_description\":\"", "\""));
        let (code, message) = (first_line(code.unwrap_or_default()), first_line(message.unwrap_or_default()));
        Self { status, status_line, code, message }
    }

    /// Parses an error message of `object_store`, which exposes a response's status and body only as text.
    fn from_library_text(text: &str) -> Option<Self> {
        let (_, response) = text.split_once("Server returned non-2xx status code: ")?;
        let (status_line, body) = response.split_once(": ").unwrap_or((response.trim_end_matches(':'), ""));
        let status = status_line.split(' ').next().and_then(|status| status.parse().ok());
        Some(Self::new(status.unwrap_or(0), status_line.to_owned(), body))
    }

    /// Whether Azure rejects the account or its key. The response is recognized by its message.
    fn is_azure_login_failure(&self) -> bool {
        self.message.starts_with("Server failed to authenticate")
    }

    fn is_contended(&self) -> bool {
        self.status == 429
            || matches!(
                self.code.as_str(),
                "ConditionalRequestConflict" | "OperationAborted" | "SlowDown" | "ServerBusy"
            )
            || (self.status == 409 && self.code.is_empty())
    }

    fn is_transient(&self) -> bool {
        self.is_contended()
            || !(400..500).contains(&self.status)
            || self.status == 408
            // S3 and STS send these with the status 400.
            || matches!(self.code.as_str(), "RequestTimeout" | "Throttling" | "IDPCommunicationError")
    }
}

/// Makes a 409 that does not prove the object's existence an error to retry.
///
/// The library reports every 409 as `AlreadyExists`. That is right for Azure's `BlobAlreadyExists`. After S3's
/// `ConditionalRequestConflict` or Azure's `ContainerBeingDeleted`, the name may still be free.
pub(crate) fn reclassify_conflict(error: Error) -> Error {
    let is_conflict =
        answer(&error).is_some_and(|answer| answer.status == 409 && !answer.code.ends_with("AlreadyExists"));
    match error {
        Error::AlreadyExists { source, .. } if is_conflict => {
            Error::Generic { store: "object store", source }
        }
        error => error,
    }
}

/// The text between two others.
pub(crate) fn between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}

/// The innermost error, which knows best what happened.
fn cause(error: &Error) -> &(dyn StdError + 'static) {
    let mut cause: &(dyn StdError + 'static) = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause
}

fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().chars().take(MESSAGE_CHARS_MAX).collect()
}

/// The HTTP response that caused an error, if there is one.
fn answer(error: &Error) -> Option<Answer> {
    let cause = cause(error);
    match cause.downcast_ref() {
        Some(StatusError { status, body }) => Some(Answer::new(status.as_u16(), status.to_string(), body)),
        None => Answer::from_library_text(&cause.to_string()),
    }
}

/// An error as one line.
pub(crate) fn line(error: &Error) -> String {
    let Some(Answer { status_line, code, message, .. }) = answer(error) else {
        return first_line(&cause(error).to_string());
    };
    [status_line, code, message].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
}

/// Whether there is no such object. A missing bucket is another matter: nothing in it may pass for deleted.
pub(crate) fn absent(error: &Error) -> bool {
    matches!(error, Error::NotFound { .. }) && !bucket_missing(error)
}

fn bucket_missing(error: &Error) -> bool {
    answer(error).is_some_and(|answer| matches!(answer.code.as_str(), "NoSuchBucket" | "ContainerNotFound"))
}

/// Whether the store will say the same again.
pub(crate) fn refused(error: &Error) -> bool {
    matches!(
        error,
        Error::NotSupported { .. }
            | Error::NotImplemented { .. }
            | Error::InvalidPath { .. }
            | Error::PermissionDenied { .. }
            | Error::Unauthenticated { .. }
            | Error::UnknownConfigurationKey { .. }
    ) || bucket_missing(error)
}

/// Whether the store's certificate is not trusted. TLS hides its errors in those of input and output, once or twice.
fn untrusted(cause: &(dyn StdError + 'static)) -> bool {
    match cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(within) => untrusted(within),
        None => matches!(cause.downcast_ref(), Some(rustls::Error::InvalidCertificate(_))),
    }
}

/// What a failure means to somebody who begins to use a store, and what to change.
pub(crate) fn advice(failure: &Failure) -> ConnectError {
    let Some(error) = &failure.error else {
        return ConnectError::Unreachable("it does not respond".to_owned());
    };
    let cause = cause(error);
    if let Some(Moved { region }) = cause.downcast_ref() {
        return ConnectError::Refused(match region {
            Some(region) => format!("the bucket is in the region {region}: set AWS_REGION to it"),
            None => "the bucket is in another region: set AWS_REGION".to_owned(),
        });
    }
    if untrusted(cause) {
        let what = "its certificate is not trusted: name its CA file in SSL_CERT_FILE or AWS_CA_BUNDLE";
        return ConnectError::Refused(what.to_owned());
    }
    let Some(response) = answer(error) else {
        let line = line(error);
        return if refused(error) { ConnectError::Refused(line) } else { ConnectError::Unreachable(line) };
    };
    let known = match response.code.as_str() {
        _ if response.is_azure_login_failure() => {
            "the account or its key is wrong: correct AZURE_STORAGE_ACCOUNT_NAME or AZURE_STORAGE_ACCOUNT_KEY"
        }
        "NoSuchBucket" | "ContainerNotFound" => "there is no such bucket: create it, or correct the URL",
        "InvalidBucketName" | "InvalidResourceName" => "no bucket can have this name: correct the URL",
        "InvalidAccessKeyId" => "the access key is unknown: correct AWS_ACCESS_KEY_ID",
        "SignatureDoesNotMatch" => "the secret key is wrong: correct AWS_SECRET_ACCESS_KEY",
        "ExpiredToken" | "InvalidToken" => "the session has expired: renew AWS_SESSION_TOKEN and its keys",
        "RequestTimeTooSkewed" => "this machine's clock is wrong: correct it",
        "NotImplemented" => {
            "it has no conditional puts, without which brokers would overwrite each other's data: use another store"
        }
        "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException" => {
            let message = &response.message;
            return ConnectError::Refused(format!("the region is wrong: correct AWS_REGION ({message})"));
        }
        _ => "",
    };
    if !known.is_empty() {
        return ConnectError::Refused(known.to_owned());
    }
    let line = line(error);
    match response.status {
        401 | 403 => ConnectError::Refused(format!(
            "these credentials may not {} objects there: allow them to put, get, list and delete ({line})",
            failure.what
        )),
        _ if failure.is_transient_response() => ConnectError::Unreachable(line),
        _ => ConnectError::Refused(line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("outer")]
    struct Outer(#[source] Inner);

    #[derive(Debug, thiserror::Error)]
    #[error("Server returned non-2xx status code: {0}")]
    struct Inner(String);

    fn failure(said: &str) -> Failure {
        Failure::new("put", Error::Generic { store: "S3", source: Box::new(Outer(Inner(said.to_owned()))) })
    }

    #[test]
    fn one_line() {
        let xml = "403 Forbidden: <?xml?>\n<Error><Code>AccessDenied</Code><Message>No.\nRequestId: 1</Message><Key>k</Key></Error>";
        for (said, line) in [
            (xml, "put: 403 Forbidden: AccessDenied: No."),
            ("503 Service Unavailable: ", "put: 503 Service Unavailable"),
            (
                "400 Bad Request: {\"error\":\"invalid_grant\",\"error_description\":\"Bad.\"}",
                "put: 400 Bad Request: invalid_grant: Bad.",
            ),
            ("502 Bad Gateway: <html>S3CRET", "put: 502 Bad Gateway"),
        ] {
            assert_eq!(failure(said).to_string(), line);
        }
    }

    #[test]
    fn own_status_errors_are_classified_by_type() {
        let response =
            StatusError { status: StatusCode::TOO_MANY_REQUESTS, body: "<Code>Busy</Code>".to_owned() };
        let failure = Failure::new("put", Error::Generic { store: "S3", source: Box::new(response) });
        assert!(failure.is_rate_limited());
        assert_eq!(failure.to_string(), "put: 429 Too Many Requests: Busy");
    }

    #[test]
    fn some_can_be_waited_for() {
        for (said, unreachable) in [
            ("500 Internal Server Error: ", true),
            ("503 Slow Down: <Code>SlowDown</Code>", true),
            ("429 Too Many Requests: ", true),
            ("409 Conflict: <Code>ConditionalRequestConflict</Code>", true),
            ("400 Bad Request: <Code>RequestTimeout</Code>", true),
            ("400 Bad Request: <Code>Throttling</Code>", true),
            ("409 Conflict: <Code>ContainerDisabled</Code>", false),
            ("400 Bad Request: ", false),
            ("404 Not Found: <Code>NoSuchBucket</Code>", false),
            ("501 Not Implemented: <Code>NotImplemented</Code>", false),
        ] {
            let advice = advice(&failure(said));
            assert_eq!(matches!(advice, ConnectError::Unreachable(_)), unreachable, "{said}: {advice}");
        }
        assert!(matches!(advice(&Failure::late("put")), ConnectError::Unreachable(_)));
    }
}
