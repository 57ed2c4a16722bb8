//! StreamsGroupHeartbeat: members join, report the tasks that they run, and leave. A static member (KIP-345) takes over the tasks of its
//! predecessor, but only after the predecessor has left.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    HeldTasks, StreamsHeartbeat, StreamsMember, StreamsProfile, StreamsProgress, StreamsResponse,
    StreamsStatus, TaskAssignment, TaskId, TaskOffsets, Topology, draft::StreamsGroupDraft,
};
use crate::{GroupError, LEAVE_EPOCH, MemberState, Refusal, STATIC_LEAVE_EPOCH};

impl StreamsGroupDraft<'_> {
    pub(super) fn heartbeat(&mut self) -> Result<StreamsResponse, Refusal> {
        let request = self.request;
        if request.requests_shutdown {
            self.group.header.shutdown_requester.get_or_insert_with(|| request.member.clone());
        }
        let known = match request.epoch {
            ..0 => return self.leave(),
            0 => self.admit_member()?,
            1.. => Some(self.sender().and_then(|member| check_epoch(member, request))?),
        };
        let topology = self.accept_topology()?;
        let before = known.clone().unwrap_or_default();
        let profile = self.update_member(&before, &topology);
        let has_member_changed = known.is_none() || needs_new_epoch(&before.profile, &profile);
        let problem = self.update_epoch(&topology, has_member_changed)?;
        if problem.is_none() {
            self.check_owned_tasks(&topology)?;
        }
        let delay = self.update_target_assignments(&topology);
        let progress = self.group.reconcile(&request.member, request.owned.as_ref());

        let have_tasks_changed = progress != before.progress && progress.assigned != before.progress.assigned;
        if profile.endpoint != before.profile.endpoint || (have_tasks_changed && profile.endpoint.is_some()) {
            self.group.header.endpoint_epoch = self.group.header.endpoint_epoch.wrapping_add(1);
        }
        // A member with another epoch or other tasks may have missed a response, so its assignment is sent again.
        let is_behind = request.epoch != before.progress.epoch
            || request.owned.as_ref().is_some_and(|owned| *owned != progress.assigned.to_assignment());
        let needs_assignment = request.epoch == 0 || have_tasks_changed || is_behind;
        let statuses = [
            stale_topology(&profile, &topology),
            delay,
            problem.map(StreamsStatus::NotReady),
            self.group.header.shutdown_requester.clone().map(StreamsStatus::Shutdown),
            missing_tags(&profile, &request.config.rack_aware_tags),
        ];
        Ok(StreamsResponse {
            epoch: progress.epoch,
            assigned: needs_assignment.then(|| progress.assigned.to_assignment()),
            statuses: statuses.into_iter().flatten().collect(),
            group: Arc::new(self.group.clone()),
        })
    }

    /// Returns the member that sent the heartbeat. If the heartbeat has an instance id, the member must be that id's current holder.
    fn sender(&self) -> Result<StreamsMember, Refusal> {
        let StreamsHeartbeat { group, member: id, instance, .. } = self.request;
        if let Some(instance) = instance {
            Refusal::check_instance_holder(id, instance, self.group.static_member(instance))?;
        }
        self.group.member(id.as_str()).cloned().ok_or_else(|| Refusal::unknown_member(group, id))
    }

    /// Returns the state that a joining member continues with: its own if it rejoins, or that of its static predecessor, which is removed.
    /// Returns None for a new member.
    fn admit_member(&mut self) -> Result<Option<StreamsMember>, Refusal> {
        let StreamsHeartbeat { member: id, instance, config, .. } = self.request;
        let mut known = self.group.member(id.as_str()).cloned();
        if let Some(instance) = instance
            && let Some(holder) = self.group.static_member(instance).filter(|holder| *holder != id).cloned()
        {
            let predecessor = self.group.member(holder.as_str()).cloned().unwrap_or_default();
            if predecessor.progress.epoch != STATIC_LEAVE_EPOCH || known.is_some() {
                return Err(Refusal::unreleased_instance(id, instance, &holder));
            }
            self.group.set_member(&holder, None);
            known = Some(predecessor);
        }
        let members_max = config.members_max;
        if known.is_none() && self.group.member_count() >= members_max {
            let message =
                format!("The streams group has reached its maximum capacity of {members_max} members.");
            return Err(Refusal::new(GroupError::GroupMaxSizeReached, message));
        }
        Ok(known)
    }

    /// Stores the fields of the heartbeat in its member, and returns the member's new profile.
    fn update_member(&mut self, before: &StreamsMember, topology: &Topology) -> Arc<StreamsProfile> {
        let request = self.request;
        let profile = Arc::new(updated_profile(&before.profile, request));
        let mut progress = Arc::clone(&before.progress);
        if profile.process != before.profile.process && request.epoch == 0 {
            // The member has moved to another process, in which other members may already hold some of its tasks.
            let is_free =
                |task: &TaskId| !self.group.is_held_in_process(task, &profile.process, &request.member);
            let progress = Arc::make_mut(&mut progress);
            progress.assigned.active.retain(|task, _| is_free(task));
            progress.assigned.standby.retain(is_free);
            progress.state = MemberState::Unreleased;
        }
        let updated = |sent: &Option<TaskOffsets>, stored: &TaskOffsets| match sent {
            Some(sent) => self.of_existing_tasks(sent, topology),
            None => Arc::clone(stored),
        };
        let member = StreamsMember {
            profile: Arc::clone(&profile),
            progress,
            target: Arc::clone(&before.target),
            offsets: updated(&request.offsets, &before.offsets),
            end_offsets: updated(&request.end_offsets, &before.end_offsets),
        };
        self.group.set_member(&request.member, Some(member));
        profile
    }

    /// Keeps the offsets of the topology's tasks. A state directory can also have the tasks of earlier topologies.
    fn of_existing_tasks(&self, offsets: &TaskOffsets, topology: &Topology) -> TaskOffsets {
        let existing = topology.subtopologies.iter().flat_map(|(id, subtopology)| {
            let task = |partition| TaskId { subtopology: Arc::clone(id), partition };
            offsets.range(task(0)..task(subtopology.task_count(self.topics)))
        });
        Arc::new(existing.map(|(task, offset)| (task.clone(), *offset)).collect())
    }

    /// Checks that the tasks that the member reports exist. A task that is still held may be from a topic that was recreated smaller.
    fn check_owned_tasks(&self, topology: &Topology) -> Result<(), Refusal> {
        let invalid = |message| Err(Refusal::new(GroupError::InvalidRequest, message));
        let owned = self.request.owned.iter().flat_map(|owned| owned.active.iter().chain(&owned.standby));
        let mut counts = BTreeMap::new();
        for TaskId { subtopology: id, partition } in
            owned.filter(|task| self.group.holders(task).next().is_none())
        {
            let Some(subtopology) = topology.subtopologies.get(id) else {
                return invalid(format!("Subtopology {id} does not exist in the topology."));
            };
            let count = *counts.entry(id).or_insert_with(|| subtopology.task_count(self.topics));
            if !(0..count).contains(partition) {
                return invalid(format!(
                    "Task {partition} for subtopology {id} is invalid. Number of tasks for this subtopology: {count}"
                ));
            }
        }
        Ok(())
    }

    fn leave(&mut self) -> Result<StreamsResponse, Refusal> {
        let (mut member, StreamsHeartbeat { member: id, epoch, .. }) = (self.sender()?, self.request);
        if *epoch == LEAVE_EPOCH {
            self.group.remove_member(id);
        } else {
            member.progress = Arc::new(StreamsProgress {
                epoch: STATIC_LEAVE_EPOCH,
                previous_epoch: STATIC_LEAVE_EPOCH,
                state: MemberState::Stable,
                assigned: member.progress.assigned.clone(),
                revoking: HeldTasks::default(),
            });
            self.group.set_member(id, Some(member));
        }
        let group = Arc::new(self.group.clone());
        Ok(StreamsResponse { epoch: *epoch, assigned: None, statuses: Vec::new(), group })
    }
}

