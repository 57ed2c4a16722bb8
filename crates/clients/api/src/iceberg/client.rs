//! The client of the API. It does not retry.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use klamm_client::{Client, JsonRequest};
use tokio::time::timeout;

use super::{API, CLIENT_ID, Catalog, ExportState, Failure, LoadedTable, Namespace, Request, TableStatus};

/// The longest wait for a broker's status, including the connection. The broker measures the lag for up to two seconds.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout of the other calls, which may read the tables' store.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The error of a call to the API.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The broker rejected the request.
    #[error(transparent)]
    Refused(#[from] Failure),
    /// The cluster did not respond.
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
    /// The cluster is not Klamm, or is an earlier release.
    #[error("the cluster has no Iceberg export: it is not Klamm, or it is an earlier release")]
    NotServed,
}

/// A client that reads the status and the metadata of a cluster's Iceberg tables.
#[derive(Clone)]
pub struct IcebergClient(Client);

impl IcebergClient {
    /// Creates a client for the cluster of `client`, with that client's permissions.
    pub fn of(client: &Client) -> Self {
        Self(client.with_id(CLIENT_ID))
    }

    /// Returns the status of all exported topics that the caller may describe, sorted by name.
    pub async fn statuses(&self) -> Result<Vec<TableStatus>, Error> {
        self.collect_statuses(None).await
    }

    /// Returns the status of one topic, or [`Failure::NotFound`] if it is not exported.
    pub async fn status(&self, topic: &str) -> Result<TableStatus, Error> {
        let status = self.collect_statuses(Some(topic.to_owned())).await?.pop();
        status.ok_or_else(|| {
            let message =
                format!("there is no exported topic {topic}; klamm.iceberg.mode=append exports a topic");
            Failure::NotFound(message).into()
        })
    }

    /// Returns the tables of the exported topics that the caller may describe.
    pub async fn catalog(&self, broker: i32) -> Result<Catalog, Error> {
        self.0.call_broker_json(broker, &Request::Catalog, CALL_TIMEOUT).await
    }

    /// Waits until a topic's table has the records that are committed now. Returns the reason if it does not get them.
    pub async fn flush(&self, topic: &str) -> Result<Option<String>, Error> {
        self.0
            .call_broker_json(
                self.exporter(topic).await?,
                &Request::Flush { topic: topic.to_owned() },
                CALL_TIMEOUT,
            )
            .await
    }

    /// Starts a replay of a topic's error table.
    pub async fn replay(&self, topic: &str) -> Result<(), Error> {
        self.0
            .call_broker_json(
                self.exporter(topic).await?,
                &Request::Replay { topic: topic.to_owned() },
                CALL_TIMEOUT,
            )
            .await
    }

    /// Returns the leader of a topic's first partition.
    async fn exporter(&self, topic: &str) -> Result<i32, Error> {
        let leader = self
            .0
            .topic(topic, false)
            .await?
            .partitions
            .first()
            .map(|partition| partition.leader)
            .filter(|id| *id >= 0);
        Ok(leader.ok_or_else(|| Failure::Unavailable("no broker runs the export now".to_owned()))?)
    }

    /// Returns a table's current metadata. Any broker can load any table.
    pub async fn load(&self, broker: i32, namespace: Namespace, topic: &str) -> Result<LoadedTable, Error> {
        let request = Request::Load { namespace, topic: topic.to_owned() };
        self.0.call_broker_json(broker, &request, CALL_TIMEOUT).await
    }

    async fn collect_statuses(&self, topic: Option<String>) -> Result<Vec<TableStatus>, Error> {
        let metadata = self.0.refresh(Some(&[]), false).await?;
        let (request, mut calls) = (Request::Status { topic }, Vec::new());
        for &broker in metadata.brokers.keys() {
            let call = self.0.call_broker_json::<_, Vec<TableStatus>>(broker, &request, STATUS_TIMEOUT);
            calls.push(timeout(STATUS_TIMEOUT, call));
        }
        merge(join_all(calls).await.into_iter().flatten().collect())
    }
}

/// Merges the brokers' responses, and prefers the entry of the broker that runs an export. It fails only if all brokers did.
fn merge(responses: Vec<Result<Vec<TableStatus>, Error>>) -> Result<Vec<TableStatus>, Error> {
    if responses.iter().all(Result::is_err) {
        let errors = responses.into_iter().filter_map(Result::err);
        let error = errors.max_by_key(|error| matches!(error, Error::Refused(_)));
        return Err(
            error.unwrap_or_else(|| Failure::Unavailable("no broker responded in time".to_owned()).into())
        );
    }
    let mut tables = BTreeMap::<String, TableStatus>::new();
    for status in responses.into_iter().flatten().flatten() {
        if tables.get(&status.topic).is_none_or(|known| known.state == ExportState::Unassigned) {
            tables.insert(status.topic.clone(), status);
        }
    }
    Ok(tables.into_values().collect())
}

impl JsonRequest for Request {
    const API: (i16, i16) = API;
    const SUBJECT: Option<&'static str> = Some("Iceberg tables");
    type Failure = Failure;
    type Error = Error;

    fn is_retriable(failure: &Failure) -> bool {
        matches!(failure, Failure::Unavailable(_))
    }

    fn not_served(_: &Client) -> Error {
        Error::NotServed
    }
}

#[cfg(test)]
#[test]
fn merge_prefers_the_exporting_broker() {
    let table = |state| vec![TableStatus { state, ..TableStatus::default() }];
    let (idle, running) = (table(ExportState::Unassigned), table(ExportState::Running));
    let responses = vec![Ok(idle.clone()), Err(Error::NotServed), Ok(running.clone()), Ok(idle)];
    assert_eq!(merge(responses).unwrap(), running);
    assert!(matches!(merge(vec![Err(Error::NotServed)]), Err(Error::NotServed)));
}
