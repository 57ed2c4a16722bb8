//! Transactional offset commits, which take effect when the transaction commits (KIP-447).

use klamm_model::{Epoch, TopicId, TopicName};

use super::story::{Story, assert_snapshot, check};
use crate::{
    Command, Committer, ExpiryScope, GroupConfig, GroupError, NewOffset, Reply, Request, Transaction,
};

#[test]
fn transactional_commits_validate_member_and_generation() {
    check(
        "
        - commits t:0=1 gen=3 in=1 => - offsets IllegalGeneration
        - commits t:0=1 in=1  => - offsets ok
        offsets               => none
        a joins; 3s           => a joined 1 range a-1[a-1]
        a commits t:0=2 in=1  => a offsets ok
        - commits t:0=2 in=1  => - offsets ok
        a commits t:0=2 in=1 gen=0 => a offsets IllegalGeneration
        a commits t:0=2 in=1 as=ghost => a offsets UnknownMemberId
        offsets               => none
    ",
    );
}

fn topic() -> TopicName {
    TopicName::parse("t").unwrap()
}

fn transaction(number: u64) -> Transaction {
    Transaction { producer: 7, number }
}

fn submit(story: &mut Story, request: Request) -> Reply {
    let reply = story.decide(Command { epoch: Some(Epoch(1)), request });
    assert_snapshot(&story.machine);
    reply
}

fn commit(story: &mut Story, number: Option<u64>, partition: i32, offset: i64) -> Reply {
    commit_in(story, number.map(transaction), partition, offset)
}

fn commit_in(story: &mut Story, transaction: Option<Transaction>, partition: i32, offset: i64) -> Reply {
    let (topic, topic_id, metadata) = (topic(), TopicId([1; 16]), "".into());
    let offset = NewOffset { topic, topic_id, partition, offset, leader_epoch: -1, metadata };
    let request = Request::Commit {
        group: "g".into(),
        committer: Committer::Producer,
        retention_ms: None,
        transaction,
        offsets: vec![offset],
    };
    submit(story, request)
}

fn end(story: &mut Story, number: u64, commit: bool) {
    let request = Request::EndTransaction { group: "g".into(), transaction: transaction(number), commit };
    assert_eq!(submit(story, request), Reply::Done);
}

fn read(story: &Story) -> [Option<i64>; 2] {
    [0, 1].map(|partition| story.machine.offset("g", "t", TopicId::ZERO, partition).map(|found| found.offset))
}

#[test]
fn offsets_take_effect_with_the_commit() {
    let mut story = Story::new(GroupConfig::default());
    commit(&mut story, None, 0, 1);
    commit(&mut story, Some(1), 0, 5);
    commit(&mut story, Some(1), 1, 6);
    assert_eq!(read(&story), [Some(1), None]);
    assert!(story.machine.is_unstable("g", &topic(), 1) && !story.machine.is_unstable("g", &topic(), 2));
    let expire = Request::Expire { groups: vec![("g".into(), ExpiryScope::Empty)], retention_ms: 0 };
    submit(&mut story, expire);
    assert_eq!(read(&story), [Some(1), None], "an offset with a pending commit does not expire");
    assert!(story.machine.is_unstable("g", &topic(), 1), "it waits for the end");
    end(&mut story, 1, true);
    assert_eq!(read(&story), [Some(5), Some(6)]);
    assert!(!story.machine.is_unstable("g", &topic(), 1));
    commit(&mut story, Some(2), 0, 9);
    end(&mut story, 1, true);
    assert!(story.machine.is_unstable("g", &topic(), 0), "a late end of another transaction");
    end(&mut story, 2, false);
    assert_eq!(read(&story), [Some(5), Some(6)]);
    let late = commit(&mut story, Some(2), 0, 9);
    assert_eq!(late, Reply::Refused(GroupError::InvalidTxnState));
}

#[test]
fn later_commit_or_deletion_overrides_pending_offsets() {
    let mut story = Story::new(GroupConfig::default());
    commit(&mut story, Some(1), 0, 5);
    commit(&mut story, Some(1), 1, 6);
    commit(&mut story, None, 0, 2);
    end(&mut story, 1, true);
    assert_eq!(read(&story), [Some(2), Some(6)]);
    commit(&mut story, Some(2), 0, 7);
    submit(&mut story, Request::DeleteGroup { group: "g".into() });
    end(&mut story, 2, true);
    assert_eq!(read(&story), [None, None], "the group was deleted");
}

#[test]
fn the_last_written_offset_of_the_committed_transactions_wins() {
    // Each producer commits its id as the offset, in the order of `writers`. Each of `endings` is a producer, and whether it commits.
    let offsets_after = |writers: &[i64], endings: [(i64, bool); 3]| {
        let mut story = Story::new(GroupConfig::default());
        for &producer in writers {
            commit_in(&mut story, Some(Transaction { producer, number: 1 }), 0, producer);
        }
        endings.map(|(producer, commit)| {
            let transaction = Transaction { producer, number: 1 };
            submit(&mut story, Request::EndTransaction { group: "g".into(), transaction, commit });
            read(&story)[0].unwrap_or(-1)
        })
    };
    assert_eq!(offsets_after(&[1, 2, 3], [(1, true), (2, true), (3, true)]), [1, 2, 3]);
    assert_eq!(offsets_after(&[1, 2, 3], [(2, true), (1, true), (3, true)]), [2, 2, 3]);
    assert_eq!(offsets_after(&[1, 2, 3], [(3, false), (2, true), (1, true)]), [-1, 2, 2]);
    assert_eq!(offsets_after(&[1, 2, 3, 1], [(1, true), (2, true), (3, true)]), [1, 1, 1]);
}

#[test]
fn producer_state_expires_after_its_group_is_removed() {
    let mut story = Story::new(GroupConfig::default());
    commit(&mut story, Some(1), 0, 5);
    end(&mut story, 1, true);
    let expire = || Request::Expire { groups: vec![("g".into(), ExpiryScope::Empty)], retention_ms: 0 };
    submit(&mut story, expire());
    assert_eq!(read(&story), [None, None]);
    assert!(story.machine.transactional.has_expired_producers(i64::MAX), "a late commit is still refused");
    story.advance_clock(3_600_000);
    submit(&mut story, expire());
    assert!(!story.machine.transactional.has_expired_producers(i64::MAX));
}

#[test]
fn deleting_an_earlier_topic_of_the_name_keeps_pending_offsets() {
    let mut story = Story::new(GroupConfig::default());
    commit(&mut story, Some(1), 0, 5);
    submit(&mut story, Request::DeletePendingOffsets { topic: topic(), id: TopicId([2; 16]) });
    assert!(story.machine.is_unstable("g", &topic(), 0));
    submit(&mut story, Request::DeletePendingOffsets { topic: topic(), id: TopicId([1; 16]) });
    end(&mut story, 1, true);
    assert_eq!(read(&story), [None, None]);
}

/// Replay must not change between releases, because one release's checkpoint is compared with the state that another release replays.
#[test]
fn a_forgotten_topic_is_replayed_as_at_format_level_1() {
    let mut story = Story::new(GroupConfig::default());
    commit(&mut story, None, 1, 1);
    commit(&mut story, Some(1), 0, 5);
    submit(&mut story, Request::DeleteTopicOffsets { topic: topic(), id: TopicId([1; 16]) });
    assert_eq!(read(&story), [None, None]);
    assert!(story.machine.is_unstable("g", &topic(), 0));
}
