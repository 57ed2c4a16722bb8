//! The registry's state, its indexes, and the application of edits. All subject names are qualified. Except for listings, a call costs a
//! few lookups in ordered maps, plus at most a scan of the versions of one subject or of one schema.

use std::{ops::Bound, sync::Arc};

use imbl::{OrdMap, OrdSet};
use klamm_machine::Corrupt;

use crate::{
    change::{Change, Edit},
    content::{Content, Guid, Version},
    names::{GLOBAL_CONTEXT, qualify, split},
    settings::{Level, Mode, Settings},
};

type Name = Arc<str>;
/// A subject and a version number.
type VersionKey = (Name, i32);
/// The key of the `uses` index: a schema's GUID, whether the subject has a context prefix, the subject, and the version number. In this
/// order, the uses of a schema within one context are adjacent.
type SchemaUseKey = (Guid, bool, Name, i32);

/// The registry's state. Cloning is cheap, because clones share all data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Registry(pub(crate) Arc<State>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) revision: u64,
    pub(crate) contents: OrdMap<Guid, Arc<Content>>,
    /// For each context, every id that was ever assigned, with the GUID of its schema.
    pub(crate) ids: OrdMap<Name, OrdMap<i32, Guid>>,
    /// For each context, the GUIDs that ids were imported with.
    pub(crate) imported_guids: OrdMap<Name, OrdMap<i32, Guid>>,
    /// Maps each imported GUID to the own GUID of its schema.
    pub(crate) own_guids: OrdMap<Guid, Guid>,
    pub(crate) versions: OrdMap<VersionKey, Version>,
    pub(crate) settings: OrdMap<Name, Settings>,
    /// The value of `validateNewSchemas` for each scope that sets it.
    pub(crate) strictness: OrdMap<Name, bool>,
    /// For each subject that has versions, the number of versions that are not soft-deleted.
    subjects: OrdMap<Name, u32>,
    /// An index of the versions by schema. The value is the version's schema id, and whether the version is soft-deleted.
    uses: OrdMap<SchemaUseKey, (i32, bool)>,
    /// The reverse index of references, as pairs of a referenced version and a version that references it.
    referrers: OrdSet<(VersionKey, VersionKey)>,
    counts: Counts,
    /// The total size of the stored schemas, with their references, metadata and rules.
    content_bytes: usize,
}

/// The number of subjects and schemas in a registry, and the size of the schemas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of subjects that have a version that is not soft-deleted.
    pub subjects: u64,
    /// The number of distinct stored schemas.
    pub schemas: u64,
    /// The total size of the stored schemas' texts, in bytes.
    pub bytes: u64,
}

/// A version of a subject that uses a given schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchemaUse<'a> {
    /// The qualified name of the subject.
    pub subject: &'a str,
    /// The version number.
    pub version: i32,
    /// The schema's id in the subject's context.
    pub id: i32,
    /// Whether the version is soft-deleted.
    pub deleted: bool,
}

impl Registry {
    /// The estimated memory of a version or of a scope's settings, with its name and its entries in the indexes.
    pub const ENTRY_BYTES: usize = 1500;

    /// Estimates the registry's memory. A checkpoint holds a second copy of each schema.
    pub fn memory_bytes(&self) -> usize {
        let entries = self.0.versions.len() + self.0.settings.len() + self.0.strictness.len();
        2 * self.0.content_bytes + entries * Self::ENTRY_BYTES
    }

    /// Returns the number of changes that were replayed. An image with a higher revision includes all changes of one with a lower revision.
    pub fn revision(&self) -> u64 {
        self.0.revision
    }

    /// Returns the counts of subjects, schemas and bytes, in constant time.
    pub fn counts(&self) -> Counts {
        self.0.counts
    }

    /// Applies a change, and increments the revision. A salvage replays the changes that follow lost ones, so an edit that depends on lost
    /// data is skipped.
    pub fn replay(&mut self, change: &Change) {
        let state = Arc::make_mut(&mut self.0);
        state.revision += 1;
        for edit in &change.0 {
            let _ = state.apply(edit);
        }
    }

    /// Returns the schema whose own GUID is `guid`, if any version uses it.
    pub fn content(&self, guid: &Guid) -> Option<&Arc<Content>> {
        self.0.contents.get(guid)
    }

