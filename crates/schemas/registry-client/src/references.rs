//! Fetches a schema's references recursively and parses the schema with them. The registry is not trusted: cycles are rejected, and the
//! limits of `klamm_schema` are checked before each reference is fetched.

use std::{collections::HashMap, sync::Arc};

use klamm_schema::{
    Import, Schema,
    limits::{CLOSURE_BYTES_MAX, IMPORT_DEPTH_MAX, IMPORTS_MAX},
};

use crate::{
    api::Api,
    error::Error,
    subject::{context_of, qualified},
    wire::Definition,
};

/// A context-qualified subject name and a version number.
type VersionKey = (String, i32);

/// A schema that can't be parsed until its remaining references are fetched and parsed.
struct PendingSchema {
    key: VersionKey,
    definition: Definition,
    imports: Vec<Import>,
}

/// Parses a schema that belongs to `context`. Also returns the total size of its text and the texts of its references, in bytes.
pub(crate) async fn parse(
    api: &Api,
    context: &str,
    definition: Definition,
) -> Result<(Arc<Schema>, usize), Error> {
    let mut bytes = definition.schema.len();
    let mut current = PendingSchema { key: (context.to_owned(), 0), definition, imports: Vec::new() };
    let (mut referrers, mut parsed) =
        (Vec::<PendingSchema>::new(), HashMap::<VersionKey, Arc<Schema>>::new());
    loop {
        let Some(reference) = current.definition.references.get(current.imports.len()) else {
            let PendingSchema { key, definition, imports } = current;
            let schema = definition.kind().and_then(|kind| Schema::parse(kind, &definition.schema, imports));
            let Some(referrer) = referrers.pop() else {
                return Ok((Arc::new(schema.map_err(|error| Error::Invalid(error.0))?), bytes));
            };
            let schema = schema.map_err(|error| invalid_reference(&key, &format!("is invalid: {error}")))?;
            parsed.insert(key, Arc::new(schema));
            current = referrer;
            continue;
        };
        let key = (qualified(context_of(&current.key.0), &reference.subject), reference.version);
        if let Some(schema) = parsed.get(&key) {
            current.imports.push(Import { name: reference.name.clone(), schema: Arc::clone(schema) });
            continue;
        }
        if referrers.iter().chain([&current]).any(|pending| pending.key == key) {
            return Err(invalid_reference(&key, "refers to itself in a cycle"));
        }
        if referrers.len() >= IMPORT_DEPTH_MAX {
            return Err(Error::Invalid(format!("a chain of references is longer than {IMPORT_DEPTH_MAX}")));
        }
        if parsed.len() + referrers.len() >= IMPORTS_MAX || bytes > CLOSURE_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "it refers to more than {IMPORTS_MAX} schemas, or to more than {CLOSURE_BYTES_MAX} bytes"
            )));
        }
        // -1 stands for the latest version.
        let number = Some(key.1).filter(|number| *number != -1);
        let version = api.version(&key.0, number, number.is_some()).await?;
        let definition = version.ok_or_else(|| invalid_reference(&key, "does not exist"))?.definition;
        bytes += definition.schema.len();
        referrers
            .push(std::mem::replace(&mut current, PendingSchema { key, definition, imports: Vec::new() }));
    }
}

fn invalid_reference((subject, version): &VersionKey, reason: &str) -> Error {
    Error::Invalid(format!("it refers to version {version} of subject {subject}, which {reason}"))
}
