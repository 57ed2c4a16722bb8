//! Commands become changes. Each first looks whether its work is done, so that a repeated command succeeds whatever the mode has become.

use std::collections::BTreeSet;

use crate::{
    change::{Change, Edit},
    command::{Command, Deletion, Outcome, REPLACED_MAX, Refusal, Registration, Wanted},
    content::{CONTENT_BYTES_MAX, Guid},
    names::{GLOBAL, check_scope, check_subject, split},
    settings::{Mode, Settings},
    state::{Registry, Use},
};

type Decided = Result<(Vec<Edit>, Outcome), Refusal>;

impl Registry {
    /// Turns a command into at most one change, and an outcome.
    pub fn decide(&self, command: Command) -> (Option<Change>, Outcome) {
        let decided = match command {
            Command::Restore(piece) => Ok(match self.edits_to_restore(piece) {
                Ok(edits) => (edits, Outcome::Done),
                Err(why) => (Vec::new(), Outcome::NotRestored(why.to_string())),
            }),
            Command::Register(registration) => self.register(registration),
            Command::Delete(deletion) => self.delete(deletion),
            Command::Configure { scope, level, normalize, lenient } => {
                let old = self.settings(&scope);
                let lenient = lenient.unwrap_or(old.lenient);
                let (level, normalize) = (level.unwrap_or(old.level), normalize.unwrap_or(old.normalize));
                let allowed = self.check_writable(&scope);
                self.set_settings(scope, Settings { level, normalize, lenient, ..old }, allowed)
            }
            Command::SetMode { scope, mode, force } => {
                let starts_import = mode == Some(Mode::Import) && self.mode(&scope) != Mode::Import;
                let is_refused = starts_import && !force && self.has_versions(&scope);
                let settings = Settings { mode, ..self.settings(&scope) };
                self.set_settings(scope, settings, if is_refused { Err(Refusal::NotEmpty) } else { Ok(()) })
            }
        };
        match decided {
            Ok((edits, outcome)) => ((!edits.is_empty()).then_some(Change(edits)), outcome),
            Err(refusal) => (None, Outcome::Refused(refusal)),
        }
    }

