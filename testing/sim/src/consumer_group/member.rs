//! A member of a consumer group. As in Java's client, a heartbeat has only what changed, but all fields after any error.

use std::collections::{BTreeMap, BTreeSet};

use klamm_checker::{ConsumerEvent, Event, Part};
use klamm_protocol::{
    ConsumerGroupHeartbeatRequest, ErrorCode, Uuid,
    consumer_group_heartbeat::{Assignment, RequestTopicPartitions},
};

use super::{GROUP, Group, TopicPartition};
use crate::{
    client::{Client, Lost},
    guide::Guide,
    model::Phase,
};

/// The member epochs that join, leave, and leave with the intent to come back as the same instance.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
const LEAVE_STATIC: i32 = -2;

const REBALANCE_TIMEOUT_MS: i32 = 1000;
/// The longest pause between heartbeats of a member that is well.
const HEARTBEAT_MS_MAX: u64 = 150;
/// The longest stall. It may outlast the session and the rebalance timeout.
const STALL_MS_MAX: u64 = 3000;
/// Members subscribe to some of `t0`, `t1` and so on, whether or not these are there.
const TOPIC_NAMES: u64 = 6;

/// One process after the other, each with a member id of its own. Those of a static member share an instance id.
pub(super) struct Member<'a> {
    group: &'a Group,
    guide: Guide,
    version: i16,
    instance: Option<String>,
    assignor: Option<&'static str>,
    restarts: u32,
    epoch: i32,
    topics: Vec<String>,
    /// The latest assignment.
    assigned: BTreeSet<TopicPartition>,
    /// That, and what it has not revoked yet.
    owned: BTreeSet<TopicPartition>,
    /// When its revocation is complete.
    revoke_at: Option<u64>,
    /// Whether the next heartbeat has all fields.
    sends_all: bool,
    sends_topics: bool,
    sends_owned: bool,
}

impl<'a> Member<'a> {
    pub(super) fn new(group: &'a Group, mut guide: Guide) -> Self {
        let version = *guide.rng.pick(&[0, 1, 1]);
        let instance = guide.rng.one_in(3).then(|| guide.name.clone());
        let assignor = *guide.rng.pick(&[None, None, Some("uniform"), Some("range")]);
        let mut member = Self {
            group,
            guide,
            version,
            instance,
            assignor,
            restarts: 0,
            epoch: JOIN,
            topics: Vec::new(),
            assigned: BTreeSet::new(),
            owned: BTreeSet::new(),
            revoke_at: None,
            sends_all: true,
            sends_topics: false,
            sends_owned: false,
        };
        member.subscribe();
        member
    }

    /// Until the group is judged.
    pub(super) async fn run(mut self) {
        while !self.group.is_over.get() {
            let mut client = self.guide.coordinator(GROUP).await;
            if let Err(lost) = self.use_connection(&mut client).await {
                self.guide.log.note(&self.guide.name, format_args!("lost its connection: {lost}"));
                self.group.base.lost(&lost);
            }
            self.sends_all = true;
            self.group.steady.borrow_mut().remove(&self.id());
            self.guide.pause(HEARTBEAT_MS_MAX).await;
        }
    }

    /// Until the first error.
    async fn use_connection(&mut self, client: &mut Client) -> Result<(), Lost> {
        while !self.group.is_over.get() && self.heartbeat(client).await? {
            self.guide.pause(HEARTBEAT_MS_MAX).await;
            if self.group.base.phase() == Phase::Producing && !self.act(client).await? {
                break;
            }
        }
        Ok(())
    }

    /// Takes a random action between two heartbeats. Returns whether the member keeps its connection.
    async fn act(&mut self, client: &mut Client) -> Result<bool, Lost> {
        match self.guide.rng.within(0..300) {
            0..3 => return self.leave(client).await.map(|()| false),
            3 => {
                self.count("consumer dies");
                self.restart();
                self.guide.pause(STALL_MS_MAX).await;
                return Ok(false);
            }
            4 => {
                self.count("consumer stalls");
                self.guide.pause(STALL_MS_MAX).await;
            }
            5..12 => self.subscribe(),
            12..24 => return self.group.base.fetch_offsets(client).await,
            24..70 => {
                let indexes = self.indexes(&self.owned);
                if !indexes.is_empty() {
                    let index = *self.guide.rng.pick(&indexes);
                    self.commit(client, self.epoch, index).await?;
                }
            }
            _ => {}
        }
        Ok(true)
    }

