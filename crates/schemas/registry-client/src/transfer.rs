//! Takes single schemas, with those that they reference, into the default context of another registry. Copies and restores of topics use it.

use std::collections::BTreeMap;

use klamm_schema::{SchemaId, Side, limits::IMPORTS_MAX};
use serde_json::json;

use crate::{
    Api, Definition, Error, Registered, Setting, SubjectVersion,
    subject::{context_of, qualified},
};

const INCOMPATIBLE: u32 = 409;

/// A schema with all that another registry needs for it.
#[derive(Debug, Clone)]
pub struct Portable {
    /// The schema. Its references name items of `imports`.
    pub definition: Definition,
    /// The versions that it references, directly or not. Each follows those that it references itself.
    pub imports: Vec<SubjectVersion>,
}

/// Returns the subject for a schema that old records need, and that must not become the latest version of `subject`.
pub fn subject_beside(subject: &str, number: u32) -> String {
    format!("{subject}~{number}")
}

fn unqualified(subject: &str) -> String {
    subject.strip_prefix(":.:").unwrap_or(&subject[context_of(subject).len()..]).to_owned()
}

/// Returns whether two definitions are equal, apart from the subjects and version numbers of their references.
fn is_alike(one: &Definition, other: &Definition) -> bool {
    let names =
        |definition: &Definition| Vec::from_iter(definition.references.iter().map(|one| one.name.clone()));
    (&one.schema, one.type_name(), names(one)) == (&other.schema, other.type_name(), names(other))
}

/// The numbers that imported versions have in the target.
#[derive(Default)]
struct Renumbering(BTreeMap<(String, i32), i32>);

impl Renumbering {
    fn apply(&self, definition: &Definition) -> Definition {
        let mut definition = definition.clone();
        for reference in &mut definition.references {
            reference.subject = unqualified(&reference.subject);
            let key = (reference.subject.clone(), reference.version);
            reference.version = self.0.get(&key).copied().unwrap_or(reference.version);
        }
        definition
    }

    fn add(&mut self, import: &SubjectVersion, number: Option<i32>) {
        self.0.insert((unqualified(&import.subject), import.version), number.unwrap_or(import.version));
    }
}

impl Api {
    /// Returns the prefix of the context that has a topic's subjects. It is empty for the default context, and if there is no such subject.
    pub async fn context_of_topic(&self, topic: &str) -> Result<String, Error> {
        let others = self.contexts().await?;
        for context in [String::new()].iter().filter(|_| !others.is_empty()).chain(&others) {
            for side in [Side::Value, Side::Key] {
                if self.version(&format!("{context}{}", side.subject(topic)), None, false).await?.is_some() {
                    return Ok(context.clone());
                }
            }
        }
        Ok(String::new())
    }

    /// Fetches the versions that a schema of this context references.
    pub async fn portable(&self, context: &str, definition: Definition) -> Result<Portable, Error> {
        let key = |context: &str, subject: &str, version: i32| (qualified(context, subject), version);
        let mut pending = Vec::from_iter(
            definition.references.iter().map(|one| (key(context, &one.subject, one.version), None)),
        );
        let (mut imports, mut fetches) = (Vec::<SubjectVersion>::new(), 0);
        while let Some(((subject, version), fetched)) = pending.pop() {
            if imports.iter().any(|import| (&import.subject, import.version) == (&subject, version)) {
                continue;
            } else if let Some(import) = fetched {
                imports.push(import);
                continue;
            } else if fetches == IMPORTS_MAX {
                return Err(Error::Invalid(format!(
                    "a schema refers to more than {IMPORTS_MAX} others, or to itself"
                )));
            }
            fetches += 1;
            // -1 stands for the latest version.
            let number = Some(version).filter(|number| *number != -1);
            let found = self.version(&subject, number, number.is_some()).await?;
            let found = found.ok_or_else(|| Error::no_version(&subject, number))?;
            let references = found.definition.references.clone();
            pending.push((
                (subject.clone(), version),
                Some(SubjectVersion { subject: subject.clone(), version, ..found }),
            ));
            pending.extend(
                references.iter().map(|one| (key(context_of(&subject), &one.subject, one.version), None)),
            );
        }
        Ok(Portable { definition, imports })
    }

    /// Returns whether this registry has the same schema under `id`, or None if it has none.
    pub async fn has_same(&self, id: SchemaId, schema: &Portable) -> Result<Option<bool>, Error> {
        let Some(definition) = self.definition("", id).await? else { return Ok(None) };
        if !is_alike(&definition, &schema.definition) {
            return Ok(Some(false));
        }
        let own = self.portable("", definition).await?.imports;
        let is_own =
            |import: &SubjectVersion| own.iter().any(|one| is_alike(&one.definition, &import.definition));
        Ok(Some(own.len() == schema.imports.len() && schema.imports.iter().all(is_own)))
    }

    /// Registers a schema and its imports, as far as their subjects lack them. Returns the id that the schema has here.
    async fn adopt(&self, subject: &str, schema: &Portable) -> Result<i32, Error> {
        Ok(self.find_or_register(subject, &self.adopt_imports(schema).await?).await?.id)
    }