    /// The version that makes a registration needless.
    pub fn registered<'a>(
        &'a self,
        subject: &'a str,
        guid: Guid,
        id: Option<i32>,
        wanted: Wanted,
    ) -> Option<Use<'a>> {
        let number = match wanted {
            Wanted::Any => None,
            Wanted::Latest => Some(self.latest(subject)?.number),
            Wanted::Number(number) => Some(number),
        };
        self.uses_by(guid, subject)
            .filter(|found| !found.deleted && id.is_none_or(|id| id == found.id))
            .filter(|found| number.is_none_or(|number| number == found.version))
            .last()
    }

    /// Checks that a subject's mode allows a new version, with or without an id of the caller's.
    ///
    /// # Errors
    /// The mode that does not.
    pub fn check_mode(&self, subject: &str, has_id: bool) -> Result<(), Refusal> {
        match (self.mode(subject), has_id) {
            (Mode::ReadWrite, false) | (Mode::Import, true) => Ok(()),
            (mode, _) => Err(Refusal::Mode(mode)),
        }
    }

    fn register(&self, new: Registration) -> Decided {
        let (subject, guid) = (new.subject.as_str(), new.content.guid());
        let (context, is_import) = (split(subject).0, new.id.is_some());
        check_subject(subject).map_err(|error| Refusal::Invalid(error.to_string()))?;
        let known = self.content(&guid);
        if known.is_some_and(|known| known.fingerprint != new.content.fingerprint)
            || self.own_guid(guid) != guid
        {
            return Err(Refusal::Invalid("another schema has the same GUID".into()));
        }
        if new.content.bytes() > CONTENT_BYTES_MAX {
            return Err(Refusal::Invalid(format!("the schema has more than {CONTENT_BYTES_MAX} bytes")));
        }
        if let Some(Use { id, version, .. }) = self.registered(subject, guid, new.id, new.version) {
            let edit = self.import_guid(&new)?;
            if edit.is_some() {
                self.check_mode(subject, is_import)?;
            }
            return Ok((edit.into_iter().collect(), Outcome::Registered { id, version }));
        }
        self.check_mode(subject, is_import)?;
        if !self.has_references(context, &new.content, is_import) || !is_import && !self.has_basis(&new) {
            return Ok((Vec::new(), Outcome::Stale));
        }
        let id = self.choose_id(context, guid, new.id)?;
        let number = self.choose_number(&new, id)?;
        let mut edits = Vec::new();
        if known.is_none() {
            edits.push(Edit::Content(new.content.clone()));
        }
        if self.guid_of(context, id).is_none() {
            edits.push(Edit::Id { context: context.to_owned(), id, guid });
        }
        edits.extend(self.import_guid(&new)?);
        edits.push(Edit::Version {
            subject: subject.to_owned(),
            number,
            id,
            deleted: false,
            created_ms: new.now_ms,
        });
        // As in Confluent's registry, a schema that returns to a subject takes the place of its soft-deleted versions.
        let replaced = self.uses_by(guid, subject).filter(|old| !is_import && old.deleted && old.id == id);
        let replaced = replaced.filter(|old| self.referrers(subject, old.version).next().is_none());
        let numbers: Vec<_> = replaced.map(|old| old.version).take(REPLACED_MAX).collect();
        if !numbers.is_empty() {
            edits.push(Edit::Delete { subject: subject.to_owned(), numbers, permanent: true });
        }
        Ok((edits, Outcome::Registered { id, version: number }))
    }

    /// The edit that gives an imported id its GUID, if it brings one that it lacks.
    fn import_guid(&self, new: &Registration) -> Result<Option<Edit>, Refusal> {
        let Some((id, guid)) = new.id.zip(new.guid) else { return Ok(None) };
        let context = split(&new.subject).0;
        let is_new = self
            .lacks_guid(context, id, new.content.guid(), guid)
            .map_err(|error| Refusal::Invalid(error.to_string()))?;
        Ok(is_new.then(|| Edit::ImportedGuid { context: context.to_owned(), id, guid }))
    }

    fn has_basis(&self, Registration { subject, content, basis, .. }: &Registration) -> bool {
        let latest = self.latest(subject).map(|latest| &latest.content);
        let to_check = self.to_check(subject, basis.level).map(|version| version.content.guid());
        self.level(subject) == basis.level
            && self.lenient(subject).unwrap_or(false) == basis.lenient
            && to_check.eq(basis.checked.iter().copied())
            && (!basis.inherits_metadata
                || latest.and_then(|it| it.metadata.as_ref()) == content.metadata.as_ref())
            && (!basis.inherits_rule_set
                || latest.and_then(|it| it.rule_set.as_ref()) == content.rule_set.as_ref())
    }

    fn choose_id(&self, context: &str, guid: Guid, wanted: Option<i32>) -> Result<i32, Refusal> {
        match wanted {
            Some(..0) => Err(Refusal::Invalid("an id can't be negative".into())),
            Some(id) if self.guid_of(context, id).is_some_and(|bound| bound != guid) => {
                Err(Refusal::IdTaken(id))
            }
            Some(id) => Ok(id),
            None => match self.uses_in(guid, context).next() {
                Some(found) => Ok(found.id),
                None => self.id_max(context).checked_add(1).ok_or(Refusal::Exhausted),
            },
        }
    }

    /// Soft-deleted versions keep their numbers. Those of removed versions are free again.
    fn choose_number(&self, new: &Registration, id: i32) -> Result<i32, Refusal> {
        let last = self.versions(&new.subject).next_back().map_or(0, |last| last.number);
        let next = last.checked_add(1).ok_or(Refusal::Exhausted);
        match new.version {
            Wanted::Any | Wanted::Latest => next,
            Wanted::Number(..1) => Err(Refusal::Invalid("versions start at 1".into())),
            Wanted::Number(number) if new.id.is_some() => match self.version(&new.subject, number) {
                Some(old) if old.id != id => Err(Refusal::VersionTaken(number)),
                _ => Ok(number),
            },
            Wanted::Number(number) => {
                next.and_then(|next| if next == number { Ok(next) } else { Err(Refusal::NotNext(next)) })
            }
        }
    }

    fn delete(&self, Deletion { subject, versions, permanent }: Deletion) -> Decided {
        let is_due = |&(number, id): &(i32, i32)| {
            self.version(&subject, number).is_some_and(|now| now.id == id && now.deleted == permanent)
        };
        let numbers: BTreeSet<_> = versions.into_iter().filter(is_due).map(|(number, _)| number).collect();
        if numbers.is_empty() {
            return Ok((Vec::new(), Outcome::Done));
        }
        self.check_writable(&subject)?;
        for &number in &numbers {
            let mut referrers = self.referrers(&subject, number).filter(|(_, by)| permanent || !by.deleted);
            if referrers.any(|(name, by)| name != subject || !numbers.contains(&by.number)) {
                return Err(Refusal::Referenced(number));
            }
        }
        let mut edits = Vec::new();
        if permanent && self.versions(&subject).nth(numbers.len()).is_none() {
            edits.push(Edit::Settings { scope: subject.clone(), settings: Settings::default() });
        }
        edits.push(Edit::Delete { subject, numbers: numbers.into_iter().collect(), permanent });
        Ok((edits, Outcome::Done))
    }

    fn set_settings(&self, scope: String, settings: Settings, allowed: Result<(), Refusal>) -> Decided {
        check_scope(&scope).map_err(|error| Refusal::Invalid(error.to_string()))?;
        if self.settings(&scope) == settings {
            return Ok((Vec::new(), Outcome::Done));
        }
        allowed.map(|()| (vec![Edit::Settings { scope, settings }], Outcome::Done))
    }

    fn check_writable(&self, scope: &str) -> Result<(), Refusal> {
        let mode = self.mode(scope);
        if mode.is_read_only() { Err(Refusal::Mode(mode)) } else { Ok(()) }
    }

    /// Whether a scope has a version that is not deleted.
    fn has_versions(&self, scope: &str) -> bool {
        match split(scope) {
            (GLOBAL, _) => self.counts().subjects > 0,
            (context, "") => self.subjects_in(context).any(|(_, is_live)| is_live),
            _ => self.has_subject(scope, false),
        }
    }
}
