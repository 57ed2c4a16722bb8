//! An embedded broker for Rust programs: messages go to its shards in the same process, without sockets. Kafka clients on the network
//! see the same topics.
//!
//! ```
//! use klamm::embedded::{BrokerConfig, Error, MessageBroker, SessionId};
//! use klamm::client::Record;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Error> {
//! let broker = MessageBroker::new(BrokerConfig::default());
//! broker.start().await?;
//! let session = SessionId(1);
//!
//! broker.create_topic("orders", 2, 1).await?;
//! let order = Record::new("2 kg of apples").key("alice").header("shop", "basel");
//! assert_eq!(broker.produce_message("orders", 1, order, session).await?, 0);
//!
//! let messages = broker.fetch_messages("orders", 1, 0, 100, session).await?;
//! assert_eq!(messages[0].value.as_deref(), Some(&b"2 kg of apples"[..]));
//!
//! // A group remembers how far it has read.
//! for message in broker.fetch_group_messages("orders", 1, "billing", 100, session).await? {
//!     broker.commit_offset("orders", 1, "billing", message.offset + 1).await?;
//! }
//! assert!(broker.fetch_group_messages("orders", 1, "billing", 100, session).await?.is_empty());
//!
//! assert!(matches!(broker.get_latest_offset("orders", 9).await, Err(Error::InvalidPartition { partition: 9, max: 1 })));
//! broker.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! Code map: this file has the broker's lifecycle and sessions, `config` its settings, and `error` its errors. The calls in `messages` and
//! `topics` send Kafka requests to the broker's handlers, so the same rules apply as for clients on the network.

mod config;
mod error;
mod messages;
mod topics;

use std::{collections::BTreeMap, time::Duration};

use klamm_client::Client;
use parking_lot::Mutex;
use tokio::sync::RwLock;

pub use self::{
    config::{BrokerConfig, ClusterConfig, NetworkConfig, StorageConfig},
    error::Error,
    topics::{PartitionStats, Stats, TopicStats},
};
use crate::{Env, Klamm};

/// A session is dropped after being idle for this long. Its next call starts a new one.
const SESSION_IDLE_MAX: Duration = Duration::from_secs(600);

/// Identifies a caller; any number is valid. The calls of a session complete in order, and do not wait for those of other sessions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// A broker in this process. All calls take `&self`: put it in an [`Arc`](std::sync::Arc) to share it.
pub struct MessageBroker {
    config: BrokerConfig,
    env: Env,
    running: RwLock<Option<RunningBroker>>,
}

struct RunningBroker {
    klamm: Klamm,
    started_at: Duration,
    /// The client for calls that belong to no session.
    client: Client,
    sessions: Mutex<BTreeMap<SessionId, Session>>,
}

struct Session {
    client: Client,
    last_used: Duration,
}

impl MessageBroker {
    /// Creates a broker, without starting it.
    pub fn new(config: BrokerConfig) -> Self {
        Self { config, env: Env::os(), running: RwLock::default() }
    }

    /// Starts the broker. When this returns, it serves requests. Does nothing if it is already running.
    ///
    /// # Errors
    /// [`Error::Config`] for invalid settings, and [`Error::Start`] for an address in use, a locked data directory, and the like.
    pub async fn start(&self) -> Result<(), Error> {
        let mut running = self.running.write().await;
        if running.is_none() {
            let klamm = Klamm::start(self.config.resolve()?, self.env.clone()).await?;
            let started_at = self.env.clock.monotonic();
            *running =
                Some(RunningBroker { client: klamm.client(), klamm, started_at, sessions: Mutex::default() });
        }
        Ok(())
    }

    /// Stops the broker gracefully. Acknowledged messages are durable if their topic's storage is. The broker can be started again.
    pub async fn stop(&self) {
        if let Some(running) = self.running.write().await.take() {
            running.klamm.stop().await;
        }
    }

    /// Returns the address that Kafka clients connect to, or several separated by commas.
    ///
    /// # Errors
    /// [`Error::NotRunning`].
    pub async fn address(&self) -> Result<String, Error> {
        self.running.read().await.as_ref().map(|running| running.klamm.listens_on()).ok_or(Error::NotRunning)
    }

    /// Returns an in-process Kafka client, for operations that this API lacks: see [`klamm_client`].
    ///
    /// # Errors
    /// [`Error::NotRunning`].
    pub async fn client(&self) -> Result<Client, Error> {
        self.running.read().await.as_ref().map(|running| running.client.clone()).ok_or(Error::NotRunning)
    }

    async fn session(&self, id: SessionId) -> Result<Client, Error> {
        let running = self.running.read().await;
        let running = running.as_ref().ok_or(Error::NotRunning)?;
        let now = self.env.clock.monotonic();
        let mut sessions = running.sessions.lock();
        if let Some(session) = sessions.get_mut(&id) {
            session.last_used = now;
            return Ok(session.client.clone());
        }
        sessions.retain(|_, session| session.last_used + SESSION_IDLE_MAX > now);
        let client = running.client.apart();
        sessions.insert(id, Session { client: client.clone(), last_used: now });
        Ok(client)
    }
}
