//! A client that fetches and parses the schemas of one registry. Lookups by id are cached; a subject's versions are fetched on every call.

use std::{fmt, num::NonZeroU32, sync::Arc};

use klamm_client::Client;
use klamm_env::{Clock, Env};
use klamm_schema::{FramedPayload, Mismatch, Schema, SchemaId};
use parking_lot::Mutex;

use crate::{
    api::Api,
    cache::Cache,
    error::Error,
    http::Endpoint,
    references,
    rights::Permissions,
    subject::context_of,
    transport::Transport,
    wire::{Definition, SubjectVersion},
};

/// A version of a subject.
#[derive(Debug, Clone)]
pub struct Version {
    /// The version number.
    pub version: i32,
    /// The id of the version's schema.
    pub id: i32,
    /// The parsed schema.
    pub schema: Arc<Schema>,
}

/// A client of one registry. Clones share their connections and their cache.
#[derive(Clone)]
pub struct RegistryClient {
    api: Api,
    clock: Arc<dyn Clock>,
    cache: Arc<Mutex<Cache>>,
}

impl RegistryClient {
    fn new(clock: Arc<dyn Clock>, transport: Transport) -> Self {
        Self { api: Api(Arc::new(transport), None), clock, cache: Arc::new(Mutex::new(Cache::new())) }
    }

    /// Creates a client for the built-in registry of the cluster that `client` is connected to. It has the permissions of `client`.
    pub fn of_cluster(client: Client) -> Self {
        Self::new(Arc::clone(&client.env().clock), Transport::Cluster(client))
    }

    /// Creates a client for any registry that has Confluent's REST API. The URL may contain a user, a password and a path.
    ///
    /// # Errors
    /// If the URL is malformed.
    pub fn at_url(url: &str, env: &Env) -> Result<Self, Error> {
        Self::at_url_trusting(url, None, env)
    }

    /// Like [`Self::at_url`], but trusts the PEM certificates in `ca` instead of the system's root certificates.
    ///
    /// # Errors
    /// If the URL or the certificates are malformed.
    pub fn at_url_trusting(url: &str, ca: Option<&[u8]>, env: &Env) -> Result<Self, Error> {
        Ok(Self::new(Arc::clone(&env.clock), Transport::Http(Box::new(Endpoint::new(url, ca, env)?))))
    }

    /// Returns a client that reads only the schemas that `rights` allows, or a plain clone if `rights` is `None`. A restricted client
    /// shares the connections but not the cache, because the cached schemas were authorized for other callers.
    #[must_use]
    pub fn restricted_to(&self, rights: Option<impl Fn(&[String]) -> bool + Send + Sync + 'static>) -> Self {
        let Some(rights) = rights else { return self.clone() };
        Self {
            api: Api(Arc::clone(&self.api.0), Some(Permissions(Arc::new(rights)))),
            clock: Arc::clone(&self.clock),
            cache: Arc::new(Mutex::new(Cache::new())),
        }
    }

    /// Returns a client that sends at most `requests_per_second` to a registry's URL, and slows down if the registry refuses requests. A
    /// cluster's built-in registry has no rate limit, so its client is not paced.
    pub(crate) fn paced(&self, requests_per_second: NonZeroU32) -> Self {
        let Transport::Http(endpoint) = &*self.api.0 else { return self.clone() };
        let transport = Transport::Http(Box::new(endpoint.paced(requests_per_second)));
        Self { api: Api(Arc::new(transport), self.api.1.clone()), ..self.clone() }
    }

    /// Returns whether the registry is reached by a URL, and not as a cluster's own.
    pub fn is_external(&self) -> bool {
        matches!(*self.api.0, Transport::Http(_))
    }

    /// Returns the client for the registry's REST routes, which neither parses nor caches schemas.
    pub fn api(&self) -> &Api {
        &self.api
    }

    /// Fetches the latest version of a subject, or `None` if the subject does not exist.
    ///
    /// # Errors
    /// If the registry is unavailable or rejects the request.
    pub async fn latest(&self, subject: &str) -> Result<Option<Version>, Error> {
        self.version(subject, None).await
    }

    /// Fetches a version of a subject, or the latest version if `version` is `None`. Returns `None` if the version does not exist or is
    /// deleted.
    ///
    /// # Errors
    /// If the registry is unavailable or rejects the request.
    pub async fn version(&self, subject: &str, version: Option<i32>) -> Result<Option<Version>, Error> {
        match self.api.version(subject, version, false).await? {
            Some(stored) => self.parsed_version(subject, stored).await.map(Some),
            None => Ok(None),
        }
    }

