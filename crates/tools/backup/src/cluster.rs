//! Calls the private API of a cluster's brokers: finds the broker for a call, and repeats what may succeed later.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_backup_api::{
    API_KEY, API_VERSION, CLIENT_ID, Call, Envelope, Failure, Probe, REPLY, Status, WriteFile,
};
use klamm_client::{Client, Options, TokenSource};
use klamm_env::Env;
use parking_lot::Mutex;
use prost::Message as _;

use crate::{Error, Result};

/// How long a call may take.
const CALL_MAX: Duration = Duration::from_secs(60);
/// The same for a chunk of a file: with the last one, the broker joins them all.
const WRITE_FILE_MAX: Duration = Duration::from_secs(600);
/// How long a step is tried again. It covers a broker's failover.
const PATIENCE: Duration = Duration::from_secs(120);
/// The pause before a step is tried again doubles from the first time to the second.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(2));
/// After a slow try the pause is as long, up to this. So cuts that fail leave time for commits.
const REST_MAX: Duration = Duration::from_secs(10);

/// A running cluster.
pub(crate) struct Cluster {
    client: Client,
    /// Connections without a call, by broker. A broker works on one call of a connection at a time.
    idle: Mutex<BTreeMap<i32, Vec<Client>>>,
}

impl Cluster {
    pub(crate) async fn connect(env: Env, options: Options, token: Option<TokenSource>) -> Result<Self> {
        let mut client = Client::new(env, Options { client_id: CLIENT_ID.to_owned(), ..options });
        if let Some(token) = token {
            client = client.with_token(token);
        }
        let cluster = Self { client, idle: Mutex::default() };
        cluster.refresh().await?;
        Ok(cluster)
    }

    pub(crate) fn env(&self) -> &Env {
        self.client.env()
    }

    /// Learns the controller and the leaders.
    pub(crate) async fn refresh(&self) -> Result<()> {
        Box::pin(self.client.refresh(None, false)).await?;
        Ok(())
    }

    /// Calls a broker once. Returns its reply and its payload.
    pub(crate) async fn call<C: Call>(
        &self,
        broker: i32,
        request: &C,
        payload: Bytes,
    ) -> Result<(C::Reply, Bytes)> {
        let idle = self.idle.lock().get_mut(&broker).and_then(Vec::pop);
        let client = idle.unwrap_or_else(|| self.client.apart());
        let body = Envelope::encode(C::METHOD, request, vec![payload]);
        let wait_max = if C::METHOD == WriteFile::METHOD { WRITE_FILE_MAX } else { CALL_MAX };
        let response =
            Box::pin(client.call_extension(broker, (API_KEY, API_VERSION), body, wait_max)).await?;
        self.idle.lock().entry(broker).or_default().push(client);

        let envelope = Envelope::decode(response.ok_or(Error::Unsupported(broker))?);
        let Envelope { tag, message, payload } =
            envelope.ok_or_else(|| Error::Malformed("it is cut short".to_owned()))?;
        let malformed = |error: prost::DecodeError| Error::Malformed(error.to_string());
        if tag == REPLY {
            return Ok((<C::Reply>::decode(message).map_err(malformed)?, payload));
        }
        let Failure { message, is_retriable } = Failure::decode(message).map_err(malformed)?;
        Err(Error::Refused { broker, message, is_retriable })
    }

    /// Calls all these brokers at the same time, once. It waits for all, also if one fails.
    pub(crate) async fn call_each<C: Call>(&self, brokers: &[i32], request: &C) -> Result<Vec<C::Reply>> {
        let calls = brokers.iter().map(|broker| self.call(*broker, request, Bytes::new()));
        join_all(calls).await.into_iter().map(|called| called.map(|(reply, _)| reply)).collect()
    }

    /// Tries a step until it succeeds, fails for good, or has taken too long.
    pub(crate) async fn retry<T>(&self, step: impl AsyncFn() -> Result<T>) -> Result<T> {
        let clock = &self.env().clock;
        let (began, mut pause) = (clock.monotonic(), PAUSE.0);
        loop {
            let tried = clock.monotonic();
            match Box::pin(step()).await {
                Err(error) if error.is_retriable() && clock.monotonic() - began < PATIENCE => {}
                outcome => return outcome,
            }
            tokio::time::sleep((clock.monotonic() - tried).clamp(pause, REST_MAX)).await;
            pause = PAUSE.1.min(2 * pause);
            // If this fails, so does the next try.
            let _ = self.refresh().await;
        }
    }

    /// Calls the controller until it responds.
    pub(crate) async fn ask<C: Call>(&self, request: &C, payload: Bytes) -> Result<(C::Reply, Bytes)> {
        self.retry(async || self.call(self.controller(), request, payload.clone()).await).await
    }

    /// Calls the leader of a partition until it responds.
    pub(crate) async fn ask_leader<C: Call>(
        &self,
        (topic, index): (&str, i32),
        request: &C,
        payload: Bytes,
    ) -> Result<(C::Reply, Bytes)> {
        self.retry(async || self.call(self.leader(topic, index), request, payload.clone()).await).await
    }

    fn controller(&self) -> i32 {
        self.client.known().controller
    }

    /// Without a leader it is the controller, which knows whether the topic is gone.
    fn leader(&self, topic: &str, index: i32) -> i32 {
        let known = self.client.known();
        let partition = known.topics.get(topic).and_then(|topic| topic.partitions.get(index as usize));
        partition.map(|partition| partition.leader).filter(|leader| *leader >= 0).unwrap_or(known.controller)
    }

    /// The cluster as its controller knows it, with the groups of all brokers. It shows that each has the API, and connects to each.
    pub(crate) async fn status(&self) -> Result<Status> {
        let (status, _) = self.call(self.controller(), &Probe {}, Bytes::new()).await?;
        let each = self.call_each(&status.brokers, &Probe {}).await?;
        let knows_share_groups = each.iter().all(|one| one.knows_share_groups);
        let knows_registry = each.iter().all(|one| one.knows_registry);
        Ok(Status {
            groups: each.iter().map(|one| one.groups).sum(),
            knows_share_groups,
            knows_registry,
            knows_closed_topics: each.iter().all(|one| one.knows_closed_topics),
            ..status
        })
    }
}
