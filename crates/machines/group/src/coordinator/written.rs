//! Handles the state machine's replies, and resumes the work that was waiting for the journal.

use super::{
    Coordinator, context::Pending, event::Ticket, output::Answer, rebalance::EMPTIED_RETRY_MS, timers::Timer,
};
use crate::{GroupError, GroupId, Notice, Output, Reply};

/// Converts a reply to a result. A missing reply means that the outcome is unknown and that the coordinator's epoch has ended.
fn reply_to_result(reply: Option<&Reply>) -> Result<(), GroupError> {
    match reply {
        Some(Reply::Done | Reply::Expired(_) | Reply::Consumer(_) | Reply::Share(_) | Reply::Delivered(_)) => {
            Ok(())
        }
        Some(Reply::Refused(error)) => Err(*error),
        Some(Reply::Full) => Err(GroupError::CoordinatorNotAvailable),
        Some(Reply::TooLarge) => Err(GroupError::TooLarge),
        Some(Reply::Fenced) | None => Err(GroupError::NotCoordinator),
    }
}

impl Coordinator {
    pub(crate) fn written(&mut self, ticket: Ticket, reply: Option<Reply>) {
        let Some(pending) = self.context.take_write(ticket) else { return };
        let result = reply_to_result(reply.as_ref());
        match pending {
            Pending::Emptied { group, generation } => {
                if result.is_ok() {
                    self.context.give(Output::Notice(Notice::Empty { group, generation }));
                } else {
                    self.context.set_timer(Timer::Emptied(group), EMPTIED_RETRY_MS);
                }
            }
            Pending::Assign { group, generation, assignments } => {
                if let Ok(mut turn) = self.turn_of(&group) {
                    // Compare tickets, because a group that was deleted and created again may have the same generation id.
                    if turn.group.assigning == Some(ticket) {
                        turn.assigned(generation, assignments, result);
                    }
                }
            }
            Pending::Renamed(renamed) => {
                if let Ok(mut turn) = self.turn_of(&renamed.group.clone()) {
                    turn.renamed(*renamed, result);
                }
            }
            Pending::Offsets(token, results) => {
                self.context.answer(token, Answer::Offsets(result.map(|()| results)));
            }
            Pending::DeleteGroup(token, group) => {
                // Another client may have deleted the group first.
                let exists = self.groups.contains_key(&group)
                    || self.consumers.contains_key(&group)
                    || self.shares.contains_key(&group);
                let result = if exists { result } else { Err(GroupError::GroupIdNotFound) };
                if result.is_ok() {
                    self.forget_if_gone(&group, ticket);
                    self.forget_share(&group, ticket);
                }
                self.context.answer(token, Answer::DeleteGroup(result));
            }
            Pending::Consumer(forwarded) => match reply {
                Some(Reply::Consumer(reply)) => self.consumer_replied(ticket, forwarded, *reply),
                _ => self.context.refuse(&forwarded, GroupError::NotCoordinator),
            },
            Pending::Share(pending) => match reply {
                Some(Reply::Share(reply)) => self.share_replied(ticket, pending, *reply),
                _ => self.context.abandon_share(&pending),
            },
            Pending::Expire => {
                if let Some(Reply::Expired(gone)) = reply {
                    gone.iter().for_each(|group| self.forget_if_gone(group, ticket));
                }
                let after = self.expiring.take();
                if result.is_ok() && after.is_some() {
                    self.expire_from(after);
                }
            }
        }
    }

    /// Drops a classic or consumer group that did not exist after the command `ticket`, unless it was joined or written since.
    fn forget_if_gone(&mut self, id: &GroupId, ticket: Ticket) {
        let gone = |group: &super::Group| group.is_deserted() && group.last_write < ticket;
        if self.groups.get(id).is_some_and(gone)
            || self.consumers.get(id).is_some_and(|entry| entry.since < ticket)
        {
            self.groups.remove(id);
            self.consumers.remove(id);
            self.context.give(Output::Notice(Notice::Dead { group: id.clone() }));
        }
    }
}
