//! The `Client`: it caches broker connections and cluster metadata, and routes requests to the right broker.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use klamm_env::Env;
use klamm_filter::Filter;
use klamm_protocol::{ApiKey, ErrorCode, MetadataRequest, Request, metadata::MetadataRequestTopic};
use klamm_security::Mechanism;
use parking_lot::Mutex;

use crate::{
    Error, Login, Metadata, Result, TokenSource, Topic, TopicPartition,
    backoff::Backoff,
    connection::{Answer, Connection},
    suspects::{Attempt, Suspects},
};

/// The maximum time to wait until all partitions of a topic have a leader.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(3);

/// The configuration of a client.
#[derive(Clone)]
pub struct Options {
    /// The bootstrap addresses, each as `host:port`.
    pub bootstrap: Vec<String>,
    /// The `client.id`, which appears in the brokers' logs.
    pub client_id: String,
    /// The time after which a call fails.
    pub timeout: Duration,
    /// The TLS connector for broker connections; None for plaintext.
    #[cfg(feature = "tls")]
    pub tls: Option<klamm_tls::Connector>,
    /// The SASL credentials; None if the brokers require no login, and with [`Client::with_token`].
    pub login: Option<Login>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            bootstrap: vec!["127.0.0.1:9092".to_owned()],
            client_id: "klamm".to_owned(),
            timeout: Duration::from_secs(30),
            #[cfg(feature = "tls")]
            tls: None,
            login: None,
        }
    }
}

/// A Kafka client. It is cheap to clone, and clones share their connections.
#[derive(Clone)]
pub struct Client {
    inner: Arc<SharedClientState>,
    /// The `client.id` that is sent in request headers.
    id: Arc<str>,
    token: Option<TokenSource>,
    obeys_throttle_times: bool,
    tries_sha_512: bool,
    connections: Arc<Mutex<BTreeMap<String, Arc<CachedConnection>>>>,
}

struct SharedClientState {
    suspects: Suspects,
    env: Env,
    options: Options,
    /// The options with SCRAM-SHA-512, once that has worked in place of their own mechanism.
    fallback_options: OnceLock<Options>,
    metadata: Mutex<Arc<Metadata>>,
}

/// The cached connection to one address, if any. The lock is held while connecting, so callers for other addresses are not blocked.
type CachedConnection = tokio::sync::Mutex<Option<Arc<Connection>>>;

impl Client {
    /// Creates a client. It does not connect until the first call.
    pub fn new(env: Env, options: Options) -> Self {
        let id = options.client_id.as_str().into();
        let inner = SharedClientState {
            suspects: Suspects::default(),
            env,
            options,
            fallback_options: OnceLock::new(),
            metadata: Mutex::default(),
        };
        Self {
            inner: Arc::new(inner),
            id,
            token: None,
            obeys_throttle_times: false,
            tries_sha_512: false,
            connections: Arc::default(),
        }
    }

    /// Makes the client log in with OAUTHBEARER or GSSAPI in place of [`Options::login`]. The returned client has its own connections.
    pub fn with_token(self, source: TokenSource) -> Self {
        Self { token: Some(source), connections: Arc::default(), ..self }
    }

    /// Makes each connection wait for a response's `throttle_time_ms` before it sends its next request (KIP-219). The wait does not count
    /// towards that request's timeout. The returned client has its own connections.
    pub fn with_throttling(self) -> Self {
        Self { obeys_throttle_times: true, connections: Arc::default(), ..self }
    }

    /// Makes the client try SCRAM-SHA-512 if a broker refuses its login.
    pub fn with_sha_512_fallback(self) -> Self {
        Self { tries_sha_512: true, ..self }
    }

    /// Returns the client's options, with the mechanism that has worked.
    pub fn effective_options(&self) -> &Options {
        self.inner.fallback_options.get().unwrap_or(&self.inner.options)
    }

