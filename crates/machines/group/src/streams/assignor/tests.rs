//! Tests of the sticky task assignor.

use std::{collections::BTreeSet, sync::Arc};

use proptest::prelude::*;

use super::{Task, assign};
use crate::{HeldTasks, StreamsMember, StreamsProfile, TaskAssignment, TaskId};

fn stateful_tasks(count: i32) -> Vec<Task> {
    (0..count)
        .map(|partition| Task { id: TaskId { subtopology: "0".into(), partition }, is_stateful: true })
        .collect()
}

/// Returns the tasks of the stateful subtopology `0`, and those of the stateless subtopology `1`.
fn mixed_tasks(stateful: i32, stateless: i32) -> Vec<Task> {
    let task = |partition| Task { id: TaskId { subtopology: "1".into(), partition }, is_stateful: false };
    stateful_tasks(stateful).into_iter().chain((0..stateless).map(task)).collect()
}

fn stateful_count(target: &TaskAssignment) -> usize {
    target.active.iter().filter(|task| &*task.subtopology == "0").count()
}

fn member(process: usize) -> StreamsMember {
    let profile = StreamsProfile { process: process.to_string().into(), ..StreamsProfile::default() };
    StreamsMember { profile: Arc::new(profile), ..StreamsMember::default() }
}

/// Assigns the tasks, and lets the members reach their targets.
fn rebalance(tasks: &[Task], members: &mut [StreamsMember], standbys: usize) -> Vec<TaskAssignment> {
    let targets = assign(tasks, &members.iter().collect::<Vec<_>>(), standbys);
    for (member, target) in members.iter_mut().zip(targets.clone()) {
        let active = target.active.into_iter().map(|task| (task, 1)).collect();
        Arc::make_mut(&mut member.progress).assigned = HeldTasks { active, standby: target.standby };
    }
    targets
}

#[test]
fn promotes_the_standby_of_a_lost_task() {
    for lost in 0..4 {
        let (tasks, mut members) = (stateful_tasks(4), (0..4).map(member).collect::<Vec<_>>());
        let mut before = rebalance(&tasks, &mut members, 1);
        members.remove(lost);
        before.remove(lost);
        for (before, after) in before.iter().zip(rebalance(&tasks, &mut members, 1)) {
            assert!(after.active.is_subset(&(&before.active | &before.standby)));
        }
    }
}

#[test]
fn returns_tasks_to_the_process_that_has_their_state() {
    let (tasks, mut members) = (stateful_tasks(4), vec![member(0)]);
    rebalance(&tasks, &mut members, 0);
    let on_disk = [tasks[0].id.clone(), tasks[2].id.clone()];
    members
        .push(StreamsMember { offsets: Arc::new(on_disk.clone().map(|task| (task, 9)).into()), ..member(1) });
    assert_eq!(rebalance(&tasks, &mut members, 0)[1].active, on_disk.into());
}

#[test]
fn spreads_few_tasks_over_processes() {
    let targets = rebalance(&stateful_tasks(2), &mut [0, 0, 1, 1].map(member), 0);
    assert_eq!(targets.iter().map(|target| target.active.len()).collect::<Vec<_>>(), [1, 0, 1, 0]);
}

#[test]
fn a_rolling_restart_keeps_stateful_tasks_even() {
    for (partitions, threads) in [(12, 2), (8, 8)] {
        let (tasks, mut members) = (mixed_tasks(partitions, partitions), Vec::<StreamsMember>::new());
        for process in [0, 1, 0, 1] {
            members.retain(|member| *member.profile.process != process.to_string());
            if !members.is_empty() {
                rebalance(&tasks, &mut members, 1);
            }
            for _ in 0..threads {
                members.push(member(process));
                rebalance(&tasks, &mut members, 1);
            }
        }
        let targets = rebalance(&tasks, &mut members, 1);
        assert_eq!(targets[..threads].iter().map(stateful_count).sum::<usize>(), partitions as usize / 2);
    }
}

proptest! {
    #[test]
    fn is_complete_balanced_and_sticky(count in 0..30, stateless in 0..10, processes in prop::collection::vec(0..4_usize, 1..9), standbys in 0..3_usize) {
        let (tasks, mut members, mut before) = (mixed_tasks(count, stateless), Vec::new(), Vec::<TaskAssignment>::new());
        let count = count as usize;
        for process in &processes {
            members.push(member(*process));
            let targets = rebalance(&tasks, &mut members, standbys);
            let share = tasks.len() / members.len()..=tasks.len().div_ceil(members.len());
            let (mut active, mut replicas) = (BTreeSet::new(), BTreeSet::new());
            for (target, process) in targets.iter().zip(&processes) {
                prop_assert!(share.contains(&target.active.len()));
                prop_assert!((count / members.len()..=count.div_ceil(members.len())).contains(&stateful_count(target)));
                let siblings: Vec<_> = targets.iter().zip(&processes).filter(|(_, other)| *other == process).collect();
                let of_process: usize = siblings.iter().map(|(target, _)| stateful_count(target)).sum();
                prop_assert!(of_process <= (count * siblings.len()).div_ceil(members.len()));
                prop_assert!(target.active.iter().all(|task| active.insert(task)));
                prop_assert!(target.active.iter().chain(&target.standby).all(|task| replicas.insert((process, task))));
            }
            let process_count = processes[..members.len()].iter().collect::<BTreeSet<_>>().len();
            prop_assert_eq!((active.len(), replicas.len()), (tasks.len(), tasks.len() + count * (process_count.min(standbys + 1) - 1)));
            // The balance of processes and of both kinds of tasks can move a task between old members.
            if process_count == members.len() && stateless == 0 {
                prop_assert!(before.iter().zip(&targets).all(|(before, after)| after.active.is_subset(&before.active)));
            }
            before = rebalance(&tasks, &mut members, standbys);
            prop_assert_eq!(&before, &targets);
        }
    }
}
