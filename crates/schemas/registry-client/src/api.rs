//! Calls to the routes of Confluent's REST API. Schemas are neither parsed nor cached here. If Karapace or Redpanda lacks a route, the call
//! falls back to working without it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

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
    error::{Error, none_if_missing_or_unsupported, none_if_not_found},
    rights::Permissions,
    subject::{context_prefix, percent_encoded},
    transport::Transport,
    wire::{CompatibilityResponse, Definition, ListedSchema, Registered, SubjectVersion},
};

const REQUESTS_IN_FLIGHT_MAX: usize = 8;
/// The maximum number of pages in one listing, in case a registry never stops returning new items.
pub(crate) const PAGES_MAX: usize = 1000;
/// The page size for listings that include schema texts.
pub(crate) const SCHEMAS_PER_PAGE: usize = 1000;

/// A setting of a subject, a context, or the whole registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    /// The compatibility level and the other settings under `/config`.
    Config,
    /// The mode under `/mode`, such as `READWRITE` or `IMPORT`.
    Mode,
}

impl Setting {
    fn target(self, subject: Option<&str>) -> String {
        let root = match self {
            Self::Config => "/config",
            Self::Mode => "/mode",
        };
        subject.map_or(root.to_owned(), |subject| format!("{root}/{}", percent_encoded(subject)))
    }
}

/// A client for the REST routes of one registry. Each call fails if the registry does not respond, or responds with an error.
#[derive(Debug, Clone)]
pub struct Api(pub(crate) Arc<Transport>, pub(crate) Option<Permissions>);

/// An item in the response of `/schemas/ids/{id}/versions`: a version that uses the schema.
#[derive(Deserialize)]
struct SchemaUse {
    subject: String,
}

/// An item in the response of `/schemas/guids/{guid}/ids`: the schema's id in one context.
#[derive(Deserialize)]
struct IdInContext {
    context: String,
    id: i32,
}

fn version_path(subject: &str, version: Option<i32>) -> String {
    let version = version.map_or("latest".to_owned(), |version| version.to_string());
    format!("/subjects/{}/versions/{version}", percent_encoded(subject))
}

impl Api {
    pub(crate) async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T, Error> {
        self.0.call(Method::GET, target, Bytes::new()).await
    }

    async fn post<T: DeserializeOwned>(&self, target: &str, body: Value) -> Result<T, Error> {
        self.0.call(Method::POST, target, body.to_string().into()).await
    }

    async fn remove(&self, target: &str) -> Result<(), Error> {
        self.0.call::<IgnoredAny>(Method::DELETE, target, Bytes::new()).await.map(drop)
    }

