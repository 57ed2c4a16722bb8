//! Calls the private API of a cluster's brokers: finds the broker for a call, and repeats what may succeed later.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_backup_api::{CLIENT_ID, Call, CallError, Failure, Probe, Status, WriteFile, call_broker};
use klamm_client::{Client, Options, TokenSource};
use klamm_env::{Backoff, Env};
use parking_lot::Mutex;

use crate::{Error, Result};

/// How long a call may take.
const CALL_MAX: Duration = Duration::from_secs(60);
/// The same for a chunk of a file: with the last one, the broker joins them all.
const WRITE_FILE_MAX: Duration = Duration::from_secs(600);
/// How long a step is retried. It covers a broker's failover.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// The least delay before a step is retried.
const STEP_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(20), Duration::from_secs(2));
/// The delay after a slow attempt is as long as the attempt, up to this limit. Cuts that fail therefore leave time for commits.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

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
        let wait_max = if C::METHOD == WriteFile::METHOD { WRITE_FILE_MAX } else { CALL_MAX };
        let result = Box::pin(call_broker(&client, broker, request, payload, wait_max)).await;
        if !matches!(result, Err(CallError::Client(_))) {
            self.idle.lock().entry(broker).or_default().push(client);
        }
        result.map_err(|error| call_error(broker, error))
    }

    /// Calls all these brokers at the same time, once. It waits for all, also if one fails.
    pub(crate) async fn call_each<C: Call>(&self, brokers: &[i32], request: &C) -> Result<Vec<C::Reply>> {
        let calls = brokers.iter().map(|broker| self.call(*broker, request, Bytes::new()));
        join_all(calls).await.into_iter().map(|called| called.map(|(reply, _)| reply)).collect()
    }

    /// Tries a step until it succeeds, fails for good, or has taken too long.
    pub(crate) async fn retry<T>(&self, step: impl AsyncFn() -> Result<T>) -> Result<T> {
        let clock = &self.env().clock;
        let (began, mut failures) = (clock.monotonic(), 0);
        loop {
            let tried = clock.monotonic();
            match Box::pin(step()).await {
                Err(error) if error.is_retriable() && clock.monotonic() - began < RETRY_TIMEOUT => {}
                outcome => return outcome,
            }
            failures += 1;
            let delay = (clock.monotonic() - tried).clamp(STEP_BACKOFF.delay(failures), RETRY_DELAY_MAX);
            tokio::time::sleep(delay).await;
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

fn call_error(broker: i32, error: CallError) -> Error {
    match error {
        CallError::Client(error) => error.into(),
        CallError::Unsupported => Error::Unsupported(broker),
        CallError::Truncated => Error::Malformed("it is cut short".to_owned()),
        CallError::Malformed(error) => Error::Malformed(error.to_string()),
        CallError::Refused(Failure { message, is_retriable }) => {
            Error::Refused { broker, message, is_retriable }
        }
    }
}