    /// Returns the own GUID of the schema that `id` is bound to. The binding remains after the schema's last version is removed.
    pub fn guid_of(&self, context: &str, id: i32) -> Option<Guid> {
        self.0.ids.get(context)?.get(&id).copied()
    }

    /// Returns the highest id ever assigned in `context`, or 0 if there is none.
    pub fn highest_assigned_id(&self, context: &str) -> i32 {
        self.0.ids.get(context).and_then(OrdMap::get_max).map_or(0, |(id, _)| *id)
    }

    /// Returns the contexts in which an id was ever assigned, sorted by name.
    pub fn contexts(&self) -> impl Iterator<Item = &str> {
        self.0.ids.keys().map(|context| &**context)
    }

    /// Returns the subjects whose qualified names start with `prefix`, sorted by name. The flag is true if the subject has a version that
    /// is not soft-deleted.
    pub fn subjects<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, bool)> {
        let from = self.0.subjects.range::<_, str>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(name, live)| (&**name, *live > 0)).take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// Like [`Self::subjects`], but returns only subjects in the same context as `prefix`.
    pub fn subjects_in<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, bool)> {
        self.subjects(prefix).filter(move |(name, _)| split(name).0 == split(prefix).0)
    }

    /// Returns whether `subject` has a version. Soft-deleted versions count only if `include_deleted` is true.
    pub fn has_subject(&self, subject: &str, include_deleted: bool) -> bool {
        self.0.subjects.get(subject).is_some_and(|live| include_deleted || *live > 0)
    }

    /// Returns a subject's versions, including soft-deleted ones, oldest first.
    pub fn versions<'a>(&'a self, subject: &str) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        let name = self.0.subject_key(subject);
        self.0.versions.range((name.clone(), 0)..=(name, i32::MAX)).map(|(_, version)| version)
    }

    /// Returns a version of a subject, even if it is soft-deleted.
    pub fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.0.versions.get(&(self.0.subject_key(subject), number))
    }

    /// Returns the subject's newest version that is not soft-deleted.
    pub fn latest(&self, subject: &str) -> Option<&Version> {
        self.versions(subject).rfind(|version| !version.deleted)
    }

    /// Returns the versions that a new schema must be compatible with at `level`, newest first.
    pub fn versions_to_check<'a>(
        &'a self,
        subject: &str,
        level: Level,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let count = if level.is_transitive() { usize::MAX } else { usize::from(level != Level::None) };
        self.versions(subject).rev().filter(|version| !version.deleted).take(count)
    }

    /// Returns all versions that use the schema `guid`, sorted by context, subject and version number.
    pub fn uses(&self, guid: Guid) -> impl Iterator<Item = SchemaUse<'_>> {
        self.0.schema_uses_from_subject(guid, Name::default())
    }

    /// Like [`Self::uses`], but returns only the versions in `context`.
    pub fn uses_in_context<'a>(
        &'a self,
        guid: Guid,
        context: &'a str,
    ) -> impl Iterator<Item = SchemaUse<'a>> {
        let from = if context.is_empty() { Name::default() } else { context.into() };
        self.0.schema_uses_from_subject(guid, from).take_while(move |found| split(found.subject).0 == context)
    }

    /// Like [`Self::uses`], but returns only the versions of `subject`.
    pub fn uses_in_subject<'a>(
        &'a self,
        guid: Guid,
        subject: &'a str,
    ) -> impl Iterator<Item = SchemaUse<'a>> {
        self.0
            .schema_uses_from_subject(guid, self.0.subject_key(subject))
            .take_while(move |found| found.subject == subject)
    }

    /// Returns the versions that reference the given version, including soft-deleted ones, each with its subject.
    pub fn referrers<'a>(
        &'a self,
        subject: &str,
        number: i32,
    ) -> impl Iterator<Item = (&'a str, &'a Version)> + use<'a> {
        let target = (self.0.subject_key(subject), number);
        let from = self.0.referrers.range((target.clone(), (Name::default(), 0))..);
        from.take_while(move |(to, _)| *to == target)
            .filter_map(|(_, referrer)| Some((&*referrer.0, self.0.versions.get(referrer)?)))
    }

    /// Returns whether every reference of `content`, resolved in `context`, points to an existing version with the expected GUID.
    /// Soft-deleted versions count only if `include_deleted` is true.
    pub(crate) fn are_references_resolvable(
        &self,
        context: &str,
        content: &Content,
        include_deleted: bool,
    ) -> bool {
        content.references.iter().all(|reference| {
            let target = self.version(&qualify(context, &reference.subject), reference.version);
            target.is_some_and(|target| {
                target.content.guid() == reference.guid && (include_deleted || !target.deleted)
            })
        })
    }

    /// Returns the settings of exactly this scope, without inherited values.
    pub fn settings(&self, scope: &str) -> Settings {
        self.0.settings.get(scope).copied().unwrap_or_default()
    }

    /// Returns the effective compatibility level of a scope, which may be inherited.
    pub fn level(&self, scope: &str) -> Level {
        self.settings_chain(scope).iter().find_map(|settings| settings.level).unwrap_or_default()
    }

    /// Returns the effective `normalize` setting of a scope, or `None` if neither it nor an enclosing scope sets one.
    pub fn normalize(&self, scope: &str) -> Option<bool> {
        self.settings_chain(scope).iter().find_map(|settings| settings.normalize)
    }

    /// Returns whether a scope's effective compatibility policy is lenient, or `None` if neither it nor an enclosing scope sets a policy.
    pub fn lenient(&self, scope: &str) -> Option<bool> {
        self.settings_chain(scope).iter().find_map(|settings| settings.lenient)
    }

    /// Returns the `validateNewSchemas` setting of exactly this scope.
    pub fn own_strictness(&self, scope: &str) -> Option<bool> {
        self.0.strictness.get(scope).copied()
    }

    /// Returns the effective `validateNewSchemas` setting of a scope, or `None` if neither it nor an enclosing scope sets one.
    pub fn strictness(&self, scope: &str) -> Option<bool> {
        [scope, split(scope).0, GLOBAL_CONTEXT].into_iter().find_map(|scope| self.own_strictness(scope))
    }

    /// Returns the effective mode of a scope, which may be inherited or overridden by an enclosing scope.
    pub fn mode(&self, scope: &str) -> Mode {
        let modes = self.settings_chain(scope).map(|settings| settings.mode);
        match modes.contains(&Some(Mode::ReadOnlyOverride)) {
            true => Mode::ReadOnlyOverride,
            false => modes.into_iter().flatten().next().unwrap_or_default(),
        }
    }

    /// Returns the settings of the scope itself, of its context, and of the global context, in that order.
    fn settings_chain(&self, scope: &str) -> [Settings; 3] {
        [scope, split(scope).0, GLOBAL_CONTEXT].map(|scope| self.settings(scope))
    }
}

