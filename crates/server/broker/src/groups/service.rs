//! The state and the dependencies of [`CoordinatorService`].

use std::{collections::BTreeMap, sync::Arc};

use klamm_env::Env;
use klamm_group::{ClassicGroupDescription, Event, GroupResponse, RequestToken};
use klamm_protocol::ErrorCode;
use klamm_shard::ShardState;

use crate::{
    BrokerConfig, ConfigService, ControllerService, GroupShard, LimitService, LocalShards, MetadataService,
    RequestService,
    broker::Context,
    groups::{patterns::PatternResolver, streams::internal_topics::InternalTopicCreator},
    transactions::CommitGate,
};

/// Passes requests to the coordinators of groups and transactions.
pub struct CoordinatorService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) configs: Arc<ConfigService>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) limits: Arc<LimitService>,
    pub(crate) requests: Arc<RequestService>,
    pub(crate) controller: Arc<ControllerService>,
    pub(crate) patterns: PatternResolver,
    pub(crate) internal_topics: InternalTopicCreator,
    pub(crate) commit_gate: CommitGate,
}

impl CoordinatorService {
    pub(crate) fn new(
        context: &Context,
        configs: &Arc<ConfigService>,
        metadata: &Arc<MetadataService>,
        limits: &Arc<LimitService>,
        requests: &Arc<RequestService>,
        controller: &Arc<ControllerService>,
    ) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            configs: Arc::clone(configs),
            metadata: Arc::clone(metadata),
            limits: Arc::clone(limits),
            requests: Arc::clone(requests),
            controller: Arc::clone(controller),
            patterns: PatternResolver::default(),
            internal_topics: InternalTopicCreator::default(),
            commit_gate: CommitGate::default(),
        }
    }

    /// Returns the local shard that coordinates a group or transactional id, or the error for a client that asked the wrong broker.
    pub(crate) fn coordinator_shard(&self, group: &str) -> Result<GroupShard, ErrorCode> {
        let shard = self.local_shards.shard_of_group(group).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        if self.local_shards.is_cut_off() {
            return Err(ErrorCode::NOT_COORDINATOR);
        }
        let groups = self.local_shards.groups().get(&shard).cloned();
        // A shard that another broker has taken over keeps its stale state until it is stopped.
        groups.filter(|groups| groups.shard.state() != ShardState::Replaced).ok_or(ErrorCode::NOT_COORDINATOR)
    }

    /// Sends an event to a group's coordinator and waits for the reply.
    pub(crate) async fn send_group_event(
        &self,
        group: &str,
        event: impl FnOnce(RequestToken) -> Event + Send + 'static,
    ) -> Result<GroupResponse, ErrorCode> {
        self.ask_coordinator(group, event).await.map_err(|(code, _)| code)
    }

    /// Like [`Self::send_group_event`], for an API whose errors have a message.
    pub(crate) async fn ask_coordinator(
        &self,
        group: &str,
        event: impl FnOnce(RequestToken) -> Event + Send + 'static,
    ) -> Result<GroupResponse, (ErrorCode, Option<String>)> {
        let admitted = async { self.coordinator_shard(group)?.ask(event).await }.await;
        admitted.map_err(|code| (code, None))?.map_err(|error| {
            let (code, message) = self.limits.refuse_state(&error);
            (code, Some(message))
        })
    }

    /// Describes classic groups, in the order of `names`, with one query for each coordinator. A group that does not exist yields
    /// `Ok(None)`.
    pub(crate) async fn describe_groups(
        &self,
        names: Vec<String>,
    ) -> Vec<Result<Option<ClassicGroupDescription>, ErrorCode>> {
        let mut by_shard = BTreeMap::<_, Vec<usize>>::new();
        for (position, name) in names.iter().enumerate() {
            by_shard.entry(self.local_shards.shard_of_group(name)).or_default().push(position);
        }
        let mut results: Vec<_> = names.iter().map(|_| Err(ErrorCode::NOT_COORDINATOR)).collect();
        for positions in by_shard.into_values() {
            let shard_names = positions.iter().map(|position| names[*position].clone()).collect();
            match self.coordinator_shard(&names[positions[0]]) {
                Ok(groups) => match groups.describe(shard_names).await {
                    Ok(descriptions) => positions
                        .iter()
                        .zip(descriptions)
                        .for_each(|(position, description)| results[*position] = Ok(description)),
                    Err(code) => positions.iter().for_each(|position| results[*position] = Err(code)),
                },
                Err(code) => positions.iter().for_each(|position| results[*position] = Err(code)),
            }
        }
        results
    }
}
