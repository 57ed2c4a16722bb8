//! Enforces a caller's permissions on the client side, for a registry that only sees the broker's credentials. The rules match Klamm's own
//! registry: reading a version requires read permission on its subject, and reading a schema by id requires it on at least one subject that
//! has the schema.

use std::{fmt, sync::Arc};

use klamm_schema::SchemaId;

use crate::error::Error;

/// Confluent's error code for a request that is not authorized.
const DENIED_ERROR_CODE: u32 = 40301;

/// A callback that returns whether the caller may read at least one of the given subjects. The list is empty if the registry reports no
/// subject for a schema.
pub(crate) type SubjectReadCheck = Arc<dyn Fn(&[String]) -> bool + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Permissions(pub(crate) SubjectReadCheck);

impl Error {
    /// Returns whether the caller lacks the right to read the schema or the subject.
    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Refused { code: DENIED_ERROR_CODE, .. })
    }
}

impl Permissions {
    pub(crate) fn require_readable_subject(&self, subject: &str) -> Result<(), Error> {
        if (self.0)(&[subject.to_owned()]) {
            return Ok(());
        }
        let message = format!("subject {subject} needs the right to describe its topic");
        Err(Error::Refused { code: DENIED_ERROR_CODE, message })
    }

    pub(crate) fn require_readable_schema(&self, id: SchemaId, subjects: &[String]) -> Result<(), Error> {
        if (self.0)(subjects) {
            return Ok(());
        }
        let message = format!("schema {id} needs the right to read a subject that has it");
        Err(Error::Refused { code: DENIED_ERROR_CODE, message })
    }
}

impl fmt::Debug for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Permissions")
    }
}
