//! Streams groups (KIP-1071). The topics are `t` with four partitions and `u` with two, and the default topology only reads `u`.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::story::{Story, check, streams::assignment};
use crate::{GroupConfig, GroupState};

#[test]
fn derives_the_partition_counts_of_internal_topics() {
    let not_copartitioned = "Following topics do not have the same number of partitions:";
    for (topology, status) in [
        ("tu#c", "needs c=4"),
        ("u>r,<r#c", "needs c=2 needs r=2"),
        ("u>r,<r7#c", "needs c=7 needs r=7"),
        ("<s#c,<r>s,t>r", "needs c=4 needs r=4 needs s=4"),
        ("t<s>r,<r>s", "needs r=4 needs s=4"),
        ("t>r,u<r*#c", "needs c=2 needs r=2"),
        ("t>r,u>s,<r<s*", "needs r=4 needs s=4"),
        ("t>r,u>s,<r<s3*", "needs r=3 needs s=3"),
        ("tvwxyz", "Source topics v, w, x and 2 additional topics are missing."),
        ("tu*", &format!("{not_copartitioned} [{{t=4, u=2}}]")),
        ("t>r>s,<r2<s3*", &format!("{not_copartitioned} [{{r=2, s=3}}]")),
        ("t#u", "Existing topic u has different number of partitions: expected 4, found 2"),
        (
            "t>r,u<r3*",
            "Number of partitions [3] of repartition topic [r] doesn't match number of partitions [2] of the source topic.",
        ),
    ] {
        check(&format!("a streams topology={topology} => a at 2 [/] {status}\nlist => g:NotReady:streams"));
    }
}

#[test]
fn invalid_topology_creates_no_group() {
    for topology in ["<s>r,<r>s", "t<r", "t,#c", "v"] {
        check(&format!(
            "topics t=4,v=200001; a streams topology={topology}; list => a StreamsInvalidTopology"
        ));
    }
}

#[test]
fn assigns_tasks_only_while_all_topics_exist() {
    check(
        "a streams topology=u#c => a at 2 [/] needs c=2
         topics u=2,c=2; a streams; list => a at 3 [0_0+0_1/]; g:Stable:streams
         b streams topology=u => b InvalidRequest
         a streams owns=0_2 => a InvalidRequest
         topics c=2; a streams => a at 3 [/] Source topics u are missing.",
    );
}

#[test]
fn hands_a_task_over_after_its_revocation() {
    check(
        "topics u=2,c=2; a streams topology=u#c => a at 2 [0_0+0_1/]
         b streams topology=u#c => b at 3 [/0_0]
         a streams => a at 2 [0_0/0_1]
         fails over; b streams => b at 3
         a streams owns=0_0+0_1 => a at 2 [0_0/0_1]
         a commits u:1=5 v9 => a offsets ok
         a streams owns=0_0/0_1 => a at 3
         b streams; list => b at 3 [0_1/0_0]; g:Stable:streams
         a commits u:0=6 gen=2 v9; a commits u:1=6 gen=2 v9 => a offsets ok; a offsets StaleMemberEpoch
         a commits u:1=6 gen=2 in=1 => a offsets IllegalGeneration
         a streams epoch=2 owns=0_0/0_1 => a at 3 [0_0/0_1]
         a streams epoch=2 owns=0_1 => a FencedMemberEpoch
         a streams epoch=-1; b streams => a at -1; b at 4 [0_0+0_1/]",
    );
}

#[test]
fn evicts_members_that_miss_their_deadlines() {
    check(
        "a streams; b streams; a streams => a at 2 [0_0+0_1/]; b at 3 [/]; a at 2 [0_0/]
         notices => generation 2 of 1; generation 3 of 2
         19s; a streams; 1s; notices => a at 2; a out: RevocationTimeout
         fails over; 44s; notices
         spent; 2s; free; notices
         10s; notices => b out: SessionTimeout; empty 5",
    );
}

#[test]
fn delays_assignments() {
    check(
        "a streams delay=3s; 2s; b streams delay=3s => a at 1 [/] InitialDelay; b at 1 [/] InitialDelay
         1s; a streams; b streams => a at 3 [0_0/]; b at 3 [0_1/]
         b streams epoch=-1; a streams interval=1s => b at -1; a at 3 AssignmentInterval
         1s; a streams interval=1s => a at 4 [0_0+0_1/]",
    );
}

