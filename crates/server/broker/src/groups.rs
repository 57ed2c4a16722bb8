//! Runs the group coordinator. One task feeds the pure engine of `klamm-group` with requests, the shard's replies and
//! the time. The coordinator serves requests only after the shard has loaded, and starts again when the shard's epoch
//! ends.

pub(crate) mod coordinators;
pub(crate) mod errors;
mod notices;
pub(crate) mod patterns;
mod task;

use std::sync::Arc;

use klamm_env::Env;
use klamm_group::{
    GroupResponse, ClassicGroupDescription, ConsumerConfig, Event, GroupConfig, GroupListing, GroupState, GroupType,
    Token,
};
use klamm_protocol::ErrorCode;
use klamm_shard::{Image, Shard};
use tokio::sync::{Notify, mpsc, oneshot};

use crate::{LocalShards, groups::coordinators::Coordinators, transactions};

pub(crate) use errors::code;

/// Requests that may wait for the task.
const QUEUE_MAX: usize = 1024;

/// What the task is asked.
enum Asked {
    Event(Box<dyn FnOnce(Token) -> Event + Send>, oneshot::Sender<GroupResponse>),
    Describe(Vec<String>, oneshot::Sender<Vec<Option<ClassicGroupDescription>>>),
    List(Option<Vec<GroupState>>, Option<Vec<GroupType>>, oneshot::Sender<Vec<GroupListing>>),
}

/// The groups and transactional ids of a shard. Cheap to clone.
#[derive(Clone)]
pub struct GroupShard {
    /// Takes records.
    pub shard: Shard<Coordinators>,
    pub(crate) image: Arc<Image<Coordinators>>,
    /// Tells that a transaction has come to its end.
    pub(crate) ended: Arc<Notify>,
    /// The settings of its consumer groups.
    pub(crate) consumer_config: Arc<ConsumerConfig>,
    asked: mpsc::Sender<Asked>,
}

impl GroupShard {
    /// Starts the coordinators' tasks over a shard and its image. They end when the shard has stopped. Partitions and groups that take
    /// part in transactions are found by `parts`.
    pub fn start(
        env: Env,
        shard: Shard<Coordinators>,
        image: Arc<Image<Coordinators>>,
        config: GroupConfig,
        parts: &LocalShards,
    ) -> Self {
        let (asked, requests) = mpsc::channel(QUEUE_MAX);
        let ended = Arc::<Notify>::default();
        let (cluster, consumer_config) = (Arc::clone(&parts.image), Arc::new(config.consumer.clone()));
        let (parts, told) = (parts.clone(), Arc::clone(&ended));
        tokio::spawn(transactions::run(env.clone(), shard.clone(), Arc::clone(&image), parts, told));
        tokio::spawn(task::run(env, shard.clone(), Arc::clone(&image), cluster, config, requests));
        Self { shard, image, ended, consumer_config, asked }
    }

    /// The durable state: offsets are read here.
    pub(crate) fn image(&self) -> Arc<Coordinators> {
        self.image.load()
    }

    /// Gives the coordinator an event and waits for its answer.
    pub(crate) async fn ask(
        &self,
        event: impl FnOnce(Token) -> Event + Send + 'static,
    ) -> Result<GroupResponse, ErrorCode> {
        self.send(|reply| Asked::Event(Box::new(event), reply)).await
    }

    /// Groups as the coordinator knows them; None for those that are not there.
    pub(crate) async fn describe(
        &self,
        groups: Vec<String>,
    ) -> Result<Vec<Option<ClassicGroupDescription>>, ErrorCode> {
        self.send(|reply| Asked::Describe(groups, reply)).await
    }

    /// Groups in these states and of these types.
    pub(crate) async fn list(
        &self,
        states: Option<Vec<GroupState>>,
        types: Option<Vec<GroupType>>,
    ) -> Result<Vec<GroupListing>, ErrorCode> {
        self.send(|reply| Asked::List(states, types, reply)).await
    }

    async fn send<T>(&self, asked: impl FnOnce(oneshot::Sender<T>) -> Asked) -> Result<T, ErrorCode> {
        let (reply, answer) = oneshot::channel();
        self.asked.send(asked(reply)).await.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        answer.await.map_err(|_| ErrorCode::NOT_COORDINATOR)
    }
}
