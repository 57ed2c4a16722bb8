//! Replies of the machine: what waited for the journal goes on.

use super::{
    Coordinator, context::Pending, event::Ticket, output::Answer, rebalance::EMPTIED_RETRY_MS, timers::Timer,
};
use crate::{GroupError, GroupId, Notice, Output, Reply};

/// A reply as a result. Without one it is not known what took effect, and the epoch is over.
fn result(reply: Option<&Reply>) -> Result<(), GroupError> {
    match reply {
        Some(Reply::Done | Reply::Gone(_) | Reply::Consumer(_) | Reply::Share(_) | Reply::Delivered(_)) => {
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
        let result = result(reply.as_ref());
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
                    // A group that was deleted and made again may have the same generation.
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
                // Another client may have deleted it first.
                let known = self.groups.contains_key(&group)
                    || self.consumers.contains_key(&group)
                    || self.shares.contains_key(&group);
                let result = if known { result } else { Err(GroupError::GroupIdNotFound) };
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
                if let Some(Reply::Gone(gone)) = reply {
                    gone.iter().for_each(|group| self.forget_if_gone(group, ticket));
                }
                let after = self.expiring.take();
                if result.is_ok() && after.is_some() {
                    self.expire_from(after);
                }
            }
        }
    }

    /// The machine had no such group at a command; nor has it now, if nothing was written since.
    fn forget_if_gone(&mut self, id: &GroupId, at: Ticket) {
        let gone = |group: &super::Group| group.is_deserted() && group.last_write < at;
        if self.groups.get(id).is_some_and(gone)
            || self.consumers.get(id).is_some_and(|known| known.since < at)
        {
            self.groups.remove(id);
            self.consumers.remove(id);
            self.context.give(Output::Notice(Notice::Dead { group: id.clone() }));
        }
    }
}
