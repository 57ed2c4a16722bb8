//! The group coordinator's task.
//!
//! Invariant: commands reach the shard's queue in the order of the engine's outputs, and their replies reach the engine in the same order.
//! When a command is fenced or gets no reply, the engine is unloaded, and every waiting request fails with NOT_COORDINATOR. The engine is
//! then reloaded from the durable image.

use std::{collections::HashMap, future::poll_fn, sync::Arc, task::Poll, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesOrdered};
use klamm_cluster::Cluster;
use klamm_env::{Backoff, Env};
use klamm_group::{
    CommandId, Coordinator, Event, GroupConfig, GroupResponse, Output, Reply, Request, RequestToken,
    TopicLookup, Topics,
};
use klamm_model::{TopicId, TopicName};
use klamm_shard::{Image, Shard};
use tokio::sync::{mpsc, oneshot};

use super::{CoordinatorRequest, notices::NoticeLog};
use crate::{
    Coordinators,
    groups::coordinators::submit_group_command,
    limits::{error::LimitError, groups::GroupAdmission},
    offsets_topic,
};

/// The delay before a coordinator that lost its shard loads again.
const RELOAD_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(10));

type PendingWrite = BoxFuture<'static, (CommandId, Option<Reply>)>;

struct ClusterTopics(Arc<Cluster>);

impl TopicLookup for ClusterTopics {
    fn by_name(&self, name: &str) -> Option<(TopicId, i32)> {
        let topic = offsets_topic::topic_named(&self.0, name)?;
        Some((topic.id, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)))
    }

    fn name_of(&self, id: TopicId) -> Option<TopicName> {
        offsets_topic::topic(&self.0, id).map(|topic| topic.name.clone())
    }
}

/// Performs the I/O for the engine's outputs: responds to waiting requests, submits commands to the shard, and logs notices.
struct OutputExecutor {
    env: Env,
    shard: Shard<Coordinators>,
    waiting: HashMap<RequestToken, oneshot::Sender<Result<GroupResponse, LimitError>>>,
    last_token: u64,
    writes: FuturesOrdered<PendingWrite>,
    notices: NoticeLog,
}

impl OutputExecutor {
    async fn perform(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Respond(token, response) => {
                    if let Some(reply) = self.waiting.remove(&token) {
                        // The requester may have gone away, which is not an error.
                        let _ = reply.send(Ok(response));
                    }
                }
                Output::Submit(ticket, mut command) => {
                    if let Request::Expire { groups, .. } = &mut command.request
                        && !self.env.clock.may_expire()
                    {
                        groups.clear();
                    }
                    let shard = self.shard.clone();
                    let mut write =
                        async move { (ticket, submit_group_command(&shard, command).await.ok()) }.boxed();
                    // Poll the future once now: the first poll queues the command, which keeps the commands in order.
                    let write = match poll_fn(|context| Poll::Ready(write.as_mut().poll(context))).await {
                        Poll::Ready(done) => std::future::ready(done).boxed(),
                        Poll::Pending => write,
                    };
                    self.writes.push_back(write);
                }
                Output::Notice(notice) => self.notices.log(&notice, self.env.clock.monotonic()),
            }
        }
    }
}

pub(super) async fn run(
    env: Env,
    shard: Shard<Coordinators>,
    image: Arc<Image<Coordinators>>,
    cluster: Arc<Image<Cluster>>,
    config: GroupConfig,
    mut admission: GroupAdmission,
    mut requests: mpsc::Receiver<CoordinatorRequest>,
) {
    // Once the shard has stopped, this task exits, and further requests fail on the closed channel.
    while let Ok(epoch) = shard.ready().await {
        // The previous coordinator may have submitted commands in the same epoch. Wait until the image includes them.
        if shard.wait_until_durable().await.is_err() {
            continue;
        }
        let now_ms = || u64::try_from(env.clock.monotonic().as_millis()).unwrap_or(u64::MAX);
        let (mut coordinator, outputs) =
            Coordinator::load(epoch, config.clone(), &image.load().groups, now_ms());
        let mut executor = OutputExecutor {
            env: env.clone(),
            shard: shard.clone(),
            waiting: HashMap::new(),
            last_token: 0,
            writes: FuturesOrdered::new(),
            notices: NoticeLog::new(),
        };
        admission.measure(&coordinator);
        executor.perform(outputs).await;
        loop {
            if admission.next_measurement() == Some(Duration::ZERO) {
                admission.measure(&coordinator);
            }
            let measurement = admission.next_measurement();
            let wait = coordinator.deadline_ms().map_or(Duration::from_secs(3600), |deadline| {
                Duration::from_millis(deadline.saturating_sub(now_ms()))
            });
            let event = tokio::select! { biased;
                Some((ticket, reply)) = executor.writes.next(), if !executor.writes.is_empty() => {
                    if matches!(reply, None | Some(Reply::Fenced)) {
                        break;
                    }
                    Event::Written(ticket, reply)
                }
                request = requests.recv() => match request {
                    None => return,
                    Some(CoordinatorRequest::Event(event, reply)) => {
                        executor.last_token += 1;
                        let token = RequestToken(executor.last_token);
                        executor.waiting.insert(token, reply);
                        event(token)
                    }
                    Some(CoordinatorRequest::Describe(groups, reply)) => {
                        let _ = reply.send(groups.iter().map(|group| coordinator.describe(group)).collect());
                        continue;
                    }
                    Some(CoordinatorRequest::NewTransactionalId) => {
                        admission.expect_transactional_id();
                        continue;
                    }
                    Some(CoordinatorRequest::List(states, types, reply)) => {
                        let _ = reply.send(coordinator.list(states.as_deref(), types.as_deref()));
                        continue;
                    }
                },
                () = tokio::time::sleep(measurement.map_or(wait, |due| due.min(wait))) => match measurement {
                    Some(due) if due < wait => continue,
                    _ => Event::Tick,
                },
            };
            coordinator.set_topics(Topics::new(ClusterTopics(cluster.load())));
            // Only a request can be refused, and it is the newest one.
            if let Err(error) = admission.admit(&coordinator, &event) {
                let _ = executor
                    .waiting
                    .remove(&RequestToken(executor.last_token))
                    .map(|reply| reply.send(Err(error)));
                continue;
            }
            let outputs = coordinator.step(event, now_ms());
            executor.perform(outputs).await;
        }
        // The simulator matches the text of this log line (`testing/sim/src/log.rs`).
        tracing::warn!("the group coordinator lost its shard; loading again");
        executor.perform(coordinator.unload()).await;
        // The shard reports that it is loading before it drops requests. Back off, so that this loop does not spin meanwhile.
        tokio::time::sleep(RELOAD_BACKOFF.initial()).await;
    }
}
