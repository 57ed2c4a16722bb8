//! The state, its indexes, and how edits change them. All names are qualified. Apart from listings, a call costs a few searches in ordered
//! maps, plus at most the versions of one subject or of one content.

use std::{ops::Bound, sync::Arc};

use imbl::{OrdMap, OrdSet};
use klamm_machine::Corrupt;

use crate::{
    change::{Change, Edit},
    content::{Content, Guid, Version},
    names::{GLOBAL, qualify, split},
    settings::{Level, Mode, Settings},
};

type Name = Arc<str>;
/// A subject and a version's number.
type VersionKey = (Name, i32);
/// A content, whether the subject's name has a context, the subject, and a version's number. A content's uses in one context are adjacent.
type UseKey = (Guid, bool, Name, i32);

/// The registry's state. Cloning shares everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Registry(pub(crate) Arc<State>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) revision: u64,
    pub(crate) contents: OrdMap<Guid, Arc<Content>>,
    /// For each context, every id that was ever given.
    pub(crate) ids: OrdMap<Name, OrdMap<i32, Guid>>,
    /// For each context, the GUIDs that ids were imported with.
    pub(crate) imported_guids: OrdMap<Name, OrdMap<i32, Guid>>,
    /// For each imported GUID, its content's own.
    pub(crate) own_guids: OrdMap<Guid, Guid>,
    pub(crate) versions: OrdMap<VersionKey, Version>,
    pub(crate) settings: OrdMap<Name, Settings>,
    /// For each subject with versions, how many are not deleted.
    subjects: OrdMap<Name, u32>,
    /// The id of each version, and whether it is deleted.
    uses: OrdMap<UseKey, (i32, bool)>,
    /// A version, and one that refers to it.
    referrers: OrdSet<(VersionKey, VersionKey)>,
    counts: Counts,
}

/// How much a registry holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Subjects with a version that is not deleted.
    pub subjects: u64,
    /// Schemas with an id.
    pub schemas: u64,
    /// The bytes of their texts.
    pub bytes: u64,
}

/// A version that has a certain content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Use<'a> {
    /// Its subject.
    pub subject: &'a str,
    /// Its number.
    pub version: i32,
    /// The content's id there.
    pub id: i32,
    /// Whether it is soft-deleted.
    pub deleted: bool,
}

impl Registry {
    /// How many changes were replayed. An image with a higher revision knows all that one with a lower revision knows.
    pub fn revision(&self) -> u64 {
        self.0.revision
    }

    /// How much it holds, in constant time.
    pub fn counts(&self) -> Counts {
        self.0.counts
    }

    /// Changes the state, and raises the revision by one. A salvage replays the changes after lost ones: an edit that needs something
    /// lost has no effect.
    pub fn replay(&mut self, change: &Change) {
        let state = Arc::make_mut(&mut self.0);
        state.revision += 1;
        for edit in &change.0 {
            let _ = state.apply(edit);
        }
    }

    /// The content whose own GUID this is, if a version has it.
    pub fn content(&self, guid: &Guid) -> Option<&Arc<Content>> {
        self.0.contents.get(guid)
    }

    /// The content that an id names, or named until its last version was removed.
    pub fn guid_of(&self, context: &str, id: i32) -> Option<Guid> {
        self.0.ids.get(context)?.get(&id).copied()
    }

    /// The highest id that a context ever gave; 0 if it gave none.
    pub fn id_max(&self, context: &str) -> i32 {
        self.0.ids.get(context).and_then(OrdMap::get_max).map_or(0, |(id, _)| *id)
    }

    /// The contexts that ever gave an id, in order.
    pub fn contexts(&self) -> impl Iterator<Item = &str> {
        self.0.ids.keys().map(|context| &**context)
    }

