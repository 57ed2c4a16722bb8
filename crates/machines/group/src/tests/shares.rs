//! Share group membership, and how share groups coexist with the other group types.

use super::story::check;

#[test]
fn members_split_partitions_or_share_them() {
    check(
        "
        a shares topics=u => a at 2 [u:0 u:1]
        a shares => a at 2
        b shares topics=u => b at 3 [u:0]
        a shares => a at 3 [u:1]
        c shares topics=u; a shares; b shares => c at 4 [u:0]; a at 4 [u:0]; b at 4 [u:1]
        list => g:Stable:share
        b shares epoch=-1; c shares epoch=-1; a shares => b at -1; c at -1; a at 6 [u:0 u:1]
        ",
    );
}

#[test]
fn topic_change_increases_the_epoch_once() {
    check(
        "
        a shares topics=v; b shares topics=v; a shares => a at 2 []; b at 3 []; a at 3
        topics v=2; a shares; b shares; a shares => a at 4 [v:0]; b at 4 [v:1]; a at 4
        topics v=3; b shares; a shares => b at 5; a at 5 [v:0 v:2]
        ",
    );
}

#[test]
fn only_the_current_and_previous_epochs_are_accepted() {
    check(
        "
        a shares epoch=1 => a GroupIdNotFound
        list
        a shares; b shares; a shares => a at 2 [t:0 t:1 t:2 t:3]; b at 3 [t:1 t:3]; a at 3 [t:0 t:2]
        a shares epoch=2 => a at 3 [t:0 t:2]
        a shares epoch=1; a shares epoch=4; c shares epoch=3 => a FencedMemberEpoch; a FencedMemberEpoch; c UnknownMemberId
        c shares; d shares => c at 4 [t:1]; d GroupMaxSizeReached
        ",
    );
}

#[test]
fn session_timeout_applies_after_a_failover() {
    check(
        "
        a shares topics=u; b shares topics=u => a at 2 [u:0 u:1]; b at 3 [u:0]
        30s; fails over; 30s; a shares => a at 3 [u:1]
        15s; notices; a shares => b out: SessionTimeout; a at 4 [u:0 u:1]
        spent; 50s; list => g:Stable:share
        free; 10s; list => g:Empty:share
        ",
    );
}

#[test]
fn group_id_belongs_to_one_group_type() {
    check(
        "
        hold; a shares topics=u; b joins; flow => b join InconsistentGroupProtocol; a at 2 [u:0 u:1]
        c polls; - commits t:0=1; deletes t:0 => c GroupIdNotFound; - offsets GroupIdNotFound; - offsets GroupIdNotFound
        deletes group; a shares epoch=-1; deletes group => - delete NonEmptyGroup; a at -1; - deleted
        - commits t:0=1; a shares epoch=0 => - offsets ok; a GroupIdNotFound
        ",
    );
}

#[test]
fn a_group_is_listed_while_it_exists() {
    check(
        "
        full; a shares; list; free => a CoordinatorNotAvailable
        a shares topics=u; a shares epoch=-1 => a at 2 [u:0 u:1]; a at -1
        hold; deletes group; b shares topics=u; flow; list => - deleted; b at 2 [u:0 u:1]; g:Stable:share
        ",
    );
}
