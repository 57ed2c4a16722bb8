//! Parsed schemas of one registry. Those by id are cached; what a subject has is asked for each time.

use std::{fmt, sync::Arc};

use klamm_client::Client;
use klamm_env::{Clock, Env};
use klamm_schema::{Framed, Mismatch, Schema, SchemaId};
use parking_lot::Mutex;

use crate::{
    api::Api,
    cache::Cache,
    error::Error,
    http::Endpoint,
    references,
    rights::{MayReadAny, Permissions},
    subject::context_of,
    transport::Transport,
    wire::{Definition, SubjectVersion},
};

/// A version of a subject.
#[derive(Debug, Clone)]
pub struct Version {
    /// Its number.
    pub version: i32,
    /// Its schema's id.
    pub id: i32,
    /// Its schema.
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

    /// The registry of the cluster that `client` talks to, with that client's rights.
    pub fn of_cluster(client: Client) -> Self {
        Self::new(Arc::clone(&client.env().clock), Transport::Cluster(client))
    }

    /// Any registry with Confluent's API. The URL may have a user and a password, and a path.
    ///
    /// # Errors
    /// If the URL is malformed.
    pub fn at_url(url: &str, env: &Env) -> Result<Self, Error> {
        Self::at_url_trusting(url, None, env)
    }

    /// As [`Self::at_url`]. The certificates in `ca`, which is PEM text, replace the system's roots.
    ///
    /// # Errors
    /// If the URL or the certificates are malformed.
    pub fn at_url_trusting(url: &str, ca: Option<&[u8]>, env: &Env) -> Result<Self, Error> {
        Ok(Self::new(Arc::clone(&env.clock), Transport::Http(Box::new(Endpoint::new(url, ca, env)?))))
    }

    /// A client that reads only the schemas that a caller may read, if the caller has limits. It shares the connections, but not the
    /// cache, whose schemas were read for others.
    #[must_use]
    pub fn restricted_to(&self, rights: Option<MayReadAny>) -> Self {
        let Some(rights) = rights else { return self.clone() };
        Self {
            api: Api(Arc::clone(&self.api.0), Some(Permissions(rights))),
            clock: Arc::clone(&self.clock),
            cache: Arc::new(Mutex::new(Cache::new())),
        }
    }

    /// The registry's routes.
    pub fn api(&self) -> &Api {
        &self.api
    }

    /// The latest version of a subject, as it is now; None if there is no such subject.
    ///
    /// # Errors
    /// If the registry fails or refuses.
    pub async fn latest(&self, subject: &str) -> Result<Option<Version>, Error> {
        self.version(subject, None).await
    }

    /// A version of a subject, or the latest one; None if there is none, or it is deleted.
    ///
    /// # Errors
    /// If the registry fails or refuses.
    pub async fn version(&self, subject: &str, version: Option<i32>) -> Result<Option<Version>, Error> {
        match self.api.version(subject, version, false).await? {
            Some(stored) => self.parsed_version(subject, stored).await.map(Some),
            None => Ok(None),
        }
    }

    /// All versions of a subject that are not deleted, the oldest first.
    ///
    /// # Errors
    /// If the registry fails or refuses.
    pub async fn versions(&self, subject: &str) -> Result<Vec<Version>, Error> {
        let mut all = Vec::new();
        for stored in self.api.versions(subject, false).await? {
            all.push(self.parsed_version(subject, stored).await?);
        }
        Ok(all)
    }

    /// Parses a schema that is meant for `subject`, with the references that it has in this registry.
    ///
    /// # Errors
    /// [`Error::Invalid`] if it is no schema.
    pub async fn parse(&self, subject: &str, definition: Definition) -> Result<Arc<Schema>, Error> {
        Ok(references::parse(&self.api, context_of(subject), definition).await?.0)
    }

    /// The schema that a record names, with its references; cached. An id is one of `subject`'s context.
    ///
    /// # Errors
    /// [`Error::Record`] if there is no such schema.
    pub async fn schema(&self, subject: &str, id: SchemaId) -> Result<Arc<Schema>, Error> {
        let context = context_of(subject);
        if let Some(known) = self.known(context, id) {
            return known;
        }
        let fetched = Box::pin(self.fetch(context, id)).await;
        if let Err(error @ (Error::Record(_) | Error::Invalid(_) | Error::Refused { .. })) = &fetched {
            self.cache.lock().add_failure(context, id, error.clone(), self.clock.monotonic());
        }
        fetched
    }

    /// A key or value as JSON, by its writer's schema. `header` is the value of the record's last [`klamm_schema::Side::header`].
    ///
    /// # Errors
    /// [`Error::Record`] if the fault is the record's.
    pub async fn decode(
        &self,
        subject: &str,
        payload: &[u8],
        header: Option<&[u8]>,
        reader: Option<&Schema>,
    ) -> Result<String, Error> {
        let framed = Framed::parse(payload, header)?;
        Ok(self.schema(subject, framed.id).await?.decode(&framed.body(), reader)?)
    }

    fn known(&self, context: &str, id: SchemaId) -> Option<Result<Arc<Schema>, Error>> {
        let cache = self.cache.lock();
        cache.schema(context, id).map(Ok).or_else(|| {
            let now = self.clock.monotonic();
            cache.failure(context, id, now).or_else(|| cache.rules_out(id, now).then(|| unknown(id))).map(Err)
        })
    }

    #[klamm_env::boxed]
    async fn fetch(&self, context: &str, id: SchemaId) -> Result<Arc<Schema>, Error> {
        if let Some(definition) = self.api.definition(context, id).await? {
            return self.parse_and_cache(context, id, definition).await;
        }
        let should_list = self.cache.lock().count_miss(self.clock.monotonic());
        // Not every registry has such a list. Without it, each id is asked for.
        if should_list && let Ok(ids) = self.api.ids().await {
            self.cache.lock().set_listing(ids, self.clock.monotonic());
        }
        Err(unknown(id))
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
                Error::Invalid(why) => Error::Invalid(format!("schema {id} can't be used: {why}")),
                other => other,
            })?;
        self.cache.lock().add(context, id, Arc::clone(&schema), bytes);
        Ok(schema)
    }
}

fn unknown(id: SchemaId) -> Error {
    Mismatch::new(format!("it names schema {id}, which the registry does not have")).into()
}

impl fmt::Debug for RegistryClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RegistryClient").field(&self.api.0).finish()
    }
}
