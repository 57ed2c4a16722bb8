//! The routes of Confluent's API. Nothing is parsed or cached here. Where Karapace or Redpanda lack a route, the call does without it.

use std::{collections::BTreeSet, fmt, sync::Arc};

use bytes::Bytes;
use klamm_http_client::Method;
use klamm_schema::SchemaId;
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Map, Value, json};
use tokio::task::JoinSet;

use crate::{
    error::{Error, found, offered},
    rights::Permissions,
    subject::{context_prefix, escaped},
    transport::Transport,
    wire::{Definition, ListedSchema, Registered, SubjectVersion, Verdict},
};

const IN_FLIGHT_MAX: usize = 8;
/// Ends a list whose pages never do.
const PAGES_MAX: usize = 1000;
/// The entries of a page that has the texts of schemas.
const PAGE_SCHEMAS: usize = 1000;

/// A setting of a subject, a context, or the whole registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    /// The compatibility level, and what else `/config` has.
    Config,
    /// The mode.
    Mode,
}

impl Setting {
    fn target(self, subject: Option<&str>) -> String {
        let root = match self {
            Self::Config => "/config",
            Self::Mode => "/mode",
        };
        subject.map_or(root.to_owned(), |subject| format!("{root}/{}", escaped(subject)))
    }
}

/// The routes of one registry. Each call fails if the registry does not respond, or refuses.
#[derive(Debug, Clone)]
pub struct Api(pub(crate) Arc<Transport>, pub(crate) Option<Permissions>);

/// A version that has a schema.
#[derive(Deserialize)]
struct Use {
    subject: String,
}

/// An id that a GUID has.
#[derive(Deserialize)]
struct IdInContext {
    context: String,
    id: i32,
}

fn version_target(subject: &str, version: Option<i32>) -> String {
    let version = version.map_or("latest".to_owned(), |version| version.to_string());
    format!("/subjects/{}/versions/{version}", escaped(subject))
}

impl Api {
    async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T, Error> {
        self.0.call(Method::GET, target, Bytes::new()).await
    }

    async fn post<T: DeserializeOwned>(&self, target: &str, body: Value) -> Result<T, Error> {
        self.0.call(Method::POST, target, body.to_string().into()).await
    }

    async fn remove(&self, target: &str) -> Result<(), Error> {
        self.0.call::<IgnoredAny>(Method::DELETE, target, Bytes::new()).await.map(drop)
    }

    /// All pages of a list. A registry may cut it at a limit of its own, or know no offsets: it ends with a page that has nothing new.
    async fn pages<T: DeserializeOwned + Ord>(&self, target: &str) -> Result<BTreeSet<T>, Error> {
        let (mut all, mut offset) = (BTreeSet::new(), 0);
        for _ in 0..PAGES_MAX {
            let page: Vec<T> = self.get(&format!("{target}&offset={offset}")).await?;
            let before = all.len();
            offset += page.len();
            all.extend(page);
            if all.len() == before {
                return Ok(all);
            }
        }
        Err(Error::Unavailable(format!("a list of {self} has more than {PAGES_MAX} pages")))
    }