    /// Fetches all pages of a listing. A registry may apply its own page limit or ignore `offset`, so paging stops at the first page
    /// without new items.
    async fn get_all_pages<T: DeserializeOwned + Ord>(&self, target: &str) -> Result<BTreeSet<T>, Error> {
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

    /// Runs `call` for each subject, with several calls in flight at a time. The results are in the order of `subjects`.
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
            for (index, subject) in waiting.by_ref().take(REQUESTS_IN_FLIGHT_MAX - running.len()) {
                let called = call(self.clone(), subject.clone());
                running.spawn(async move { called.await.map(|result| (index, result)) });
            }
            let Some(joined) = running.join_next().await else { break };
            results.push(joined.map_err(|error| Error::Unavailable(error.to_string()))??);
        }
        results.sort_by_key(|(index, _)| *index);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }

    /// Returns the prefixes of all contexts except the default context.
    pub(crate) async fn contexts(&self) -> Result<Vec<String>, Error> {
        let names: Vec<String> =
            none_if_missing_or_unsupported(self.get("/contexts").await)?.unwrap_or_default();
        Ok(names.iter().map(|name| context_prefix(name)).filter(|prefix| !prefix.is_empty()).collect())
    }

    /// Returns the query parameter that extends a listing to all contexts. It is empty if there are no other contexts, because a registry
    /// without support for contexts would treat the wildcard as a part of a name.
    pub(crate) async fn all_contexts_parameter(&self) -> Result<&'static str, Error> {
        Ok(if self.contexts().await?.is_empty() { "" } else { "&subjectPrefix=%3A%2A%3A" })
    }

    /// Returns the sorted subjects of all contexts. Soft-deleted subjects are included if `include_deleted` is true.
    pub async fn subjects(&self, include_deleted: bool) -> Result<Vec<String>, Error> {
        let wildcard = self.all_contexts_parameter().await?;
        Ok(self
            .get_all_pages(&format!("/subjects?deleted={include_deleted}{wildcard}"))
            .await?
            .into_iter()
            .collect())
    }

    /// Returns whether the default context has a subject.
    pub async fn has_subjects(&self) -> Result<bool, Error> {
        Ok(!self.get::<Vec<IgnoredAny>>("/subjects?limit=1").await?.is_empty())
    }

    /// Returns the ids and GUIDs of all schemas in all contexts.
    pub(crate) async fn ids(&self) -> Result<Vec<SchemaId>, Error> {
        let wildcard = self.all_contexts_parameter().await?;
        let all: BTreeSet<ListedSchema> =
            self.get_all_pages(&format!("/schemas?deleted=true&limit={SCHEMAS_PER_PAGE}{wildcard}")).await?;
        let guids = all.iter().filter_map(|schema| schema.guid.as_ref()?.parse().ok()).map(SchemaId::Guid);
        Ok(all.iter().map(|schema| SchemaId::Id(schema.id)).chain(guids).collect())
    }

    /// Fetches the schema `id` in `context`, which is a prefix such as `:.east:`, or empty for the default context.
    pub(crate) async fn definition(&self, context: &str, id: SchemaId) -> Result<Option<Definition>, Error> {
        let definition: Option<Definition> = match id {
            SchemaId::Guid(guid) => {
                none_if_missing_or_unsupported(self.get(&format!("/schemas/guids/{guid}")).await)
            }
            SchemaId::Id(..0) => Ok(None),
            // Omit the `subject` parameter: some registries require the schema to belong to that subject, and a record's schema need not.
            SchemaId::Id(id) if context.is_empty() => {
                none_if_not_found(self.get(&format!("/schemas/ids/{id}")).await)
            }
            SchemaId::Id(id) => none_if_not_found(
                self.get(&format!("/schemas/ids/{id}?subject={}", percent_encoded(context))).await,
            ),
        }?;
        if let (Some(rights), true) = (&self.1, definition.is_some()) {
            rights.require_readable_schema(id, &self.subjects_using_schema(context, id).await?)?;
        }
        Ok(definition)
    }

    /// Returns the subjects that use the schema `id`. For a GUID, these may be in any context.
    #[klamm_env::boxed]
    pub async fn subjects_using_schema(&self, context: &str, id: SchemaId) -> Result<Vec<String>, Error> {
        let ids: Vec<IdInContext> = match id {
            SchemaId::Id(id) => vec![IdInContext { context: context.to_owned(), id }],
            SchemaId::Guid(guid) => {
                none_if_missing_or_unsupported(self.get(&format!("/schemas/guids/{guid}/ids")).await)?
                    .unwrap_or_default()
            }
        };
        let mut subjects = Vec::new();
        for IdInContext { context, id } in ids {
            let (context, mut target) =
                (context_prefix(&context), format!("/schemas/ids/{id}/versions?deleted=true"));
            if !context.is_empty() {
                target = format!("{target}&subject={}", percent_encoded(&context));
            }
            let uses: Vec<SchemaUse> =
                none_if_missing_or_unsupported(self.get(&target).await)?.unwrap_or_default();
            subjects.extend(uses.into_iter().map(|found| found.subject));
        }
        Ok(subjects)
    }

    /// Fetches the schema `id` in the context with this name, such as `.east`. The default context is `.`.
    pub async fn schema(&self, context: &str, id: SchemaId) -> Result<Option<Definition>, Error> {
        self.definition(&context_prefix(context), id).await
    }

    /// Fetches a version of a subject, or the latest version if `version` is `None`. A soft-deleted version is returned only if
    /// `include_deleted` is true.
    pub async fn version(
        &self,
        subject: &str,
        version: Option<i32>,
        include_deleted: bool,
    ) -> Result<Option<SubjectVersion>, Error> {
        if let Some(rights) = &self.1 {
            rights.require_readable_subject(subject)?;
        }
        none_if_not_found(
            self.get(&format!("{}?deleted={include_deleted}", version_path(subject, version))).await,
        )
    }

    pub(crate) async fn version_numbers(
        &self,
        subject: &str,
        include_deleted: bool,
    ) -> Result<BTreeSet<i32>, Error> {
        let target = format!("/subjects/{}/versions?deleted={include_deleted}", percent_encoded(subject));
        Ok(none_if_not_found(self.get(&target).await)?.unwrap_or_default())
    }

    /// Fetches the oldest version of a subject that is not deleted.
    pub async fn first_version(&self, subject: &str) -> Result<Option<SubjectVersion>, Error> {
        match self.version_numbers(subject, false).await?.first() {
            Some(number) => self.version(subject, Some(*number), false).await,
            None => Ok(None),
        }
    }

    /// Fetches all versions of a subject, oldest first. Soft-deleted versions are included if `include_deleted` is true.
    pub async fn versions(&self, subject: &str, include_deleted: bool) -> Result<Vec<SubjectVersion>, Error> {
        self.versions_reusing(subject, include_deleted, BTreeMap::new()).await
    }

    /// Like [`Self::versions`], but does not fetch the schemas of the versions in `known`.
    pub(crate) async fn versions_reusing(
        &self,
        subject: &str,
        include_deleted: bool,
        mut known: BTreeMap<i32, SubjectVersion>,
    ) -> Result<Vec<SubjectVersion>, Error> {
        // List the live versions second, so that a version registered between the two calls is not mistaken for a deleted one.
        let numbers = self.version_numbers(subject, include_deleted).await?;
        let live =
            if include_deleted { self.version_numbers(subject, false).await? } else { numbers.clone() };
        let mut all = Vec::new();
        for number in numbers {
            let version = match known.remove(&number) {
                Some(version) => Some(version),
                None => self.version(subject, Some(number), include_deleted).await?,
            };
            let (subject, deleted) = (subject.to_owned(), !live.contains(&number));
            all.extend(version.map(|version| SubjectVersion { subject, deleted, ..version }));
        }
        Ok(all)
    }

    /// Registers a schema under `subject`, or returns the existing registration if the subject already has the schema.
    pub async fn register(
        &self,
        subject: &str,
        definition: &Definition,
        normalize: bool,
    ) -> Result<Registered, Error> {
        // Omit the parameter instead of sending `false`, so that the subject's configuration decides.
        let (subject, query) =
            (percent_encoded(subject).to_string(), if normalize { "?normalize=true" } else { "" });
        let registered: Registered =
            self.post(&format!("/subjects/{subject}/versions{query}"), json!(definition)).await?;
        if registered.version.is_some() {
            return Ok(registered);
        }
        // The response has no version, so look it up. The registration has succeeded even if the caller may not do the lookup.
        Ok(self.post(&format!("/subjects/{subject}{query}"), json!(definition)).await.unwrap_or(registered))
    }

    /// Returns the version of `subject` that has this schema, if there is one.
    pub async fn find(&self, subject: &str, definition: &Definition) -> Result<Option<i32>, Error> {
        Ok(self.registration(subject, definition).await?.and_then(|found| found.version))
    }

    pub(crate) async fn registration(
        &self,
        subject: &str,
        definition: &Definition,
    ) -> Result<Option<Registered>, Error> {
        none_if_not_found(
            self.post(&format!("/subjects/{}", percent_encoded(subject)), json!(definition)).await,
        )
    }

    /// Imports a version from another registry, preserving its number, id and GUID. The subject must be in IMPORT mode.
    pub(crate) async fn import_version(&self, version: &SubjectVersion) -> Result<(), Error> {
        let mut body = json!(version.definition);
        (body["id"], body["version"]) = (version.id.into(), version.version.into());
        if let Some(guid) = &version.guid {
            body["guid"] = guid.as_str().into();
        }
        let target = format!("/subjects/{}/versions", percent_encoded(&version.subject));
        self.post::<IgnoredAny>(&target, body).await.map(drop)
    }

    /// Tests a schema's compatibility with `version`, or with the versions that the subject's compatibility level selects. Returns the
    /// reasons for an incompatibility, or an empty list if the schema is compatible.
    pub async fn check(
        &self,
        subject: &str,
        version: Option<i32>,
        definition: &Definition,
    ) -> Result<Vec<String>, Error> {
        let one_version_target = format!("/compatibility{}?verbose=true", version_path(subject, version));
        let all_versions_target =
            format!("/compatibility/subjects/{}/versions?verbose=true", percent_encoded(subject));
        let verdict = match version {
            Some(_) => None,
            None => none_if_missing_or_unsupported(self.post(&all_versions_target, json!(definition)).await)?,
        };
        let verdict: CompatibilityResponse = match verdict {
            Some(verdict) => verdict,
            None => self.post(&one_version_target, json!(definition)).await?,
        };
        Ok(match verdict {
            CompatibilityResponse { is_compatible: true, .. } => Vec::new(),
            CompatibilityResponse { messages, .. } if messages.is_empty() => {
                vec!["the registry gives no reason".to_owned()]
            }
            CompatibilityResponse { messages, .. } => messages,
        })
    }

    /// Soft-deletes a version, or the whole subject if `version` is `None`. If `permanent` is true, then also deletes it permanently, even
    /// if it was already soft-deleted.
    pub async fn delete(&self, subject: &str, version: Option<i32>, permanent: bool) -> Result<(), Error> {
        let target = match version {
            Some(_) => version_path(subject, version),
            None => format!("/subjects/{}", percent_encoded(subject)),
        };
        let soft = self.remove(&target).await;
        if !permanent {
            return soft;
        }
        none_if_not_found(soft)?;
        self.remove(&format!("{target}?permanent=true")).await
    }

    /// Returns the configuration or mode of a subject or a context, or of the registry if `subject` is `None`. With `inherit`, a scope
    /// without its own values returns the inherited ones. The compatibility level is under the key `compatibility`, which [`Self::set`]
    /// expects.
    pub async fn setting(
        &self,
        setting: Setting,
        subject: Option<&str>,
        inherit: bool,
    ) -> Result<Option<Map<String, Value>>, Error> {
        let query = if inherit { "?defaultToGlobal=true" } else { "" };
        let mut values: Option<Map<String, Value>> =
            none_if_not_found(self.get(&(setting.target(subject) + query)).await)?;
        if let Some(values) = &mut values {
            values.retain(|_, value| !value.is_null());
            if let Some(level) = values.remove("compatibilityLevel") {
                values.insert("compatibility".to_owned(), level);
            }
        }
        Ok(values)
    }

    /// Updates the configuration or mode with the fields in `values`. `force` allows IMPORT mode in a scope that already has schemas.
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

    /// Removes the configuration or mode of a scope. Succeeds if the scope has none.
    pub async fn unset(&self, setting: Setting, subject: Option<&str>) -> Result<(), Error> {
        none_if_not_found(self.remove(&setting.target(subject)).await).map(drop)
    }
}

impl fmt::Display for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}
