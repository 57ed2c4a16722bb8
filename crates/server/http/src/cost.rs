//! The monthly cost estimate of a running cluster, for REST, the metrics and the command line.
//!
//! Code map: this module collects the brokers' usage, `estimate` holds all of the arithmetic, and `metrics` encodes one broker's share.

mod estimate;
pub(crate) mod metrics;

use std::{collections::BTreeMap, time::Duration};

use klamm_broker::snapshot::{self, BrokerUsage};
use klamm_client::{Client, Error};
use tokio::task::JoinSet;

pub(crate) use self::estimate::UsageError;
pub use self::estimate::{CostEstimate, CostItem, PutBudgetAdvice};

const USAGE_TIMEOUT: Duration = Duration::from_secs(3);

/// Estimates the cost of the cluster that `client` connects to.
///
/// # Errors
/// If no broker reports its usage.
pub async fn estimate_cost(client: &Client) -> Result<CostEstimate, Error> {
    let client = client.with_id(snapshot::CLIENT_ID);
    let metadata = Box::pin(client.refresh(Some(&[]), false)).await?;
    let brokers = poll(&client, metadata.brokers.keys().copied().collect()).await;
    match brokers.first_key_value() {
        Some((id, Err(error))) if brokers.values().all(Result::is_err) => {
            Err(Error::Other(format!("can't read the usage of broker {id}: {error}")))
        }
        _ => Ok(CostEstimate::of(&brokers)),
    }
}

/// Requests the usage of these brokers concurrently. The client's id must be [`snapshot::CLIENT_ID`].
pub(crate) async fn poll(client: &Client, ids: Vec<i32>) -> BTreeMap<i32, Result<BrokerUsage, UsageError>> {
    let mut calls = JoinSet::new();
    for id in ids {
        let client = client.clone();
        calls.spawn(async move { (id, fetch_usage(&client, id).await) });
    }
    calls.join_all().await.into_iter().collect()
}

async fn fetch_usage(client: &Client, id: i32) -> Result<BrokerUsage, UsageError> {
    let body = vec![snapshot::USAGE_REQUEST.into()];
    let call = Box::pin(client.call_extension(id, snapshot::API, body, 2 * USAGE_TIMEOUT));
    let response = tokio::time::timeout(USAGE_TIMEOUT, call).await.map_err(|_| UsageError::Timeout)??;
    let decoded = snapshot::decode(&response.ok_or(UsageError::Unsupported)?);
    decoded.map_err(UsageError::Rejected)?.usage.ok_or(UsageError::Unsupported)
}
