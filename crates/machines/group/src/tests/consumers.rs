//! Consumer groups (KIP-848): reconciliation, fencing, static members, patterns, offsets, and faults.

use super::story::{check, check_with};
use crate::{ConsumerConfig, GroupConfig};

/// A script prefix after which `a` and `b` each own two of four partitions, in epoch 3.
const PAIR: &str = "
    a polls => a at 2 [t:0 t:1 t:2 t:3]
    b polls => b at 3 []
    a polls => a at 2 [t:0 t:1]
    a polls owns=t:0+t:1 => a at 3
    b polls => b at 3 [t:2 t:3]
";

#[test]
fn partitions_are_revoked_before_they_are_assigned() {
    check(
        "a polls => a at 2 [t:0 t:1 t:2 t:3]
        list => g:Stable:consumer
        b polls => b at 3 []
        a polls => a at 2 [t:0 t:1]
        a polls; b polls; list => a at 2; b at 3; g:Reconciling:consumer
        a polls owns=t:0+t:1+t:2; b polls => a at 2; b at 3
        a polls owns=t:0+t:1; b polls; list => a at 3; b at 3 [t:2 t:3]; g:Stable:consumer
        b polls epoch=-1; list => b at -1; g:Assigning:consumer
        a polls => a at 4 [t:0 t:1 t:2 t:3]
        a polls epoch=-1; list => a at -1; g:Empty:consumer
        deletes group; list => - deleted",
    );
}

#[test]
fn a_partition_returns_to_the_member_that_is_revoking_it() {
    check(
        "a polls; b polls; a polls => a at 2 [t:0 t:1 t:2 t:3]; b at 3 []; a at 2 [t:0 t:1]
        b polls epoch=-1 => b at -1
        a polls owns=t:0+t:1 => a at 4 [t:0 t:1 t:2 t:3]",
    );
}

#[test]
fn wrong_epochs_are_fenced_but_lost_responses_are_not() {
    check(&format!(
        "x polls epoch=2; x polls epoch=-1 => x GroupIdNotFound; x GroupIdNotFound
        {PAIR}
        a polls epoch=4; a polls epoch=2 => a FencedMemberEpoch; a FencedMemberEpoch
        a polls epoch=2 owns=t:0+t:2 => a FencedMemberEpoch
        a polls epoch=2 owns=t:0+t:1 => a at 3 [t:0 t:1]
        b polls full owns= => b at 3 [t:2 t:3]
        b polls epoch=0 => b at 3 [t:2 t:3]
        x polls epoch=3; x polls epoch=-1 => x UnknownMemberId; x UnknownMemberId"
    ));
}

#[test]
fn member_is_removed_after_session_timeout() {
    check(&format!(
        "{PAIR}
        notices => generation 3 of 2
        44s; a polls => a at 3
        1s; notices => b out: SessionTimeout
        a polls; b polls => a at 4 [t:0 t:1 t:2 t:3]; b UnknownMemberId"
    ));
}

#[test]
fn a_member_that_does_not_revoke_is_removed() {
    check(
        "a polls; b polls; a polls => a at 2 [t:0 t:1 t:2 t:3]; b at 3 []; a at 2 [t:0 t:1]
        19s; a polls; b polls => a at 2; b at 3
        1s; a polls; b polls => a UnknownMemberId; b at 4 [t:0 t:1 t:2 t:3]",
    );
    check(&format!("{PAIR}\n30s; a polls => a at 3"));
}

#[test]
fn a_static_member_keeps_its_partitions_while_it_is_away() {
    check(
        "a polls static=i; b polls => a at 2 [t:0 t:1 t:2 t:3]; b at 3 []
        a polls owns=t:0+t:1; b polls => a at 3 [t:0 t:1]; b at 3 [t:2 t:3]
        c polls static=i => c UnreleasedInstanceId
        a polls epoch=0 => a at 3 [t:0 t:1]
        a polls epoch=-2; 30s; b polls => a at -2; b at 3
        c polls; b polls => c at 3 [t:0 t:1]; b at 3
        a polls epoch=3 => a FencedInstanceId
        c polls epoch=-2; 30s; b polls; 15s; b polls => c at -2; b at 3; b at 4 [t:0 t:1 t:2 t:3]",
    );
}

#[test]
fn full_group_admits_only_static_replacements() {
    let consumer = ConsumerConfig { members_max: 1, ..ConsumerConfig::default() };
    check_with(
        GroupConfig { consumer, ..GroupConfig::default() },
        "a polls static=i; b polls => a at 2 [t:0 t:1 t:2 t:3]; b GroupMaxSizeReached
        a polls epoch=-2; c polls static=i => a at -2; c at 2 [t:0 t:1 t:2 t:3]
        removes i; list => - left ok; g:Empty:consumer",
    );
}

