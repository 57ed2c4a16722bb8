//! Acquisitions and acknowledgements of a share group in the partition `t:0`.

#![allow(clippy::single_range_in_vec_init, reason = "they are lists of ranges")]

use std::ops::Range;

use klamm_machine::{Codec, Format as _};
use klamm_model::{Offset, PartitionId};
use proptest::prelude::*;

use super::story::{Story, assert_snapshot, topic_id};
use crate::{
    AcknowledgeError,
    Acknowledgement::{self, Accept, Reject, Release, Renew},
    Command, DeadLetterCause, DeadLetterRange, Delivered, DeliveryRequest, DeliveryRules, DeliveryWindow,
    GroupConfig, GroupFormat, GroupRecord, PartitionAvailability, PartitionDelivery, Reply, Request,
    RetryBackoff, WindowSummary,
};

const LOCK_MS: u64 = 1_000;

struct ShareFixture {
    story: Story,
    rules: DeliveryRules,
    splits_batches: bool,
    leader_epoch: i32,
    log_start: Offset,
    offers: u64,
}

fn id() -> PartitionId {
    PartitionId { topic: topic_id("t"), index: 0 }
}

fn summary(delivered: Delivered) -> WindowSummary {
    let PartitionAvailability::Known(summary) = delivered.availability else { panic!("{delivered:?}") };
    summary
}

impl ShareFixture {
    fn new() -> Self {
        let mut story = Story::new(GroupConfig::default());
        story.perform("a shares");
        let rules = DeliveryRules {
            lock_ms: LOCK_MS as i32,
            deliveries_max: 3,
            locks_max: 20,
            has_dead_letter_topic: false,
            backoff: RetryBackoff::default(),
        };
        Self { story, rules, splits_batches: false, leader_epoch: 1, log_start: 0, offers: 0 }
    }

    /// Submits a delivery for `t:0` that `change` has customized, and round-trips the request and the reply through their codecs. The
    /// session id is the first byte of the member's name.
    fn deliver(
        &mut self,
        member: &str,
        is_final: bool,
        change: impl FnOnce(&mut PartitionDelivery),
    ) -> Delivered {
        let mut request = PartitionDelivery::new(id(), self.leader_epoch, self.log_start);
        request.reset_offset = Some(0);
        change(&mut request);
        self.offers += 1;
        let delivery = DeliveryRequest {
            group: "g".into(),
            member: member.into(),
            session: member.as_bytes()[0].into(),
            offer: self.offers,
            rules: self.rules,
            splits_batches: self.splits_batches,
            is_final,
            partitions: vec![request],
        };
        let mut decoded = round_trip(&delivery);
        decoded.rules.backoff = round_trip(&self.rules.backoff);
        assert_eq!(decoded, delivery);
        let reply = self.story.decide(Command { epoch: None, request: Request::Deliver(Box::new(delivery)) });
        let Reply::Delivered(mut replies) = reply else { panic!("{reply:?}") };
        assert_eq!(round_trip(&replies), replies);
        assert_snapshot(&self.story.machine);
        replies.remove(0)
    }

    fn offer(&mut self, member: &str, offered: &[Range<Offset>]) -> Vec<(Range<Offset>, i16)> {
        self.deliver(member, false, |request| request.offered = offered.to_vec()).acquired
    }

    fn acknowledge(
        &mut self,
        member: &str,
        acknowledgements: &[(Range<Offset>, Acknowledgement)],
    ) -> Result<(), AcknowledgeError> {
        self.deliver(member, false, |request| request.acknowledged = acknowledgements.to_vec()).acknowledged
    }

    fn window(&self) -> &DeliveryWindow {
        self.story.machine.share_group("g").unwrap().window(id()).unwrap()
    }
}

#[test]
fn a_record_has_one_holder_until_it_is_done() {
    let mut queue = ShareFixture::new();
    assert_eq!(queue.offer("a", &[0..5, 5..10]), [(0..10, 1)]);
    assert_eq!(queue.offer("b", &[5..15]), [(10..15, 1)]);
    assert_eq!(queue.acknowledge("a", &[(0..2, Accept), (2..4, Release), (4..10, Reject)]), Ok(()));
    assert_eq!((queue.window().start(), queue.window().lag(0..20), queue.window().acquired()), (2, 12, 5));
    assert_eq!(queue.offer("b", &[0..16]), [(2..4, 2), (15..16, 1)]);
    assert_eq!(queue.acknowledge("b", &[(2..4, Accept), (10..16, Accept)]), Ok(()));
    assert_eq!((queue.window().start(), queue.window().lag(0..20)), (16, 4));
}

