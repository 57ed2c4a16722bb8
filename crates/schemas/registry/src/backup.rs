//! Backup and restore of the registry. The state is exported in pieces, each of which is a sequence of edits. The order of the edits keeps
//! the invariants true after every piece: ids come first, starting with the highest; a schema's content is in the same piece as its first
//! version; and a version follows the versions that it references.
//!
//! A piece is untrusted input, so each of its edits is validated, and the piece is restored completely or not at all.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use klamm_machine::{Corrupt, Format as _, PayloadReader};

use crate::{
    change::Edit,
    codec::RegistryFormat,
    content::CONTENT_BYTES_MAX,
    guids::GuidConflict,
    names::{InvalidName, check_scope, check_subject, qualify, split},
    settings::Settings,
    state::Registry,
};

const BACKUP_PIECE_BYTES_MAX: usize = 2 << 20;
const _: () = assert!(CONTENT_BYTES_MAX + (64 << 10) <= BACKUP_PIECE_BYTES_MAX);

/// Why a piece of a backup is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error(transparent)]
    Corrupt(#[from] Corrupt),
    #[error(transparent)]
    Name(#[from] InvalidName),
    #[error(transparent)]
    Guid(#[from] GuidConflict),
    #[error("a piece has more than {BACKUP_PIECE_BYTES_MAX} bytes")]
    PieceTooLarge,
    #[error("a schema has no version")]
    UnusedSchema,
    #[error("a schema is too large, or has the GUID of another")]
    InvalidSchema,
    #[error("the id {context}{id} is malformed")]
    MalformedId { context: String, id: i32 },
    #[error("the id {context}{id} belongs to another schema in this registry")]
    IdTaken { context: String, id: i32 },
    #[error("an imported GUID has no id")]
    GuidWithoutId,
    #[error("version {number} of subject '{subject}' lacks its schema or a reference")]
    IncompleteVersion { subject: String, number: i32 },
    #[error("version {number} of subject '{subject}' is different in this registry")]
    VersionDiffers { subject: String, number: i32 },
    #[error("this registry has another compatibility level or mode")]
    DefaultSettingsDiffer,
    #[error("'{scope}' has another compatibility level or mode in this registry")]
    SettingsDiffer { scope: String },
    #[error("'{scope}' has another value of validateNewSchemas in this registry")]
    StrictnessDiffers { scope: String },
    #[error("a backup has no deletions")]
    Deletion,
}

impl Registry {
    /// Exports the complete state for a backup, in pieces of at most 2 MiB. The pieces must be passed to [`crate::Command::Restore`] in the
    /// returned order.
    pub fn export(&self) -> Vec<Bytes> {
        let mut pieces: Vec<Vec<u8>> = Vec::new();
        let mut add = |edits: Vec<u8>| match pieces.last_mut() {
            Some(piece) if piece.len() + edits.len() <= BACKUP_PIECE_BYTES_MAX => piece.extend(edits),
            _ => pieces.push(edits),
        };
        self.id_edits().rev().chain(self.guid_edits()).for_each(|edit| add(RegistryFormat::to_bytes(&edit)));
        let (mut visited, mut contents) = (BTreeSet::new(), BTreeSet::new());
        for ((subject, _), version) in &self.0.versions {
            let mut stack = vec![(subject.to_string(), version, false)];
            while let Some((subject, version, references_visited)) = stack.pop() {
                if references_visited {
                    let is_new = contents.insert(version.content.guid());
                    let content =
                        is_new.then(|| RegistryFormat::to_bytes(&Edit::Content(version.content.clone())));
                    add([
                        content.unwrap_or_default(),
                        RegistryFormat::to_bytes(&Edit::from_version(&subject, version)),
                    ]
                    .concat());
                } else if visited.insert((subject.clone(), version.number)) {
                    stack.push((subject.clone(), version, true));
                    for reference in &version.content.references {
                        let target = qualify(split(&subject).0, &reference.subject);
                        stack.extend(
                            self.version(&target, reference.version).map(|found| (target, found, false)),
                        );
                    }
                }
            }
        }
        self.settings_edits()
            .chain(self.strictness_edits())
            .for_each(|edit| add(RegistryFormat::to_bytes(&edit)));
        pieces.into_iter().map(Bytes::from).collect()
    }

    /// Decodes and validates a backup piece, and returns the edits that the state does not contain yet.
    pub(crate) fn edits_to_restore(&self, piece: Bytes) -> Result<Vec<Edit>, RestoreError> {
        if piece.len() > BACKUP_PIECE_BYTES_MAX {
            return Err(RestoreError::PieceTooLarge);
        }
        let (mut input, mut restored, mut edits) = (PayloadReader::new(piece), self.clone(), Vec::new());
        while input.remaining() > 0 {
            let edit: Edit = RegistryFormat::get(&mut input)?;
            if restored.is_new_edit(&edit)? {
                Arc::make_mut(&mut restored.0).apply(&edit)?;
                edits.push(edit);
            }
        }
        let is_unused =
            |edit: &Edit| matches!(edit, Edit::Content(new) if restored.uses(new.guid()).next().is_none());
        if edits.iter().any(is_unused) { Err(RestoreError::UnusedSchema) } else { Ok(edits) }
    }

    /// Returns true if `edit` adds something to the state, and false if the state already contains it. Fails if the edit contradicts the
    /// state or breaks an invariant.
    fn is_new_edit(&self, edit: &Edit) -> Result<bool, RestoreError> {
        match *edit {
            Edit::Content(ref content) => match self.content(&content.guid()) {
                Some(existing) if existing.fingerprint == content.fingerprint => Ok(false),
                None if content.bytes() <= CONTENT_BYTES_MAX
                    && self.resolve_guid(content.guid()) == content.guid() =>
                {
                    Ok(true)
                }
                _ => Err(RestoreError::InvalidSchema),
            },
            Edit::Id { ref context, id, guid } => {
                check_scope(context)?;
                match self.guid_of(context, id) {
                    None if id >= 0 && split(context).1.is_empty() => Ok(true),
                    None => Err(RestoreError::MalformedId { context: context.clone(), id }),
                    Some(bound) if bound == guid => Ok(false),
                    Some(_) => Err(RestoreError::IdTaken { context: context.clone(), id }),
                }
            }
            Edit::ImportedGuid { ref context, id, guid } => match self.guid_of(context, id) {
                Some(own) => Ok(self.needs_imported_guid(context, id, own, guid)?),
                None => Err(RestoreError::GuidWithoutId),
            },
            Edit::Version { ref subject, number, id, deleted, .. } => {
                check_subject(subject)?;
                let context = split(subject).0;
                let content = self.guid_of(context, id).and_then(|guid| self.content(&guid));
                let is_complete =
                    content.is_some_and(|content| self.are_references_resolvable(context, content, true));
                match self.version(subject, number) {
                    None if is_complete && number > 0 => Ok(true),
                    None => Err(RestoreError::IncompleteVersion { subject: subject.clone(), number }),
                    Some(existing) if (existing.id, existing.deleted) == (id, deleted) => Ok(false),
                    Some(_) => Err(RestoreError::VersionDiffers { subject: subject.clone(), number }),
                }
            }
            Edit::Settings { ref scope, settings } => {
                check_scope(scope)?;
                match self.settings(scope) {
                    existing if existing == settings => Ok(false),
                    existing if existing == Settings::default() => Ok(true),
                    _ if scope.is_empty() => Err(RestoreError::DefaultSettingsDiffer),
                    _ => Err(RestoreError::SettingsDiffer { scope: scope.clone() }),
                }
            }
            Edit::Strictness { ref scope, is_strict } => {
                check_scope(scope)?;
                match self.own_strictness(scope) {
                    existing if existing == is_strict => Ok(false),
                    None => Ok(true),
                    Some(_) => Err(RestoreError::StrictnessDiffers { scope: scope.clone() }),
                }
            }
            Edit::Delete { .. } => Err(RestoreError::Deletion),
        }
    }
}
