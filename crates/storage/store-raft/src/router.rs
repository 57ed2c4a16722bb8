//! Routes calls to a group, through the local replica or to other brokers.

use std::{ops::Range, sync::Arc, time::Duration};

use klamm_env::Backoff;
use klamm_peer::Call;
use klamm_store::{Value, flatten};
use klamm_store_remote::{DEADLINE, Failure};
use tokio::time::{sleep, timeout};

use crate::{
    cluster::{Cluster, JoinState},
    command::ValueName,
    error::MembershipError,
    group::Group,
    node::Node,
    placement::NodeInfo,
    rpc::{
        DoneOrRedirect, Get, GroupHeader, Kind, List, Members, SetNode, VALUE_TRANSFER_PART_BYTES, ValueRange,
    },
};

/// The delay after a round in which no broker served the call.
const ALL_BROKERS_FAILED_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(20));

/// The way in which this broker reaches a group: through its own replica, or through other brokers.
pub(crate) enum Route {
    Local(Arc<Group>),
    Remote(RemoteGroup),
}

/// A client of a group whose replicas are on other brokers.
pub(crate) struct RemoteGroup {
    node: Arc<Node>,
    id: u32,
    cluster: Arc<Cluster>,
}

impl Node {
    /// Returns the route to a group. It is remote if this broker has no replica, or only a paused follower.
    pub(crate) async fn route(self: &Arc<Self>, id: u32) -> Result<Route, Failure> {
        let is_member = matches!(*self.join_state.borrow(), JoinState::Member(_));
        if let Some(group) = self.running_group(id).filter(|group| is_member && group.is_leader()) {
            return Ok(Route::Local(group));
        }
        // This future is large, because it can start a replica.
        match Box::pin(self.local_group(id)).await? {
            Some(group) if group.is_leader() || !self.is_replica_paused(id, self.disk) => {
                Ok(Route::Local(group))
            }
            Some(_) => {
                Ok(Route::Remote(RemoteGroup::new(self, id, self.cluster().await?).excluding_disk(self.disk)))
            }
            None => Ok(Route::Remote(RemoteGroup::new(self, id, self.cluster().await?))),
        }
    }
}

impl Route {
    /// Ensures that later reads see everything that was committed before this call.
    pub(crate) async fn ensure_linearizable(&self) -> Result<(), Failure> {
        match self {
            Self::Local(group) => group.ensure_linearizable().await,
            // The remote replica runs a read barrier for each request.
            Self::Remote(_) => Ok(()),
        }
    }

    /// Reads a byte range of a value. Returns None if the value does not exist.
    pub(crate) async fn read(
        &self,
        node: &Node,
        name: &ValueName,
        range: Range<u64>,
    ) -> Result<Option<Value>, Failure> {
        match self {
            Self::Local(group) => group.read_or_repair(node, name, range).await,
            Self::Remote(remote) => remote.read(name, range).await,
        }
    }

    /// Returns the names and sizes of the values in `range`.
    pub(crate) async fn list(&self, range: Range<ValueName>) -> Result<Vec<(ValueName, u64)>, Failure> {
        match self {
            Self::Local(group) => Ok(group.list(range)),
            Self::Remote(remote) => remote.list(range).await,
        }
    }

    /// Requests leadership for this broker if it has a replica, because it makes most of the group's writes.
    pub(crate) fn request_leadership(&self) {
        if let Self::Local(group) = self {
            group.request_leadership();
        }
    }
}

impl RemoteGroup {
    pub(crate) fn new(node: &Arc<Node>, id: u32, cluster: Arc<Cluster>) -> Self {
        Self { node: Arc::clone(node), id, cluster }
    }

    /// Tries the brokers in turn and follows redirects, until one serves the call. Serving brokers with a replica are tried first.
    pub(crate) async fn call<C, T>(&self, call: C, request: &C::Request) -> Result<T, Failure>
    where
        C: Call<Service = Kind, Response = DoneOrRedirect<T>>,
    {
        let nodes = &self.cluster.nodes;
        let mut disks: Vec<u64> = self
            .node
            .placement()
            .disks_of(nodes, self.id)
            .into_iter()
            .filter(|disk| nodes.contains_key(disk))
            .collect();
        disks.extend(nodes.keys().filter(|disk| !disks.contains(disk)).collect::<Vec<_>>());
        let serving = self.node.serving_brokers.lock().clone();
        disks.sort_by_key(|disk| nodes.get(disk).is_none_or(|info| !serving.contains(&info.broker)));
        if disks.is_empty() {
            return Err(Failure { text: "no other broker has replicas".to_owned(), refused: false });
        }
        let (mut next, mut last_error) = (0, String::new());
        let attempts = async {
            let mut hint = None;
            loop {
                let disk = hint.take().unwrap_or_else(|| {
                    next += 1;
                    disks[(next - 1) % disks.len()]
                });
                let (to, info) = (GroupHeader { group: self.id, disk }, nodes.get(&disk));
                let response = self.node.connections.call_group(call, to, info, request, DEADLINE / 4).await;
                match response {
                    Ok(DoneOrRedirect::Done(response)) => return response,
                    Ok(DoneOrRedirect::Redirect(leader)) => hint = leader.filter(|leader| *leader != disk),
                    Err(error) => last_error = error.to_string(),
                }
                if hint.is_none() && next % disks.len() == 0 {
                    sleep(ALL_BROKERS_FAILED_BACKOFF.initial()).await;
                }
            }
        };
        let response = timeout(DEADLINE, attempts).await;
        response.map_err(|_| Failure {
            text: format!("the replicas of shard {} do not answer: {last_error}", self.id),
            refused: false,
        })
    }

    /// Excludes `disk` from the disks that are tried.
    pub(crate) fn excluding_disk(mut self, disk: u64) -> Self {
        Arc::make_mut(&mut self.cluster).nodes.remove(&disk);
        self
    }

    pub(crate) async fn read(&self, name: &ValueName, range: Range<u64>) -> Result<Option<Value>, Failure> {
        let mut value = Value::new();
        let mut offset = range.start;
        loop {
            let bytes = (range.end - offset).min(VALUE_TRANSFER_PART_BYTES);
            let request = ValueRange { name: name.clone(), start: offset, bytes };
            let response = self.call(Get, &request).await?.map(|part| part.0);
            let Some(part) = response.map(flatten) else { return Ok(None) };
            offset += part.len() as u64;
            let is_last = (part.len() as u64) < bytes || offset == range.end;
            value.push(part);
            if is_last {
                return Ok(Some(value));
            }
        }
    }

    pub(crate) async fn list(&self, range: Range<ValueName>) -> Result<Vec<(ValueName, u64)>, Failure> {
        self.call(List, &(range.start, range.end)).await
    }

    /// Returns the disks of the group's voters and learners.
    pub(crate) async fn members(&self) -> Result<Vec<u64>, Failure> {
        self.call(Members, &()).await
    }

    /// Adds a disk to the cluster, or changes its [`NodeInfo`]. The inner error is the cluster's reason for refusing.
    pub(crate) async fn set_node(
        &self,
        disk: u64,
        info: NodeInfo,
    ) -> Result<Result<(), MembershipError>, Failure> {
        let refusal: String = self.call(SetNode, &(disk, info)).await?;
        Ok(if refusal.is_empty() { Ok(()) } else { Err(MembershipError::Refused(refusal)) })
    }
}
