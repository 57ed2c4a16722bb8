//! A broker for programs that are written in Rust: messages go to its shards in the same process, without sockets. Kafka clients on the network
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
//! Code map: here, a broker's life and its sessions. `config` has its settings, `error` what can go wrong, `messages` and `topics` the calls. They
//! speak Kafka's protocol with the broker's handlers, as clients on the network do: the rules are the same.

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

/// A session that did nothing for so long is forgotten. Its next call begins another one.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// Who calls. The calls of a session are answered in order, and do not wait for those of others. Any number names one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// A broker in this process. All calls take `&self`: put it in an [`Arc`](std::sync::Arc) to share it.
pub struct MessageBroker {
    config: BrokerConfig,
    env: Env,
    running: RwLock<Option<Running>>,
}

struct Running {
    klamm: Klamm,
    began: Duration,
    /// For what belongs to no session.
    client: Client,
    sessions: Mutex<BTreeMap<SessionId, Session>>,
}

struct Session {
    client: Client,
    used: Duration,
}

impl MessageBroker {
    /// A broker that does not run yet.
    pub fn new(config: BrokerConfig) -> Self {
        Self { config, env: Env::os(), running: RwLock::default() }
    }

    /// Starts it; when this returns, it answers. Does nothing if it runs.
    ///
    /// # Errors
    /// [`Error::Config`] for settings that can't be, [`Error::Start`] for an address in use, a folder that is locked, and the like.
    pub async fn start(&self) -> Result<(), Error> {
        let mut running = self.running.write().await;
        if running.is_none() {
            let klamm = Klamm::start(self.config.resolve()?, self.env.clone()).await?;
            let began = self.env.clock.monotonic();
            *running = Some(Running { client: klamm.client(), klamm, began, sessions: Mutex::default() });
        }
        Ok(())
    }

    /// Stops it in good order: what was acknowledged is durable, as far as the topics' storage is. It can be started again.
    pub async fn stop(&self) {
        if let Some(running) = self.running.write().await.take() {
            running.klamm.stop().await;
        }
    }

    /// Where Kafka clients connect, with commas between several addresses.
    ///
    /// # Errors
    /// [`Error::NotRunning`].
    pub async fn address(&self) -> Result<String, Error> {
        self.running.read().await.as_ref().map(|running| running.klamm.listens_on()).ok_or(Error::NotRunning)
    }

    /// A Kafka client that needs no network, for all that this API does not have: see [`klamm_client`].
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
            session.used = now;
            return Ok(session.client.clone());
        }
        sessions.retain(|_, session| session.used + IDLE_MAX > now);
        let client = running.client.apart();
        sessions.insert(id, Session { client: client.clone(), used: now });
        Ok(client)
    }
}