impl State {
    /// Returns a subject's name as a map key. If the subject has versions, this reuses the allocation that the maps share.
    fn subject_key(&self, subject: &str) -> Name {
        self.subjects.get_key_value(subject).map_or_else(|| subject.into(), |(name, _)| name.clone())
    }

    fn schema_uses_from_subject(&self, guid: Guid, subject: Name) -> impl Iterator<Item = SchemaUse<'_>> {
        let from =
            self.uses.range(schema_use_key(guid, subject, 0)..).take_while(move |(key, _)| key.0 == guid);
        from.map(|((_, _, subject, version), &(id, deleted))| SchemaUse {
            subject,
            version: *version,
            id,
            deleted,
        })
    }

    /// Applies one edit. An edit that fails changes nothing. A salvage skips the snapshot pairs that fail with
    /// [`Corrupt::MissingReferent`].
    pub(crate) fn apply(&mut self, edit: &Edit) -> Result<(), Corrupt> {
        match edit {
            Edit::Content(content) => {
                if !self.contents.contains_key(&content.guid()) {
                    self.contents.insert(content.guid(), content.clone());
                    self.counts.schemas += 1;
                    self.counts.bytes += content.text.len() as u64;
                    self.content_bytes += content.bytes();
                }
            }
            Edit::Id { context, id, guid } => {
                self.ids.entry(context.as_str().into()).or_default().insert(*id, *guid);
            }
            Edit::ImportedGuid { context, id, guid } => {
                let own = self.ids.get(context.as_str()).and_then(|ids| ids.get(id));
                self.own_guids.insert(
                    *guid,
                    *own.ok_or(Corrupt::MissingReferent("an imported GUID of an id that is not there"))?,
                );
                self.imported_guids.entry(context.as_str().into()).or_default().insert(*id, *guid);
            }
            &Edit::Version { ref subject, number, id, deleted, created_ms } => {
                let guid = self.ids.get(split(subject).0).and_then(|ids| ids.get(&id));
                let content = guid.and_then(|guid| self.contents.get(guid)).cloned();
                let content =
                    content.ok_or(Corrupt::MissingReferent("a version of a schema that is not there"))?;
                let name = self.subject_key(subject);
                // The version number can belong to another schema only if the change that removed that version was lost.
                let old = self.versions.get(&(name.clone(), number));
                if old.is_some_and(|old| old.content.guid() != content.guid()) {
                    self.delete(&name, number, true);
                }
                self.set_version(name, Version { number, id, deleted, created_ms, content });
            }
            Edit::Settings { scope, settings } if *settings == Settings::default() => {
                self.settings.remove(scope.as_str());
            }
            Edit::Settings { scope, settings } => {
                self.settings.insert(scope.as_str().into(), *settings);
            }
            Edit::Strictness { scope, is_strict: Some(is_strict) } => {
                self.strictness.insert(scope.as_str().into(), *is_strict);
            }
            Edit::Strictness { scope, is_strict: None } => {
                self.strictness.remove(scope.as_str());
            }
            Edit::Delete { subject, numbers, permanent } => {
                let name = self.subject_key(subject);
                numbers.iter().for_each(|number| self.delete(&name, *number, *permanent));
            }
        }
        Ok(())
    }

    /// Adds a version, or replaces a version that has the same schema, and updates the indexes.
    fn set_version(&mut self, subject: Name, version: Version) {
        for link in self.referrer_entries(&subject, &version) {
            self.referrers.insert(link);
        }
        let (number, is_live) = (version.number, !version.deleted);
        self.uses
            .insert(schema_use_key(version.content.guid(), subject.clone(), number), (version.id, !is_live));
        let was_live =
            self.versions.insert((subject.clone(), number), version).is_some_and(|old| !old.deleted);
        let live = self.subjects.entry(subject).or_default();
        self.counts.subjects -= u64::from(*live > 0);
        *live = *live + u32::from(is_live) - u32::from(was_live);
        self.counts.subjects += u64::from(*live > 0);
    }

    /// Soft-deletes a version, or removes it if `permanent` is true. Does nothing if the version does not exist.
    fn delete(&mut self, subject: &Name, number: i32, permanent: bool) {
        let Some(version) = self.versions.get(&(subject.clone(), number)).cloned() else { return };
        self.set_version(subject.clone(), Version { deleted: true, ..version.clone() });
        if permanent {
            self.remove(subject, &version);
        }
    }

    /// Removes a soft-deleted version. Also removes its subject and its schema if no other version uses them.
    fn remove(&mut self, subject: &Name, version: &Version) {
        for link in self.referrer_entries(subject, version) {
            self.referrers.remove(&link);
        }
        let guid = version.content.guid();
        self.versions.remove(&(subject.clone(), version.number));
        self.uses.remove(&schema_use_key(guid, subject.clone(), version.number));
        if self.versions.range((subject.clone(), 0)..=(subject.clone(), i32::MAX)).next().is_none() {
            self.subjects.remove(subject);
        }
        if self.schema_uses_from_subject(guid, Name::default()).next().is_none() {
            self.contents.remove(&guid);
            self.counts.schemas -= 1;
            self.counts.bytes -= version.content.text.len() as u64;
            self.content_bytes -= version.content.bytes();
        }
    }

    /// Returns the entries of the `referrers` index for the references that `version` makes.
    fn referrer_entries(&self, subject: &Name, version: &Version) -> Vec<(VersionKey, VersionKey)> {
        let targets = version.content.references.iter();
        let targets = targets.map(|reference| {
            (self.subject_key(&qualify(split(subject).0, &reference.subject)), reference.version)
        });
        targets.map(|target| (target, (subject.clone(), version.number))).collect()
    }
}

fn schema_use_key(guid: Guid, subject: Name, number: i32) -> SchemaUseKey {
    (guid, !split(&subject).0.is_empty(), subject, number)
}
