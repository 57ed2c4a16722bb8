//! Committing, deleting and expiring offsets, and deleting groups.

use super::story::{check, check_with};
use crate::GroupConfig;

const STABLE: &str = "
        a joins; b joins; 6s => a joined 1 range a-1[a-1 b-1]; b joined 1 range a-1[]
        b syncs; a syncs a=0,b=1 => a got 0; b got 1
";

#[test]
fn simple_consumers_commit() {
    check(
        "
        - commits t:0=5,t:1=6; - commits t:0=7 => - offsets ok ok; - offsets ok
        offsets; list       => t:0=7 t:1=6; g:Empty:
        a commits u:0=1 gen=-1 => a offsets ok
        a joins; 3s         => a joined 1 range a-1[a-1]
    ",
    );
}

#[test]
fn failed_commits_do_not_create_a_group() {
    check(
        "
        - commits t:0=5 gen=0 v9 => - offsets GroupIdNotFound
        - commits t:0=5 gen=0 => - offsets IllegalGeneration
        - commits t:0=5 long => - offsets OffsetMetadataTooLarge
        look; offsets       => none; none
    ",
    );
}

#[test]
fn commits_are_validated_in_each_group_state() {
    check("
        a joins v4          => a join MemberIdRequired
        - commits t:0=1     => - offsets ok
        a commits t:0=2 gen=0 => a offsets UnknownMemberId
        a joins             =>
        - commits t:0=3     => - offsets UnknownMemberId
        3s                  => a joined 1 range a-1[a-1]
        a commits t:0=4; a commits t:0=4 gen=0 => a offsets RebalanceInProgress; a offsets IllegalGeneration
        hold; a syncs a=0; a commits t:0=5 => a offsets RebalanceInProgress
        flow                => a got 0
        a commits t:0=6; offsets => a offsets ok; t:0=6
        a commits t:0=7 gen=0; a commits t:0=7 gen=2 => a offsets IllegalGeneration; a offsets IllegalGeneration
        a commits t:0=7 as=ghost; - commits t:0=7 => a offsets UnknownMemberId; - offsets UnknownMemberId
        a commits t:0=7 gen=-1 => a offsets IllegalGeneration
        b joins             =>
        a commits t:0=8; offsets => a offsets ok; t:0=8
        a leaves as=a-1     => b joined 2 range b-1[b-1]; a left ok
        a commits t:0=9     => a offsets UnknownMemberId
        b leaves            => b left ok
        b commits t:0=9; - commits t:0=9; offsets => b offsets UnknownMemberId; - offsets ok; t:0=9
    ");
}

#[test]
fn commit_renews_the_session() {
    check(&format!(
        "{STABLE}
        9s; a commits t:0=1; b beats; 9s; a beats; b beats => a offsets ok; b lives; a lives; b lives
    "
    ));
}

#[test]
fn commit_fails_on_long_metadata_or_a_full_disk() {
    check(&format!(
        "{STABLE}
        a commits t:0=1 long; offsets => a offsets OffsetMetadataTooLarge; none
        full; a commits t:0=1 => a offsets CoordinatorNotAvailable
    "
    ));
}

#[test]
fn commit_responses_wait_for_the_journal() {
    check(&format!(
        "{STABLE}
        hold; a commits t:0=1; - commits t:0=1 => - offsets UnknownMemberId
        flow                => a offsets ok
    "
    ));
}

#[test]
fn only_empty_groups_can_be_deleted() {
    check(&format!(
        "
        deletes group       => - delete GroupIdNotFound
        {STABLE}
        a commits t:0=1; deletes group => a offsets ok; - delete NonEmptyGroup
        10s; deletes group  => - deleted
        look; offsets       => none; none
        deletes group       => - delete GroupIdNotFound
        c joins; 3s         => c joined 1 range c-1[c-1]
        deletes group       => - delete NonEmptyGroup
    "
    ));
    check(
        "
        a joins v4; deletes group => a join MemberIdRequired; - deleted
        a joins; 20s        => a join UnknownMemberId
    ",
    );
}

#[test]
fn a_group_stays_until_its_deletion_is_recorded() {
    let empty = format!("{STABLE}a commits t:0=1; 10s => a offsets ok");
    check(&format!(
        "{empty}
        spent; deletes group => - delete CoordinatorNotAvailable
        look; offsets       => Empty 2; t:0=1
        free; deletes group => - deleted
        look; offsets       => none; none
    "
    ));
    check(&format!(
        "{empty}
        hold; deletes group; deletes group
        flow; look          => - deleted; - delete GroupIdNotFound; none
    "
    ));
    check(&format!(
        "{empty}
        hold; deletes group; - commits t:0=2
        flow; look; offsets => - deleted; - offsets ok; Empty 2; t:0=2
    "
    ));
}

#[test]
fn empty_group_record_is_retried_after_a_full_disk() {
    check(&format!(
        "{STABLE}
        a commits t:0=1; spent; 10s => a offsets ok
        look; free; deletes group => Empty 2; - delete NonEmptyGroup
        10s; deletes group  => - deleted
    "
    ));
    // The retry does not record the group as empty if members have joined in the meantime.
    check(&format!(
        "{STABLE}
        spent; 10s; free; c joins; 3s => c joined 3 range c-1[c-1]
        c syncs c=0; 9s; c beats; 9s; look => c got 0; c lives; Stable 3 c-1
    "
    ));
}

#[test]
fn offsets_in_use_are_not_deleted() {
    check(&format!(
        "
        deletes t:0         => - offsets GroupIdNotFound
        {STABLE}
        a commits t:0=1,u:0=2,u:1=3 => a offsets ok ok ok
        deletes t:0,u:0,x:9 => - offsets GroupSubscribedToTopic ok ok
        offsets             => t:0=1 u:1=3
        10s; deletes t:0,u:1; offsets => - offsets ok ok; none
    "
    ));
    check(
        "
        a joins type=connect; 3s => a joined 1 range a-1[a-1]
        deletes t:0         => - offsets NonEmptyGroup
    ",
    );
}

#[test]
fn deleting_a_topic_deletes_its_offsets() {
    check(&format!(
        "{STABLE}
        a commits t:0=1,u:0=2 => a offsets ok ok
        forgets t; forgets t; offsets => u:0=2
    "
    ));
}

fn short_retention() -> GroupConfig {
    GroupConfig {
        offsets_retention_ms: 3_600_000,
        offsets_check_interval_ms: 60_000,
        ..GroupConfig::default()
    }
}

#[test]
fn offsets_of_simple_consumers_expire_one_by_one() {
    check_with(
        short_retention(),
        "
        - commits t:0=1     => - offsets ok
        30m; - commits t:1=2; offsets => - offsets ok; t:0=1 t:1=2
        29m; offsets        => t:0=1 t:1=2
        1m; offsets; look   => t:1=2; Empty 0
        30m; offsets; look  => none; none
    ",
    );
    check_with(
        short_retention(),
        "
        - commits t:0=1 retain=5m; - commits t:1=2 => - offsets ok; - offsets ok
        4m; offsets; 1m; offsets => t:0=1 t:1=2; t:1=2
    ",
    );
}

#[test]
fn offsets_expire_after_the_group_is_empty_for_the_retention_time() {
    check_with(
        short_retention(),
        "
        a joins session=30m; 3s => a joined 1 range a-1[a-1]
        a syncs a=0; a commits t:0=1 => a got 0; a offsets ok
        29m; a beats; 29m; a beats; 29m; offsets => a lives; a lives; t:0=1
        2m; look; offsets   => Empty 2; t:0=1
        58m; offsets        => t:0=1
        2m; offsets; look   => none; none
    ",
    );
}

#[test]
fn a_commit_to_an_empty_group_is_kept_for_the_whole_retention_time() {
    for emptied in [
        "a joins; 3s; a leaves => a joined 1 range a-1[a-1]; a left ok",
        "a polls; a polls epoch=-1 => a at 2 [t:0 t:1 t:2 t:3]; a at -1",
    ] {
        let script = format!(
            "{emptied}
            - commits t:0=1; 50m; - commits t:1=2 => - offsets ok; - offsets ok
            fails over; 15m; offsets => t:1=2
            40m; offsets        => t:1=2
            10m; offsets; list  => none"
        );
        check_with(short_retention(), &script);
    }
}

#[test]
fn topics_that_members_are_subscribed_to_do_not_expire() {
    check_with(
        short_retention(),
        "
        a joins session=30m; 3s => a joined 1 range a-1[a-1]
        a syncs a=0; a commits t:0=1,u:0=2 => a got 0; a offsets ok ok
        29m; a beats; 29m; a beats; 5m; offsets => a lives; a lives; t:0=1
    ",
    );
    // For other protocol types the subscriptions are unknown, so no offsets expire.
    check_with(
        short_retention(),
        "
        a joins session=30m type=connect; 3s => a joined 1 range a-1[a-1]
        a syncs a=0; a commits t:0=1,u:0=2 => a got 0; a offsets ok ok
        29m; a beats; 29m; a beats; 5m; offsets => a lives; a lives; t:0=1 u:0=2
    ",
    );
}

#[test]
fn empty_groups_without_offsets_are_removed() {
    check_with(
        short_retention(),
        "
        a joins; 3s; a leaves; look => a joined 1 range a-1[a-1]; a left ok; Empty 2
        1m; look            => none
    ",
    );
    // A group survives if it receives a commit while its expiry is being written.
    check_with(
        short_retention(),
        "
        a joins; 3s; a leaves => a joined 1 range a-1[a-1]; a left ok
        hold; 57s; - commits t:0=1
        flow; look; offsets => - offsets ok; Empty 2; t:0=1
        1m; look            => Empty 2
    ",
    );
    // If a member joins while the expiry is being written, the group continues its generation count.
    check_with(
        short_retention(),
        "
        a joins; 3s; a leaves => a joined 1 range a-1[a-1]; a left ok
        hold; 57s; a joins anew
        flow; 3s            => a joined 3 range a-2[a-2]
        a syncs a=0         => a got 0
    ",
    );
}