    /// Whether it succeeded.
    async fn heartbeat(&mut self, client: &mut Client) -> Result<bool, Lost> {
        let (phase, now, sent_epoch) = (self.group.base.phase(), self.guide.log.millis(), self.epoch);
        let has_faults = phase == Phase::Producing;
        let mut revoked = BTreeSet::new();
        if self.revoke_at.take_if(|at| *at <= now || !has_faults).is_some() {
            revoked = &self.owned - &self.assigned;
            self.owned.clone_from(&self.assigned);
            self.sends_owned = true;
        }
        self.record_invoke(sent_epoch);
        let request = self.request();
        client.send(self.version, &request).await?;
        if has_faults && !revoked.is_empty() && self.guide.rng.one_in(20) {
            self.group.base.model.borrow_mut().crash_wish = Some("a revocation is confirmed");
        }
        let reply = client.receive().await?;
        let response = reply.decode::<ConsumerGroupHeartbeatRequest<'_>>()?;
        if has_faults && response.assignment.is_some() && self.guide.rng.one_in(8) {
            self.count("response with an assignment lost");
            return Ok(false);
        }
        if response.error_code.is_err() {
            self.failed(response.error_code);
            return Ok(false);
        }
        self.succeeded(response.member_epoch, response.assignment.as_ref());
        if phase == Phase::Reading {
            self.group.steady.borrow_mut().insert(self.id(), self.topics.clone());
        }
        if has_faults && self.epoch > sent_epoch && !revoked.is_empty() {
            self.count("work: revocations confirmed");
            self.commit_late(client, sent_epoch, &(&revoked - &self.owned)).await?;
        }
        Ok(true)
    }

