//! The state that all groups of a coordinator share (settings, timers, outputs, commands in flight), and the handle that pairs it with one
//! classic group.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use klamm_model::Epoch;

use super::{
    config::GroupConfig,
    event::{CommandId, RequestToken},
    group::{ClassicGroup, Member},
    output::{GroupResponse, JoinErrorResponse, Output},
    timers::{Timer, Timers},
};
use crate::{
    GroupError, GroupId, MemberId, Refusal, Request, ShareOperation, consumer::Operation,
    streams::StreamsOperation,
};

/// The action to take when the state machine's reply to a command arrives.
#[derive(Debug)]
pub(crate) enum PendingAction {
    /// The command records that the group is empty. It is retried if it is refused.
    RecordEmpty { group: GroupId, generation: i32 },
    /// The command records a generation. The members then receive the leader's assignments.
    Assign { group: GroupId, generation: i32, assignments: BTreeMap<MemberId, Bytes> },
    /// The command records a static member's new member id. The member then receives its JoinGroup response.
    StaticReplacement(Box<StaticReplacement>),
    /// The command commits or deletes offsets. The client then receives these per-partition results.
    Offsets(RequestToken, Vec<Result<(), GroupError>>),
    /// The command deletes a group. The coordinator then drops its own state of the group, and responds.
    DeleteGroup(RequestToken, GroupId),
    /// The command expires offsets. The scan then continues with the next groups.
    Expire,
    /// The command is a request about a consumer group, which the state machine decides.
    Consumer(PendingConsumerRequest),
    /// The command is a request about a share group, which the state machine decides.
    Share(PendingShareRequest),
    /// The command is a request about a streams group, which the state machine decides.
    Streams(PendingStreamsRequest),
}

/// An operation that is waiting for the state machine's reply.
#[derive(Debug)]
pub(crate) struct PendingRequest<O> {
    pub(crate) group: GroupId,
    /// The client request to respond to; None if a timer triggered the operation.
    pub(crate) token: Option<RequestToken>,
    pub(crate) operation: Arc<O>,
}

pub(crate) type PendingConsumerRequest = PendingRequest<Operation>;
pub(crate) type PendingShareRequest = PendingRequest<ShareOperation>;
pub(crate) type PendingStreamsRequest = PendingRequest<StreamsOperation>;

#[derive(Debug)]
pub(crate) struct StaticReplacement {
    pub(crate) group: GroupId,
    pub(crate) member: MemberId,
    pub(crate) token: RequestToken,
    /// The leader's id before the replacement. A member that can't skip the assignment must not learn that it is the leader.
    pub(crate) leader_before: Option<MemberId>,
    pub(crate) can_skip_assignment: bool,
    /// The member that had the instance id before. It is restored if the write fails.
    pub(crate) before: Member,
}

#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) config: Arc<GroupConfig>,
    pub(crate) timers: Timers,
    pub(crate) now_ms: u64,
    epoch: Epoch,
    outputs: Vec<Output>,
    in_flight: BTreeMap<CommandId, PendingAction>,
    next_ticket: CommandId,
}

impl Context {
    pub(crate) fn new(epoch: Epoch, config: GroupConfig, now_ms: u64) -> Self {
        let (timers, outputs, in_flight) = <_>::default();
        Self {
            config: Arc::new(config),
            timers,
            now_ms,
            epoch,
            outputs,
            in_flight,
            next_ticket: CommandId(1),
        }
    }

    pub(crate) fn emit(&mut self, output: Output) {
        self.outputs.push(output);
    }

    pub(crate) fn respond(&mut self, token: RequestToken, response: GroupResponse) {
        self.emit(Output::Respond(token, response));
    }

    pub(crate) fn refuse_join(&mut self, token: RequestToken, error: GroupError, member: &MemberId) {
        self.respond(token, GroupResponse::Join(Err(JoinErrorResponse { error, member: member.clone() })));
    }

    pub(crate) fn refuse_consumer_request(&mut self, forwarded: &PendingConsumerRequest, error: GroupError) {
        if let Some(token) = forwarded.token {
            self.respond(token, forwarded.operation.error_response(error));
        }
    }

    pub(crate) fn abandon_share_request(&mut self, pending: &PendingShareRequest) {
        if let Some(token) = pending.token {
            self.respond(
                token,
                GroupResponse::Share(Err(Refusal { error: GroupError::NotCoordinator, message: None })),
            );
        }
    }

