//! JoinGroup: admission, leader election, protocol selection and rebalance timeouts.

use super::story::{check, check_with};
use crate::GroupConfig;

#[test]
fn initial_delay_is_extended_when_members_join() {
    check(
        "
        a joins; 2s; b joins; 999ms
        1ms; 2999ms
        1ms                 => a joined 1 range a-1[a-1 b-1]; b joined 1 range a-1[]
        look                => CompletingRebalance 1 a-1
    ",
    );
}

#[test]
fn single_member_waits_for_one_initial_delay() {
    check(
        "
        a joins; 2999ms
        1ms                 => a joined 1 range a-1[a-1]
        a syncs a=all       => a got all
        a beats; look       => a lives; Stable 1 a-1
    ",
    );
}

#[test]
fn the_first_rebalance_ends_with_the_rebalance_timeout() {
    check("
        a joins rebalance=7s; 2s; b joins rebalance=7s; 2s; c joins rebalance=7s; 2s; d joins rebalance=7s; 999ms
        1ms                 => a joined 1 range a-1[a-1 b-1 c-1 d-1]; b joined 1 range a-1[]; c joined 1 range a-1[]; d joined 1 range a-1[]
    ");
}

#[test]
fn first_member_joins_at_once_without_initial_delay() {
    let config = GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() };
    check_with(
        config,
        "
        a joins; 1ms        => a joined 1 range a-1[a-1]
        a syncs a=0         => a got 0
        b joins; a beats    => a beat RebalanceInProgress
        a joins             => a joined 2 range a-1[a-1 b-1]; b joined 2 range a-1[]
        b syncs; a syncs a=0,b=1 => a got 0; b got 1
    ",
    );
}

#[test]
fn dynamic_members_must_rejoin_with_their_id() {
    check(
        "
        a joins v4          => a join MemberIdRequired
        look                => Empty 0
        a joins v4; 3s      => a joined 1 range a-1[a-1]
    ",
    );
    // A pending member that never rejoins is dropped when its session expires, and so is the new group.
    check(
        "
        a joins v4          => a join MemberIdRequired
        9999ms; look        => Empty 0
        1ms; look           => none
        a joins v4          => a join UnknownMemberId
    ",
    );
    // The rebalance waits for a pending member until that member's session expires.
    check(
        "
        a joins; 3s         => a joined 1 range a-1[a-1]
        a syncs a=0         => a got 0
        b joins v4          => b join MemberIdRequired
        c joins; a joins session=30s
        look                => PreparingRebalance 1 a-1
        10s                 => a joined 2 range a-1[a-1 c-1]; c joined 2 range a-1[]
    ",
    );
    check(
        "
        a joins v4          => a join MemberIdRequired
        a leaves; look      => a left ok; Empty 0
    ",
    );
}