    /// Returns a clone with its own connections. Brokers respond to a connection's requests in order, so a long fetch or a group join would
    /// delay all other requests on a shared connection.
    pub fn apart(&self) -> Self {
        Self { connections: Arc::default(), ..self.clone() }
    }

    /// Returns a clone with another `client.id` and its own connections.
    pub fn with_id(&self, id: &str) -> Self {
        Self { id: id.into(), ..self.apart() }
    }

    /// Returns a clone with its own connections and with `filter` in its `client.id`. A Klamm broker sends such a client only matching
    /// records.
    pub(crate) fn with_filter(&self, filter: &Filter) -> Self {
        let id = format!("{}?where={filter}", self.inner.options.client_id).into();
        Self { id, ..self.apart() }
    }

    /// Returns the environment that provides the client's clock, network and randomness.
    pub fn env(&self) -> &Env {
        &self.inner.env
    }

    /// Returns the time after which a call fails.
    pub fn timeout(&self) -> Duration {
        self.inner.options.timeout
    }

    /// Returns the bootstrap addresses, separated by commas, for use in messages.
    pub fn bootstrap(&self) -> String {
        self.inner.options.bootstrap.join(",")
    }

    /// Returns the cached cluster metadata, without sending a request.
    pub fn known(&self) -> Arc<Metadata> {
        Arc::clone(&self.inner.metadata.lock())
    }

    /// Returns the cached connection to an address, or opens one if it is missing or broken.
    #[klamm_env::boxed]
    pub(crate) async fn connection(&self, address: &str) -> Result<Arc<Connection>> {
        let cached = Arc::clone(self.connections.lock().entry(address.to_owned()).or_default());
        let mut cached = cached.lock().await;
        if let Some(connection) = cached.as_ref().filter(|connection| !connection.is_broken()) {
            return Ok(Arc::clone(connection));
        }
        *cached = None;
        let mut connection = self.open(address).await.map_err(|error| self.add_bootstrap_to_error(error))?;
        if self.obeys_throttle_times {
            connection.obey_throttle_times(self.env());
        }
        let connection = Arc::new(connection);
        *cached = Some(Arc::clone(&connection));
        Ok(connection)
    }

    async fn open(&self, address: &str) -> Result<Connection> {
        let (env, options) = (self.env(), self.effective_options());
        let opened = Connection::open(env, address, &self.id, options, self.token.as_ref()).await;
        let code = opened.as_ref().err().and_then(Error::code);
        let is_refused = matches!(
            code,
            Some(ErrorCode::SASL_AUTHENTICATION_FAILED | ErrorCode::UNSUPPORTED_SASL_MECHANISM)
        );
        let mechanism = Some(Mechanism::Sha512);
        let login = options.login.as_ref().filter(|login| login.mechanism != mechanism);
        let Some(login) = login.filter(|_| is_refused && self.tries_sha_512) else { return opened };
        let options = Options { login: Some(Login { mechanism, ..login.clone() }), ..options.clone() };
        match Connection::open(env, address, &self.id, &options, None).await {
            Ok(connection) => {
                self.inner.fallback_options.get_or_init(|| options);
                Ok(connection)
            }
            Err(error) if error.code() == Some(ErrorCode::UNSUPPORTED_SASL_MECHANISM) => opened,
            Err(error) if code == Some(ErrorCode::UNSUPPORTED_SASL_MECHANISM) => Err(error),
            Err(_) => opened,
        }
    }

    /// If a connection to an advertised address failed, adds the bootstrap addresses to the error. Users only recognize the addresses that
    /// they configured.
    fn add_bootstrap_to_error(&self, error: Error) -> Error {
        match error {
            Error::Connect { address, why, .. } => {
                let told_by = (!self.inner.options.bootstrap.contains(&address)).then(|| self.bootstrap());
                Error::Connect { address, why, told_by }
            }
            other => other,
        }
    }

