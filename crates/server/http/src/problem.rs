//! Error responses of the REST API, and the mapping from errors to HTTP statuses.

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::rejection::{JsonRejection, PathRejection, QueryRejection},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use klamm_api::access::{Error as AccessError, Failure as AccessFailure};
use klamm_api::iceberg::{Error as IcebergError, Failure as IcebergFailure};
use klamm_api::mirror::{Error as MirrorError, FailureKind};
use klamm_broker::LoginError;
use klamm_client::{Error, ErrorCode, FilterError};
use klamm_registry_client::Error as RegistryError;
use serde::Serialize;
use utoipa::{
    IntoResponses, PartialSchema as _, ToSchema,
    openapi::{ContentBuilder, RefOr, ResponseBuilder},
};

/// The header `WWW-Authenticate` of a response with status 401.
pub(crate) const WWW_AUTHENTICATE_CHALLENGE: &str = "Basic realm=\"klamm\"";

/// The body of an error response.
#[derive(Debug, Serialize, ToSchema)]
struct ErrorBody {
    /// A description of the error, and of how to fix it.
    error: String,
    /// The name of Kafka's error code, if the cluster refused the request.
    code: Option<&'static str>,
    /// The number of the character at which a condition has a syntax error, counted from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    position: Option<usize>,
}

/// An error response: an HTTP status with a JSON body.
#[derive(Debug)]
pub(crate) struct Problem {
    status: StatusCode,
    body: ErrorBody,
}

/// The error statuses, with their descriptions for OpenAPI.
const ERROR_STATUS_DESCRIPTIONS: [(StatusCode, &str); 10] = [
    (StatusCode::BAD_REQUEST, "Invalid request"),
    (
        StatusCode::UNAUTHORIZED,
        "Authentication required; for the whole cluster, as a user who may describe it",
    ),
    (StatusCode::FORBIDDEN, "The user is not authorized"),
    (StatusCode::NOT_FOUND, "The resource does not exist"),
    (StatusCode::CONFLICT, "The resource already exists, or is in use"),
    (StatusCode::PAYLOAD_TOO_LARGE, "The request is too large"),
    (StatusCode::UNSUPPORTED_MEDIA_TYPE, "The request is not declared as JSON"),
    (StatusCode::TOO_MANY_REQUESTS, "A quota is exceeded"),
    (StatusCode::INTERNAL_SERVER_ERROR, "Unexpected broker error"),
    (StatusCode::SERVICE_UNAVAILABLE, "The cluster is temporarily unavailable"),
];

impl Problem {
    pub(crate) fn new(status: StatusCode, error: impl Into<String>) -> Self {
        Self { status, body: ErrorBody { error: error.into(), code: None, position: None } }
    }

    /// Returns the status and the error message.
    pub(crate) fn into_parts(self) -> (StatusCode, String) {
        (self.status, self.body.error)
    }

    /// Appends a clause to the error message.
    pub(crate) fn with_note(mut self, note: &str) -> Self {
        self.body.error = format!("{}; {note}", self.body.error);
        self
    }

    /// Creates a 400 Bad Request response.
    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Creates a 404 Not Found response.
    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }
}

fn status(error: &Error) -> StatusCode {
    match error {
        Error::NoTopic { .. } | Error::NoPartition { .. } => StatusCode::NOT_FOUND,
        Error::Other(_) | Error::OutOfRange { .. } => StatusCode::CONFLICT,
        Error::Refused { code, .. } => match *code {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::BROKER_ID_NOT_REGISTERED
            | ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::RESOURCE_NOT_FOUND => StatusCode::NOT_FOUND,
            ErrorCode::TOPIC_ALREADY_EXISTS
            | ErrorCode::NON_EMPTY_GROUP
            | ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC => StatusCode::CONFLICT,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::GROUP_AUTHORIZATION_FAILED
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => StatusCode::FORBIDDEN,
            ErrorCode::THROTTLING_QUOTA_EXCEEDED => StatusCode::TOO_MANY_REQUESTS,
            ErrorCode::UNKNOWN_SERVER_ERROR => StatusCode::INTERNAL_SERVER_ERROR,
            code if code.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        },
        Error::Connect { .. } | Error::Closed { .. } | Error::TimedOut { .. } => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        Error::NotServed { .. } | Error::NoCommonVersion { .. } | Error::Malformed { .. } => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let message = match &error {
            // The client's own message for this error refers to command-line options.
            Error::NoTopic { topic, .. } => format!("there is no topic {topic}"),
            other => other.to_string(),
        };
        let code = error.code().map(ErrorCode::name);
        Self { status: status(&error), body: ErrorBody { error: message, code, position: None } }
    }
}

impl From<FilterError> for Problem {
    fn from(error: FilterError) -> Self {
        let body = ErrorBody { error: error.to_string(), code: None, position: error.position() };
        Self { status: StatusCode::BAD_REQUEST, body }
    }
}