    pub(crate) fn abandon_streams_request(&mut self, pending: &PendingStreamsRequest) {
        if let Some(token) = pending.token {
            self.respond(token, pending.operation.error_response(GroupError::NotCoordinator.into()));
        }
    }

    pub(crate) fn submit(&mut self, request: Request, pending: PendingAction) -> CommandId {
        let ticket = self.next_ticket;
        self.next_ticket.0 += 1;
        self.in_flight.insert(ticket, pending);
        self.emit(Output::Submit(ticket, request.with_epoch(self.epoch)));
        ticket
    }

    pub(crate) fn take_pending(&mut self, ticket: CommandId) -> Option<PendingAction> {
        self.in_flight.remove(&ticket)
    }

    /// Handles a refused replacement whose member has itself been replaced since. The later replacement inherits the predecessor, so that
    /// it rolls back to the member that the journal has.
    pub(crate) fn pass_rollback_to_next_replacement(&mut self, refused: StaticReplacement) {
        let next = self.in_flight.values_mut().find_map(|pending| match pending {
            PendingAction::StaticReplacement(next)
                if next.group == refused.group && next.before.id == refused.member =>
            {
                Some(next)
            }
            _ => None,
        });
        if let Some(next) = next {
            next.before = refused.before;
        }
    }

    /// Fails the requests of all commands in flight with NOT_COORDINATOR, because their replies will never be handled.
    pub(crate) fn abandon_pending_requests(&mut self) {
        for pending in std::mem::take(&mut self.in_flight).into_values() {
            match pending {
                PendingAction::Offsets(token, _) => {
                    self.respond(token, GroupResponse::Offsets(Err(GroupError::NotCoordinator)))
                }
                PendingAction::DeleteGroup(token, _) => {
                    self.respond(token, GroupResponse::DeleteGroup(Err(GroupError::NotCoordinator)))
                }
                PendingAction::Consumer(forwarded) => {
                    self.refuse_consumer_request(&forwarded, GroupError::NotCoordinator)
                }
                PendingAction::Share(pending) => self.abandon_share_request(&pending),
                PendingAction::Streams(pending) => self.abandon_streams_request(&pending),
                // The requests that wait for these commands are parked in their groups, and are failed there.
                PendingAction::RecordEmpty { .. }
                | PendingAction::Assign { .. }
                | PendingAction::StaticReplacement(_)
                | PendingAction::Expire => {}
            }
        }
    }

    /// Sets a timer to fire in `in_ms`. The delay is at least 1 ms, so that the loop over due timers terminates.
    pub(crate) fn set_timer(&mut self, timer: Timer, in_ms: u64) {
        self.timers.set(timer, self.now_ms + in_ms.max(1));
    }

    pub(crate) fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }
}

/// Mutable access to one classic group and to the coordinator's shared context, while an event is handled.
pub(crate) struct ClassicGroupHandle<'a> {
    pub(crate) id: &'a GroupId,
    pub(crate) group: &'a mut ClassicGroup,
    pub(crate) context: &'a mut Context,
}

impl ClassicGroupHandle<'_> {
    /// Submits a command that creates or updates the group's durable state, and remembers it as the group's last write.
    pub(crate) fn write(&mut self, request: Request, pending: PendingAction) -> CommandId {
        self.group.last_write = self.context.submit(request, pending);
        self.group.was_written = true;
        self.group.last_write
    }

    /// Restarts a member's session timer.
    pub(crate) fn renew_session(&mut self, member: &MemberId) {
        let known = &self.group.members[member];
        let session_ms = u64::try_from(known.session_timeout_ms).unwrap_or(0);
        self.context.set_timer(Timer::Session(self.id.clone(), member.clone()), session_ms);
    }

    /// Fails a member's parked JoinGroup and SyncGroup requests with `error`.
    pub(crate) fn fail_parked_requests(&mut self, member: &MemberId, error: GroupError) {
        if let Some(token) = self.group.take_join(member) {
            let response_member =
                if error == GroupError::UnknownMemberId { &MemberId::from("") } else { member };
            self.context.refuse_join(token, error, response_member);
        }
        if let Some(token) = self.group.members.get_mut(member).and_then(|member| member.sync.take()) {
            self.context.respond(token, GroupResponse::Sync(Err(error)));
        }
    }

    /// Removes a member or a pending member, fails its parked requests and cancels its session timer.
    pub(crate) fn remove(&mut self, member: &MemberId) {
        self.fail_parked_requests(member, GroupError::UnknownMemberId);
        self.context.timers.cancel(&Timer::Session(self.id.clone(), member.clone()));
        self.group.remove(member);
    }
}
