//! The client: connections to brokers, what is known of the cluster, and calls that find their way.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use klamm_env::Env;
use klamm_filter::Filter;
use klamm_protocol::{ApiKey, ErrorCode, MetadataRequest, Request, metadata::MetadataRequestTopic};
use parking_lot::Mutex;

use crate::{
    Error, Login, Metadata, Result, TokenSource, Topic, TopicPartition,
    backoff::Backoff,
    connection::{Answer, Connection},
};

/// The longest wait for the leaders of a topic's partitions.
const LED_MAX: Duration = Duration::from_secs(3);

/// How a client behaves.
#[derive(Clone)]
pub struct Options {
    /// Where to begin, `host:port` each.
    pub bootstrap: Vec<String>,
    /// Its name in the brokers' logs.
    pub client_id: String,
    /// After this time a call gives up.
    pub timeout: Duration,
    /// How brokers are reached by TLS; None without.
    #[cfg(feature = "tls")]
    pub tls: Option<klamm_tls::Connector>,
    /// Who the client is; None where nobody asks, and for [`Client::with_token`].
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

/// A client. Cheap to clone; clones share their connections.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    /// What it calls itself.
    id: Arc<str>,
    token: Option<TokenSource>,
    connections: Arc<Mutex<BTreeMap<String, Arc<Place>>>>,
}

struct Inner {
    env: Env,
    options: Options,
    metadata: Mutex<Arc<Metadata>>,
}

/// The connection to an address, if there is one. The lock is held while it is made: nobody else waits for that.
type Place = tokio::sync::Mutex<Option<Arc<Connection>>>;

impl Client {
    /// A client; nothing is connected yet.
    pub fn new(env: Env, options: Options) -> Self {
        let id = options.client_id.as_str().into();
        let inner = Inner { env, options, metadata: Mutex::default() };
        Self { inner: Arc::new(inner), id, token: None, connections: Arc::default() }
    }

    /// The same client, which logs in with tokens (OAUTHBEARER) in place of [`Options::login`]. It has connections of its own.
    pub fn with_token(self, source: TokenSource) -> Self {
        Self { token: Some(source), connections: Arc::default(), ..self }
    }

    /// The same client with connections of its own. Brokers answer a connection's calls in order: behind one that waits for records or for
    /// other members of a group, the others would wait, too.
    pub fn apart(&self) -> Self {
        Self { connections: Arc::default(), ..self.clone() }
    }

    /// The same client under another `client.id`, with connections of its own.
    pub fn with_id(&self, id: &str) -> Self {
        Self { id: id.into(), ..self.apart() }
    }

    /// The same, apart, for records that a condition holds for: a Klamm broker sends only these to a client that says so in its id.
    pub(crate) fn wanting(&self, filter: &Filter) -> Self {
        let id = format!("{}?where={filter}", self.inner.options.client_id).into();
        Self { id, ..self.apart() }
    }

    /// The outside.
    pub fn env(&self) -> &Env {
        &self.inner.env
    }

    /// After this time a call gives up.
    pub fn timeout(&self) -> Duration {
        self.inner.options.timeout
    }

    /// Where the client begins, for messages.
    pub fn bootstrap(&self) -> String {
        self.inner.options.bootstrap.join(",")
    }

    /// What is known of the cluster.
    pub fn known(&self) -> Arc<Metadata> {
        Arc::clone(&self.inner.metadata.lock())
    }

    /// The connection to an address, made if need be.
    #[klamm_env::boxed]
    pub(crate) async fn connection(&self, address: &str) -> Result<Arc<Connection>> {
        let place = Arc::clone(self.connections.lock().entry(address.to_owned()).or_default());
        let mut place = place.lock().await;
        if let Some(connection) = place.as_ref().filter(|connection| !connection.is_broken()) {
            return Ok(Arc::clone(connection));
        }
        *place = None;
        let Inner { env, options, .. } = &*self.inner;
        let opened = Connection::open(env, address, &self.id, options, self.token.as_ref()).await;
        let connection = Arc::new(opened.map_err(|error| self.with_source(error))?);
        *place = Some(Arc::clone(&connection));
        Ok(connection)
    }

    /// Adds who named the address that can't be reached: users know only what they wrote themselves.
    fn with_source(&self, error: Error) -> Error {
        match error {
            Error::Connect { address, why, .. } => {
                let told_by = (!self.inner.options.bootstrap.contains(&address)).then(|| self.bootstrap());
                Error::Connect { address, why, told_by }
            }
            other => other,
        }
    }