    /// Fetches all versions of a subject that are not deleted, oldest first.
    ///
    /// # Errors
    /// If the registry is unavailable or rejects the request.
    pub async fn versions(&self, subject: &str) -> Result<Vec<Version>, Error> {
        let mut all = Vec::new();
        for stored in self.api.versions(subject, false).await? {
            all.push(self.parsed_version(subject, stored).await?);
        }
        Ok(all)
    }

    /// Parses a schema that is intended for `subject`, and resolves its references in this registry.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the definition is not a valid schema.
    pub async fn parse(&self, subject: &str, definition: Definition) -> Result<Arc<Schema>, Error> {
        Ok(references::parse(&self.api, context_of(subject), definition).await?.0)
    }

    /// Returns the schema for the id or GUID in a record, with its references resolved. The result is cached. A numeric id is looked up in
    /// the context of `subject`.
    ///
    /// # Errors
    /// [`Error::Record`] if there is no such schema.
    pub async fn schema(&self, subject: &str, id: SchemaId) -> Result<Arc<Schema>, Error> {
        let context = context_of(subject);
        if let Some(cached) = self.cached_result(context, id) {
            return cached;
        }
        let fetched = Box::pin(self.fetch(context, id)).await;
        if let Err(error @ (Error::Record(_) | Error::Invalid(_) | Error::Refused { .. })) = &fetched {
            self.cache.lock().add_failure(context, id, error.clone(), self.clock.monotonic());
        }
        fetched
    }

    /// Decodes a record's key or value to JSON with the writer's schema. `header` is the value of the record's last
    /// [`klamm_schema::Side::header`].
    ///
    /// # Errors
    /// [`Error::Record`] if the record itself is invalid.
    pub async fn decode(
        &self,
        subject: &str,
        payload: &[u8],
        header: Option<&[u8]>,
        reader: Option<&Schema>,
    ) -> Result<String, Error> {
        let framed = FramedPayload::parse(payload, header)?;
        Ok(self.schema(subject, framed.id).await?.decode(&framed.body(), reader)?)
    }

    fn cached_result(&self, context: &str, id: SchemaId) -> Option<Result<Arc<Schema>, Error>> {
        let cache = self.cache.lock();
        cache.schema(context, id).map(Ok).or_else(|| {
            let now = self.clock.monotonic();
            cache
                .failure(context, id, now)
                .or_else(|| cache.is_known_missing(id, now).then(|| unknown_schema_error(id)))
                .map(Err)
        })
    }

    #[klamm_env::boxed]
    async fn fetch(&self, context: &str, id: SchemaId) -> Result<Arc<Schema>, Error> {
        if let Some(definition) = self.api.definition(context, id).await? {
            return self.parse_and_cache(context, id, definition).await;
        }
        let should_list = self.cache.lock().count_miss(self.clock.monotonic());
        // Not every registry can list its ids. If the listing fails, each id is still requested individually.
        if should_list && let Ok(ids) = self.api.ids().await {
            self.cache.lock().set_listing(ids, self.clock.monotonic());
        }
        Err(unknown_schema_error(id))
    }

    async fn parsed_version(&self, subject: &str, stored: SubjectVersion) -> Result<Version, Error> {
        let (context, id) = (context_of(subject), SchemaId::Id(stored.id));
        let cached = self.cache.lock().schema(context, id);
        let schema = match cached {
            Some(schema) => schema,
            None => Box::pin(self.parse_and_cache(context, id, stored.definition)).await?,
        };
        Ok(Version { version: stored.version, id: stored.id, schema })
    }

    #[klamm_env::boxed]
    async fn parse_and_cache(
        &self,
        context: &str,
        id: SchemaId,
        definition: Definition,
    ) -> Result<Arc<Schema>, Error> {
        let (schema, bytes) =
            references::parse(&self.api, context, definition).await.map_err(|error| match error {
                Error::Invalid(reason) => Error::Invalid(format!("schema {id} can't be used: {reason}")),
                other => other,
            })?;
        self.cache.lock().add(context, id, Arc::clone(&schema), bytes);
        Ok(schema)
    }
}

fn unknown_schema_error(id: SchemaId) -> Error {
    Mismatch::new(format!("it names schema {id}, which the registry does not have")).into()
}

impl fmt::Debug for RegistryClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RegistryClient").field(&self.api.0).finish()
    }
}
