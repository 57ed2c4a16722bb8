//! The errors of the registry client.

use klamm_schema::Mismatch;

/// The reason why a call to a registry, or the decoding of a record, failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The cluster has no built-in registry, because it runs Apache Kafka or an earlier release of Klamm.
    #[error("this cluster has no schema registry; name one by its URL")]
    NoRegistry,
    /// The registry did not respond, or the response was not that of a schema registry. A retry may help.
    #[error("{0}")]
    Unavailable(String),
    /// The registry responded with an error.
    #[error("{message}")]
    Refused {
        /// Confluent's error code, such as 40403.
        code: u32,
        /// The registry's message.
        message: String,
    },
    /// A URL, or a schema from the registry, is malformed.
    #[error("{0}")]
    Invalid(String),
    /// A record does not match its schema, has no schema id, or has the id of a schema that does not exist.
    #[error(transparent)]
    Record(#[from] Mismatch),
}

impl Error {
    /// Returns whether the registry reported that the subject, version, schema or setting does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { code: 40400..40500, .. })
    }

    /// Returns whether the registry does not implement the requested route.
    pub(crate) fn is_no_route(&self) -> bool {
        matches!(self, Self::Refused { code: 404 | 405, .. })
    }

    /// Returns the "not found" error for a version of `subject`, or for the subject itself if `version` is `None`.
    pub fn no_version(subject: &str, version: Option<i32>) -> Self {
        let (code, message) = match version {
            Some(version) => (40402, format!("there is no version {version} of subject {subject}")),
            None => (40401, format!("there is no subject {subject}")),
        };
        Self::Refused { code, message }
    }
}

/// Converts a "not found" error into `Ok(None)`.
pub(crate) fn none_if_not_found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

/// Converts both a "not found" error and an unimplemented route into `Ok(None)`. Not all registries support contexts, modes or GUIDs.
pub(crate) fn none_if_missing_or_unsupported<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_no_route() => Ok(None),
        result => none_if_not_found(result),
    }
}
