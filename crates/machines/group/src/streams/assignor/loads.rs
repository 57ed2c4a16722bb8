//! Counts the tasks of each member and process during an assignment, and finds the least loaded member in logarithmic time.

use std::collections::{BTreeMap, BTreeSet};

/// The average load of a process is kept in thousandths of a task.
const AVERAGE_SCALE: usize = 1_000;

#[derive(Default)]
struct Process {
    /// The process's members as (load, index), so the least loaded one is first.
    members: BTreeSet<(usize, usize)>,
    tasks: usize,
}

/// The least loaded member of a process. The order of the fields is the order of preference among processes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LeastLoaded {
    load: usize,
    process_average: usize,
    member: usize,
}

impl Process {
    fn least_loaded(&self) -> LeastLoaded {
        let &(load, member) = self.members.first().expect("a process has a member");
        LeastLoaded { load, process_average: self.tasks * AVERAGE_SCALE / self.members.len(), member }
    }
}

pub(super) struct Loads {
    tasks_of_member: Vec<usize>,
    process_of_member: Vec<usize>,
    processes: Vec<Process>,
    /// One entry for each process.
    ranking: BTreeSet<LeastLoaded>,
}

impl Loads {
    /// Creates the counters from the process id of each member.
    pub(super) fn new<'a>(process_ids: impl Iterator<Item = &'a str>) -> Self {
        let (mut indexes, mut processes, mut process_of_member) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (member, id) in process_ids.enumerate() {
            let index = *indexes.entry(id).or_insert(processes.len());
            processes.resize_with(indexes.len(), Process::default);
            processes[index].members.insert((0, member));
            process_of_member.push(index);
        }
        let ranking = processes.iter().map(Process::least_loaded).collect();
        Self { tasks_of_member: vec![0; process_of_member.len()], process_of_member, processes, ranking }
    }

    pub(super) fn member_count(&self) -> usize {
        self.tasks_of_member.len()
    }

    /// Returns the number of members of each process.
    pub(super) fn process_sizes(&self) -> impl Iterator<Item = usize> {
        self.processes.iter().map(|process| process.members.len())
    }

    /// Returns the index of a member's process.
    pub(super) fn process_of(&self, member: usize) -> usize {
        self.process_of_member[member]
    }

    /// Returns a member's number of tasks.
    pub(super) fn of(&self, member: usize) -> usize {
        self.tasks_of_member[member]
    }

    pub(super) fn add_task(&mut self, member: usize) {
        self.set(member, self.of(member) + 1);
    }

    pub(super) fn remove_task(&mut self, member: usize) {
        self.set(member, self.of(member) - 1);
    }

    fn set(&mut self, member: usize, load: usize) {
        let before = std::mem::replace(&mut self.tasks_of_member[member], load);
        let process = &mut self.processes[self.process_of_member[member]];
        self.ranking.remove(&process.least_loaded());
        process.members.remove(&(before, member));
        process.members.insert((load, member));
        process.tasks = process.tasks + load - before;
        self.ranking.insert(process.least_loaded());
    }

    /// Returns whether one of `others` is in the same process as `member`.
    pub(super) fn shares_process(&self, member: usize, others: &[usize]) -> bool {
        others.iter().any(|&other| self.process_of_member[other] == self.process_of_member[member])
    }

    pub(super) fn least_loaded_in_process_of(&self, member: usize) -> usize {
        self.processes[self.process_of_member[member]].least_loaded().member
    }

    /// Returns the least loaded member that shares no process with `others`.
    pub(super) fn least_loaded_apart_from(&self, others: &[usize]) -> Option<usize> {
        self.ranking.iter().map(|entry| entry.member).find(|&member| !self.shares_process(member, others))
    }
}
