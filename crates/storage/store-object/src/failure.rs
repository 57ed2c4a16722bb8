//! Interprets an object store's errors: whether to retry, a one-line summary, and advice on what to change.
//! Invariant: a summary contains no URL, no header, and only the code and message of a response, so it can't leak a secret.

use std::{error::Error as StdError, fmt};

use http::StatusCode;
use klamm_store::{ConnectError, StorageError};
use object_store::Error;

use crate::http::WrongRegionError;

/// The longest message that is passed on from a store, in characters.
const MESSAGE_CHARS_MAX: usize = 200;

/// A failed call to an object store.
pub(crate) struct Failure {
    operation: &'static str,
    /// The library's error, or None if the call timed out.
    error: Option<Error>,
}

impl Failure {
    /// Creates the failure of a call that got an error response, or that never reached the store.
    pub(crate) fn new(operation: &'static str, error: Error) -> Self {
        Self { operation, error: Some(error) }
    }

    /// Creates the failure of a call that got no response before its deadline.
    pub(crate) fn timed_out(operation: &'static str) -> Self {
        Self { operation, error: None }
    }

    /// Returns whether the failure is permanent, so that a retry would fail in the same way.
    pub(crate) fn refused(&self) -> bool {
        self.error.as_ref().is_some_and(refused)
    }

    /// Returns the cause of the failure as one line.
    pub(crate) fn cause(&self) -> String {
        self.error.as_ref().map_or_else(|| "no response in time".to_owned(), error_summary)
    }

    fn error_response(&self) -> Option<ErrorResponse> {
        self.error.as_ref().and_then(error_response)
    }

    pub(crate) fn is_rate_limited(&self) -> bool {
        self.error_response().is_some_and(|response| response.status == 429)
    }

    /// Returns whether the store rejected this request because of concurrent requests or their rate. The request then had no effect.
    pub(crate) fn is_contended(&self) -> bool {
        self.error_response().is_some_and(|response| response.is_contended())
    }

    /// Returns whether a server responded with a transient error.
    pub(crate) fn is_transient_response(&self) -> bool {
        self.error_response().is_some_and(|response| response.is_transient())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.operation, self.cause())
    }
}

impl From<Failure> for StorageError {
    fn from(failure: Failure) -> Self {
        Self::Unavailable(failure.to_string())
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let source = failure.to_string().into();
        failure
            .error
            .map(reclassify_not_found)
            .map_or(Self::Generic { store: "object store", source }, reclassify_conflict)
    }
}

/// An HTTP error response that this crate received or created itself, rather than through `object_store`.
#[derive(Debug, thiserror::Error)]
#[error("Server returned non-2xx status code: {status}: {body}")]
pub(crate) struct StatusError {
    pub(crate) status: StatusCode,
    pub(crate) body: String,
}

/// A parsed HTTP error response.
#[derive(Debug, Default, PartialEq, Eq)]
struct ErrorResponse {
    /// The HTTP status; 0 if it can't be parsed.
    status: u16,
    /// The status and its reason, such as `403 Forbidden`.
    status_line: String,
    /// The store's own code, such as `NoSuchBucket`; empty if there is none.
    code: String,
    /// The store's explanation; empty if there is none.
    message: String,
}

impl ErrorResponse {
    /// Extracts the store's error code and message from an XML or JSON body.
    fn new(status: u16, status_line: String, body: &str) -> Self {
        let code = substring_between(body, "<Code>", "</Code>")
            .or_else(|| substring_between(body, "\"error\":\"", "\""));
        let message = substring_between(body, "<Message>", "</Message>")
            .or_else(|| substring_between(body, "\"error_description\":\"", "\""));
        let (code, message) = (first_line(code.unwrap_or_default()), first_line(message.unwrap_or_default()));
        Self { status, status_line, code, message }
    }

