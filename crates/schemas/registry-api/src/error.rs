//! The API's errors, with the error codes of Confluent's schema registry.
//!
//! Some programs recognize an error by its message, so the most common messages begin with the same phrase as Confluent's.

use klamm_registry::{Mode, Refusal, names};

use crate::{host::HostError, message::Response};

pub(crate) type Result<T = Response, E = Error> = std::result::Result<T, E>;

/// A Confluent error code. Its first three digits are the HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    BadRequest = 400,
    NoRoute = 404,
    NoMethod = 405,
    Incompatible = 409,
    BodyTooLarge = 413,
    TargetTooLong = 414,
    Unprocessable = 422,
    Denied = 40301,
    NoSubject = 40401,
    NoVersion = 40402,
    NoSchema = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoLevel = 40408,
    NoMode = 40409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    SchemaTooLarge = 42209,
    ContextNotEmpty = 42211,
    Store = 50001,
    Timeout = 50002,
}

#[derive(Debug)]
pub(crate) struct Error {
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl Code {
    pub(crate) fn with(self, message: impl Into<String>) -> Error {
        Error { code: self, message: message.into() }
    }
}

impl Error {
    pub(crate) fn no_subject(subject: &str) -> Self {
        Code::NoSubject.with(format!("Subject '{subject}' not found."))
    }

    /// Converts the registry's refusal of a command on `scope` into an API error.
    pub(crate) fn refused(refusal: Refusal, scope: &str) -> Self {
        let scope_label = match names::split(scope) {
            ("", "") => "the default context".to_owned(),
            (context, "") => format!("context '{context}'"),
            _ => format!("subject '{scope}'"),
        };
        Code::NotPermitted.with(match refusal {
            Refusal::Mode(Mode::ReadWrite) => {
                format!("{scope_label} is not in IMPORT mode, so a new version can't bring its id")
            }
            Refusal::Mode(Mode::Import) => {
                format!("{scope_label} is in IMPORT mode, so a new version must bring its id")
            }
            Refusal::Mode(mode) => format!("{scope_label} is in read-only mode ({})", mode.name()),
            Refusal::IdTaken(id) => {
                format!("the id {id} was given to another schema, and an id is never used twice")
            }
            Refusal::VersionTaken(number) => {
                format!("version {number} of {scope_label} has another id; delete it permanently first")
            }
            Refusal::Exhausted => format!("{scope_label} has no higher id or version number left"),
            Refusal::NotEmpty => format!("{scope_label} has versions; set force=true to import beside them"),
            Refusal::Invalid(reason) => reason,
            Refusal::NotNext(next) => {
                return Code::InvalidSchema.with(format!("the next version of {scope_label} is {next}"));
            }
            Refusal::Referenced(number) => {
                let hint = "its route referencedby?deleted=true lists them";
                return Code::Referenced
                    .with(format!("other schemas refer to version {number} of {scope_label}; {hint}"));
            }
        })
    }
}

impl From<HostError> for Error {
    fn from(error: HostError) -> Self {
        match error {
            HostError::Unavailable(reason) => Code::Timeout.with(reason),
            // Do not use the status 500 here: clients would retry, and a retry cannot succeed.
            HostError::Refused(reason) => Code::NotPermitted.with(reason),
        }
    }
}