    /// Returns a connection to the first reachable bootstrap address, or else to a broker from the cached metadata. Addresses that have
    /// left a request without a response come last.
    pub(crate) async fn any_connection(&self) -> Result<Arc<Connection>> {
        let (connection, attempt) = Box::pin(self.begin_attempt()).await?;
        attempt.dismiss();
        Ok(connection)
    }

    async fn begin_attempt(&self) -> Result<(Arc<Connection>, Attempt<'_>)> {
        let mut first_error = None;
        let metadata = self.known();
        let advertised = metadata.brokers.values().map(|broker| &broker.address);
        for address in self.inner.suspects.order(self.inner.options.bootstrap.iter().chain(advertised)) {
            let attempt = self.inner.suspects.attempt(address);
            match self.connection(address).await {
                Ok(connection) => return Ok((connection, attempt)),
                Err(error) if Some(address) == self.inner.options.bootstrap.first() => {
                    first_error = Some(error)
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| Error::Other("no bootstrap address was given".to_owned())))
    }

    /// Returns a connection to the broker with this id. Refreshes the metadata if the id is unknown.
    #[klamm_env::boxed]
    pub(crate) async fn broker_connection(&self, id: i32) -> Result<Arc<Connection>> {
        let address_in = |metadata: &Metadata| metadata.brokers.get(&id).map(|broker| broker.address.clone());
        let address = match address_in(&self.known()) {
            None => address_in(&*self.refresh(Some(&[]), false).await?),
            cached => cached,
        };
        match address {
            Some(address) => self.connection(&address).await,
            None => Err(Error::Refused {
                what: format!("broker {id} is not known"),
                code: ErrorCode::LEADER_NOT_AVAILABLE,
                message: None,
            }),
        }
    }

    /// Returns a connection to the controller, or to any broker if the controller is unknown.
    #[klamm_env::boxed]
    pub(crate) async fn controller_connection(&self) -> Result<Arc<Connection>> {
        let metadata = self.refresh(Some(&[]), false).await?;
        if metadata.brokers.contains_key(&metadata.controller) {
            self.broker_connection(metadata.controller).await
        } else {
            self.any_connection().await
        }
    }

    /// Whether the first reachable broker supports the API.
    pub async fn serves(&self, api: ApiKey) -> Result<bool> {
        Ok(self.any_connection().await?.serves(api))
    }

    /// Sends a request once to any reachable broker.
    pub(crate) async fn send_to_any<R: Request>(&self, request: &R) -> Result<Answer<R>> {
        let (connection, attempt) = Box::pin(self.begin_attempt()).await?;
        connection.request(request, i16::MAX, self.timeout()).await.inspect(|_| attempt.dismiss())
    }

    /// Returns the backoff for an operation that starts now. Its deadline is the client's timeout.
    pub(crate) fn backoff(&self) -> Backoff {
        Backoff::until(self.inner.env.clock.monotonic() + self.timeout())
    }

    /// Sleeps before the next retry of the operation `what`. Fails if `error` is not retriable, or if the delay would exceed the deadline.
    #[klamm_env::boxed]
    pub(crate) async fn sleep_before_retry(
        &self,
        backoff: &mut Backoff,
        what: &str,
        error: Error,
    ) -> Result<()> {
        if !error.is_retriable() {
            return Err(error);
        }
        let env = &self.inner.env;
        match backoff.wait(env.clock.monotonic(), env.entropy.u64()) {
            Some(wait) => {
                tokio::time::sleep(wait).await;
                Ok(())
            }
            None => {
                let (what, after) = (what.to_owned(), self.timeout());
                Err(Error::TimedOut { what, after, last: Some(Box::new(error)) })
            }
        }
    }

    /// Fetches the metadata of these topics, or of all topics, and updates the cache. `create` allows auto-creation. Does not retry.
    pub async fn refresh(&self, topics: Option<&[String]>, create: bool) -> Result<Arc<Metadata>> {
        self.fetch_metadata(topics, create).await
    }

    #[klamm_env::boxed]
    async fn fetch_metadata(&self, topics: Option<&[String]>, create: bool) -> Result<Arc<Metadata>> {
        let topic =
            |name: &String| MetadataRequestTopic { name: Some(name.clone().into()), ..Default::default() };
        let request = MetadataRequest {
            topics: topics.map(|topics| topics.iter().map(topic).collect()),
            allow_auto_topic_creation: create,
            ..Default::default()
        };
        let raw_response = self.send_to_any(&request).await?;
        let response = raw_response.get()?;
        Error::check(response.error_code, None, || "fetching metadata".to_owned())?;
        let newer = Metadata::of(&response);
        let mut cached = self.inner.metadata.lock();
        // A response for all topics replaces the cached ones, which drops deleted topics.
        let mut merged = if topics.is_some() { Metadata::clone(&cached) } else { Metadata::default() };
        merged.update(newer);
        *cached = Arc::new(merged);
        Ok(Arc::clone(&cached))
    }

    /// Returns whether the client may read a topic, without the audit event of a denial. A broker that does not say counts as yes.
    #[klamm_env::boxed]
    pub async fn may_read(&self, topic: &str) -> Result<bool> {
        const READ: i32 = 1 << 3;
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(topic.to_owned().into()),
                ..Default::default()
            }]),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let raw_response = self.send_to_any(&request).await?;
        let operations = raw_response.get()?.topics.first().map(|topic| topic.topic_authorized_operations);
        Ok(operations.is_none_or(|operations| operations < 0 || operations & READ != 0))
    }

    /// Returns all topics, including Kafka's internal topics.
    pub async fn topics(&self) -> Result<Vec<Topic>> {
        Ok(self.refresh(None, false).await?.topics.values().cloned().collect())
    }

    /// Returns a topic's metadata; `create` allows auto-creation. Waits only briefly for every partition to have a leader, so that one
    /// offline partition does not block the use of the others. Retries until the deadline.
    pub async fn topic(&self, name: &str, create: bool) -> Result<Topic> {
        self.wait_for_topic(name, create).await
    }

    #[klamm_env::boxed]
    async fn wait_for_topic(&self, name: &str, create: bool) -> Result<Topic> {
        let (mut backoff, clock) = (self.backoff(), &self.inner.env.clock);
        let leader_deadline = clock.monotonic() + LEADER_WAIT_MAX;
        let what = format!("looking up topic {name}");
        loop {
            let error = match self.refresh(Some(&[name.to_owned()]), create).await {
                Ok(metadata) => match metadata.topics.get(name) {
                    Some(topic)
                        if topic.error.is_ok() && (topic.is_led() || clock.monotonic() > leader_deadline) =>
                    {
                        return Ok(topic.clone());
                    }
                    Some(topic) if topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION && !create => {
                        return Err(Error::NoTopic { topic: name.to_owned(), address: self.bootstrap() });
                    }
                    Some(topic) if topic.error.is_err() => {
                        Error::Refused { what: what.clone(), code: topic.error, message: None }
                    }
                    _ => Error::Refused {
                        what: what.clone(),
                        code: ErrorCode::LEADER_NOT_AVAILABLE,
                        message: None,
                    },
                },
                // If no broker is reachable, fail at once instead of retrying.
                Err(error @ Error::Connect { .. }) => return Err(error),
                Err(error) => error,
            };
            self.sleep_before_retry(&mut backoff, &what, error).await?;
        }
    }

    /// Groups partitions by the id of their leader. Partitions without a known leader are under `None`.
    pub(crate) fn group_by_leader<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> BTreeMap<Option<i32>, BTreeSet<&'a TopicPartition>> {
        let metadata = self.known();
        let mut grouped: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for partition in partitions {
            grouped.entry(metadata.leader(partition).map(|broker| broker.id)).or_default().insert(partition);
        }
        grouped
    }
}
