//! The brokers of `klamm dev`, and the control operations on them. Each operation returns once clients can see its effect.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use klamm_client::{Client, Metadata, NewTopic, TopicPartition};
use klamm_env::Env;
use klamm_member::Member;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    BrokerState, DevError, DevEvent, DevOptions, DevState,
    broker::{DevBroker, SharedDevState},
    layout,
};
use crate::{Config, Klamm, faults::Faults, stores};

/// The longest wait for the brokers to agree on a change.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) struct Cluster {
    shared: SharedDevState,
    brokers: Vec<DevBroker>,
    /// The topics to create at the start and at each reset.
    topics: Vec<NewTopic>,
    is_in_memory: bool,
    /// Keeps the Iceberg tables while all brokers are stopped.
    #[cfg(feature = "iceberg")]
    temporary_tables: Option<Arc<crate::iceberg::TemporaryFolder>>,
    /// The URLs of the HTTP services. `state` adds the brokers' addresses.
    pub(super) urls: DevState,
}

impl Cluster {
    #[klamm_env::boxed]
    pub(super) async fn start(
        config: &Config,
        options: &DevOptions,
        env: Env,
        faults: Arc<Faults>,
        events: mpsc::UnboundedSender<DevEvent>,
    ) -> Result<Self, DevError> {
        let configs = layout::brokers(config, options.brokers)?;
        let mut cluster = Self {
            brokers: configs.into_iter().map(|config| DevBroker::new(config, &env)).collect(),
            shared: SharedDevState { env, faults, store: None, events },
            topics: options.topics.clone(),
            is_in_memory: layout::is_in_memory(config),
            #[cfg(feature = "iceberg")]
            temporary_tables: None,
            urls: DevState::default(),
        };
        if let Err(error) = cluster.start_all().await {
            cluster.abort_all().await;
            return Err(error);
        }
        if let Some(first) = cluster.brokers[0].klamm() {
            let url = |address: std::net::SocketAddr| {
                format!("{}://{address}", config.http_scheme(&address.to_string()))
            };
            cluster.urls = DevState {
                http: first.http_address().map(url),
                registry: first.registry_address().or(first.http_address()).map(url),
                console: first.console_url().map(str::to_owned),
                ..DevState::default()
            };
        }
        Ok(cluster)
    }

    pub(super) fn state(&self) -> DevState {
        let state = |broker: &DevBroker| BrokerState {
            id: broker.id,
            address: broker.addresses[0],
            running: broker.is_running,
        };
        let brokers: Vec<_> = self.brokers.iter().map(state).collect();
        let addresses: Vec<_> = brokers.iter().map(|broker| broker.address.to_string()).collect();
        DevState { bootstrap: addresses.join(","), brokers, pid: std::process::id(), ..self.urls.clone() }
    }

    async fn start_all(&mut self) -> Result<(), DevError> {
        self.shared.store = (self.brokers.len() > 1).then(stores::in_memory);
        for broker in &mut self.brokers {
            broker.start(&self.shared).await?;
        }
        #[cfg(feature = "iceberg")]
        {
            self.temporary_tables = self.brokers[0].klamm().and_then(|first| first.temporary_tables.clone());
        }
        self.wait_until_settled().await?;
        for topic in &self.topics {
            self.create_topic(topic).await?;
        }
        Ok(())
    }

    async fn abort_all(&mut self) {
        join_all(self.brokers.iter_mut().map(DevBroker::abort)).await;
        #[cfg(feature = "iceberg")]
        crate::iceberg::TemporaryFolder::release(self.temporary_tables.take(), &self.shared.env).await;
    }

    #[klamm_env::boxed]
    pub(super) async fn shut_down(&mut self) {
        match self.is_in_memory {
            true => self.abort_all().await,
            false => self.brokers[0].shut_down().await,
        }
    }

    pub(super) async fn reset(&mut self) -> Result<(), DevError> {
        if !self.is_in_memory {
            return Err(DevError::Conflict(
                "only a broker in memory is reset; this one has another store".into(),
            ));
        }
        self.shared.faults.clear();
        self.abort_all().await;
        self.start_all().await
    }

    pub(super) async fn reload(&mut self, config: &Config) -> Result<(), DevError> {
        let configs = layout::brokers(config, self.brokers.len())?;
        for (broker, config) in self.brokers.iter().zip(&configs) {
            if let Some(klamm) = broker.klamm() {
                klamm.reload(config).await;
            }
        }
        Ok(())
    }

    /// Returns the index in `brokers` of the broker with this id.
    pub(super) fn find(&self, id: i32) -> Result<usize, DevError> {
        self.brokers.iter().position(|broker| broker.id == id).ok_or_else(|| {
            let ids: Vec<_> = self.brokers.iter().map(|broker| broker.id.to_string()).collect();
            DevError::NotFound(format!("there is no broker {id}; the ids are {}", ids.join(", ")))
        })
    }

    pub(super) async fn stop_broker(&mut self, id: i32) -> Result<(), DevError> {
        let at = self.find(id)?;
        self.brokers[at].stop(&self.shared).await;
        self.wait_until_settled().await
    }