#[test]
fn acknowledgements_take_effect_all_or_not_at_all() {
    let mut queue = ShareFixture::new();
    assert_eq!(queue.acknowledge("a", &[(0..1, Accept)]), Err(AcknowledgeError::NotAcquired));
    queue.offer("a", &[0..5]);
    queue.offer("b", &[5..10]);
    assert_eq!(queue.acknowledge("a", &[(0..2, Accept), (4..6, Accept)]), Err(AcknowledgeError::NotAcquired));
    assert_eq!(queue.acknowledge("b", &[(5..Offset::MAX, Accept)]), Err(AcknowledgeError::PastAcquired));
    assert_eq!(queue.window().acquired(), 10);
}

#[test]
fn lock_is_released_on_timeout_session_close_or_leader_change() {
    let mut queue = ShareFixture::new();
    queue.rules.deliveries_max = 10;
    queue.offer("a", &[0..4]);
    queue.story.advance_clock(LOCK_MS - 1);
    queue.acknowledge("a", &[(0..2, Renew)]).unwrap();
    assert_eq!(summary(queue.deliver("b", false, |_| ())).expires_in_ms, Some(1));
    queue.story.advance_clock(1);
    assert_eq!(queue.acknowledge("a", &[(2..4, Accept)]), Err(AcknowledgeError::NotAcquired));
    assert_eq!(queue.offer("b", &[0..4]), [(2..4, 2)]);
    queue.deliver("a", true, |request| request.acknowledged = vec![(0..1, Accept)]);
    assert_eq!(queue.offer("c", &[0..4]), [(1..2, 2)]);
    queue.story.perform("fails over");
    assert_eq!(queue.offer("d", &[0..4]), [], "a new coordinator knows the locks");
    queue.leader_epoch = 2;
    assert_eq!(queue.offer("d", &[0..4]), [(1..4, 3)]);
}

#[test]
fn released_and_expired_records_wait_longer_each_time() {
    let mut queue = ShareFixture::new();
    (queue.rules.deliveries_max, queue.rules.backoff) = (10, RetryBackoff { initial_ms: 800, max_ms: 2_400 });
    assert_eq!(queue.offer("a", &[0..2]), [(0..2, 1)]);
    for (deliveries, delay_ms) in [(2, 800), (3, 1_600), (4, 2_400), (5, 2_400)] {
        match deliveries {
            2 => queue.acknowledge("a", &[(0..2, Release)]).unwrap(),
            3 => queue.story.advance_clock(LOCK_MS),
            4 => drop(queue.deliver("a", true, |_| ())),
            _ => queue.leader_epoch += 1,
        }
        let wait_ms = summary(queue.deliver("b", false, |_| ())).expires_in_ms.unwrap();
        assert!((delay_ms..delay_ms + delay_ms / 8).contains(&wait_ms), "{wait_ms} ms");
        queue.story.advance_clock(wait_ms - 1);
        assert_eq!((queue.offer("a", &[0..2]), queue.window().lag(0..2)), (vec![], 2));
        queue.story.advance_clock(1);
        assert_eq!(queue.offer("a", &[0..2]), [(0..2, deliveries)]);
    }
}

#[test]
fn waiting_records_survive_a_failover_and_block_no_new_ones() {
    let mut queue = ShareFixture::new();
    queue.rules.backoff = RetryBackoff { initial_ms: 3_600_000, max_ms: 0 };
    for offset in (0..200).step_by(2) {
        assert_eq!(queue.offer("a", &[0..offset + 2]), [(offset..offset + 2, 1)]);
        queue.acknowledge("a", &[(offset..offset + 1, Release), (offset + 1..offset + 2, Accept)]).unwrap();
    }
    queue.story.perform("fails over");
    queue.leader_epoch += 1;
    assert_eq!(queue.offer("b", &[0..201]), [(200..201, 1)]);
    queue.log_start = 2;
    queue.rules.backoff = RetryBackoff::default();
    assert_eq!(queue.offer("b", &[0..4]), [(2..3, 2)], "turning the backoff off ends the waits");
}