    /// Gives a schema an id, without changing the version with which the subject's producers write. If the subject has others, the schema
    /// gets a subject of its own, which ends with `number`.
    pub async fn adopt_as_earlier(
        &self,
        subject: &str,
        number: u32,
        schema: &Portable,
    ) -> Result<i32, Error> {
        let definition = self.adopt_imports(schema).await?;
        if let Some(registered) = self.registration(subject, &definition).await? {
            return Ok(registered.id);
        }
        let has_versions = self.version(subject, None, false).await?.is_some();
        let subject = if has_versions { subject_beside(subject, number) } else { subject.to_owned() };
        Ok(self.find_or_register(&subject, &definition).await?.id)
    }

    /// Returns the schema with the references that it has here.
    async fn adopt_imports(&self, schema: &Portable) -> Result<Definition, Error> {
        let mut numbers = Renumbering::default();
        for import in &schema.imports {
            let adopted = self
                .find_or_register(&unqualified(&import.subject), &numbers.apply(&import.definition))
                .await?;
            numbers.add(import, adopted.version);
        }
        Ok(numbers.apply(&schema.definition))
    }

    async fn find_or_register(&self, subject: &str, definition: &Definition) -> Result<Registered, Error> {
        match self.registration(subject, definition).await? {
            Some(registered) => Ok(registered),
            None => self.register(subject, definition, false).await,
        }
    }

    /// Registers the versions of a subject of `source` under `subject`, unless that has one which the source lacks.
    pub async fn follow_subject(&self, subject: &str, source: &Self, original: &str) -> Result<(), Error> {
        let (own, latest) =
            (self.version(subject, None, false).await?, source.version(original, None, false).await?);
        let is_at = |version: &SubjectVersion| {
            own.as_ref().is_some_and(|own| is_alike(&own.definition, &version.definition))
        };
        if latest.as_ref().is_none_or(is_at) {
            return Ok(());
        }
        let versions = source.versions(original, false).await?;
        let first = match versions.iter().position(is_at) {
            Some(index) => index + 1,
            None if own.is_some() => return Ok(()),
            None => 0,
        };
        for version in &versions[first..] {
            let schema = source.portable(context_of(original), version.definition.clone()).await?;
            match self.adopt(subject, &schema).await {
                // The source had another compatibility level at that time.
                Err(Error::Refused { code: INCOMPATIBLE, .. }) => {
                    let lenient = self
                        .replace_setting(Setting::Config, subject, json!({"compatibility": "NONE"}))
                        .await?;
                    let adopted = self.adopt(subject, &schema).await;
                    self.restore_setting(Setting::Config, subject, lenient).await.and(adopted)?
                }
                adopted => adopted?,
            };
        }
        Ok(())
    }

    /// Adds a version and its imports under their own ids. Those ids must be free, or have the same schemas.
    pub async fn adopt_with_id(
        &self,
        version: &SubjectVersion,
        imports: &[SubjectVersion],
    ) -> Result<(), Error> {
        let mut numbers = Renumbering::default();
        for import in imports {
            let (subject, definition) = (unqualified(&import.subject), numbers.apply(&import.definition));
            let number = match self.registration(&subject, &definition).await? {
                Some(registered) => registered.version,
                None => Some(
                    self.import_into_subject(SubjectVersion { subject, definition, ..import.clone() })
                        .await?,
                ),
            };
            numbers.add(import, number);
        }
        let definition = numbers.apply(&version.definition);
        if self.registration(&version.subject, &definition).await?.is_none_or(|found| found.id != version.id)
        {
            self.import_into_subject(SubjectVersion { definition, ..version.clone() }).await?;
        }
        Ok(())
    }

    /// Imports a version under its number, or else after the subject's last one. Returns that number.
    async fn import_into_subject(&self, mut version: SubjectVersion) -> Result<i32, Error> {
        let taken = self.version_numbers(&version.subject, true).await?;
        if let Some(last) = taken.last().filter(|_| taken.contains(&version.version)) {
            version.version = last + 1;
        }
        let earlier =
            self.replace_setting(Setting::Mode, &version.subject, json!({"mode": "IMPORT"})).await?;
        let imported = self.import_version(&version).await;
        self.restore_setting(Setting::Mode, &version.subject, earlier)
            .await
            .and(imported)
            .map(|()| version.version)
    }

    /// Changes a subject's setting, and returns its own earlier one. One that equals the new one is taken for the rest of a killed run.
    async fn replace_setting(
        &self,
        setting: Setting,
        subject: &str,
        values: serde_json::Value,
    ) -> Result<Option<serde_json::Value>, Error> {
        let earlier = self.setting(setting, Some(subject), false).await?.map(serde_json::Value::from);
        self.set(setting, Some(subject), &values, setting == Setting::Mode).await?;
        Ok(earlier.filter(|earlier| *earlier != values))
    }

    async fn restore_setting(
        &self,
        setting: Setting,
        subject: &str,
        earlier: Option<serde_json::Value>,
    ) -> Result<(), Error> {
        match earlier {
            Some(values) => self.set(setting, Some(subject), &values, false).await,
            None => self.unset(setting, Some(subject)).await,
        }
    }
}
