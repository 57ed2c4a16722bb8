//! Imported GUIDs. A schema is stored under its own GUID, which is derived from its fingerprint. An import may also give an id the GUID
//! that it had in another registry, because existing records carry that GUID in their headers. Both GUIDs then identify the schema, and
//! responses for that id show the imported one.

use crate::{content::Guid, state::Registry};

/// Why an id cannot be imported with a GUID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GuidConflict {
    /// The GUID already identifies a different schema.
    #[error("the GUID of id {context}{id} belongs to another schema in this registry")]
    GuidTaken {
        /// The context of the id.
        context: String,
        /// The imported id.
        id: i32,
    },
    /// The id was imported before, with a different GUID.
    #[error("the id {context}{id} was imported with another GUID")]
    AlreadyImported {
        /// The context of the id.
        context: String,
        /// The imported id.
        id: i32,
    },
}

impl Registry {
    /// Resolves a GUID from a client to the one under which the schema is stored. A GUID that was not imported is returned unchanged.
    pub fn resolve_guid(&self, guid: Guid) -> Guid {
        self.0.own_guids.get(&guid).copied().unwrap_or(guid)
    }

    /// Returns the GUID that `id` was imported with, or `None` if it has only its schema's own GUID.
    pub fn imported_guid(&self, context: &str, id: i32) -> Option<Guid> {
        self.0.imported_guids.get(context)?.get(&id).copied()
    }

    /// Returns whether `guid` still has to be recorded as the imported GUID of `id`. `own` is the own GUID of the id's schema.
    ///
    /// # Errors
    /// If `guid` identifies a different schema, or the id was imported with a different GUID.
    pub fn needs_imported_guid(
        &self,
        context: &str,
        id: i32,
        own: Guid,
        guid: Guid,
    ) -> Result<bool, GuidConflict> {
        let resolved = self.0.own_guids.get(&guid).copied().or_else(|| self.content(&guid).map(|_| guid));
        match self.imported_guid(context, id) {
            _ if resolved.is_some_and(|resolved| resolved != own) => {
                Err(GuidConflict::GuidTaken { context: context.to_owned(), id })
            }
            _ if guid == own => Ok(false),
            Some(imported) if imported != guid => {
                Err(GuidConflict::AlreadyImported { context: context.to_owned(), id })
            }
            imported => Ok(imported.is_none()),
        }
    }
}