#[test]
fn unsent_records_do_not_count_as_delivered() {
    let mut queue = ShareFixture::new();
    queue.offer("a", &[0..4]);
    queue.offer("b", &[4..6]);
    let retried =
        queue.deliver("a", false, |request| (request.unsent, request.offered) = (vec![1], vec![0..2]));
    assert_eq!(retried.acquired, [(0..2, 1)]);
    assert_eq!(summary(retried).available, [2..4, 6..Offset::MAX]);
    queue.deliver("a", false, |request| request.unsent = vec![1]);
    assert_eq!(queue.window().acquired(), 4, "a late copy leaves later offers alone");
}

#[test]
fn last_attempt_is_delivered_alone_and_then_dead_lettered() {
    let mut queue = ShareFixture::new();
    queue.rules.has_dead_letter_topic = true;
    for count in 1..3 {
        assert_eq!(queue.offer("a", &[0..3]), [(0..3, count)]);
        queue.acknowledge("a", &[(0..3, Release)]).unwrap();
    }
    assert_eq!(queue.offer("a", &[0..9]), [(0..1, 3)]);
    assert_eq!(queue.offer("b", &[0..9]), [(1..2, 3)]);
    queue.acknowledge("b", &[(1..2, Reject)]).unwrap();
    queue.story.advance_clock(LOCK_MS);
    let letters = [(0..1, DeadLetterCause::DeliveryLimit), (1..2, DeadLetterCause::Rejected)];
    let letters = letters.map(|(offsets, cause)| DeadLetterRange { offsets, deliveries: 3, cause });
    assert_eq!(summary(queue.deliver("a", false, |_| ())).dead_letters, letters);
    assert_eq!(queue.window().start(), 0);
    queue.deliver("a", false, |request| request.archived = vec![0..9]);
    assert_eq!(queue.window().start(), 2);
}

#[test]
fn locks_are_limited_but_a_slow_record_holds_up_no_others() {
    let mut queue = ShareFixture::new();
    assert_eq!(queue.offer("a", &[0..15, 15..30, 30..45]), [(0..30, 1)]);
    assert_eq!(queue.offer("b", &[30..45]), []);
    queue.acknowledge("a", &[(1..30, Accept)]).unwrap();
    queue.splits_batches = true;
    assert_eq!(queue.offer("b", &[30..100]), [(30..49, 1)]);
    assert_eq!(ShareFixture::new().offer("a", &[0..100_000]), [(0..80, 1)], "a huge batch is cut");
}

#[test]
fn skipped_and_deleted_offsets_count_as_done() {
    let mut queue = ShareFixture::new();
    let delivered = queue
        .deliver("a", false, |request| (request.skipped, request.offered) = (vec![0..2, 4..900], vec![2..4]));
    assert_eq!((delivered.acquired, queue.window().lag(0..901)), (vec![(2..4, 1)], 3));
    queue.log_start = 3;
    queue.acknowledge("a", &[(2..4, Accept)]).unwrap();
    assert_eq!(queue.window().start(), 900);
}

#[test]
fn deleted_offsets_stay_while_they_may_need_a_dead_letter() {
    let mut queue = ShareFixture::new();
    queue.rules.has_dead_letter_topic = true;
    queue.offer("a", &[0..6]);
    queue.acknowledge("a", &[(0..1, Release), (1..2, Reject)]).unwrap();
    queue.log_start = 9;
    queue.acknowledge("a", &[(2..3, Reject), (3..4, Release)]).unwrap();
    let left = summary(queue.deliver("b", false, |_| ()));
    let letters = DeadLetterRange { offsets: 1..3, deliveries: 1, cause: DeadLetterCause::Rejected };
    assert_eq!((left.dead_letters, left.available), (vec![letters], vec![9..Offset::MAX]));
    queue.story.advance_clock(LOCK_MS);
    queue.deliver("b", false, |request| request.archived = vec![1..3]);
    assert_eq!(queue.window().start(), 9);
}

