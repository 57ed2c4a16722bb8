//! A caller's rights at a registry that sees only the broker's login. The rules are those of Klamm's own registry: a version needs the
//! right to read its subject, and a schema by its id needs that right on one of the subjects that have it.

use std::{fmt, sync::Arc};

use klamm_schema::SchemaId;

use crate::error::Error;

/// Confluent's error code for a denial.
const DENIED: u32 = 40301;

/// Decides whether a caller may read at least one of these subjects. The list is empty if the registry names no subject of a schema.
pub type MayReadAny = Arc<dyn Fn(&[String]) -> bool + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Rights(pub(crate) MayReadAny);

impl Rights {
    pub(crate) fn require_subject(&self, subject: &str) -> Result<(), Error> {
        if (self.0)(&[subject.to_owned()]) {
            return Ok(());
        }
        let message = format!("subject {subject} needs the right to describe its topic");
        Err(Error::Refused { code: DENIED, message })
    }

    pub(crate) fn require_schema(&self, id: SchemaId, subjects: &[String]) -> Result<(), Error> {
        if (self.0)(subjects) {
            return Ok(());
        }
        let message = format!("schema {id} needs the right to read a subject that has it");
        Err(Error::Refused { code: DENIED, message })
    }
}

impl fmt::Debug for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Rights")
    }
}
