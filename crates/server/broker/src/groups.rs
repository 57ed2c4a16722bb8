//! Runs the group coordinator. One task feeds the pure engine of `klamm-group` with requests, the shard's replies and the time. The
//! coordinator serves requests only after the shard has loaded, and restarts when the shard's epoch ends.

pub(crate) mod coordinators;
pub(crate) mod errors;
mod listing;
mod notices;
pub(crate) mod patterns;
pub(crate) mod service;
pub(crate) mod streams;
mod task;

use std::{collections::BTreeMap, sync::Arc};

use klamm_env::{Env, StateKind, StateLease};
use klamm_group::{
    ClassicGroupDescription, ConsumerConfig, Event, GroupConfig, GroupListing, GroupResponse, GroupState,
    GroupType, RequestToken,
};
use klamm_model::ProducerId;
use klamm_protocol::ErrorCode;
use klamm_shard::{Image, Shard};
use klamm_transaction::TransactionalId;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::{
    Coordinators, LocalShards,
    limits::{
        error::LimitError,
        groups::{GroupAdmission, transactional_id_bytes},
    },
    transactions,
};

pub(crate) use errors::wire_code;

/// The capacity of the coordinator task's request queue.
const REQUEST_QUEUE_CAPACITY: usize = 1024;

/// A request to the coordinator task, with the channel for its response.
enum CoordinatorRequest {
    Event(Box<dyn FnOnce(RequestToken) -> Event + Send>, oneshot::Sender<Result<GroupResponse, LimitError>>),
    Describe(Vec<String>, oneshot::Sender<Vec<Option<ClassicGroupDescription>>>),
    List(Option<Vec<GroupState>>, Option<Vec<GroupType>>, oneshot::Sender<Vec<GroupListing>>),
    /// A new transactional id was admitted.
    NewTransactionalId,
}

/// A handle to a shard of groups and transactional ids, and to its coordinators. Cheap to clone.
#[derive(Clone)]
pub struct GroupShard {
    /// The handle that submits commands to the shard's state machine.
    pub shard: Shard<Coordinators>,
    pub(crate) image: Arc<Image<Coordinators>>,
    /// Notified whenever a transaction completes.
    pub(crate) transaction_completed: Arc<Notify>,
    /// The configuration of the shard's consumer groups.
    pub(crate) consumer_config: Arc<ConsumerConfig>,
    requests: mpsc::Sender<CoordinatorRequest>,
    /// The memory of the shard's groups and transactional ids.
    memory: Arc<StateLease>,
    /// The transactional ids from before a rescue that are not retired yet, with their producer ids.
    pub(crate) outdated_ids: Arc<parking_lot::Mutex<BTreeMap<TransactionalId, ProducerId>>>,
}

impl GroupShard {
    /// Spawns the group and transaction coordinators' tasks for a shard and its image. They exit when the shard has stopped. `local_shards`
    /// locates the partitions and groups that take part in transactions.
    pub fn start(
        env: Env,
        shard: Shard<Coordinators>,
        image: Arc<Image<Coordinators>>,
        config: GroupConfig,
        local_shards: &LocalShards,
    ) -> Self {
        let (requests, receiver) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
        let transaction_completed = Arc::<Notify>::default();
        let (cluster, consumer_config) = (Arc::clone(&local_shards.image), Arc::new(config.consumer.clone()));
        let memory = Arc::new(local_shards.ledger().memory.lease(StateKind::Groups));
        let admission = GroupAdmission::new(
            local_shards.clone(),
            Arc::clone(&image),
            Arc::clone(&env.clock),
            Arc::clone(&memory),
        );
        let (local_shards, notifier) = (local_shards.clone(), Arc::clone(&transaction_completed));
        tokio::spawn(transactions::run(
            env.clone(),
            shard.clone(),
            Arc::clone(&image),
            local_shards,
            notifier,
        ));
        tokio::spawn(task::run(env, shard.clone(), Arc::clone(&image), cluster, config, admission, receiver));
        Self {
            shard,
            image,
            transaction_completed,
            consumer_config,
            requests,
            memory,
            outdated_ids: Arc::default(),
        }
    }

    /// Admits a transactional id, unless the shard has it.
    pub(crate) fn admit_transactional_id(&self, id: &str) -> Result<(), LimitError> {
        if self.image().transactions.get(id).is_none() {
            self.memory.memory().require(StateKind::Groups, transactional_id_bytes(id))?;
            self.memory.add(transactional_id_bytes(id));
            // The requests in a full queue cause a measurement too.
            let _ = self.requests.try_send(CoordinatorRequest::NewTransactionalId);
        }
        Ok(())
    }

    /// Returns the shard's durable state, from which committed offsets are read.
    pub(crate) fn image(&self) -> Arc<Coordinators> {
        self.image.load()
    }

    /// Sends an event to the group coordinator and waits for its reply. The inner error says that a limit has refused the event.
    pub(crate) async fn ask(
        &self,
        event: impl FnOnce(RequestToken) -> Event + Send + 'static,
    ) -> Result<Result<GroupResponse, LimitError>, ErrorCode> {
        self.send(|reply| CoordinatorRequest::Event(Box::new(event), reply)).await
    }

    /// Returns the coordinator's description of each group, or None for a group that does not exist.
    pub(crate) async fn describe(
        &self,
        groups: Vec<String>,
    ) -> Result<Vec<Option<ClassicGroupDescription>>, ErrorCode> {
        self.send(|reply| CoordinatorRequest::Describe(groups, reply)).await
    }

    /// Lists the groups that have one of these states and one of these types. A filter of None matches all groups.
    pub(crate) async fn list(
        &self,
        states: Option<Vec<GroupState>>,
        types: Option<Vec<GroupType>>,
    ) -> Result<Vec<GroupListing>, ErrorCode> {
        self.send(|reply| CoordinatorRequest::List(states, types, reply)).await
    }

    async fn send<T>(
        &self,
        build_request: impl FnOnce(oneshot::Sender<T>) -> CoordinatorRequest,
    ) -> Result<T, ErrorCode> {
        let (reply, response) = oneshot::channel();
        self.requests.send(build_request(reply)).await.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        response.await.map_err(|_| ErrorCode::NOT_COORDINATOR)
    }
}
