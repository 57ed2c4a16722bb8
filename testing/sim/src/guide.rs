//! Finds the broker that a client needs: a partition's leader, a group's coordinator.

use std::time::Duration;

use klamm_protocol::{FindCoordinatorRequest, MetadataRequest, Uuid, metadata::MetadataRequestTopic};

use crate::{
    Log, Rng,
    client::{Client, Lost},
    env::SimNet,
};

/// After so many connections in a row to one broker, a client tries the next. Real ones leave a broker that does not respond.
const STREAK_MAX: u32 = 6;
/// By this time the faults of every run are over.
const CALM_MS: u64 = 40_000;

/// Where clients reach a broker.
pub(crate) fn address(broker: usize) -> String {
    format!("broker{broker}:9092")
}

/// A client's knowledge of the cluster: some bootstrap addresses.
pub(crate) struct Guide {
    pub(crate) name: String,
    pub(crate) brokers: usize,
    pub(crate) net: SimNet,
    pub(crate) log: Log,
    pub(crate) rng: Rng,
    /// The broker that it found last: clients prefer one that was reachable.
    pub(crate) found: Option<u64>,
    /// How often in a row it has found that one.
    pub(crate) streak: u32,
}

impl Guide {
    /// The same for another client, whose moods are its own.
    pub(crate) fn another(&mut self, name: String) -> Self {
        let rng = Rng::new(self.rng.within(0..u64::MAX), &name);
        let net = SimNet::new(Rng::new(self.rng.within(0..u64::MAX), &name), self.log.clone());
        Self { name, brokers: self.brokers, net, log: self.log.clone(), rng, found: self.found, streak: 0 }
    }

    /// A connection to some broker.
    pub(crate) async fn any(&mut self) -> Client {
        loop {
            let any = self.rng.within(0..self.brokers as u64);
            let last = self.found.take();
            let broker = match last {
                Some(last) if self.streak >= STREAK_MAX => (last + 1) % self.brokers as u64,
                Some(last) if !self.rng.one_in(4) => last,
                _ => any,
            };
            self.streak = if last == Some(broker) { self.streak + 1 } else { 1 };
            let address = address(broker as usize);
            if let Ok(client) = Client::connect(&self.name, &address, &self.net, &self.log).await {
                self.found = Some(broker);
                return client;
            }
            // Most brokers may never start again, and each attempt at one takes a whole timeout.
            if last != Some(broker) && self.log.millis() > CALM_MS {
                self.found = last;
            }
            self.pause(50).await;
        }
    }

    /// A connection to the leader of a partition.
    pub(crate) async fn leader(&mut self, topic: &str, index: i32) -> Client {
        loop {
            let mut client = self.any().await;
            let result = leader(&mut client, topic, index).await;
            if let Some(client) = self.follow(result).await {
                return client;
            }
        }
    }

    /// A connection to a broker by its id; None if it can't be had now.
    pub(crate) async fn broker(&mut self, id: i32) -> Option<Client> {
        let mut client = self.any().await;
        let result = address_of(&mut client, id).await;
        self.follow(result).await
    }

    /// A connection to the coordinator of a group.
    pub(crate) async fn coordinator(&mut self, group: &str) -> Client {
        self.coordinator_of(group, 0).await
    }

    /// A connection to the coordinator of a transactional id.
    pub(crate) async fn transactions(&mut self, id: &str) -> Client {
        self.coordinator_of(id, 1).await
    }

    async fn coordinator_of(&mut self, key: &str, key_type: i8) -> Client {
        loop {
            let mut client = self.any().await;
            let result = coordinator(&mut client, key, key_type).await;
            if let Some(client) = self.follow(result).await {
                return client;
            }
        }
    }

    async fn follow(&mut self, result: Result<Option<String>, Lost>) -> Option<Client> {
        if let Ok(Some(address)) = &result {
            self.log.note(&self.name, format_args!("is sent to {address}"));
        }
        if let Ok(Some(address)) = result
            && let Ok(client) = Client::connect(&self.name, &address, &self.net, &self.log).await
        {
            return Some(client);
        }
        self.pause(100).await;
        None
    }

    /// The id of a topic that is there, however long it takes.
    pub(crate) async fn topic_id(&mut self, name: &str) -> Uuid {
        let topics = Some(vec![MetadataRequestTopic { topic_id: Uuid::ZERO, name: Some(name.into()) }]);
        let request = MetadataRequest { topics, ..Default::default() };
        loop {
            let mut client = self.any().await;
            if let Ok(reply) = client.call(12, &request).await
                && let Ok(response) = reply.decode::<MetadataRequest<'_>>()
                && let Some(topic) = response.topics.iter().find(|topic| topic.error_code.is_ok())
            {
                return topic.topic_id;
            }
            self.pause(100).await;
        }
    }

    /// Waits up to so many milliseconds.
    pub(crate) async fn pause(&mut self, millis: u64) {
        tokio::time::sleep(Duration::from_millis(self.rng.within(1..millis + 1))).await;
    }
}

/// Returns the address of a partition's leader, according to the broker of this connection.
pub(crate) async fn leader(client: &mut Client, topic: &str, index: i32) -> Result<Option<String>, Lost> {
    let name = Some(topic.to_owned().into());
    let topics = Some(vec![MetadataRequestTopic { topic_id: Uuid::ZERO, name }]);
    let reply = client.call(12, &MetadataRequest { topics, ..Default::default() }).await?;
    let response = reply.decode::<MetadataRequest<'_>>()?;
    let partitions = response.topics.first().map(|topic| &topic.partitions[..]).unwrap_or_default();
    let leader = partitions.iter().find(|one| one.partition_index == index).map(|one| one.leader_id);
    let broker = response.brokers.iter().find(|broker| Some(broker.node_id) == leader);
    Ok(broker.map(|broker| format!("{}:{}", broker.host, broker.port)))
}

async fn address_of(client: &mut Client, id: i32) -> Result<Option<String>, Lost> {
    let reply = client.call(12, &MetadataRequest { topics: Some(Vec::new()), ..Default::default() }).await?;
    let response = reply.decode::<MetadataRequest<'_>>()?;
    let broker = response.brokers.iter().find(|broker| broker.node_id == id);
    Ok(broker.map(|broker| format!("{}:{}", broker.host, broker.port)))
}

async fn coordinator(client: &mut Client, key: &str, key_type: i8) -> Result<Option<String>, Lost> {
    let coordinator_keys = vec![key.to_owned().into()];
    let request = FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() };
    let reply = client.call(4, &request).await?;
    let response = reply.decode::<FindCoordinatorRequest<'_>>()?;
    let result = response.coordinators.first().filter(|result| result.error_code.is_ok());
    Ok(result.map(|result| format!("{}:{}", result.host, result.port)))
}
