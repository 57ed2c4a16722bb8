//! Imported GUIDs. A content is stored by its own GUID. An import may give an id the GUID that it had in another registry, which records
//! carry in their headers. Both then name the content, and the id shows the imported one.

use crate::{content::Guid, state::Registry};

/// Why an id cannot be imported with a GUID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GuidConflict {
    /// The GUID already names another content.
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
    /// The own GUID of the content that a client's GUID names.
    pub fn own_guid(&self, guid: Guid) -> Guid {
        self.0.own_guids.get(&guid).copied().unwrap_or(guid)
    }

    /// The GUID that an id was imported with, unless it is its content's own.
    pub fn imported_guid(&self, context: &str, id: i32) -> Option<Guid> {
        self.0.imported_guids.get(context)?.get(&id).copied()
    }

    /// Whether an id, whose content is `own`, has yet to be given `guid`.
    ///
    /// # Errors
    /// If the GUID names another content, or the id was imported with another GUID.
    pub fn lacks_guid(&self, context: &str, id: i32, own: Guid, guid: Guid) -> Result<bool, GuidConflict> {
        let named = self.0.own_guids.get(&guid).copied().or_else(|| self.content(&guid).map(|_| guid));
        match self.imported_guid(context, id) {
            _ if named.is_some_and(|named| named != own) => {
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