#[test]
fn invalid_joins_are_refused() {
    check("
        a@nil joins         => a@nil join InvalidGroupId
        a@nil syncs; a@nil beats; a@nil leaves => a@nil sync InvalidGroupId; a@nil beat InvalidGroupId; a@nil left InvalidGroupId
        a joins session=5999ms => a join InvalidSessionTimeout
        a joins session=1801s  => a join InvalidSessionTimeout
        a joins as=ghost    => a join UnknownMemberId
        a joins as= knows=  => a join InconsistentGroupProtocol
        a joins as= type=   => a join InconsistentGroupProtocol
        look                => none
        a joins as=         =>
        x joins type=connect => x join InconsistentGroupProtocol
        x joins knows=rr    => x join InconsistentGroupProtocol
        x joins as=ghost    => x join UnknownMemberId
        3s                  => a joined 1 range a-1[a-1]
    ");
}

#[test]
fn protocol_is_selected_by_vote() {
    check("
        a joins knows=range,rr,sticky; b joins knows=rr,range; c joins knows=rr,range,other; 6s => a joined 1 rr a-1[a-1 b-1 c-1]; b joined 1 rr a-1[]; c joined 1 rr a-1[]
    ");
    // A tie goes to the leader's preference.
    check(
        "
        a joins knows=rr,range; b joins knows=range,rr; 6s => a joined 1 rr a-1[a-1 b-1]; b joined 1 rr a-1[]
    ",
    );
    // A protocol is a candidate only if all members support it, however many prefer it.
    check("
        a joins knows=x,range; b joins knows=x,range; c joins knows=range; 6s => a joined 1 range a-1[a-1 b-1 c-1]; b joined 1 range a-1[]; c joined 1 range a-1[]
    ");
}

#[test]
fn rejoin_rebalances_only_when_needed() {
    let begin = "
        a joins; b joins; 6s => a joined 1 range a-1[a-1 b-1]; b joined 1 range a-1[]
    ";
    // In CompletingRebalance, an unchanged join gets the same response again, and a join with new metadata starts a rebalance.
    check(&format!(
        "{begin}
        a joins; b joins    => a joined 1 range a-1[a-1 b-1]; b joined 1 range a-1[]
        b syncs
        a joins topics=u    => b sync RebalanceInProgress
        look                => PreparingRebalance 1 a-1
        b joins             => a joined 2 range a-1[a-1 b-1]; b joined 2 range a-1[]
    "
    ));
    // In a stable group, a follower's join gets the same response again, and the leader's join forces a rebalance.
    check(&format!(
        "{begin}
        b syncs; a syncs a=0,b=1 => a got 0; b got 1
        b joins; look       => b joined 1 range a-1[]; Stable 1 a-1
        b syncs             => b got 1
        a joins; look       => PreparingRebalance 1 a-1
        b joins             => a joined 2 range a-1[a-1 b-1]; b joined 2 range a-1[]
        b syncs; a syncs a=0,b=1 => a got 0; b got 1
        b joins topics=u; a joins => a joined 3 range a-1[a-1 b-1]; b joined 3 range a-1[]
    "
    ));
    // A retried join supersedes the earlier one, which fails immediately.
    check(&format!(
        "{begin}
        b syncs; a syncs a=0,b=1 => a got 0; b got 1
        a joins; a joins    => a join RebalanceInProgress
        b joins             => a joined 2 range a-1[a-1 b-1]; b joined 2 range a-1[]
    "
    ));
}

#[test]
fn members_that_do_not_rejoin_are_removed() {
    check("
        a joins rebalance=20s session=25s; b joins rebalance=15s session=25s; 6s => a joined 1 range a-1[a-1 b-1]; b joined 1 range a-1[]
        b syncs; a syncs a=0,b=1 => a got 0; b got 1
        b joins topics=u rebalance=15s session=25s; a beats => a beat RebalanceInProgress
        19999ms; look       => PreparingRebalance 1 a-1
        1ms                 => b joined 2 range b-1[b-1]
        a beats             => a beat UnknownMemberId
    ");
}

#[test]
fn session_timeout_ends_the_wait_for_a_dead_member() {
    check(
        "
        a joins; b joins; 6s => a joined 1 range a-1[a-1 b-1]; b joined 1 range a-1[]
        b syncs; a syncs a=0,b=1 => a got 0; b got 1
        5s; b joins topics=u
        4999ms; look        => PreparingRebalance 1 a-1
        1ms                 => b joined 2 range b-1[b-1]
    ",
    );
}

#[test]
fn new_member_is_removed_after_its_join_timeout() {
    let config = GroupConfig { new_member_join_timeout_ms: 20_000, ..GroupConfig::default() };
    check_with(
        config,
        "
        a joins session=60s; 3s => a joined 1 range a-1[a-1]
        a syncs a=0         => a got 0
        b joins; 19999ms
        1ms                 => b join UnknownMemberId
        a joins session=60s => a joined 2 range a-1[a-1]
    ",
    );
}

#[test]
fn joins_beyond_the_size_limit_are_refused() {
    let config = || GroupConfig { members_max: 2, ..GroupConfig::default() };
    check_with(
        config(),
        "
        a joins; b joins; c joins => c join GroupMaxSizeReached
        6s                  => a joined 1 range a-1[a-1 b-1]; b joined 1 range a-1[]
        c joins             => c join GroupMaxSizeReached
        b syncs; a syncs a=0,b=1 => a got 0; b got 1
        c joins; b joins    => c join GroupMaxSizeReached; b joined 1 range a-1[]
        b leaves; c joins   => b left ok
        a joins             => a joined 2 range a-1[a-1 c-1]; c joined 2 range a-1[]
    ",
    );
    // The last member to rejoin is rejected if a new member has filled the group meanwhile.
    check_with(
        config(),
        "
        a joins; b joins; 6s => a joined 1 range a-1[a-1 b-1]; b joined 1 range a-1[]
        b syncs; a syncs a=0,b=1 => a got 0; b got 1
        a joins; c joins    =>
        b joins             => b join GroupMaxSizeReached
        60s                 => a joined 2 range a-1[a-1 c-1]; c joined 2 range a-1[]
    ",
    );
}

#[test]
fn groups_do_not_wait_for_each_other() {
    check(
        "
        a joins; a@h joins; 1s; b@h joins; 2s => a joined 1 range a-1[a-1]
        a syncs a=0         => a got 0
        b joins; a joins    => a joined 2 range a-1[a-1 b-1]; b joined 2 range a-1[]
        2999ms
        1ms                 => a@h joined 1 range a-1[a-1 b-1]; b@h joined 1 range a-1[]
        list                => g:CompletingRebalance:consumer; h:CompletingRebalance:consumer
    ",
    );
}
