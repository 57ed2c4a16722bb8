//! Migration between the classic protocol and the consumer protocol, and classic members in consumer groups.

use super::story::{check, check_with};
use crate::{ConsumerConfig, GroupConfig, MigrationPolicy};

/// A script prefix that creates a classic group in which `a` owns all four partitions.
const CLASSIC: &str =
    "a joins; 3s; a syncs a=t:0+t:1+t:2+t:3 => a joined 1 range a-1[a-1]; a got [t:0 t:1 t:2 t:3]";

fn policy(migration: MigrationPolicy) -> GroupConfig {
    GroupConfig {
        consumer: ConsumerConfig { migration, ..ConsumerConfig::default() },
        ..GroupConfig::default()
    }
}

#[test]
fn a_group_is_upgraded_and_downgraded_with_its_members() {
    check(&format!(
        "{CLASSIC}
        n polls; a commits t:0=1 => n at 2 []; a offsets ok
        a beats; a joins owns=t:0+t:1+t:2+t:3 => a beat RebalanceInProgress; a joined 1 range []
        a syncs; n polls => a got [t:0 t:1]; n at 2
        a joins owns=t:0+t:1; a syncs; a beats => a joined 2 range []; a got [t:0 t:1]; a lives
        n polls; list => n at 2 [t:2 t:3]; g:Stable:consumer
        n polls epoch=-1; look => n at -1; PreparingRebalance 2 a-1
        fails over; a beats; a joins => a beat RebalanceInProgress; a joined 3 range a-1[a-1]
        a syncs a=x; fails over; a beats; offsets => a got x; a lives; t:0=1"
    ));
}

#[test]
fn a_downgrade_waits_until_all_members_have_the_same_epoch() {
    check(
        "n polls; a joins; b joins => n at 2 [t:0 t:1 t:2 t:3]; a joined 3 range []; b joined 4 range []
        n polls epoch=-1; fails over => n at -1
        a beats; a commits t:0=1 => a beat RebalanceInProgress; a offsets ok
        a joins; b beats => a joined 5 range []; b beat RebalanceInProgress
        b joins; look => b joined 5 range []; PreparingRebalance 5 a-1
        a beats; a commits t:0=2 => a beat RebalanceInProgress; a offsets ok",
    );
}

#[test]
fn an_upgrade_during_a_rebalance_keeps_what_members_still_own() {
    check(&format!(
        "{CLASSIC}
        b joins; a joins owns=t:0+t:1+t:2+t:3 => a joined 2 range a-1[a-1 b-1]; b joined 2 range a-1[]
        c joins v4; c joins v4 => c join MemberIdRequired
        n polls => c join RebalanceInProgress; n at 3 []
        c joins v4; c syncs => c joined 4 range []; c got []
        a joins; n polls => a joined 4 range []; n at 4 [t:3]"
    ));
}

#[test]
fn a_classic_member_joins_a_consumer_group() {
    check(
        "n polls => n at 2 [t:0 t:1 t:2 t:3]
        x joins type=connect; a joins v4 => x join InconsistentGroupProtocol; a join MemberIdRequired
        a joins v4; a syncs; a beats => a joined 3 range []; a got []; a lives
        x joins knows=rr => x join InconsistentGroupProtocol
        n polls owns=t:2+t:3; a beats => n at 2 [t:0 t:1]; a lives
        n polls owns=t:0+t:1; a beats => n at 3; a beat RebalanceInProgress
        a joins v4; a syncs; a beats gen=2 => a joined 3 range []; a got [t:2 t:3]; a beat IllegalGeneration
        10s; n polls => n at 4 [t:0 t:1 t:2 t:3]",
    );
}

#[test]
fn a_classic_member_that_does_not_join_in_time_is_removed() {
    check(
        "a joins rebalance=5s; 3s; a syncs a=t:0+t:1+t:2+t:3 => a joined 1 range a-1[a-1]; a got [t:0 t:1 t:2 t:3]
        n polls; a beats; 4s; a beats => n at 2 []; a beat RebalanceInProgress; a beat RebalanceInProgress
        1s; a beats; n polls => a beat UnknownMemberId; n at 3 [t:0 t:1 t:2 t:3]",
    );
}

#[test]
fn a_static_member_changes_its_protocol_and_back() {
    check(
        "a joins static=i; 3s; a syncs a=t:0+t:1+t:2+t:3 => a joined 1 range i-1[i-1]; a got [t:0 t:1 t:2 t:3]
        n polls static=i; a beats => n at 2 [t:0 t:1 t:2 t:3]; a beat FencedInstanceId
        n polls epoch=-2; b joins static=i => n at -2; b joined 2 range []
        b syncs; b joins => b sync RebalanceInProgress; b joined 3 range i-2[i-2]",
    );
}

#[test]
fn an_empty_group_takes_either_protocol_and_keeps_its_offsets() {
    check_with(
        policy(MigrationPolicy::Disabled),
        "- commits t:0=1; n polls; n polls epoch=-1 => - offsets ok; n at 2 [t:0 t:1 t:2 t:3]; n at -1
        hold; a joins type=connect; b joins type=connect; flow; 6s => a joined 1 range a-1[a-1 b-1]; b joined 1 range a-1[]
        m polls; offsets => m GroupIdNotFound; t:0=1",
    );
}

#[test]
fn policy_and_undecodable_assignments_prevent_migration() {
    check_with(
        policy(MigrationPolicy::Downgrade),
        &format!("{CLASSIC}\nn polls; a beats => n GroupIdNotFound; a lives"),
    );
    check(
        "a joins; 3s; a syncs a=x; n polls; a beats => a joined 1 range a-1[a-1]; a got x; n GroupIdNotFound; a lives",
    );
    check_with(
        policy(MigrationPolicy::Upgrade),
        &format!("{CLASSIC}\nn polls; n polls epoch=-1; list => n at 2 []; n at -1; g:Assigning:consumer"),
    );
}

#[test]
fn failed_upgrade_restores_the_classic_group() {
    check(&format!(
        "{CLASSIC}
        full; hold; n polls; a beats; flow => n CoordinatorNotAvailable; a beat CoordinatorNotAvailable
        a beats; look => a lives; Stable 1 a-1"
    ));
}

#[test]
fn a_removed_classic_member_does_not_return_with_its_partitions() {
    check(&format!(
        "{CLASSIC}
        n polls; 10s; n polls => n at 2 []; n at 3 [t:0 t:1 t:2 t:3]
        a joins owns=t:0; a joins anew => a join UnknownMemberId; a joined 4 range []"
    ));
}

#[test]
fn sync_after_a_downgrade_may_name_the_members_own_protocol() {
    check(
        "n polls; a joins knows=range,rr => n at 2 [t:0 t:1 t:2 t:3]; a joined 3 range []
        b joins knows=rr,range; a joins knows=range,rr => b joined 4 rr []; a joined 4 range []
        n polls epoch=-1 => n at -1
        b syncs knows=rr => b sync RebalanceInProgress",
    );
}

#[test]
fn only_standard_assignors_may_lose_their_user_data() {
    check("a joins; 3s; a syncs a=custom; n polls => a joined 1 range a-1[a-1]; a got []; n at 2 [t:2 t:3]");
    check(
        "a joins knows=own; 3s; a syncs a=custom; n polls => a joined 1 own a-1[a-1]; a got []; n GroupIdNotFound",
    );
}
