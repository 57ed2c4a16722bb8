//! A member of a streams group, which is one thread of a process. It sends its topology, process id and endpoint only when it
//! joins. It reports its tasks when they change, and after any error.

use std::collections::{BTreeMap, BTreeSet};

use klamm_checker::{ConsumerEvent, Event, Part};
use klamm_protocol::{
    ErrorCode, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    streams_group_heartbeat::{Endpoint, TopicPartition},
};

use super::{
    GROUP, Group, SteadyMember,
    topology::{Task, Tasks, encode_tasks, source_tasks},
};
use crate::{
    client::{Client, Lost},
    guide::Guide,
    model::Phase,
};

/// The member epochs that join and leave.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
/// No group has this endpoint epoch, so the response lists the endpoints.
const NO_ENDPOINT_EPOCH: i32 = -1;

const REBALANCE_TIMEOUT_MS: i32 = 1000;
/// The longest pause between the heartbeats of a healthy member.
const HEARTBEAT_MS_MAX: u64 = 150;
/// The longest stall. It may outlast the session and the rebalance timeout.
const STALL_MS_MAX: u64 = 3000;

pub(super) struct Member<'a> {
    group: &'a Group,
    guide: Guide,
    /// The process id, which is also the host of the endpoint.
    process: String,
    version: i16,
    restarts: u32,
    epoch: i32,
    endpoint_epoch: i32,
    /// The latest assignment.
    assigned: Tasks,
    /// The latest assignment, and the tasks that the member has not revoked yet.
    owned: Tasks,
    /// The time at which the pending revocation completes.
    revoke_at: Option<u64>,
    /// The highest epoch in which the member gave up tasks.
    revocation_epoch: i32,
    sends_owned: bool,
}

impl<'a> Member<'a> {
    pub(super) fn new(group: &'a Group, mut guide: Guide, process: String) -> Self {
        let version = *guide.rng.pick(&[0, 1]);
        Self {
            group,
            guide,
            process,
            version,
            restarts: 0,
            epoch: JOIN,
            endpoint_epoch: NO_ENDPOINT_EPOCH,
            assigned: Tasks::default(),
            owned: Tasks::default(),
            revoke_at: None,
            revocation_epoch: JOIN,
            sends_owned: true,
        }
    }

    /// Runs until the group is judged.
    pub(super) async fn run(mut self) {
        // Members start at different times, so that tasks move even in a short run.
        self.guide.pause(STALL_MS_MAX).await;
        while !self.group.is_over.get() {
            let mut client = self.guide.coordinator(GROUP).await;
            if let Err(lost) = self.use_connection(&mut client).await {
                self.guide.log.note(&self.guide.name, format_args!("lost its connection: {lost}"));
                self.group.base.lost(&lost);
            }
            self.sends_owned = true;
            self.group.steady.borrow_mut().remove(&self.id());
            self.guide.pause(HEARTBEAT_MS_MAX).await;
        }
    }