#[test]
fn first_fetch_sets_the_start_offset() {
    let mut queue = ShareFixture::new();
    let mut query = |change: fn(&mut PartitionDelivery)| queue.deliver("a", false, change).availability;
    assert_eq!(query(|request| request.id.topic = topic_id("u")), PartitionAvailability::Unsubscribed);
    assert_eq!(query(|request| request.reset_offset = None), PartitionAvailability::Unset);
    let first = |availability| match availability {
        PartitionAvailability::Known(WindowSummary { available, .. }) => available[0].start,
        other => panic!("{other:?}"),
    };
    assert_eq!(first(query(|request| request.reset_offset = Some(7))), 7);
    assert_eq!(first(query(|request| request.reset_offset = Some(9))), 7);
    let end = query(|request| (request.id.index, request.reset_offset) = (1, Some(Offset::MAX)));
    assert!(matches!(end, PartitionAvailability::Known(summary) if summary.available.is_empty()));
    assert_eq!(
        first(query(|request| (request.id.index, request.reset_offset) = (4, Some(9)))),
        0,
        "a later partition"
    );
    queue.story.perform("forgets t");
    assert_eq!(queue.story.machine.share_group("g").unwrap().topics().count(), 0);
}

#[test]
fn offsets_are_delivered_again_after_log_truncation() {
    use klamm_machine::{Machine as _, ReplayContext};
    let mut queue = ShareFixture::new();
    queue.offer("a", &[0..10]);
    queue.acknowledge("a", &[(2..10, Accept)]).unwrap();
    let change = queue.story.machine.share_group("g").unwrap().change_for_truncation(id(), 5).unwrap();
    let at = ReplayContext { slot: klamm_model::Slot(0), epoch: klamm_model::Epoch(1), time_ms: 0 };
    queue.story.machine.replay(&GroupRecord::ShareChanged { group: "g".into(), change }, at);
    assert_eq!(queue.offer("b", &[0..8]), [(0..2, 1), (5..8, 1)]);
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum ModelState {
    Available,
    Held(&'static str, u64),
    Done,
}

proptest! {
    /// Checks the span-based window against a model that has one state and one delivery count for each offset.
    #[test]
    fn window_matches_a_per_offset_model(steps in prop::collection::vec((0..6_usize, any::<bool>(), 0..24_i64, 1..8_i64), 1..60)) {
        let mut queue = ShareFixture::new();
        (queue.rules.deliveries_max, queue.rules.locks_max) = (1_000, 1_000);
        let mut model = [(ModelState::Available, 0_i16); 32];
        for (action, is_first_member, first, count) in steps {
            let (member, offsets, now_ms) = (if is_first_member { "a" } else { "b" }, first..first + count, queue.story.now_ms);
            for (state, _) in &mut model {
                if matches!(*state, ModelState::Held(_, until) if until <= now_ms) {
                    *state = ModelState::Available;
                }
            }
            let start = model.iter().position(|(state, _)| *state != ModelState::Done).unwrap() as i64;
            let open = offsets.start.max(start)..offsets.end;
            match action {
                0 => queue.story.advance_clock(400),
                1 | 2 => {
                    let mut expected = Vec::new();
                    for offset in open {
                        let (state, count) = &mut model[offset as usize];
                        if *state == ModelState::Available {
                            (*state, *count) = (ModelState::Held(member, now_ms + LOCK_MS), *count + 1);
                            expected.push((offset, *count));
                        }
                    }
                    let acquired = queue.offer(member, &[offsets]).into_iter();
                    let acquired: Vec<_> = acquired.flat_map(|(offsets, count)| offsets.map(move |offset| (offset, count))).collect();
                    prop_assert_eq!(acquired, expected);
                }
                _ => {
                    let (acknowledgement, after) =
                        [(Accept, ModelState::Done), (Release, ModelState::Available), (Renew, ModelState::Held(member, now_ms + LOCK_MS))][action - 3];
                    let holds = open.clone().all(|offset| matches!(model[offset as usize].0, ModelState::Held(holder, _) if holder == member));
                    prop_assert_eq!(queue.acknowledge(member, &[(offsets, acknowledgement)]).is_ok(), holds);
                    open.filter(|_| holds).for_each(|offset| model[offset as usize].0 = after);
                    let left = model.iter().filter(|(state, _)| *state != ModelState::Done).count();
                    prop_assert_eq!(queue.window().lag(0..32), left as u64);
                }
            }
        }
    }
}

fn round_trip<T: Codec<GroupFormat>>(value: &T) -> T {
    GroupFormat::from_bytes(GroupFormat::to_bytes(value).into()).unwrap()
}