    fn request(&self) -> ConsumerGroupHeartbeatRequest<'static> {
        let mut request = self.bare_request(self.epoch);
        if self.sends_all {
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS;
            request.server_assignor = self.assignor.map(Into::into);
        }
        if self.sends_all || self.sends_topics {
            request.subscribed_topic_names = Some(self.topics.iter().cloned().map(Into::into).collect());
        }
        if self.sends_all || self.sends_owned {
            request.topic_partitions = Some(by_topic(&self.owned));
        }
        request
    }

    fn bare_request(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest<'static> {
        ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id().into(),
            member_epoch,
            instance_id: self.instance.clone().map(Into::into),
            ..Default::default()
        }
    }

    fn succeeded(&mut self, epoch: i32, assignment: Option<&Assignment>) {
        self.epoch = epoch;
        (self.sends_all, self.sends_topics, self.sends_owned) = (false, false, assignment.is_some());
        let mut assigned = Vec::new();
        if let Some(assignment) = assignment {
            self.assigned.clear();
            for topic in &assignment.topic_partitions {
                self.assigned.extend(topic.partitions.iter().map(|index| (topic.topic_id, *index)));
            }
            self.owned.extend(self.assigned.iter().copied());
            assigned = self.parts(&self.assigned);
            self.guide.log.note(&self.guide.name, format_args!("is assigned {assigned:?} in epoch {epoch}"));
        }
        if self.owned != self.assigned && self.revoke_at.is_none() {
            let delay_max = if self.guide.rng.one_in(15) { STALL_MS_MAX } else { 500 };
            self.revoke_at = Some(self.guide.log.millis() + self.guide.rng.within(0..delay_max));
        }
        let (group, member) = (GROUP.to_owned(), self.id());
        self.group.base.record(Event::Consumer(ConsumerEvent::HeartbeatOk {
            group,
            member,
            epoch,
            assigned,
        }));
    }

    fn failed(&mut self, error: ErrorCode) {
        self.guide.log.note(&self.guide.name, format_args!("fails in epoch {}: {error:?}", self.epoch));
        if self.is_fenced(error) {
            self.count("work: consumers fenced");
            self.drop_membership();
        } else if error != ErrorCode::UNRELEASED_INSTANCE_ID || self.instance.is_none() {
            // A static member waits until the session of the process before it has ended.
            self.group.base.expect_retriable("a heartbeat", error);
        }
    }

    /// Whether the error says that the coordinator does not know this member in this epoch.
    fn is_fenced(&self, error: ErrorCode) -> bool {
        match error {
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH => true,
            ErrorCode::FENCED_INSTANCE_ID => self.instance.is_some(),
            // A replaced coordinator may know the group only from before its first member.
            ErrorCode::GROUP_ID_NOT_FOUND => self.guide.brokers > 1,
            _ => false,
        }
    }

    /// Whether the commit was accepted. After any error, the next heartbeat shows what is wrong.
    async fn commit(&self, client: &mut Client, epoch: i32, index: i32) -> Result<bool, Lost> {
        let error =
            self.group.base.commit(client, &self.id(), self.instance.as_deref(), epoch, index).await?;
        if error.is_err() && error != ErrorCode::STALE_MEMBER_EPOCH && !self.is_fenced(error) {
            self.group.base.expect_retriable("a commit", error);
        }
        Ok(error.is_ok())
    }

    /// A commit of the epoch before, for a partition that it gave up to leave that epoch: it must be refused.
    async fn commit_late(
        &self,
        client: &mut Client,
        epoch: i32,
        revoked: &BTreeSet<TopicPartition>,
    ) -> Result<(), Lost> {
        let Some(index) = self.indexes(revoked).pop() else { return Ok(()) };
        if self.commit(client, epoch, index).await? {
            let (id, now) = (self.id(), self.epoch);
            self.group.base.refuse(format!(
                "{id}, in epoch {now}, committed revoked partition {index} with epoch {epoch}"
            ));
        }
        Ok(())
    }

    /// Closes gracefully. It sends one request, as a closing client does.
    async fn leave(&mut self, client: &mut Client) -> Result<(), Lost> {
        let comes_back = self.instance.is_some() && !self.guide.rng.one_in(4);
        let request = self.bare_request(if comes_back { LEAVE_STATIC } else { LEAVE });
        self.count("work: consumers that left");
        self.restart();
        let reply = client.call(self.version, &request).await?;
        let error = reply.decode::<ConsumerGroupHeartbeatRequest<'_>>()?.error_code;
        if error.is_err() && !self.is_fenced(error) {
            self.group.base.expect_retriable("leaving", error);
        }
        self.guide.pause(STALL_MS_MAX / 2).await;
        Ok(())
    }

    /// Its process ends, and the next one has another member id.
    fn restart(&mut self) {
        self.drop_membership();
        self.record_invoke(LEAVE);
        self.restarts += 1;
    }

    fn drop_membership(&mut self) {
        (self.epoch, self.revoke_at) = (JOIN, None);
        self.assigned.clear();
        self.owned.clear();
    }

    /// Chooses its topics anew, mostly with the first one among them.
    fn subscribe(&mut self) {
        let rng = &mut self.guide.rng;
        let mut topics: BTreeSet<String> =
            (0..TOPIC_NAMES).filter(|_| rng.one_in(2)).map(|number| format!("t{number}")).collect();
        if topics.is_empty() || rng.one_in(2) {
            topics.insert(self.group.base.topic.clone());
        }
        self.topics = topics.into_iter().collect();
        self.sends_topics = true;
    }

    fn id(&self) -> String {
        format!("{}-{}", self.guide.name, self.restarts)
    }

    fn parts(&self, partitions: &BTreeSet<TopicPartition>) -> Vec<Part> {
        partitions.iter().map(|partition| self.group.part(*partition)).collect()
    }

    /// The indexes of those partitions that belong to the first topic.
    fn indexes(&self, partitions: &BTreeSet<TopicPartition>) -> Vec<i32> {
        partitions.iter().filter(|(id, _)| *id == self.group.topic_id).map(|(_, index)| *index).collect()
    }

    fn record_invoke(&self, epoch: i32) {
        let (group, member, owned) = (GROUP.to_owned(), self.id(), self.parts(&self.owned));
        self.group.base.record(Event::Consumer(ConsumerEvent::HeartbeatInvoke {
            group,
            member,
            epoch,
            owned,
        }));
    }

    fn count(&self, what: &str) {
        self.guide.log.note(&self.guide.name, format_args!("{what}"));
        self.guide.log.count(what, 1);
    }
}

fn by_topic(partitions: &BTreeSet<TopicPartition>) -> Vec<RequestTopicPartitions> {
    let mut topics = BTreeMap::<Uuid, Vec<i32>>::new();
    for (topic_id, index) in partitions {
        topics.entry(*topic_id).or_default().push(*index);
    }
    topics.into_iter().map(|(topic_id, partitions)| RequestTopicPartitions { topic_id, partitions }).collect()
}
