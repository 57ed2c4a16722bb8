//! Snapshots of the registry: one key-value pair for the revision, and one for each edit that is needed to rebuild the state. A key starts
//! with its edit's tag, so contents and ids sort before the versions that depend on them.

use std::sync::Arc;

use bytes::Bytes;
use klamm_machine::{Corrupt, Format as _, SnapshotPair};

use crate::{change::Edit, codec::RegistryFormat, state::Registry};

const REVISION_KEY: &[u8] = &[0];

impl Registry {
    /// Returns the complete state as pairs with sorted, unique keys. A registry that was never changed has no pairs.
    pub fn snapshot(&self) -> Vec<SnapshotPair> {
        if self.revision() == 0 {
            return Vec::new();
        }
        let contents = self.0.contents.values().cloned().map(Edit::Content);
        let versions =
            self.0.versions.iter().map(|((subject, _), version)| Edit::from_version(subject, version));
        let edits = contents.chain(self.id_edits()).chain(versions).chain(self.settings_edits());
        let edits = edits.chain(self.guid_edits()).chain(self.strictness_edits());
        let pairs =
            edits.filter_map(|edit| Some((key(&edit)?.into(), RegistryFormat::to_bytes(&edit).into())));
        let revision = (Bytes::from_static(REVISION_KEY), RegistryFormat::to_bytes(&self.revision()).into());
        std::iter::once(revision).chain(pairs).collect()
    }

    /// Restores one pair of a snapshot. Pairs must be passed in key order.
    ///
    /// # Errors
    /// If the pair is malformed, or depends on a pair that is missing.
    pub fn restore(&mut self, key: Bytes, value: Bytes) -> Result<(), Corrupt> {
        let state = Arc::make_mut(&mut self.0);
        if key == REVISION_KEY {
            state.revision = RegistryFormat::from_bytes(value)?;
            return Ok(());
        }
        let edit = RegistryFormat::from_bytes(value)?;
        if self::key(&edit).is_none_or(|expected| expected != key) {
            return Err(Corrupt::Unknown("an unknown key of the schema registry"));
        }
        state.apply(&edit)
    }

    /// Returns an `Id` edit for every id ever assigned, sorted by context and id.
    pub(crate) fn id_edits(&self) -> impl DoubleEndedIterator<Item = Edit> {
        self.0.ids.iter().flat_map(|(context, ids)| {
            ids.iter().map(|(&id, &guid)| Edit::Id { context: context.to_string(), id, guid })
        })
    }

    /// Returns an `ImportedGuid` edit for every imported GUID, sorted by context and id.
    pub(crate) fn guid_edits(&self) -> impl Iterator<Item = Edit> {
        self.0.imported_guids.iter().flat_map(|(context, ids)| {
            ids.iter().map(|(&id, &guid)| Edit::ImportedGuid { context: context.to_string(), id, guid })
        })
    }

    /// Returns a `Settings` edit for every scope that has settings, sorted by scope.
    pub(crate) fn settings_edits(&self) -> impl Iterator<Item = Edit> {
        self.0.settings.iter().map(|(scope, &settings)| Edit::Settings { scope: scope.to_string(), settings })
    }

    /// Returns a `Strictness` edit for every scope that sets it, sorted by scope.
    pub(crate) fn strictness_edits(&self) -> impl Iterator<Item = Edit> {
        let edit = |(scope, &is_strict): (&Arc<str>, _)| Edit::Strictness {
            scope: scope.to_string(),
            is_strict: Some(is_strict),
        };
        self.0.strictness.iter().map(edit)
    }
}

/// Returns the snapshot key of an edit, or `None` for a deletion. Names contain no zero byte and numbers are not negative, so the keys sort
/// in the same order as the state's maps.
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
        Edit::Strictness { scope, .. } => [&[7], scope.as_bytes()].concat(),
        Edit::Delete { .. } => return None,
    })
}
