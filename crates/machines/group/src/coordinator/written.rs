//! Handles the state machine's replies, and resumes the work that was waiting for the journal.

use super::{
    Coordinator, context::PendingAction, event::CommandId, output::GroupResponse,
    rebalance::WRITE_RETRY_BACKOFF_MS, timers::Timer,
};
use crate::{GroupError, GroupId, Notice, Output, Reply};

/// Converts a reply to a result. A missing reply means that the outcome is unknown and that the coordinator's epoch has ended.
fn reply_to_result(reply: Option<&Reply>) -> Result<(), GroupError> {
    match reply {
        Some(
            Reply::Done
            | Reply::Expired(_)
            | Reply::Consumer(_)
            | Reply::Share(_)
            | Reply::Streams(_)
            | Reply::Delivered(_),
        ) => Ok(()),
        Some(Reply::Refused(error)) => Err(*error),
        Some(Reply::Full) => Err(GroupError::CoordinatorNotAvailable),
        Some(Reply::TooLarge) => Err(GroupError::TooLarge),
        Some(Reply::Fenced) | None => Err(GroupError::NotCoordinator),
    }
}

impl Coordinator {
    pub(crate) fn on_reply(&mut self, ticket: CommandId, reply: Option<Reply>) {
        let Some(pending) = self.context.take_pending(ticket) else { return };
        let result = reply_to_result(reply.as_ref());
        match pending {
            PendingAction::RecordEmpty { group, generation } => {
                if result.is_ok() {
                    self.context.emit(Output::Notice(Notice::Empty { group, generation }));
                } else {
                    self.context.set_timer(Timer::RecordEmpty(group), WRITE_RETRY_BACKOFF_MS);
                }
            }
            PendingAction::Assign { group, generation, assignments } => {
                if let Ok(mut handle) = self.classic_group_handle(&group) {
                    // Compare tickets, because a group that was deleted and created again may have the same generation id.
                    if handle.group.assigning == Some(ticket) {
                        handle.on_assignment_written(generation, assignments, result);
                    }
                }
            }
            PendingAction::StaticReplacement(replacement) => {
                if let Ok(mut handle) = self.classic_group_handle(&replacement.group.clone()) {
                    handle.on_replacement_written(*replacement, result);
                }
            }
            PendingAction::Offsets(token, results) => {
                self.context.respond(token, GroupResponse::Offsets(result.map(|()| results)));
            }
            PendingAction::DeleteGroup(token, group) => {
                // Another client may have deleted the group first.
                let exists = self.groups.contains_key(&group)
                    || self.has_member_epochs(&group)
                    || self.shares.contains_key(&group);
                let result = if exists { result } else { Err(GroupError::GroupIdNotFound) };
                if result.is_ok() {
                    self.drop_if_deleted(&group, ticket);
                    self.drop_share_if_deleted(&group, ticket);
                }
                self.context.respond(token, GroupResponse::DeleteGroup(result));
            }
            PendingAction::Consumer(forwarded) => match reply {
                Some(Reply::Consumer(reply)) => self.on_consumer_reply(ticket, forwarded, *reply),
                _ => self.context.refuse_consumer_request(&forwarded, GroupError::NotCoordinator),
            },
            PendingAction::Share(pending) => match reply {
                Some(Reply::Share(reply)) => self.on_share_reply(ticket, pending, *reply),
                _ => self.context.abandon_share_request(&pending),
            },
            PendingAction::Streams(pending) => match reply {
                Some(Reply::Streams(reply)) => self.on_streams_reply(ticket, pending, *reply),
                _ => self.context.abandon_streams_request(&pending),
            },
            PendingAction::Expire => {
                if let Some(Reply::Expired(gone)) = reply {
                    gone.iter().for_each(|group| self.drop_if_deleted(group, ticket));
                }
                let after = self.expiry_cursor.take();
                if result.is_ok() && after.is_some() {
                    self.expire_offsets_after(after);
                }
            }
        }
    }

    /// Drops a classic, consumer or streams group that did not exist after the command `ticket`, unless it was joined or written since.
    fn drop_if_deleted(&mut self, id: &GroupId, ticket: CommandId) {
        let gone = |group: &super::ClassicGroup| group.has_no_members() && group.last_write < ticket;
        if self.groups.get(id).is_some_and(gone)
            || self.consumers.get(id).is_some_and(|entry| entry.upgrade_ticket < ticket)
            || self.streams.get(id).is_some_and(|entry| entry.last_join < ticket)
        {
            self.groups.remove(id);
            self.consumers.remove(id);
            self.streams.remove(id);
            self.context.emit(Output::Notice(Notice::Dead { group: id.clone() }));
        }
    }
}
