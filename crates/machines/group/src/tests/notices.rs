//! The notices that the coordinator emits for the log.

use super::story::{check, check_with};
use crate::GroupConfig;

const STABLE: &str = "
        a joins static=i; b joins; 6s => b joined 1 range i-1[]; a joined 1 range i-1[b-1 i-1]
        b syncs; a assigns  => b got x; a got x
        notices             => generation 1 of 2
";

#[test]
fn member_removals_are_reported_with_their_reason() {
    check(&format!(
        "{STABLE}
        5s; a beats; 5s; notices => a lives; b-1 out: SessionTimeout
        a joins; a assigns  => a joined 2 range i-1[i-1]; a got x
        notices             => generation 2 of 1
        A joins static=i; notices => A joined 2 range i-1[]; i-1 out: Fenced
    "
    ));
    check(&format!(
        "{STABLE}
        c joins session=100s; a joins session=100s; b beats => b beat RebalanceInProgress
        9s; b beats; 9s; b beats; 9s; b beats => b beat RebalanceInProgress; b beat RebalanceInProgress; b beat RebalanceInProgress
        9s; b beats; 9s; b beats; 9s; b beats => b beat RebalanceInProgress; b beat RebalanceInProgress; b beat RebalanceInProgress
        6s; notices         => c joined 2 range i-1[]; a joined 2 range i-1[c-1 i-1]; b-1 out: JoinTimeout
        a assigns; 60s      => a got x
        notices             => generation 2 of 2; c-1 out: SyncTimeout
    "
    ));
}

#[test]
fn empty_and_dead_groups_are_reported() {
    let config = GroupConfig {
        offsets_retention_ms: 3_600_000,
        offsets_check_interval_ms: 60_000,
        ..GroupConfig::default()
    };
    check_with(
        config,
        &format!(
            "{STABLE}
        a commits t:0=1     => a offsets ok
        hold; b leaves; a leaves; notices => b left ok; a left ok
        flow; notices       => empty 2
        61m; notices        => dead
        c joins v4; 10s; notices => c join MemberIdRequired
    "
        ),
    );
}