    /// The subjects whose qualified names start with `prefix`, in order, and whether each has a version that is not deleted.
    pub fn subjects<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, bool)> {
        let from = self.0.subjects.range::<_, str>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(name, live)| (&**name, *live > 0)).take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// Those of [`Self::subjects`] that are in the context of `prefix`.
    pub fn subjects_in<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, bool)> {
        self.subjects(prefix).filter(move |(name, _)| split(name).0 == split(prefix).0)
    }

    /// Whether a subject has a version; with `deleted`, a soft-deleted one counts.
    pub fn has_subject(&self, subject: &str, deleted: bool) -> bool {
        self.0.subjects.get(subject).is_some_and(|live| deleted || *live > 0)
    }

    /// A subject's versions, also the soft-deleted ones, the oldest first.
    pub fn versions<'a>(&'a self, subject: &str) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        let name = self.0.name(subject);
        self.0.versions.range((name.clone(), 0)..=(name, i32::MAX)).map(|(_, version)| version)
    }

    /// A version, also a soft-deleted one.
    pub fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.0.versions.get(&(self.0.name(subject), number))
    }

    /// The newest version that is not deleted.
    pub fn latest(&self, subject: &str) -> Option<&Version> {
        self.versions(subject).rfind(|version| !version.deleted)
    }

    /// The versions that a new one must be compatible with at `level`, the newest first.
    pub fn to_check<'a>(
        &'a self,
        subject: &str,
        level: Level,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let count = if level.is_transitive() { usize::MAX } else { usize::from(level != Level::None) };
        self.versions(subject).rev().filter(|version| !version.deleted).take(count)
    }

    /// The versions with a content, by context, subject and number.
    pub fn uses(&self, guid: Guid) -> impl Iterator<Item = Use<'_>> {
        self.0.uses_from(guid, Name::default())
    }

    /// Those of [`Self::uses`] in one context.
    pub fn uses_in<'a>(&'a self, guid: Guid, context: &'a str) -> impl Iterator<Item = Use<'a>> {
        let from = if context.is_empty() { Name::default() } else { context.into() };
        self.0.uses_from(guid, from).take_while(move |found| split(found.subject).0 == context)
    }

    /// Those of [`Self::uses`] in one subject.
    pub fn uses_by<'a>(&'a self, guid: Guid, subject: &'a str) -> impl Iterator<Item = Use<'a>> {
        self.0.uses_from(guid, self.0.name(subject)).take_while(move |found| found.subject == subject)
    }

    /// The versions that refer to a version, also the soft-deleted ones, each with its subject.
    pub fn referrers<'a>(
        &'a self,
        subject: &str,
        number: i32,
    ) -> impl Iterator<Item = (&'a str, &'a Version)> + use<'a> {
        let target = (self.0.name(subject), number);
        let from = self.0.referrers.range((target.clone(), (Name::default(), 0))..);
        from.take_while(move |(to, _)| *to == target)
            .filter_map(|(_, referrer)| Some((&*referrer.0, self.0.versions.get(referrer)?)))
    }

    /// Whether all versions that `content` refers to from `context` are what it takes them for. With `deleted`, they may be soft-deleted.
    pub(crate) fn has_references(&self, context: &str, content: &Content, deleted: bool) -> bool {
        content.references.iter().all(|to| {
            let target = self.version(&qualify(context, &to.subject), to.version);
            target.is_some_and(|target| target.content.guid() == to.guid && (deleted || !target.deleted))
        })
    }

    /// What is set for exactly this scope.
    pub fn settings(&self, scope: &str) -> Settings {
        self.0.settings.get(scope).copied().unwrap_or_default()
    }

    /// The compatibility level that applies to a scope.
    pub fn level(&self, scope: &str) -> Level {
        self.inherited(scope).iter().find_map(|settings| settings.level).unwrap_or_default()
    }

    /// Whether schemas are normalized in a scope; None if nothing says so.
    pub fn normalize(&self, scope: &str) -> Option<bool> {
        self.inherited(scope).iter().find_map(|settings| settings.normalize)
    }

    /// Whether the compatibility policy of a scope is lenient; None if nothing says so.
    pub fn lenient(&self, scope: &str) -> Option<bool> {
        self.inherited(scope).iter().find_map(|settings| settings.lenient)
    }

    /// The mode that applies to a scope.
    pub fn mode(&self, scope: &str) -> Mode {
        let modes = self.inherited(scope).map(|settings| settings.mode);
        match modes.contains(&Some(Mode::ReadOnlyOverride)) {
            true => Mode::ReadOnlyOverride,
            false => modes.into_iter().flatten().next().unwrap_or_default(),
        }
    }

    /// The settings that bear on a scope, the narrowest first.
    fn inherited(&self, scope: &str) -> [Settings; 3] {
        [scope, split(scope).0, GLOBAL].map(|scope| self.settings(scope))
    }
}

impl State {
    /// A subject's name as a key; the one that the maps share, if it has versions.
    fn name(&self, subject: &str) -> Name {
        self.subjects.get_key_value(subject).map_or_else(|| subject.into(), |(name, _)| name.clone())
    }