    /// Parses an error message of `object_store`, which exposes a response's status and body only as text.
    fn parse_object_store_message(text: &str) -> Option<Self> {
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

/// Turns a 409 response into a retryable error, unless the response proves that the object exists.
///
/// The library reports every 409 as `AlreadyExists`. That is right for Azure's `BlobAlreadyExists`. After S3's `ConditionalRequestConflict`
/// or Azure's `ContainerBeingDeleted`, the name may still be free.
pub(crate) fn reclassify_conflict(error: Error) -> Error {
    let is_conflict = error_response(&error)
        .is_some_and(|response| response.status == 409 && !response.code.ends_with("AlreadyExists"));
    match error {
        Error::AlreadyExists { source, .. } if is_conflict => {
            Error::Generic { store: "object store", source }
        }
        error => error,
    }
}

/// Returns the part of `text` between the first `before` and the next `after`.
fn substring_between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}

/// Returns the innermost error of the source chain, which is the most specific one.
fn root_cause(error: &Error) -> &(dyn StdError + 'static) {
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
fn error_response(error: &Error) -> Option<ErrorResponse> {
    let cause = root_cause(error);
    match cause.downcast_ref() {
        Some(StatusError { status, body }) => {
            Some(ErrorResponse::new(status.as_u16(), status.to_string(), body))
        }
        None => ErrorResponse::parse_object_store_message(&cause.to_string()),
    }
}

/// Summarizes an error in one line that contains no secrets.
pub(crate) fn error_summary(error: &Error) -> String {
    let Some(ErrorResponse { status_line, code, message, .. }) = error_response(error) else {
        return first_line(&root_cause(error).to_string());
    };
    [status_line, code, message].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
}

/// Returns whether the store itself reports that the object does not exist. A 404 without the store's code for that proves nothing: the
/// bucket may be missing, or a gateway may have no route. The response to a HEAD request has no code.
pub(crate) fn is_object_missing(error: &Error) -> bool {
    let names_object =
        |response: ErrorResponse| matches!(response.code.as_str(), "NoSuchKey" | "BlobNotFound");
    matches!(error, Error::NotFound { .. }) && error_response(error).is_none_or(names_object)
}

/// Turns a 404 response into a retryable error, unless it proves that the object does not exist.
pub(crate) fn reclassify_not_found(error: Error) -> Error {
    let is_missing = is_object_missing(&error);
    match error {
        Error::NotFound { source, .. } if !is_missing => Error::Generic { store: "object store", source },
        error => error,
    }
}

/// Returns whether the server's disks are full, or the bucket's quota is used up.
pub(crate) fn is_full(error: &Error) -> bool {
    error_response(error).is_some_and(|response| {
        response.status == 507
            // MinIO sends this with the status 500 when its disk fills up during a put.
            || response.message.contains("no space left on device")
            || matches!(response.code.as_str(), "QuotaExceeded" | "XMinioAdminBucketQuotaExceeded")
    })
}

fn is_bucket_missing(error: &Error) -> bool {
    error_response(error)
        .is_some_and(|response| matches!(response.code.as_str(), "NoSuchBucket" | "ContainerNotFound"))
}

/// Returns whether the error is permanent, so that a retry would fail in the same way.
pub(crate) fn refused(error: &Error) -> bool {
    matches!(
        error,
        Error::NotSupported { .. }
            | Error::NotImplemented { .. }
            | Error::InvalidPath { .. }
            | Error::PermissionDenied { .. }
            | Error::Unauthenticated { .. }
            | Error::UnknownConfigurationKey { .. }
    ) || is_bucket_missing(error)
}

/// Converts a failure of the initial connection check into an error that tells the user what to change.
pub(crate) fn advice(failure: &Failure) -> ConnectError {
    let Some(error) = &failure.error else {
        return ConnectError::Unreachable("it does not respond".to_owned());
    };
    let cause = root_cause(error);
    if let Some(WrongRegionError { region }) = cause.downcast_ref() {
        return ConnectError::Refused(match region {
            Some(region) => format!("the bucket is in the region {region}: set AWS_REGION to it"),
            None => "the bucket is in another region: set AWS_REGION".to_owned(),
        });
    }
    if cause.downcast_ref().is_some_and(klamm_http_client::Error::is_untrusted_certificate) {
        let hint = "its certificate is not trusted: name its CA file in SSL_CERT_FILE or AWS_CA_BUNDLE";
        return ConnectError::Refused(hint.to_owned());
    }
    let Some(response) = error_response(error) else {
        let summary = error_summary(error);
        return if refused(error) {
            ConnectError::Refused(summary)
        } else {
            ConnectError::Unreachable(summary)
        };
    };
    let known_advice = match response.code.as_str() {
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
    if !known_advice.is_empty() {
        return ConnectError::Refused(known_advice.to_owned());
    }
    let summary = error_summary(error);
    match response.status {
        401 | 403 => ConnectError::Refused(format!(
            "these credentials may not {} objects there: allow them to put, get, list and delete ({summary})",
            failure.operation
        )),
        _ if failure.is_transient_response() => ConnectError::Unreachable(summary),
        _ => ConnectError::Refused(summary),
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

    fn failure(text: &str) -> Failure {
        Failure::new("put", Error::Generic { store: "S3", source: Box::new(Outer(Inner(text.to_owned()))) })
    }

    #[test]
    fn summarizes_errors_in_one_line() {
        let xml = "403 Forbidden: <?xml?>\n<Error><Code>AccessDenied</Code><Message>No.\nRequestId: 1</Message><Key>k</Key></Error>";
        for (text, expected) in [
            (xml, "put: 403 Forbidden: AccessDenied: No."),
            ("503 Service Unavailable: ", "put: 503 Service Unavailable"),
            (
                "400 Bad Request: {\"error\":\"invalid_grant\",\"error_description\":\"Bad.\"}",
                "put: 400 Bad Request: invalid_grant: Bad.",
            ),
            ("502 Bad Gateway: <html>S3CRET", "put: 502 Bad Gateway"),
        ] {
            assert_eq!(failure(text).to_string(), expected);
        }
    }

    #[test]
    fn only_the_stores_own_code_proves_absence() {
        for (body, is_missing) in [
            ("<Code>NoSuchKey</Code>", true),
            ("<Code>BlobNotFound</Code>", true),
            ("<Code>NoSuchBucket</Code>", false),
            ("{\"error\":\"no route\"}", false),
            ("<html>404</html>", false),
            ("", false),
        ] {
            let source = Box::new(Inner(format!("404 Not Found: {body}")));
            let error = reclassify_not_found(Error::NotFound { path: String::new(), source });
            assert_eq!(matches!(error, Error::NotFound { .. }), is_missing, "{body}");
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
    fn transient_errors_are_reported_as_unreachable() {
        for (text, unreachable) in [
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
            let advice = advice(&failure(text));
            assert_eq!(matches!(advice, ConnectError::Unreachable(_)), unreachable, "{text}: {advice}");
        }
        assert!(matches!(advice(&Failure::timed_out("put")), ConnectError::Unreachable(_)));
    }
}
