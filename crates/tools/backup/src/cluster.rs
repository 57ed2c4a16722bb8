//! A client of the brokers' private backup API. It routes each call to the right broker, and retries retriable errors.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_api::backup::{CLIENT_ID, Call, CallError, Failure, Probe, Status, WriteFile, call_broker};
use klamm_client::{Client, Options, TokenSource};
use klamm_env::{Backoff, Env};
use parking_lot::Mutex;

use crate::{Error, Result};

/// The timeout of one call to a broker.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of a `WriteFile` call. It is longer, because the broker joins all chunks of the file when the last one arrives.
const WRITE_FILE_TIMEOUT: Duration = Duration::from_secs(600);
/// The total time for which a step is retried. It is long enough for a broker's failover.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// The minimum backoff before a step is retried.
const RETRY_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(20), Duration::from_secs(2));
/// The backoff after a slow attempt is as long as the attempt, up to this limit. Commits can therefore proceed between failed attempts at a
/// cut, which hold them back.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// A client of the running cluster that is backed up or restored.
pub(crate) struct ClusterClient {
    client: Client,
    /// Idle connections, by broker id. A broker handles one call at a time on each connection, so concurrent calls need several.
    idle: Mutex<BTreeMap<i32, Vec<Client>>>,
}

impl ClusterClient {
    pub(crate) async fn connect(env: Env, options: Options, token: Option<TokenSource>) -> Result<Self> {
        let mut client = Client::new(env, Options { client_id: CLIENT_ID.to_owned(), ..options });
        if let Some(token) = token {
            client = client.with_token(token);
        }
        let cluster = Self { client, idle: Mutex::default() };
        cluster.refresh().await?;
        Ok(cluster)
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn env(&self) -> &Env {
        self.client.env()
    }

    /// Refreshes the cached metadata: the controller and the partition leaders.
    pub(crate) async fn refresh(&self) -> Result<()> {
        Box::pin(self.client.refresh(None, false)).await?;
        Ok(())
    }

    /// Calls a broker, without retries. Returns the response and its payload.
    pub(crate) async fn call<C: Call>(
        &self,
        broker: i32,
        request: &C,
        payload: Bytes,
    ) -> Result<(C::Reply, Bytes)> {
        let idle = self.idle.lock().get_mut(&broker).and_then(Vec::pop);
        let client = idle.unwrap_or_else(|| self.client.apart());
        let timeout = if C::METHOD == WriteFile::METHOD { WRITE_FILE_TIMEOUT } else { CALL_TIMEOUT };
        let result = Box::pin(call_broker(&client, broker, request, payload, timeout)).await;
        if !matches!(result, Err(CallError::Client(_))) {
            self.idle.lock().entry(broker).or_default().push(client);
        }
        result.map_err(|error| call_error(broker, error))
    }

    /// Calls all `brokers` concurrently, without retries. Waits for every call to finish, even if one fails.
    pub(crate) async fn call_each<C: Call>(&self, brokers: &[i32], request: &C) -> Result<Vec<C::Reply>> {
        let calls = brokers.iter().map(|broker| self.call(*broker, request, Bytes::new()));
        join_all(calls).await.into_iter().map(|called| called.map(|(reply, _)| reply)).collect()
    }

    /// Retries `step` until it succeeds, fails with an error that is not retriable, or exceeds `RETRY_TIMEOUT`.
    pub(crate) async fn retry<T>(&self, step: impl AsyncFn() -> Result<T>) -> Result<T> {
        let clock = &self.env().clock;
        let (started_at, mut failures) = (clock.monotonic(), 0);
        loop {
            let attempt_started_at = clock.monotonic();
            match Box::pin(step()).await {
                Err(error) if error.is_retriable() && clock.monotonic() - started_at < RETRY_TIMEOUT => {}
                outcome => return outcome,
            }
            failures += 1;
            let delay = (clock.monotonic() - attempt_started_at)
                .clamp(RETRY_BACKOFF.delay(failures), RETRY_DELAY_MAX);
            tokio::time::sleep(delay).await;
            // Ignore a failed metadata refresh: the next attempt fails for the same reason.
            let _ = self.refresh().await;
        }
    }

    /// Calls the controller, with retries.
    pub(crate) async fn call_controller<C: Call>(
        &self,
        request: &C,
        payload: Bytes,
    ) -> Result<(C::Reply, Bytes)> {
        self.retry(async || self.call(self.controller(), request, payload.clone()).await).await
    }

    /// Calls the leader of a partition, with retries.
    pub(crate) async fn call_leader<C: Call>(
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

    /// Returns the id of the partition's leader. Falls back to the controller, which can report whether the topic was deleted.
    fn leader(&self, topic: &str, index: i32) -> i32 {
        let known = self.client.known();
        let partition = known.topics.get(topic).and_then(|topic| topic.partitions.get(index as usize));
        partition.map(|partition| partition.leader).filter(|leader| *leader >= 0).unwrap_or(known.controller)
    }

    /// Returns the controller's status, combined with every broker's group count. This also connects to each broker and
    /// confirms that it serves the backup API.
    pub(crate) async fn status(&self) -> Result<Status> {
        let (status, _) = self.call(self.controller(), &Probe {}, Bytes::new()).await?;
        let statuses = self.call_each(&status.brokers, &Probe {}).await?;
        if !statuses.iter().all(|broker| broker.knows_closed_topics) {
            return Err(Error::BrokerTooOld);
        }
        Ok(Status { groups: statuses.iter().map(|broker| broker.groups).sum(), ..status })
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