impl From<RegistryError> for Problem {
    fn from(error: RegistryError) -> Self {
        let status = match &error {
            RegistryError::Refused { code: 403 | 40300..40400, .. } => StatusCode::FORBIDDEN,
            _ if error.is_not_found() => StatusCode::NOT_FOUND,
            RegistryError::Refused { code: 42200..42300, .. }
            | RegistryError::Invalid(_)
            | RegistryError::Record(_) => StatusCode::BAD_REQUEST,
            // This includes an invalid path or login in `registry.url`, which is not the caller's fault.
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.to_string())
    }
}

impl From<MirrorError> for Problem {
    fn from(error: MirrorError) -> Self {
        let failure = match error {
            MirrorError::Refused(failure) => failure,
            MirrorError::Client(error) => return error.into(),
            MirrorError::NotServed(_) => FailureKind::Conflict
                .because("the controller runs a release without mirrors; upgrade all brokers"),
        };
        let status = match failure.kind {
            FailureKind::Invalid => StatusCode::BAD_REQUEST,
            FailureKind::Denied => StatusCode::FORBIDDEN,
            FailureKind::NotFound => StatusCode::NOT_FOUND,
            FailureKind::Conflict => StatusCode::CONFLICT,
            FailureKind::Source => StatusCode::BAD_GATEWAY,
            FailureKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, failure.message)
    }
}

impl From<IcebergError> for Problem {
    fn from(error: IcebergError) -> Self {
        let status = match error {
            IcebergError::Client(error) => return error.into(),
            IcebergError::Refused(IcebergFailure::Denied(_)) => StatusCode::FORBIDDEN,
            IcebergError::Refused(IcebergFailure::Unavailable(_)) => StatusCode::SERVICE_UNAVAILABLE,
            IcebergError::Refused(IcebergFailure::NotFound(_) | IcebergFailure::Unsupported(_))
            | IcebergError::NotServed => StatusCode::NOT_FOUND,
        };
        Self::new(status, error.to_string())
    }
}

impl From<AccessFailure> for Problem {
    fn from(failure: AccessFailure) -> Self {
        let status = match failure {
            AccessFailure::Invalid(_) | AccessFailure::NoAuthorizer => StatusCode::BAD_REQUEST,
            AccessFailure::Denied(_) => StatusCode::FORBIDDEN,
            AccessFailure::NotFound(_) => StatusCode::NOT_FOUND,
            AccessFailure::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        let code = (failure == AccessFailure::NoAuthorizer).then(|| ErrorCode::SECURITY_DISABLED.name());
        Self { status, body: ErrorBody { error: failure.to_string(), code, position: None } }
    }
}

impl From<AccessError> for Problem {
    fn from(error: AccessError) -> Self {
        match error {
            AccessError::Refused(failure) => failure.into(),
            AccessError::Client(error) => error.into(),
            AccessError::NotServed => Self::new(StatusCode::CONFLICT, error.to_string()),
        }
    }
}

impl From<LoginError> for Problem {
    fn from(error: LoginError) -> Self {
        let is_transient = error == LoginError::KeysUnavailable;
        Self::new(
            if is_transient { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::UNAUTHORIZED },
            error.to_string(),
        )
    }
}

macro_rules! from_rejection {
    ($($type:ty),*) => {$(
        impl From<$type> for Problem {
            fn from(rejection: $type) -> Self {
                let status = match rejection.status() {
                    StatusCode::UNPROCESSABLE_ENTITY => StatusCode::BAD_REQUEST,
                    status => status,
                };
                Self::new(status, rejection.body_text())
            }
        }
    )*};
}
from_rejection!(JsonRejection, PathRejection, QueryRejection);

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(self.body)).into_response();
        if self.status == StatusCode::UNAUTHORIZED {
            let challenge = header::HeaderValue::from_static(WWW_AUTHENTICATE_CHALLENGE);
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

fn openapi_response((status, meaning): (StatusCode, &str)) -> (String, RefOr<utoipa::openapi::Response>) {
    let content = ContentBuilder::new().schema(Some(ErrorBody::schema())).build();
    let response = ResponseBuilder::new().description(meaning).content("application/json", content);
    (status.as_str().to_owned(), response.build().into())
}

impl IntoResponses for Problem {
    fn responses() -> BTreeMap<String, RefOr<utoipa::openapi::Response>> {
        ERROR_STATUS_DESCRIPTIONS.map(openapi_response).into()
    }
}

/// Describes for OpenAPI the additional [`Problem`] of the routes that call a mirror's source.
pub(crate) struct MirrorSourceProblem;

impl IntoResponses for MirrorSourceProblem {
    fn responses() -> BTreeMap<String, RefOr<utoipa::openapi::Response>> {
        [openapi_response((StatusCode::BAD_GATEWAY, "The source can't be reached, or refuses the mirror"))]
            .into()
    }
}
