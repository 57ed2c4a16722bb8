//! Collects the snapshots of all live brokers. The wait for any broker is limited to [`SNAPSHOT_TIMEOUT`].

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use klamm_broker::{
    Broker, IN_PROCESS_ADDRESS, Principal,
    snapshot::{self, Member, Snapshot},
};
use klamm_client::{Client, Options};
use tokio::task::JoinSet;

/// A broker that takes longer than this to send its snapshot is reported as unresponsive.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_millis(1500);

/// Why a live broker sent no snapshot, with a description for users.
pub(super) enum Silence {
    NoMetrics(String),
    NoResponse(String),
}

pub(super) type SnapshotResult = Result<Snapshot, Silence>;

/// Returns the snapshots of this broker and of the other live `members`, by broker id, with the rights of `principal`.
pub(super) async fn poll(
    broker: &Arc<Broker>,
    members: &[Member],
    principal: &Principal,
    from: IpAddr,
) -> BTreeMap<i32, SnapshotResult> {
    let mut calls = JoinSet::new();
    for id in members.iter().filter(|one| one.is_live && one.id != broker.id()).map(|one| one.id) {
        let client = client(broker, principal, from);
        calls.spawn(async move { (id, fetch_snapshot(&client, id).await) });
    }
    let own = broker.monitoring.snapshot(principal, from).await;
    let mut polled: BTreeMap<_, _> = calls.join_all().await.into_iter().collect();
    polled.insert(broker.id(), Ok(own));
    polled
}

/// Returns a client that may call the snapshot API, with the rights of `principal`.
pub(super) fn client(broker: &Arc<Broker>, principal: &Principal, from: IpAddr) -> Client {
    let options = Options {
        bootstrap: vec![IN_PROCESS_ADDRESS.to_owned()],
        client_id: snapshot::CLIENT_ID.to_owned(),
        ..Options::default()
    };
    Client::new(broker.in_process_env(principal.clone(), from), options)
}

async fn fetch_snapshot(client: &Client, id: i32) -> SnapshotResult {
    let call = Box::pin(client.call_extension(id, snapshot::API, Vec::new(), 2 * SNAPSHOT_TIMEOUT));
    match tokio::time::timeout(SNAPSHOT_TIMEOUT, call).await {
        Ok(Ok(Some(response))) => snapshot::decode(&response)
            .map_err(|code| Silence::NoMetrics(format!("it sent no metrics: {}", code.name()))),
        Ok(Ok(None)) => Err(Silence::NoMetrics("its release sends no metrics; upgrade it".to_owned())),
        Ok(Err(error)) => Err(Silence::NoResponse(error.to_string())),
        Err(_) => Err(Silence::NoResponse(format!("no response within {} ms", SNAPSHOT_TIMEOUT.as_millis()))),
    }
}