#[test]
fn static_member_keeps_its_tasks() {
    check(
        "a streams static=i process=p => a at 2 [0_0+0_1/]
         b streams static=i process=p => b UnreleasedInstanceId
         a streams epoch=-2; b streams process=p => a at -2; b at 2 [0_0+0_1/]
         a streams epoch=2 => a FencedInstanceId",
    );
}

#[test]
fn shutdown_request_lasts_until_the_group_is_empty() {
    check(
        "a streams; b streams; b streams epoch=-1 stop => a at 2 [0_0+0_1/]; b at 3 [/]; b at -1
         fails over; a streams => a at 4 stopped by b
         a streams epoch=-1; c streams => a at -1; c at 6 [0_0+0_1/]",
    );
}

#[test]
fn empty_group_changes_its_protocol_and_keeps_its_offsets() {
    check(
        "- commits u:0=5; a streams topology=<r; list => - offsets ok; a StreamsInvalidTopology; g:Empty:
         hold; a streams topology=<r; b streams; flow => a StreamsInvalidTopology; b at 2 [0_0+0_1/]
         c joins; d polls; e shares => c join InconsistentGroupProtocol; d GroupIdNotFound; e GroupIdNotFound
         deletes u:0; deletes group => - offsets GroupSubscribedToTopic; - delete NonEmptyGroup
         b streams epoch=-1; c joins; 3s => b at -1; c joined 1 range c-1[c-1]
         a streams; offsets => a GroupIdNotFound; u:0=5",
    );
}

#[test]
fn refused_join_keeps_a_group_with_pending_offsets() {
    check(
        "- commits u:0=5 in=1; a streams topology=<r; list => - offsets ok; a StreamsInvalidTopology; g:Empty:",
    );
}

#[test]
fn full_disk_refuses_joins_but_not_heartbeats_or_leaves() {
    check(
        "full; a streams; list => a CoordinatorNotAvailable
         free; a streams; a commits u:0=1 v9 => a at 2 [0_0+0_1/]; a offsets ok
         full; a streams; a streams epoch=-1 => a at 2; a at -1
         6d; list => g:Empty:streams
         2d; list",
    );
}

/// A stream thread that follows each assignment that reaches it.
#[derive(Clone, Default)]
struct Thread {
    epoch: i32,
    owns: String,
}

impl Thread {
    fn heartbeat(&mut self, story: &mut Story, index: usize, is_response_lost: bool) {
        let join = if self.epoch == 0 { "topology=t#c,u" } else { "" };
        story.perform(&format!(
            "m{index} streams epoch={} owns={} process={} {join}",
            self.epoch,
            self.owns,
            index / 2
        ));
        let response = story.log.pop().unwrap();
        match response.split(' ').collect::<Vec<_>>()[1..] {
            _ if is_response_lost => {}
            ["at", epoch] => self.epoch = epoch.parse().unwrap(),
            ["at", epoch, tasks] => {
                *self = Self { epoch: epoch.parse().unwrap(), owns: tasks.replace(['[', ']'], "") }
            }
            ["FencedMemberEpoch"] => *self = Self::default(),
            _ => panic!("{response}"),
        }
    }
}

/// Asserts that no task is active twice, or twice in a process. Returns the numbers of active tasks and of all replicas.
fn count_exclusive_tasks(threads: &[Thread]) -> (usize, usize) {
    let (mut active, mut replicas) = (BTreeSet::new(), BTreeSet::new());
    for (index, thread) in threads.iter().enumerate() {
        let owned = assignment(&thread.owns);
        assert!(owned.active.iter().all(|task| active.insert(task.clone())));
        assert!(owned.active.into_iter().chain(owned.standby).all(|task| replicas.insert((index / 2, task))));
    }
    (active.len(), replicas.len())
}

proptest! {
    #[test]
    fn tasks_stay_exclusive_and_converge(steps in prop::collection::vec((0..5_usize, 0..10), 0..80)) {
        let (mut story, mut threads) = (Story::new(GroupConfig::default()), vec![Thread::default(); 5]);
        story.perform("topics t=4,u=2,c=4");
        for (index, action) in steps {
            match action {
                0 => story.perform("fails over"),
                1 | 2 => {
                    threads[index] = Thread::default();
                    story.perform(&format!("m{index} streams epoch=-1"));
                }
                _ => threads[index].heartbeat(&mut story, index, action < 5),
            }
            count_exclusive_tasks(&threads);
        }
        for index in (0..5).cycle().take(30) {
            threads[index].heartbeat(&mut story, index, false);
        }
        prop_assert_eq!(count_exclusive_tasks(&threads), (6, 10));
        prop_assert_eq!(story.coordinator.list(None, None)[0].state, GroupState::Stable);
    }
}