    /// Calls the registry for each subject, for several at a time. The results are in the order of the subjects.
    pub async fn for_each<T, F>(
        &self,
        subjects: &[String],
        call: impl Fn(Self, String) -> F,
    ) -> Result<Vec<T>, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let (mut waiting, mut running, mut results) =
            (subjects.iter().enumerate(), JoinSet::new(), Vec::new());
        loop {
            for (index, subject) in waiting.by_ref().take(IN_FLIGHT_MAX - running.len()) {
                let called = call(self.clone(), subject.clone());
                running.spawn(async move { called.await.map(|result| (index, result)) });
            }
            let Some(joined) = running.join_next().await else { break };
            results.push(joined.map_err(|error| Error::Unavailable(error.to_string()))??);
        }
        results.sort_by_key(|(index, _)| *index);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }

    /// The prefixes of the contexts besides the default one.
    pub(crate) async fn contexts(&self) -> Result<Vec<String>, Error> {
        let names: Vec<String> = offered(self.get("/contexts").await)?.unwrap_or_default();
        Ok(names.iter().map(|name| context_prefix(name)).filter(|prefix| !prefix.is_empty()).collect())
    }

    /// The parameter that extends a list to all contexts. A registry without contexts would take it for a part of a name.
    async fn in_all_contexts(&self) -> Result<&'static str, Error> {
        Ok(if self.contexts().await?.is_empty() { "" } else { "&subjectPrefix=%3A%2A%3A" })
    }

    /// The subjects of all contexts, sorted; if `deleted`, also those that are soft-deleted.
    pub async fn subjects(&self, deleted: bool) -> Result<Vec<String>, Error> {
        let wildcard = self.in_all_contexts().await?;
        Ok(self.pages(&format!("/subjects?deleted={deleted}{wildcard}")).await?.into_iter().collect())
    }

    /// The ids and GUIDs of all schemas, in whichever context.
    pub(crate) async fn ids(&self) -> Result<Vec<SchemaId>, Error> {
        let wildcard = self.in_all_contexts().await?;
        let all: BTreeSet<ListedSchema> =
            self.pages(&format!("/schemas?deleted=true&limit={PAGE_SCHEMAS}{wildcard}")).await?;
        let guids = all.iter().filter_map(|one| one.guid.as_ref()?.parse().ok()).map(SchemaId::Guid);
        Ok(all.iter().map(|one| SchemaId::Id(one.id)).chain(guids).collect())
    }

    /// The schema with an id of this context, which is a prefix such as `:.east:`, or empty.
    pub(crate) async fn definition(&self, context: &str, id: SchemaId) -> Result<Option<Definition>, Error> {
        let definition: Option<Definition> = match id {
            SchemaId::Guid(guid) => offered(self.get(&format!("/schemas/guids/{guid}")).await),
            SchemaId::Id(..0) => Ok(None),
            // Some registries demand that the schema is one of a named subject's, and that of a record need not be.
            SchemaId::Id(id) if context.is_empty() => found(self.get(&format!("/schemas/ids/{id}")).await),
            SchemaId::Id(id) => {
                found(self.get(&format!("/schemas/ids/{id}?subject={}", escaped(context))).await)
            }
        }?;
        if let (Some(rights), true) = (&self.1, definition.is_some()) {
            rights.require_schema(id, &self.subjects_of(context, id).await?)?;
        }
        Ok(definition)
    }

    /// The subjects that have a schema, in any context if it is named by a GUID.
    #[klamm_env::boxed]
    async fn subjects_of(&self, context: &str, id: SchemaId) -> Result<Vec<String>, Error> {
        let ids: Vec<IdInContext> = match id {
            SchemaId::Id(id) => vec![IdInContext { context: context.to_owned(), id }],
            SchemaId::Guid(guid) => {
                offered(self.get(&format!("/schemas/guids/{guid}/ids")).await)?.unwrap_or_default()
            }
        };
        let mut subjects = Vec::new();
        for IdInContext { context, id } in ids {
            let (context, mut target) =
                (context_prefix(&context), format!("/schemas/ids/{id}/versions?deleted=true"));
            if !context.is_empty() {
                target = format!("{target}&subject={}", escaped(&context));
            }
            let uses: Vec<Use> = offered(self.get(&target).await)?.unwrap_or_default();
            subjects.extend(uses.into_iter().map(|found| found.subject));
        }
        Ok(subjects)
    }

    /// The schema with an id of a context, such as `.east`; `.` is the default one.
    pub async fn schema(&self, context: &str, id: SchemaId) -> Result<Option<Definition>, Error> {
        self.definition(&context_prefix(context), id).await
    }

    /// A version, or the latest one; if `deleted`, also one that is soft-deleted.
    pub async fn version(
        &self,
        subject: &str,
        version: Option<i32>,
        deleted: bool,
    ) -> Result<Option<SubjectVersion>, Error> {
        if let Some(rights) = &self.1 {
            rights.require_subject(subject)?;
        }
        found(self.get(&format!("{}?deleted={deleted}", version_target(subject, version))).await)
    }

    async fn numbers(&self, subject: &str, deleted: bool) -> Result<BTreeSet<i32>, Error> {
        let target = format!("/subjects/{}/versions?deleted={deleted}", escaped(subject));
        Ok(found(self.get(&target).await)?.unwrap_or_default())
    }

    /// All versions of a subject, the oldest first; if `deleted`, also those that are soft-deleted.
    pub async fn versions(&self, subject: &str, deleted: bool) -> Result<Vec<SubjectVersion>, Error> {
        // In this order, a version that is registered meanwhile does not pass for a deleted one.
        let numbers = self.numbers(subject, deleted).await?;
        let live = if deleted { self.numbers(subject, false).await? } else { numbers.clone() };
        let mut all = Vec::new();
        for number in numbers {
            let version = self.version(subject, Some(number), deleted).await?;
            let (subject, deleted) = (subject.to_owned(), !live.contains(&number));
            all.extend(version.map(|version| SubjectVersion { subject, deleted, ..version }));
        }
        Ok(all)
    }

    /// Registers a schema, unless the subject has it.
    pub async fn register(
        &self,
        subject: &str,
        definition: &Definition,
        normalize: bool,
    ) -> Result<Registered, Error> {
        // Without the parameter, the subject's configuration decides.
        let (subject, query) = (escaped(subject).to_string(), if normalize { "?normalize=true" } else { "" });
        let registered: Registered =
            self.post(&format!("/subjects/{subject}/versions{query}"), json!(definition)).await?;
        if registered.version.is_some() {
            return Ok(registered);
        }
        // It is registered, even if the caller may not look it up.
        Ok(self.post(&format!("/subjects/{subject}{query}"), json!(definition)).await.unwrap_or(registered))
    }

    /// Registers a version of another registry's, with its number, id and GUID. The subject's mode must be IMPORT.
    pub(crate) async fn register_copy(&self, version: &SubjectVersion) -> Result<(), Error> {
        let mut body = json!(version.definition);
        (body["id"], body["version"]) = (version.id.into(), version.version.into());
        if let Some(guid) = &version.guid {
            body["guid"] = guid.as_str().into();
        }
        let target = format!("/subjects/{}/versions", escaped(&version.subject));
        self.post::<IgnoredAny>(&target, body).await.map(drop)
    }

    /// Why a schema is incompatible with a version, or else with those that the subject's level names; nothing if it is compatible.
    pub async fn check(
        &self,
        subject: &str,
        version: Option<i32>,
        definition: &Definition,
    ) -> Result<Vec<String>, Error> {
        let of_one = format!("/compatibility{}?verbose=true", version_target(subject, version));
        let of_all = format!("/compatibility/subjects/{}/versions?verbose=true", escaped(subject));
        let verdict = match version {
            Some(_) => None,
            None => offered(self.post(&of_all, json!(definition)).await)?,
        };
        let verdict: Verdict = match verdict {
            Some(verdict) => verdict,
            None => self.post(&of_one, json!(definition)).await?,
        };
        Ok(match verdict {
            Verdict { is_compatible: true, .. } => Vec::new(),
            Verdict { messages, .. } if messages.is_empty() => {
                vec!["the registry gives no reason".to_owned()]
            }
            Verdict { messages, .. } => messages,
        })
    }

    /// Soft-deletes a version, or the whole subject. If `permanent`, it then deletes it for good, also if it was soft-deleted before.
    pub async fn delete(&self, subject: &str, version: Option<i32>, permanent: bool) -> Result<(), Error> {
        let target = match version {
            Some(_) => version_target(subject, version),
            None => format!("/subjects/{}", escaped(subject)),
        };
        let soft = self.remove(&target).await;
        if !permanent {
            return soft;
        }
        found(soft)?;
        self.remove(&format!("{target}?permanent=true")).await
    }

    /// What is set for a subject or a context, or else for the registry. With `inherit`, what applies to it if nothing is.
    /// The level is under `compatibility`, as [`Self::set`] takes it.
    pub async fn setting(
        &self,
        setting: Setting,
        subject: Option<&str>,
        inherit: bool,
    ) -> Result<Option<Map<String, Value>>, Error> {
        let query = if inherit { "?defaultToGlobal=true" } else { "" };
        let mut values: Option<Map<String, Value>> =
            found(self.get(&(setting.target(subject) + query)).await)?;
        if let Some(values) = &mut values {
            values.retain(|_, value| !value.is_null());
            if let Some(level) = values.remove("compatibilityLevel") {
                values.insert("compatibility".to_owned(), level);
            }
        }
        Ok(values)
    }

    /// Changes the values that are named. `force` allows the mode IMPORT where there are schemas.
    pub async fn set(
        &self,
        setting: Setting,
        subject: Option<&str>,
        values: &Value,
        force: bool,
    ) -> Result<(), Error> {
        let target = setting.target(subject) + if force { "?force=true" } else { "" };
        self.0.call::<IgnoredAny>(Method::PUT, &target, values.to_string().into()).await.map(drop)
    }

    /// Removes what is set, if anything is.
    pub async fn unset(&self, setting: Setting, subject: Option<&str>) -> Result<(), Error> {
        found(self.remove(&setting.target(subject)).await).map(drop)
    }
}

impl fmt::Display for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}