    /// Sends heartbeats until the first error.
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
            0..4 => return self.leave(client).await.map(|()| false),
            4 => {
                self.count("streams member crashes");
                self.restart();
                self.guide.pause(STALL_MS_MAX).await;
                return Ok(false);
            }
            5..8 => {
                self.count("streams member stalls");
                self.guide.pause(STALL_MS_MAX).await;
                self.commit_owned(client).await?;
            }
            8..20 => return self.group.base.fetch_offsets(client).await,
            20..70 => self.commit_owned(client).await?,
            _ => {}
        }
        Ok(true)
    }

    /// Returns whether the heartbeat succeeded.
    async fn heartbeat(&mut self, client: &mut Client) -> Result<bool, Lost> {
        let (phase, now, sent_epoch) = (self.group.base.phase(), self.guide.log.millis(), self.epoch);
        let has_faults = phase == Phase::Producing;
        let mut revoked = BTreeSet::new();
        if self.revoke_at.take_if(|at| *at <= now || !has_faults).is_some() {
            revoked = &self.owned.active - &self.assigned.active;
            self.revoke();
        }
        if phase == Phase::Reading {
            // The endpoint epoch need not be durable, so it may repeat after a restart.
            self.endpoint_epoch = NO_ENDPOINT_EPOCH;
        }
        self.record_invoke(sent_epoch);
        client.send(self.version, &self.request()).await?;
        if has_faults && !revoked.is_empty() && self.guide.rng.one_in(20) {
            self.group.base.model.borrow_mut().crash_wish = Some("a revocation is confirmed");
        }
        let reply = client.receive().await?;
        let response = reply.decode::<StreamsGroupHeartbeatRequest<'_>>()?;
        if response.error_code.is_err() {
            self.failed(&response);
            return Ok(false);
        }
        if has_faults && response.active_tasks.is_some() && self.guide.rng.one_in(8) {
            self.count("response with an assignment lost");
            return Ok(false);
        }
        self.succeeded(&response)?;
        if phase == Phase::Reading {
            self.record_steady(&response);
        }
        if has_faults && self.epoch > sent_epoch && !revoked.is_empty() {
            self.count("work: revocations confirmed");
            if let Some(task) = source_tasks(&(&revoked - &self.owned.active)).pop() {
                self.commit_fenced(client, &self.id(), sent_epoch, task, "revoked the task").await?;
            }
        }
        Ok(true)
    }

    fn request(&self) -> StreamsGroupHeartbeatRequest<'static> {
        let mut request = self.bare_request(self.epoch);
        if self.epoch == JOIN {
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS;
            request.topology = Some(self.group.application.topology());
            request.process_id = Some(self.process.clone().into());
            request.user_endpoint = Some(Endpoint { host: self.process.clone().into(), port: 8080 });
            request.client_tags = Some(Vec::new());
        }
        if self.sends_owned {
            request.active_tasks = Some(encode_tasks(&self.owned.active));
            request.standby_tasks = Some(encode_tasks(&self.owned.standby));
            request.warmup_tasks = Some(Vec::new());
        }
        request
    }

    fn bare_request(&self, member_epoch: i32) -> StreamsGroupHeartbeatRequest<'static> {
        StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id().into(),
            member_epoch,
            endpoint_information_epoch: self.endpoint_epoch,
            ..Default::default()
        }
    }

    fn succeeded(&mut self, response: &StreamsGroupHeartbeatResponse<'_>) -> Result<(), Lost> {
        let epoch = response.member_epoch;
        (self.epoch, self.endpoint_epoch) = (epoch, response.endpoint_information_epoch);
        self.sends_owned = false;
        for status in response.status.iter().flatten() {
            self.guide.log.note(&self.guide.name, format_args!("has the status {}", status.status_detail));
        }
        match (&response.active_tasks, &response.standby_tasks, &response.warmup_tasks) {
            (None, None, None) => {}
            (Some(active), Some(standby), Some(warmup)) if warmup.is_empty() => {
                let active = self.group.application.decode_tasks(active)?;
                let standby = self.group.application.decode_tasks(standby)?;
                self.assign(Tasks { active, standby });
            }
            lists => return Err(Lost::BadResponse(format!("unexpected task lists: {lists:?}"))),
        }
        for (group, assigned) in self.checker_groups(&self.assigned) {
            let event = ConsumerEvent::HeartbeatOk { group, member: self.id(), epoch, assigned };
            self.group.base.record(Event::Consumer(event));
        }
        Ok(())
    }

    fn assign(&mut self, tasks: Tasks) {
        self.guide.log.note(&self.guide.name, format_args!("is assigned {tasks:?} in epoch {}", self.epoch));
        if !tasks.active.is_disjoint(&tasks.standby) {
            self.group.base.refuse(format!("{} is assigned a task in both roles: {tasks:?}", self.id()));
        }
        for task in &tasks.active {
            let mut epochs = self.group.active_epochs.borrow_mut();
            let highest = epochs.entry(*task).or_default();
            *highest = self.epoch.max(*highest);
        }
        self.owned.active.extend(&tasks.active);
        self.owned.standby.extend(&tasks.standby);
        // A promotion replaces the standby at once, and needs no revocation.
        self.owned.standby.retain(|task| !tasks.active.contains(task));
        self.sends_owned = tasks != self.assigned;
        self.assigned = tasks;
        if self.owned != self.assigned && self.revoke_at.is_none() {
            let delay_max = if self.guide.rng.one_in(15) { STALL_MS_MAX } else { 500 };
            self.revoke_at = Some(self.guide.log.millis() + self.guide.rng.within(0..delay_max));
        }
    }

    fn revoke(&mut self) {
        self.owned.clone_from(&self.assigned);
        self.revocation_epoch = self.revocation_epoch.max(self.epoch);
        self.sends_owned = true;
    }

    fn failed(&mut self, response: &StreamsGroupHeartbeatResponse<'_>) {
        let (error, message) = (response.error_code, response.error_message.as_deref().unwrap_or_default());
        self.guide
            .log
            .note(&self.guide.name, format_args!("fails in epoch {}: {error:?} {message}", self.epoch));
        self.check_error("a heartbeat", error);
        if self.is_fenced(error) {
            self.count("work: streams members fenced");
            self.drop_membership();
        }
    }

    /// Returns whether the error says that the coordinator does not know this member in this epoch.
    fn is_fenced(&self, error: ErrorCode) -> bool {
        match error {
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH => true,
            // A replaced coordinator may know the group only from before its first member.
            ErrorCode::GROUP_ID_NOT_FOUND => self.guide.brokers > 1,
            _ => false,
        }
    }

    fn check_error(&self, request: &str, error: ErrorCode) {
        if error.is_err() && !self.is_fenced(error) {
            self.group.base.expect_retriable(request, error);
        }
    }

    /// Commits for one of the active tasks. If that task has an owner in a later epoch, the coordinator has removed this member.
    async fn commit_owned(&mut self, client: &mut Client) -> Result<(), Lost> {
        let tasks = source_tasks(&self.owned.active);
        if tasks.is_empty() {
            return Ok(());
        }
        let task = *self.guide.rng.pick(&tasks);
        let highest_epoch = self.group.active_epochs.borrow()[&task];
        // A replaced coordinator may hand back a task that the member revoked in this epoch.
        if highest_epoch > self.epoch && self.epoch > self.revocation_epoch {
            self.commit_fenced(client, &self.id(), self.epoch, task, "was removed").await
        } else {
            self.commit(client, &self.id(), self.epoch, task).await.map(drop)
        }
    }

    /// Sends a commit that the coordinator must refuse.
    async fn commit_fenced(
        &self,
        client: &mut Client,
        id: &str,
        epoch: i32,
        task: Task,
        reason: &str,
    ) -> Result<(), Lost> {
        self.count(&format!("work: commits of a member that {reason}"));
        if self.commit(client, id, epoch, task).await? {
            self.group
                .base
                .refuse(format!("{id} committed for {task:?} with epoch {epoch} after it {reason}"));
        }
        Ok(())
    }

    /// Returns whether the commit was accepted.
    async fn commit(&self, client: &mut Client, id: &str, epoch: i32, task: Task) -> Result<bool, Lost> {
        let error = self.group.base.commit(client, id, None, epoch, task.partition).await?;
        if error != ErrorCode::STALE_MEMBER_EPOCH {
            self.check_error("a commit", error);
        }
        Ok(error.is_ok())
    }

    /// Leaves the group without retries, as a closing client does.
    async fn leave(&mut self, client: &mut Client) -> Result<(), Lost> {
        let (request, epoch) = (self.bare_request(LEAVE), self.epoch);
        let task = source_tasks(&self.owned.active).pop();
        self.count("work: streams members that left");
        self.restart();
        let reply = client.call(self.version, &request).await?;
        let error = reply.decode::<StreamsGroupHeartbeatRequest<'_>>()?.error_code;
        self.check_error("leaving", error);
        if error.is_ok()
            && let Some(task) = task
        {
            self.commit_fenced(client, &request.member_id, epoch, task, "left").await?;
        }
        self.guide.pause(STALL_MS_MAX / 2).await;
        Ok(())
    }

    /// Replaces the thread with one that has another member id.
    fn restart(&mut self) {
        self.drop_membership();
        self.record_invoke(LEAVE);
        self.restarts += 1;
    }

    fn drop_membership(&mut self) {
        self.assigned = Tasks::default();
        self.revoke();
        (self.epoch, self.revoke_at) = (JOIN, None);
    }

    fn id(&self) -> String {
        format!("{}-{}", self.guide.name, self.restarts)
    }

    /// Returns the member's two groups in the checker, each with the tasks that are exclusive in it.
    fn checker_groups(&self, tasks: &Tasks) -> [(String, Vec<Part>); 2] {
        [
            (GROUP.to_owned(), tasks.active.iter().copied().map(Task::part).collect()),
            (self.process.clone(), tasks.active.union(&tasks.standby).copied().map(Task::part).collect()),
        ]
    }

    fn record_invoke(&self, epoch: i32) {
        for (group, owned) in self.checker_groups(&self.owned) {
            let event = ConsumerEvent::HeartbeatInvoke { group, member: self.id(), epoch, owned };
            self.group.base.record(Event::Consumer(event));
        }
    }

    fn record_steady(&self, response: &StreamsGroupHeartbeatResponse<'_>) {
        let of_source = |topics: &[TopicPartition<'_>]| -> Vec<Task> {
            let source = topics.iter().filter(|listed| listed.topic == self.group.base.topic);
            source
                .flat_map(|listed| &listed.partitions)
                .map(|&partition| Task { subtopology: 0, partition })
                .collect()
        };
        let mut endpoints = BTreeMap::<String, Tasks>::new();
        for endpoint in response.partitions_by_user_endpoint.iter().flatten() {
            let tasks = endpoints.entry(endpoint.user_endpoint.host.to_string()).or_default();
            tasks.active.extend(of_source(&endpoint.active_partitions));
            tasks.standby.extend(of_source(&endpoint.standby_partitions));
        }
        let member = SteadyMember { process: self.process.clone(), owned: self.owned.clone(), endpoints };
        self.group.steady.borrow_mut().insert(self.id(), member);
    }

    fn count(&self, event: &str) {
        self.guide.log.note(&self.guide.name, format_args!("{event}"));
        self.guide.log.count(event, 1);
    }
}
