//! The sticky task assignor. Its goals, in order of priority:
//!
//! 1. Each task is active on one member, and no process has a task twice.
//! 2. The members' numbers of active tasks differ by at most one, and so do their numbers of stateful ones, which do most of the work.
//!    No process has more than its members' share of either, rounded up.
//! 3. A task stays with its member. If it must move, it goes to a process that has its state, if one has capacity.
//! 4. Standby tasks even out the members' total numbers of tasks, and otherwise stay where they are.
//!
//! The time is O(n log n) in the number of tasks and their replicas.

mod loads;
mod quota;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use super::{StreamsMember, TaskAssignment, TaskId};
use loads::Loads;
use quota::Quota;

/// The maximum number of passes that move standby tasks to less loaded members. The first one does nearly all of the work.
const BALANCING_PASSES_MAX: usize = 8;

pub(super) struct Task {
    pub(super) id: TaskId,
    /// Whether the task has changelogs, and so can have standby replicas.
    pub(super) is_stateful: bool,
}

/// The reason to prefer a member for a task, from the strongest to the weakest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Affinity {
    Active,
    Standby,
    /// The member has been told to revoke the task, so its state is recent.
    Revoking,
    /// The member has state on its disk up to this offset.
    LocalState(Reverse<i64>),
    /// The last assignment chose the member, which has not received the task yet.
    Target,
}

/// Returns the target assignment of each member. `tasks` is sorted by id, and `members` is not empty.
pub(super) fn assign(
    tasks: &[Task],
    members: &[&StreamsMember],
    standby_replicas: usize,
) -> Vec<TaskAssignment> {
    let mut assignor = Assignor {
        tasks,
        candidates: candidates(tasks, members),
        loads: Loads::new(members.iter().map(|member| &*member.profile.process)),
        replicas: vec![Vec::new(); tasks.len()],
    };
    assignor.assign_active_tasks(members, true);
    assignor.assign_active_tasks(members, false);
    assignor.assign_standby_tasks(standby_replicas);
    let mut targets = vec![TaskAssignment::default(); members.len()];
    for (task, replicas) in tasks.iter().zip(&assignor.replicas) {
        targets[replicas[0]].active.insert(task.id.clone());
        for member in &replicas[1..] {
            targets[*member].standby.insert(task.id.clone());
        }
    }
    targets
}

/// Returns the preferred members of each task, the best one first.
fn candidates(tasks: &[Task], members: &[&StreamsMember]) -> Vec<Vec<(Affinity, usize)>> {
    let mut candidates = vec![Vec::new(); tasks.len()];
    for (index, StreamsMember { progress, target, offsets, .. }) in members.iter().enumerate() {
        let mut add = |id: &TaskId, affinity| {
            if let Ok(task) = tasks.binary_search_by(|task| task.id.cmp(id)) {
                candidates[task].push((affinity, index));
            }
        };
        progress.assigned.active.keys().for_each(|id| add(id, Affinity::Active));
        progress.assigned.standby.iter().for_each(|id| add(id, Affinity::Standby));
        progress.revoking.tasks().for_each(|id| add(id, Affinity::Revoking));
        offsets.iter().for_each(|(id, offset)| add(id, Affinity::LocalState(Reverse(*offset))));
        target.active.iter().chain(&target.standby).for_each(|id| add(id, Affinity::Target));
    }
    candidates.iter_mut().for_each(|members| members.sort_unstable());
    candidates
}

/// An assignment in progress. Tasks and members are identified by their indexes.
struct Assignor<'a> {
    tasks: &'a [Task],
    candidates: Vec<Vec<(Affinity, usize)>>,
    loads: Loads,
    /// The members of each task. The first one is active.
    replicas: Vec<Vec<usize>>,
}

impl Assignor<'_> {
    fn add_replica(&mut self, task: usize, member: usize) {
        self.replicas[task].push(member);
        self.loads.add_task(member);
    }

    /// Assigns the stateful tasks or the stateless ones, so that the members' numbers of all tasks so far are even.
    fn assign_active_tasks(&mut self, members: &[&StreamsMember], is_stateful: bool) {
        let mut order: Vec<usize> =
            (0..self.tasks.len()).filter(|&task| self.tasks[task].is_stateful == is_stateful).collect();
        let mut quota = Quota::new(&self.loads, order.len());
        // A member with too many tasks loses the last ones in this order: first those whose state an underloaded member has, and then
        // some of each subtopology.
        let is_underloaded = |&(_, member): &(Affinity, usize)| {
            members[member].progress.assigned.active.len() < (self.tasks.len() / members.len()).max(1)
        };
        order.sort_by_cached_key(|&task| {
            (self.candidates[task].iter().any(is_underloaded), self.tasks[task].id.partition)
        });
        for &task in &order {
            if let Some(&(Affinity::Active, owner)) = self.candidates[task].first()
                && quota.reserve(&self.loads, owner)
            {
                self.add_replica(task, owner);
            }
        }
        order.retain(|&task| self.replicas[task].is_empty());
        for &task in &order {
            let mut with_state = self.candidates[task]
                .iter()
                .flat_map(|&(_, member)| [member, self.loads.least_loaded_in_process_of(member)]);
            if let Some(member) = with_state.find(|&member| quota.reserve(&self.loads, member)) {
                self.add_replica(task, member);
            }
        }
        order.sort_unstable();
        order.into_iter().for_each(|task| self.fill_replicas(task, 1));
    }

    fn assign_standby_tasks(&mut self, standby_replicas: usize) {
        let replica_count = standby_replicas.saturating_add(1);
        let stateful: Vec<usize> =
            (0..self.tasks.len()).filter(|&task| self.tasks[task].is_stateful).collect();
        for &task in &stateful {
            for (_, member) in std::mem::take(&mut self.candidates[task]) {
                let replicas = &self.replicas[task];
                if replicas.len() < replica_count && !self.loads.shares_process(member, replicas) {
                    self.add_replica(task, member);
                }
            }
        }
        stateful.iter().for_each(|&task| self.fill_replicas(task, replica_count));
        for _ in 0..BALANCING_PASSES_MAX {
            if stateful.iter().map(|&task| self.balance_standbys(task)).sum::<usize>() == 0 {
                break;
            }
        }
    }

    /// Adds replicas on the least loaded members until the task has `count` of them, or one in every process.
    fn fill_replicas(&mut self, task: usize, count: usize) {
        while self.replicas[task].len() < count
            && let Some(member) = self.loads.least_loaded_apart_from(&self.replicas[task])
        {
            self.add_replica(task, member);
        }
    }

    /// Moves each standby replica of a task whose member has at least two more tasks than another one. Returns the number of moves.
    fn balance_standbys(&mut self, task: usize) -> usize {
        let mut moves = 0;
        for _ in 1..self.replicas[task].len() {
            let from = self.replicas[task].remove(1);
            self.loads.remove_task(from);
            let least_loaded = self.loads.least_loaded_apart_from(&self.replicas[task]);
            let to = least_loaded.filter(|&to| self.loads.of(to) < self.loads.of(from)).unwrap_or(from);
            self.add_replica(task, to);
            moves += usize::from(to != from);
        }
        moves
    }
}