/// Checks the member epoch of a heartbeat. The previous epoch is accepted if the member runs only tasks that are still assigned to it,
/// because then it only missed a response. That response may have promoted a standby task.
fn check_epoch(member: StreamsMember, request: &StreamsHeartbeat) -> Result<StreamsMember, Refusal> {
    let StreamsProgress { epoch, previous_epoch, assigned, .. } = &*member.progress;
    let is_assigned = |owned: &TaskAssignment| {
        let mut must_be_active = owned.active.iter().chain(owned.standby.difference(&assigned.standby));
        must_be_active.all(|task| assigned.active.contains_key(task))
    };
    let missed_response =
        || request.epoch == *previous_epoch && request.owned.as_ref().is_some_and(is_assigned);
    if request.epoch == *epoch || missed_response() {
        return Ok(member);
    }
    Err(Refusal::fenced_epoch("streams", request.epoch, *epoch))
}

fn updated_profile(old: &StreamsProfile, request: &StreamsHeartbeat) -> StreamsProfile {
    StreamsProfile {
        instance: request.instance.as_ref().or(old.instance.as_ref()).cloned(),
        rack: request.rack.as_ref().or(old.rack.as_ref()).cloned(),
        client_id: Arc::clone(&request.client_id),
        client_host: Arc::clone(&request.client_host),
        rebalance_timeout_ms: request.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
        topology_epoch: request.topology.as_ref().map_or(old.topology_epoch, |topology| topology.epoch),
        process: Arc::clone(request.process.as_ref().unwrap_or(&old.process)),
        endpoint: request.endpoint.as_ref().or(old.endpoint.as_ref().filter(|_| request.epoch > 0)).cloned(),
        tags: request.tags.as_ref().unwrap_or(&old.tags).clone(),
    }
}

/// Returns whether a change of a member's profile starts a rebalance. A static member may return with another address without one.
fn needs_new_epoch(old: &StreamsProfile, new: &StreamsProfile) -> bool {
    if new.instance.is_none() {
        return old != new;
    }
    (old.topology_epoch, &old.process, &old.rack, &old.tags)
        != (new.topology_epoch, &new.process, &new.rack, &new.tags)
}

fn stale_topology(profile: &StreamsProfile, topology: &Topology) -> Option<StreamsStatus> {
    let (member, group) = (profile.topology_epoch, topology.epoch);
    (member < group).then_some(StreamsStatus::StaleTopology { member, group })
}

fn missing_tags(profile: &StreamsProfile, required: &[String]) -> Option<StreamsStatus> {
    let missing: Vec<_> =
        required.iter().filter(|tag| !profile.tags.contains_key(tag.as_str())).cloned().collect();
    (!missing.is_empty()).then_some(StreamsStatus::MissingTags(missing))
}