#[test]
fn assignments_follow_topics_and_patterns() {
    check(
        "topics t=1; a polls topics=t,u => a at 2 [t:0]
        topics t=2,u=1,v=1; a polls => a at 3 [t:0 t:1 u:0]
        a polls topics=u regex=r matches=v => a at 3 [u:0]
        a polls owns=u:0 matches=v => a at 4 [u:0 v:0]
        a polls matches=t,v => a at 5 [t:0 t:1 u:0 v:0]
        fails over; a polls regex= owns=u:0 => a at 6 [u:0]
        topics t=2; a polls owns= => a at 7 []",
    );
}

#[test]
fn group_uses_the_assignor_that_members_prefer() {
    check(
        "topics t=1,u=1; a polls topics=t,u; b polls topics=t,u => a at 2 [t:0 u:0]; b at 3 []
        a polls owns=t:0; b polls => a at 3 [t:0]; b at 3 [u:0]
        b polls assignor=range owns=; a polls => b at 4 []; a at 4 [t:0 u:0]",
    );
}

#[test]
fn commits_need_an_epoch_in_which_the_member_held_the_partition() {
    check(&format!(
        "{PAIR}
        a commits t:0=1 v9; a commits t:0=2 gen=2 v9 => a offsets ok; a offsets ok
        a commits t:0=3,t:2=3 gen=2 v9; a commits t:0=3 gen=4 v9 => a offsets StaleMemberEpoch; a offsets StaleMemberEpoch
        b commits t:2=3 gen=2 v9; b commits t:2=3 gen=2 in=1 => b offsets StaleMemberEpoch; b offsets IllegalGeneration
        a commits t:0=3; - commits t:0=3 => a offsets UnsupportedVersion; - offsets UnknownMemberId
        b commits t:2=3 in=1; - commits t:3=3 in=1 => b offsets ok; - offsets ok
        deletes t:0,u:0; deletes group => - offsets GroupSubscribedToTopic ok; - delete NonEmptyGroup
        offsets => t:0=2"
    ));
}

#[test]
fn commit_queued_after_member_removal_is_refused() {
    check(&format!(
        "{PAIR}\nhold; a polls epoch=-1; a commits t:0=1 gen=3 v9; flow => a at -1; a offsets UnknownMemberId"
    ));
}

#[test]
fn offsets_expire_a_retention_time_after_the_group_became_empty() {
    check(
        "a polls; a commits t:0=1 v9; a polls epoch=-1 => a at 2 [t:0 t:1 t:2 t:3]; a offsets ok; a at -1
        6d; b polls; b polls epoch=-1 => b at 4 [t:0 t:1 t:2 t:3]; b at -1
        6d; offsets => t:0=1
        2d; offsets; list => none",
    );
}

#[test]
fn responses_wait_for_the_journal_and_survive_a_failover() {
    check(
        "hold; a polls; b polls =>
        flow => a at 2 [t:0 t:1 t:2 t:3]; b at 3 []
        hold; a polls; fails over => a NotCoordinator
        a polls full owns=t:0+t:1+t:2+t:3; b polls => a at 2 [t:0 t:1]; b at 3
        fails over; 20s; b polls => b at 4 [t:0 t:1 t:2 t:3]",
    );
}

#[test]
fn a_full_disk_changes_nothing_but_lets_members_leave() {
    check(&format!(
        "full; hold; x polls; y polls; flow; list; free => x CoordinatorNotAvailable; y CoordinatorNotAvailable
        {PAIR}
        full; c polls; a polls => c CoordinatorNotAvailable; a at 3
        b polls epoch=-1; a polls => b at -1; a CoordinatorNotAvailable
        spent; 50s; free; list => g:Assigning:consumer
        10s; list => g:Empty:consumer"
    ));
}

#[test]
fn large_group_is_reassigned_at_most_once_a_second() {
    let mut story = super::story::Story::new(GroupConfig::default());
    let mut epochs = |actions: &[&str]| {
        actions.iter().for_each(|action| story.perform(action));
        let group = story.machine.get("g").unwrap().consumer().unwrap();
        (group.epoch(), group.assignment_epoch())
    };
    assert_eq!(epochs(&["topics t=30000", "a polls", "b polls", "c polls", "999ms", "a polls"]), (4, 2));
    assert_eq!(epochs(&["1ms", "c polls"]), (4, 4));
}