    pub(super) async fn start_broker(&mut self, id: i32) -> Result<(), DevError> {
        let at = self.find(id)?;
        if let Err(error) = self.brokers[at].start(&self.shared).await {
            self.brokers[at].stop(&self.shared).await;
            return Err(error);
        }
        self.wait_until_settled().await
    }

    /// Drops the Kafka client connections of one broker or of all, and returns their number.
    pub(super) fn drop_connections(&self, only: Option<i32>) -> Result<usize, DevError> {
        only.map(|id| self.find(id)).transpose()?;
        let chosen = self.brokers.iter().filter(|broker| only.is_none_or(|id| id == broker.id));
        Ok(chosen.map(|broker| broker.ports.drop_connections(|port| broker.addresses.contains(&port))).sum())
    }

    pub(super) async fn create_topic(&self, topic: &NewTopic) -> Result<(), DevError> {
        self.client()?.create_topic(topic).await?;
        let is_led =
            |metadata: &Metadata| metadata.topics.get(&topic.name).is_some_and(|topic| topic.is_led());
        self.wait_until(&format!("topic {} to get leaders", topic.name), Some(&topic.name), is_led).await
    }

    pub(super) async fn move_leader(&self, target: TopicPartition, to: i32) -> Result<(), DevError> {
        if !self.brokers[self.find(to)?].is_running {
            return Err(DevError::Conflict(format!("broker {to} is stopped; start it first")));
        }
        let client = self.client()?;
        let partition = |metadata: &Metadata| {
            let topic = metadata.topics.get(&target.topic)?;
            topic.partitions.iter().find(|partition| partition.index == target.partition).cloned()
        };
        let description = format!("partition {} of topic {}", target.partition, target.topic);
        let metadata = client.refresh(Some(std::slice::from_ref(&target.topic)), false).await?;
        partition(&metadata).ok_or_else(|| DevError::NotFound(format!("there is no {description}")))?;
        if self.brokers.len() == 1 {
            return Ok(());
        }
        // Reassign even if `to` is already the leader, because a reassignment stops the controller from moving the leader.
        client.reassign(&BTreeMap::from([(target.clone(), vec![to])])).await?;
        let leads = |metadata: &Metadata| partition(metadata).is_some_and(|partition| partition.leader == to);
        self.wait_until(&format!("broker {to} to lead {description}"), Some(&target.topic), leads).await?;
        self.wait_until_settled().await
    }

    pub(super) async fn run_compaction(&self) -> Result<(), DevError> {
        self.client()?;
        join_all(self.running().map(Klamm::compact_now)).await;
        Ok(())
    }

    pub(super) async fn run_retention(&self) -> Result<(), DevError> {
        self.client()?;
        join_all(self.running().map(Klamm::retain_now)).await;
        Ok(())
    }

    fn running(&self) -> impl Iterator<Item = &Klamm> {
        self.brokers.iter().filter(|broker| broker.is_running).filter_map(DevBroker::klamm)
    }

    /// Returns an in-process client, which injected faults do not affect.
    fn client(&self) -> Result<Client, DevError> {
        let stopped = || DevError::Conflict("all brokers are stopped; start one first".to_owned());
        self.running().next().map(Klamm::client).ok_or_else(stopped)
    }

    /// Whether the controller has balanced the shards, and all brokers agree on their owners.
    fn is_balanced(&self) -> bool {
        let members = || self.running().map(Klamm::member);
        let owners = members().find(|member| member.has_balanced()).map(Member::owners);
        owners.is_some_and(|owners| members().all(|member| member.owners() == owners))
    }

    /// Waits until exactly the running brokers are live, one of them leads each partition, and no leader is about to move.
    async fn wait_until_settled(&self) -> Result<(), DevError> {
        if self.shared.store.is_none() {
            return Ok(());
        }
        let running: Vec<_> = self.running().map(Klamm::id).collect();
        let is_settled = |metadata: &Metadata| {
            let mut partitions = metadata.topics.values().flat_map(|topic| &topic.partitions);
            self.running().all(|klamm| klamm.live_brokers() == running)
                && self.is_balanced()
                && running.iter().all(|id| metadata.brokers.contains_key(id))
                && partitions.all(|partition| running.contains(&partition.leader))
        };
        self.wait_until("the running brokers to lead all partitions", None, is_settled).await
    }

    /// Waits until the metadata of each running broker satisfies `condition`.
    async fn wait_until(
        &self,
        description: &str,
        topic: Option<&String>,
        condition: impl Fn(&Metadata) -> bool,
    ) -> Result<(), DevError> {
        let brokers: Vec<_> = self.running().collect();
        let all = async {
            for klamm in brokers {
                // Use a new client each time, because it sends its first request to its own broker.
                while !klamm
                    .client()
                    .refresh(topic.map(std::slice::from_ref), false)
                    .await
                    .is_ok_and(|now| condition(&now))
                {
                    sleep(SETTLE_POLL_INTERVAL).await;
                }
            }
        };
        let timed_out =
            |_| DevError::Failed(format!("waited {} s for {description}", SETTLE_TIMEOUT.as_secs()));
        timeout(SETTLE_TIMEOUT, all).await.map_err(timed_out)
    }
}
