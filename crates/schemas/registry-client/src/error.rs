//! Why a call failed.

use klamm_schema::Mismatch;

/// What went wrong.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The cluster has no registry: it is Apache Kafka, or an earlier release.
    #[error("this cluster has no schema registry; name one by its URL")]
    NoRegistry,
    /// The registry did not respond, or not as a registry does. A retry may help.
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
    /// A URL, or a schema of the registry's, is malformed.
    #[error("{0}")]
    Invalid(String),
    /// A record does not fit its schema, or names none, or one that does not exist.
    #[error(transparent)]
    Record(#[from] Mismatch),
}

impl Error {
    /// Whether the registry lacks the subject, version, schema or setting.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { code: 40400..40500, .. })
    }

    /// Whether the registry lacks the route.
    pub(crate) fn is_no_route(&self) -> bool {
        matches!(self, Self::Refused { code: 404 | 405, .. })
    }

    /// The error for a subject or a version that does not exist.
    pub fn no_version(subject: &str, version: Option<i32>) -> Self {
        let (code, message) = match version {
            Some(version) => (40402, format!("there is no version {version} of subject {subject}")),
            None => (40401, format!("there is no subject {subject}")),
        };
        Self::Refused { code, message }
    }
}

/// None for what the registry lacks.
pub(crate) fn found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

/// None also if the registry lacks the route: not all have contexts, modes or GUIDs.
pub(crate) fn offered<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_no_route() => Ok(None),
        result => found(result),
    }
}
