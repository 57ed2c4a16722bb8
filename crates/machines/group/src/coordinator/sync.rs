//! SyncGroup: the leader submits the assignments, and all members receive theirs once the generation is durable in the journal.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;

use super::{
    context::{ClassicGroupHandle, PendingAction},
    event::{RequestToken, Sync},
    group::GroupState,
    output::{GroupResponse, Output},
    timers::Timer,
};
use crate::{GroupError, MemberId, Notice, Request};

fn both_set_and_differ(sent: Option<&Arc<str>>, actual: Option<&Arc<str>>) -> bool {
    matches!((sent, actual), (Some(sent), Some(actual)) if sent != actual)
}

impl ClassicGroupHandle<'_> {
    fn check_sync(&self, sync: &Sync) -> Result<(), GroupError> {
        self.group.check_member(&sync.member, sync.instance.as_ref())?;
        if sync.generation != self.group.generation {
            return Err(GroupError::IllegalGeneration);
        }
        if both_set_and_differ(sync.protocol_type.as_ref(), self.group.protocol_type.as_ref())
            || both_set_and_differ(sync.protocol.as_ref(), self.group.protocol.as_ref())
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        if self.group.is(GroupState::PreparingRebalance) {
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    pub(crate) fn sync(&mut self, token: RequestToken, sync: Sync) {
        if let Err(error) = self.check_sync(&sync) {
            return self.context.respond(token, GroupResponse::Sync(Err(error)));
        }
        self.group.pending_sync.remove(&sync.member);
        if self.group.pending_sync.is_empty() {
            self.context.timers.cancel(&Timer::Sync(self.id.clone()));
        }
        if self.group.is(GroupState::Stable) {
            return self
                .context
                .respond(token, GroupResponse::Sync(Ok(self.group.sync_response(&sync.member))));
        }
        let member = self.group.members.get_mut(&sync.member).expect("checked");
        if let Some(superseded) = member.sync.replace(token) {
            self.context.respond(superseded, GroupResponse::Sync(Err(GroupError::RebalanceInProgress)));
        }
        // Each generation has one assignment. If the leader retries while its first one is being written, the new one is ignored.
        if self.group.is_leader(&sync.member) && self.group.assigning.is_none() {
            self.write_assignments(sync.assignments.into_iter().collect());
        }
    }

    fn write_assignments(&mut self, assignments: BTreeMap<MemberId, Bytes>) {
        let (group, generation) = (self.id.clone(), self.group.generation);
        let assignment_of = |member: &MemberId| assignments.get(member).cloned().unwrap_or_default();
        let record = self.group.to_generation(|member| assignment_of(&member.id));
        let request = Request::StoreGeneration { group: group.clone(), generation: record };
        let ticket = self.write(request, PendingAction::Assign { group, generation, assignments });
        self.group.assigning = Some(ticket);
    }

    /// Finishes a rebalance after the write of the assignment succeeded. If the write was refused, starts another rebalance.
    pub(crate) fn on_assignment_written(
        &mut self,
        generation: i32,
        mut assignments: BTreeMap<MemberId, Bytes>,
        result: Result<(), GroupError>,
    ) {
        if !self.group.is(GroupState::CompletingRebalance) || self.group.generation != generation {
            return; // another rebalance has started since, and failed the parked syncs
        }
        self.group.assigning = None;
        if let Err(error) = result {
            self.drop_assignments(error);
            return self.rebalance_or_complete_join();
        }
        for member in self.group.members.values_mut() {
            member.assignment = assignments.remove(&member.id).unwrap_or_default();
        }
        self.group.transition_to(GroupState::Stable);
        self.respond_to_syncs(Ok(()));
        let (group, members) = (self.id.clone(), self.group.members.len());
        self.context.emit(Output::Notice(Notice::Rebalanced { group, generation, members }));
    }
}
