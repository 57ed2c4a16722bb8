//! Snapshots: a pair for the revision, and one for each edit that rebuilds the state. A key starts with its edit's tag, so contents and ids
//! come before the versions that need them.

use std::sync::Arc;

use bytes::Bytes;
use klamm_machine::{Corrupt, Pair};
use klamm_model::{FormatLevel, use_format_level};

use crate::{
    change::Edit,
    codec::{from_bytes, to_bytes},
    state::Registry,
};

const REVISION_KEY: &[u8] = &[0];

impl Registry {
    /// The whole state as pairs with sorted, unique keys; none for a registry that was never changed.
    pub fn snapshot(&self) -> Vec<Pair> {
        if self.revision() == 0 {
            return Vec::new();
        }
        use_format_level(FormatLevel::SCHEMA_REGISTRY);
        let contents = self.0.contents.values().cloned().map(Edit::Content);
        let versions =
            self.0.versions.iter().map(|((subject, _), version)| Edit::of_version(subject, version));
        let edits = contents.chain(self.id_edits()).chain(versions).chain(self.settings_edits());
        let edits = edits.chain(self.guid_edits());
        let pairs = edits.filter_map(|edit| Some((key(&edit)?.into(), to_bytes(&edit).into())));
        let revision = (Bytes::from_static(REVISION_KEY), to_bytes(&self.revision()).into());
        std::iter::once(revision).chain(pairs).collect()
    }

    /// Takes a pair of a snapshot back in. Pairs come in the order of their keys.
    ///
    /// # Errors
    /// If these are other bytes.
    pub fn restore(&mut self, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
        let state = Arc::make_mut(&mut self.0);
        if key == REVISION_KEY {
            state.revision = from_bytes(value)?;
            return Ok(());
        }
        let edit = from_bytes(value)?;
        if self::key(&edit).is_none_or(|expected| expected != key) {
            return Err(Corrupt("an unknown key of the schema registry"));
        }
        state.apply(&edit)
    }

    /// The edits that bind all ids, in order.
    pub(crate) fn id_edits(&self) -> impl DoubleEndedIterator<Item = Edit> {
        self.0.ids.iter().flat_map(|(context, ids)| {
            ids.iter().map(|(&id, &guid)| Edit::Id { context: context.to_string(), id, guid })
        })
    }

    /// The edits that bind all imported GUIDs, in order.
    pub(crate) fn guid_edits(&self) -> impl Iterator<Item = Edit> {
        self.0.imported_guids.iter().flat_map(|(context, ids)| {
            ids.iter().map(|(&id, &guid)| Edit::ImportedGuid { context: context.to_string(), id, guid })
        })
    }

    /// The edits that make all settings, in order.
    pub(crate) fn settings_edits(&self) -> impl Iterator<Item = Edit> {
        self.0.settings.iter().map(|(scope, &settings)| Edit::Settings { scope: scope.to_string(), settings })
    }
}

/// The key of an edit that adds something. Names have no byte 0 and numbers no sign, so keys sort as the state's maps do.
fn key(edit: &Edit) -> Option<Vec<u8>> {
    Some(match edit {
        Edit::Content(content) => [&[1][..], &content.guid()].concat(),
        Edit::Id { context, id, .. } => [&[2], context.as_bytes(), &[0], &id.to_be_bytes()].concat(),
        Edit::Version { subject, number, .. } => {
            [&[3], subject.as_bytes(), &[0], &number.to_be_bytes()].concat()
        }
        Edit::Settings { scope, .. } => [&[4], scope.as_bytes()].concat(),
        Edit::ImportedGuid { context, id, .. } => {
            [&[6], context.as_bytes(), &[0], &id.to_be_bytes()].concat()
        }
        Edit::Delete { .. } => return None,
    })
}
