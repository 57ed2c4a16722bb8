//! A caller's rights at a registry that sees only the broker's login. The rules are those of Klamm's own registry: a version needs the
//! right to read its subject, and a schema by its id needs that right on one of the subjects that have it.

use std::{fmt, sync::Arc};

use klamm_schema::SchemaId;
use serde::Deserialize;

use crate::{
    api::Api,
    error::{Error, offered},
    subject::{context_named, escaped},
};

/// Confluent's error code for a denial.
const DENIED: u32 = 40301;

/// Decides whether a caller may read at least one of these subjects. The list is empty if the registry names no subject of a schema.
pub type MayReadAny = Arc<dyn Fn(&[String]) -> bool + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Rights(pub(crate) MayReadAny);

/// A version that has a schema.
#[derive(Deserialize)]
struct Use {
    subject: String,
}

/// An id that a GUID has.
#[derive(Deserialize)]
struct IdInContext {
    context: String,
    id: i32,
}

impl Rights {
    pub(crate) fn require_subject(&self, subject: &str) -> Result<(), Error> {
        if (self.0)(&[subject.to_owned()]) {
            return Ok(());
        }
        let message = format!("subject {subject} needs the right to describe its topic");
        Err(Error::Refused { code: DENIED, message })
    }

    #[klamm_env::boxed]
    pub(crate) async fn require_schema(&self, api: &Api, context: &str, id: SchemaId) -> Result<(), Error> {
        let ids: Vec<IdInContext> = match id {
            SchemaId::Id(id) => vec![IdInContext { context: context.to_owned(), id }],
            SchemaId::Guid(guid) => {
                offered(api.get(&format!("/schemas/guids/{guid}/ids")).await)?.unwrap_or_default()
            }
        };
        let mut subjects = Vec::new();
        for IdInContext { context, id } in ids {
            let (context, mut target) =
                (context_named(&context), format!("/schemas/ids/{id}/versions?deleted=true"));
            if !context.is_empty() {
                target = format!("{target}&subject={}", escaped(&context));
            }
            let uses: Vec<Use> = offered(api.get(&target).await)?.unwrap_or_default();
            subjects.extend(uses.into_iter().map(|found| found.subject));
        }
        if (self.0)(&subjects) {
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