    /// A connection to any broker: the first bootstrap address that answers, else one that is known.
    #[klamm_env::boxed]
    pub(crate) async fn any(&self) -> Result<Arc<Connection>> {
        let mut first = None;
        let known = self.known();
        let known = known.brokers.values().map(|broker| &broker.address);
        for address in self.inner.options.bootstrap.iter().chain(known) {
            match self.connection(address).await {
                Ok(connection) => return Ok(connection),
                Err(error) => first = first.or(Some(error)),
            }
        }
        Err(first.unwrap_or_else(|| Error::Other("no bootstrap address was given".to_owned())))
    }

    /// A connection to a broker by its id.
    #[klamm_env::boxed]
    pub(crate) async fn node(&self, id: i32) -> Result<Arc<Connection>> {
        let address_in = |known: &Metadata| known.brokers.get(&id).map(|broker| broker.address.clone());
        let address = match address_in(&self.known()) {
            None => address_in(&*self.refresh(Some(&[]), false).await?),
            known => known,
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

    /// A connection to the broker that changes the cluster.
    #[klamm_env::boxed]
    pub(crate) async fn controller(&self) -> Result<Arc<Connection>> {
        let known = self.refresh(Some(&[]), false).await?;
        if known.brokers.contains_key(&known.controller) {
            self.node(known.controller).await
        } else {
            self.any().await
        }
    }

    /// Whether the first broker that answers has the API.
    pub async fn serves(&self, api: ApiKey) -> Result<bool> {
        Ok(self.any().await?.serves(api))
    }

    /// Asks any broker.
    pub(crate) async fn ask_any<R: Request>(&self, request: &R) -> Result<Answer<R>> {
        self.any().await?.ask(request, i16::MAX, self.timeout()).await
    }

    /// When to give up what begins now.
    pub(crate) fn backoff(&self) -> Backoff {
        Backoff::until(self.inner.env.clock.monotonic() + self.timeout())
    }

    /// Waits before another try of `what`, or gives the error back: it can't pass, or the deadline would.
    #[klamm_env::boxed]
    pub(crate) async fn pause(&self, backoff: &mut Backoff, what: &str, error: Error) -> Result<()> {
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

    /// Asks for metadata: of these topics, or of all. Topics may be made on the way. No retry.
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
        let answer = self.ask_any(&request).await?;
        let answer = answer.get()?;
        Error::check(answer.error_code, None, || "asking for metadata".to_owned())?;
        let newer = Metadata::of(&answer);
        let mut known = self.inner.metadata.lock();
        // An answer about all topics also says which are gone.
        let mut all = if topics.is_some() { Metadata::clone(&known) } else { Metadata::default() };
        all.update(newer);
        *known = Arc::new(all);
        Ok(Arc::clone(&known))
    }

    /// All topics, with Kafka's own.
    pub async fn topics(&self) -> Result<Vec<Topic>> {
        Ok(self.refresh(None, false).await?.topics.values().cloned().collect())
    }

    /// A topic that exists, or is made on the way. Waits for a moment until every partition is led; the others must not wait for one whose
    /// brokers are gone. Retries until the deadline.
    pub async fn topic(&self, name: &str, create: bool) -> Result<Topic> {
        self.wait_for_topic(name, create).await
    }

    #[klamm_env::boxed]
    async fn wait_for_topic(&self, name: &str, create: bool) -> Result<Topic> {
        let (mut backoff, clock) = (self.backoff(), &self.inner.env.clock);
        let until = clock.monotonic() + LED_MAX;
        let what = format!("looking for topic {name}");
        loop {
            let error = match self.refresh(Some(&[name.to_owned()]), create).await {
                Ok(known) => match known.topics.get(name) {
                    Some(topic) if topic.error.is_ok() && (topic.is_led() || clock.monotonic() > until) => {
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
                // The first connection tells at once that there is nobody.
                Err(error @ Error::Connect { .. }) => return Err(error),
                Err(error) => error,
            };
            self.pause(&mut backoff, &what, error).await?;
        }
    }

    /// Groups partitions by the broker that leads them; those without a known leader come under `None`.
    pub(crate) fn by_leader<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> BTreeMap<Option<i32>, BTreeSet<&'a TopicPartition>> {
        let known = self.known();
        let mut all: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for partition in partitions {
            all.entry(known.leader(partition).map(|broker| broker.id)).or_default().insert(partition);
        }
        all
    }
}