    fn uses_from(&self, guid: Guid, subject: Name) -> impl Iterator<Item = Use<'_>> {
        let from = self.uses.range(use_key(guid, subject, 0)..).take_while(move |(key, _)| key.0 == guid);
        from.map(|((_, _, subject, version), &(id, deleted))| Use { subject, version: *version, id, deleted })
    }

    /// An edit that fails changes nothing. A salvage skips the pairs that fail with [`Corrupt::MissingReferent`].
    pub(crate) fn apply(&mut self, edit: &Edit) -> Result<(), Corrupt> {
        match edit {
            Edit::Content(content) => {
                if !self.contents.contains_key(&content.guid()) {
                    self.contents.insert(content.guid(), content.clone());
                    self.counts.schemas += 1;
                    self.counts.bytes += content.text.len() as u64;
                }
            }
            Edit::Id { context, id, guid } => {
                self.ids.entry(context.as_str().into()).or_default().insert(*id, *guid);
            }
            Edit::ImportedGuid { context, id, guid } => {
                let own = self.ids.get(context.as_str()).and_then(|ids| ids.get(id));
                self.own_guids
                    .insert(*guid, *own.ok_or(Corrupt("an imported GUID of an id that is not there"))?);
                self.imported_guids.entry(context.as_str().into()).or_default().insert(*id, *guid);
            }
            &Edit::Version { ref subject, number, id, deleted, created_ms } => {
                let guid = self.ids.get(split(subject).0).and_then(|ids| ids.get(&id));
                let content = guid.and_then(|guid| self.contents.get(guid)).cloned();
                let content = content.ok_or(Corrupt("a version of a schema that is not there"))?;
                let name = self.name(subject);
                // The number is taken only if the removal of that version was lost.
                let old = self.versions.get(&(name.clone(), number));
                if old.is_some_and(|old| old.content.guid() != content.guid()) {
                    self.delete(&name, number, true);
                }
                self.set(name, Version { number, id, deleted, created_ms, content });
            }
            Edit::Settings { scope, settings } if *settings == Settings::default() => {
                self.settings.remove(scope.as_str());
            }
            Edit::Settings { scope, settings } => {
                self.settings.insert(scope.as_str().into(), *settings);
            }
            Edit::Delete { subject, numbers, permanent } => {
                let name = self.name(subject);
                numbers.iter().for_each(|number| self.delete(&name, *number, *permanent));
            }
        }
        Ok(())
    }

    /// Adds a version, or replaces one with the same content.
    fn set(&mut self, subject: Name, version: Version) {
        for link in self.links(&subject, &version) {
            self.referrers.insert(link);
        }
        let (number, is_live) = (version.number, !version.deleted);
        self.uses.insert(use_key(version.content.guid(), subject.clone(), number), (version.id, !is_live));
        let was_live =
            self.versions.insert((subject.clone(), number), version).is_some_and(|old| !old.deleted);
        let live = self.subjects.entry(subject).or_default();
        self.counts.subjects -= u64::from(*live > 0);
        *live = *live + u32::from(is_live) - u32::from(was_live);
        self.counts.subjects += u64::from(*live > 0);
    }

    /// Marks a version as deleted, or removes it, if it exists.
    fn delete(&mut self, subject: &Name, number: i32, permanent: bool) {
        let Some(version) = self.versions.get(&(subject.clone(), number)).cloned() else { return };
        self.set(subject.clone(), Version { deleted: true, ..version.clone() });
        if permanent {
            self.remove(subject, &version);
        }
    }

    /// Removes a soft-deleted version, and its subject and content if nothing else has them.
    fn remove(&mut self, subject: &Name, version: &Version) {
        for link in self.links(subject, version) {
            self.referrers.remove(&link);
        }
        let guid = version.content.guid();
        self.versions.remove(&(subject.clone(), version.number));
        self.uses.remove(&use_key(guid, subject.clone(), version.number));
        if self.versions.range((subject.clone(), 0)..=(subject.clone(), i32::MAX)).next().is_none() {
            self.subjects.remove(subject);
        }
        if self.uses_from(guid, Name::default()).next().is_none() {
            self.contents.remove(&guid);
            self.counts.schemas -= 1;
            self.counts.bytes -= version.content.text.len() as u64;
        }
    }

    /// A version's entries in `referrers`.
    fn links(&self, subject: &Name, version: &Version) -> Vec<(VersionKey, VersionKey)> {
        let targets = version.content.references.iter();
        let targets = targets.map(|to| (self.name(&qualify(split(subject).0, &to.subject)), to.version));
        targets.map(|target| (target, (subject.clone(), version.number))).collect()
    }
}

fn use_key(guid: Guid, subject: Name, number: i32) -> UseKey {
    (guid, !split(&subject).0.is_empty(), subject, number)
}
