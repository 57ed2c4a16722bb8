//! Sends calls to the other brokers, which are addressed by their disk numbers. The node and all of its groups share these connections.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_env::{Clock, Env, watch};
use klamm_peer::{Call, Member, PeerError, Peers, Unreachable};
use klamm_store::flatten;
use parking_lot::Mutex;

use crate::{
    cluster::{Introduction, JoinState, PeerStatus},
    placement::NodeInfo,
    pressure_reports::PressureReports,
    rpc::{GroupHeader, Introduce, Kind, peer_at, peer_identity},
};

/// The connections to the other brokers, with the addresses and the free disk space that those brokers have reported.
pub(crate) struct Connections {
    pub(crate) clock: Arc<dyn Clock>,
    /// The identity of this broker's server and clients. It is bound as soon as the disk has a cluster.
    pub(crate) identity: Member,
    /// Reaches other clusters too, and carries only requests for a status.
    unbound: Peers,
    /// Carries votes, heartbeats and other small calls, so that they do not wait behind entries.
    pub(crate) control: Peers,
    /// Carry entries and values. Each group uses one of them, which keeps its calls in order.
    bulk: Vec<Peers>,
    /// The address of each disk, as reported directly by its broker. The cluster's membership records a new address only once there is a
    /// leader.
    pub(crate) reported_addresses: Mutex<BTreeMap<u64, String>>,
    pub(crate) pressure_reports: PressureReports,
    /// The node's join state, which contains the addresses in the cluster's membership.
    join_state: watch::Sender<JoinState>,
}

impl Connections {
    pub(crate) fn new(
        env: &Env,
        secret: &str,
        bulk_connections: usize,
        join_state: watch::Sender<JoinState>,
    ) -> Self {
        let identity = peer_identity(secret);
        if let Some(cluster) = join_state.borrow().cluster() {
            identity.cluster.bind(cluster.id);
        }
        let connect = || Peers::new(env.clone(), identity.clone());
        let (control, bulk) = (connect(), (0..bulk_connections.max(1)).map(|_| connect()).collect());
        Self {
            clock: Arc::clone(&env.clock),
            identity,
            unbound: Peers::new(env.clone(), peer_identity(secret)),
            control,
            bulk,
            reported_addresses: Mutex::default(),
            pressure_reports: PressureReports::default(),
            join_state,
        }
    }

    /// Returns the connections for a group's entries and values.
    pub(crate) fn bulk(&self, group: u32) -> &Peers {
        &self.bulk[group as usize % self.bulk.len()]
    }

    /// Returns the status of the process at `address`, whichever cluster it belongs to. That process learns nothing about this broker.
    pub(crate) async fn status_at(&self, address: &str, time_limit: Duration) -> Option<PeerStatus> {
        let (to, anonymous) = (peer_at(address), Introduction::default());
        match self.control.request(Introduce, &to, &anonymous, time_limit).await {
            Err(error) if error.is_other_cluster() => {
                self.unbound.request(Introduce, &to, &anonymous, time_limit).await.ok()
            }
            status => status.ok(),
        }
    }

    /// Sends a cluster-level call to the broker at `address`.
    pub(crate) async fn call_address<C: Call<Service = Kind>>(
        &self,
        call: C,
        address: &str,
        request: &C::Request,
        time_limit: Duration,
    ) -> Result<C::Response, PeerError> {
        self.control.request(call, &peer_at(address), request, time_limit).await
    }

    /// Sends a cluster-level call to the broker that owns `disk`.
    pub(crate) async fn call<C: Call<Service = Kind>>(
        &self,
        _call: C,
        disk: u64,
        info: &NodeInfo,
        request: &C::Request,
        time_limit: Duration,
    ) -> Result<C::Response, PeerError> {
        let body = C::encode_request(request);
        C::decode_response(
            self.call_encoded(GroupHeader { group: 0, disk }, Some(info), C::KIND, body, time_limit).await?,
        )
    }

    /// Sends a call about a group to one of its replicas.
    pub(crate) async fn call_group<C: Call<Service = Kind>>(
        &self,
        call: C,
        to: GroupHeader,
        info: Option<&NodeInfo>,
        request: &C::Request,
        time_limit: Duration,
    ) -> Result<C::Response, PeerError> {
        let body = flatten(to.encode_with(call, request));
        C::decode_response(self.call_encoded(to, info, C::KIND, body, time_limit).await?)
    }

    async fn call_encoded(
        &self,
        GroupHeader { group, disk }: GroupHeader,
        info: Option<&NodeInfo>,
        kind: u16,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, PeerError> {
        let address = self.address(disk, info)?;
        let peers =
            if Kind::from_number(kind).is_some_and(Kind::is_bulk) { self.bulk(group) } else { &self.control };
        let response = peers.call(&peer_at(&address), kind, body, time_limit).await;
        response.inspect_err(|error| self.forget_unreachable_address(disk, &address, error))
    }

    /// Returns the address of the broker that owns `disk`. The caller's `info` is used if neither that broker nor the cluster has supplied
    /// one.
    pub(crate) fn address(&self, disk: u64, info: Option<&NodeInfo>) -> Result<String, PeerError> {
        if let Some(address) = self.reported_addresses.lock().get(&disk) {
            return Ok(address.clone());
        }
        let cluster = self.join_state.borrow().cluster();
        let known = cluster.as_ref().and_then(|cluster| cluster.nodes.get(&disk)).or(info);
        known.map(|info| info.address.clone()).ok_or(PeerError::NotSent(Unreachable::UnknownDisk(disk)))
    }

    pub(crate) fn is_in_cluster(&self, disk: u64) -> bool {
        self.join_state.borrow().cluster().is_some_and(|cluster| cluster.nodes.contains_key(&disk))
    }

    /// Drops a reported address at which a disk was unreachable, so that the next call uses the address in the cluster's membership.
    pub(crate) fn forget_unreachable_address(&self, disk: u64, address: &str, error: &PeerError) {
        let mut reported = self.reported_addresses.lock();
        if matches!(error, PeerError::NotSent(_)) && reported.get(&disk).is_some_and(|known| known == address)
        {
            reported.remove(&disk);
        }
    }
}
