//! Acquisitions and acknowledgements of a share group in the partition `t:0`.

#![allow(clippy::single_range_in_vec_init, reason = "they are lists of ranges")]

use std::ops::Range;

use klamm_model::{Offset, PartitionId};
use proptest::prelude::*;

use super::story::{Story, assert_snapshot, topic_id};
use crate::{
    AcknowledgeError,
    Acknowledgement::{self, Accept, Reject, Release, Renew},
    Availability, Command, DeadLetterCause, DeadLetters, Delivered, Delivery, DeliveryRules, GroupConfig,
    GroupRecord, Outlook, PartitionDelivery, Reply, Request, Window,
};

const LOCK_MS: u64 = 1_000;

struct Queue {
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

fn outlook(delivered: Delivered) -> Outlook {
    let Availability::Known(outlook) = delivered.availability else { panic!("{delivered:?}") };
    outlook
}

impl Queue {
    fn new() -> Self {
        let mut story = Story::new(GroupConfig::default());
        story.tell("a shares");
        let rules = DeliveryRules {
            lock_ms: LOCK_MS as i32,
            deliveries_max: 3,
            locks_max: 20,
            has_dead_letter_topic: false,
        };
        Self { story, rules, splits_batches: false, leader_epoch: 1, log_start: 0, offers: 0 }
    }

    /// A member's session is the first byte of its name. The call and its reply pass through their codecs.
    fn ask(
        &mut self,
        member: &str,
        is_final: bool,
        change: impl FnOnce(&mut PartitionDelivery),
    ) -> Delivered {
        let mut asked = PartitionDelivery::new(id(), self.leader_epoch, self.log_start);
        asked.reset_offset = Some(0);
        change(&mut asked);
        self.offers += 1;
        let delivery = Delivery {
            group: "g".into(),
            member: member.into(),
            session: member.as_bytes()[0].into(),
            offer: self.offers,
            rules: self.rules,
            splits_batches: self.splits_batches,
            is_final,
            partitions: vec![asked],
        };
        assert_eq!(Delivery::from_bytes(delivery.to_bytes()).unwrap(), delivery);
        let reply = self.story.decide(Command { epoch: None, request: Request::Deliver(Box::new(delivery)) });
        let Reply::Delivered(mut replies) = reply else { panic!("{reply:?}") };
        assert_eq!(Delivered::from_bytes(Delivered::to_bytes(&replies)).unwrap(), replies);
        assert_snapshot(&self.story.machine);
        replies.remove(0)
    }

    fn offer(&mut self, member: &str, offered: &[Range<Offset>]) -> Vec<(Range<Offset>, i16)> {
        self.ask(member, false, |asked| asked.offered = offered.to_vec()).acquired
    }

    fn say(
        &mut self,
        member: &str,
        said: &[(Range<Offset>, Acknowledgement)],
    ) -> Result<(), AcknowledgeError> {
        self.ask(member, false, |asked| asked.acknowledged = said.to_vec()).acknowledged
    }

    fn window(&self) -> &Window {
        self.story.machine.share_group("g").unwrap().window(id()).unwrap()
    }
}

#[test]
fn a_record_has_one_holder_until_it_is_done() {
    let mut queue = Queue::new();
    assert_eq!(queue.offer("a", &[0..5, 5..10]), [(0..10, 1)]);
    assert_eq!(queue.offer("b", &[5..15]), [(10..15, 1)]);
    assert_eq!(queue.say("a", &[(0..2, Accept), (2..4, Release), (4..10, Reject)]), Ok(()));
    assert_eq!((queue.window().start(), queue.window().lag(0..20), queue.window().acquired()), (2, 12, 5));
    assert_eq!(queue.offer("b", &[0..16]), [(2..4, 2), (15..16, 1)]);
    assert_eq!(queue.say("b", &[(2..4, Accept), (10..16, Accept)]), Ok(()));
    assert_eq!((queue.window().start(), queue.window().lag(0..20)), (16, 4));
}

#[test]
fn acknowledgements_take_effect_all_or_not_at_all() {
    let mut queue = Queue::new();
    assert_eq!(queue.say("a", &[(0..1, Accept)]), Err(AcknowledgeError::NotAcquired));
    queue.offer("a", &[0..5]);
    queue.offer("b", &[5..10]);
    assert_eq!(queue.say("a", &[(0..2, Accept), (4..6, Accept)]), Err(AcknowledgeError::NotAcquired));
    assert_eq!(queue.say("b", &[(5..Offset::MAX, Accept)]), Err(AcknowledgeError::PastAcquired));
    assert_eq!(queue.window().acquired(), 10);
}

#[test]
fn a_lock_ends_with_its_time_its_session_or_its_leader() {
    let mut queue = Queue::new();
    queue.rules.deliveries_max = 10;
    queue.offer("a", &[0..4]);
    queue.story.pass(LOCK_MS - 1);
    queue.say("a", &[(0..2, Renew)]).unwrap();
    assert_eq!(outlook(queue.ask("b", false, |_| ())).expires_in_ms, Some(1));
    queue.story.pass(1);
    assert_eq!(queue.say("a", &[(2..4, Accept)]), Err(AcknowledgeError::NotAcquired));
    assert_eq!(queue.offer("b", &[0..4]), [(2..4, 2)]);
    queue.ask("a", true, |asked| asked.acknowledged = vec![(0..1, Accept)]);
    assert_eq!(queue.offer("c", &[0..4]), [(1..2, 2)]);
    queue.story.tell("fails over");
    assert_eq!(queue.offer("d", &[0..4]), [], "a new coordinator knows the locks");
    queue.leader_epoch = 2;
    assert_eq!(queue.offer("d", &[0..4]), [(1..4, 3)]);
}

#[test]
fn records_that_were_not_sent_are_not_counted() {
    let mut queue = Queue::new();
    queue.offer("a", &[0..4]);
    queue.offer("b", &[4..6]);
    let again = queue.ask("a", false, |asked| (asked.unsent, asked.offered) = (vec![1], vec![0..2]));
    assert_eq!(again.acquired, [(0..2, 1)]);
    assert_eq!(outlook(again).available, [2..4, 6..Offset::MAX]);
    queue.ask("a", false, |asked| asked.unsent = vec![1]);
    assert_eq!(queue.window().acquired(), 4, "a late copy leaves later offers alone");
}

#[test]
fn a_last_delivery_goes_alone_and_then_to_the_dead_letter_topic() {
    let mut queue = Queue::new();
    queue.rules.has_dead_letter_topic = true;
    for count in 1..3 {
        assert_eq!(queue.offer("a", &[0..3]), [(0..3, count)]);
        queue.say("a", &[(0..3, Release)]).unwrap();
    }
    assert_eq!(queue.offer("a", &[0..9]), [(0..1, 3)]);
    assert_eq!(queue.offer("b", &[0..9]), [(1..2, 3)]);
    queue.say("b", &[(1..2, Reject)]).unwrap();
    queue.story.pass(LOCK_MS);
    let letters = [(0..1, DeadLetterCause::DeliveryLimit), (1..2, DeadLetterCause::Rejected)];
    let letters = letters.map(|(offsets, cause)| DeadLetters { offsets, deliveries: 3, cause });
    assert_eq!(outlook(queue.ask("a", false, |_| ())).dead_letters, letters);
    assert_eq!(queue.window().start(), 0);
    queue.ask("a", false, |asked| asked.archived = vec![0..9]);
    assert_eq!(queue.window().start(), 2);
}

#[test]
fn locks_are_limited_but_a_slow_record_holds_up_no_others() {
    let mut queue = Queue::new();
    assert_eq!(queue.offer("a", &[0..15, 15..30, 30..45]), [(0..30, 1)]);
    assert_eq!(queue.offer("b", &[30..45]), []);
    queue.say("a", &[(1..30, Accept)]).unwrap();
    queue.splits_batches = true;
    assert_eq!(queue.offer("b", &[30..100]), [(30..49, 1)]);
    assert_eq!(Queue::new().offer("a", &[0..100_000]), [(0..80, 1)], "a huge batch is cut");
}

#[test]
fn what_the_log_lacks_is_done() {
    let mut queue = Queue::new();
    let delivered =
        queue.ask("a", false, |asked| (asked.skipped, asked.offered) = (vec![0..2, 4..900], vec![2..4]));
    assert_eq!((delivered.acquired, queue.window().lag(0..901)), (vec![(2..4, 1)], 3));
    queue.log_start = 3;
    queue.say("a", &[(2..4, Accept)]).unwrap();
    assert_eq!(queue.window().start(), 900);
}

#[test]
fn a_group_begins_where_its_first_fetch_says() {
    let mut queue = Queue::new();
    let mut look = |change: fn(&mut PartitionDelivery)| queue.ask("a", false, change).availability;
    assert_eq!(look(|asked| asked.id.topic = topic_id("u")), Availability::Unsubscribed);
    assert_eq!(look(|asked| asked.reset_offset = None), Availability::Unset);
    let first = |availability| match availability {
        Availability::Known(Outlook { available, .. }) => available[0].start,
        other => panic!("{other:?}"),
    };
    assert_eq!(first(look(|asked| asked.reset_offset = Some(7))), 7);
    assert_eq!(first(look(|asked| asked.reset_offset = Some(9))), 7);
    let end = look(|asked| (asked.id.index, asked.reset_offset) = (1, Some(Offset::MAX)));
    assert!(matches!(end, Availability::Known(outlook) if outlook.available.is_empty()));
    assert_eq!(
        first(look(|asked| (asked.id.index, asked.reset_offset) = (4, Some(9)))),
        0,
        "a later partition"
    );
    queue.story.tell("forgets t");
    assert_eq!(queue.story.machine.share_group("g").unwrap().topics().count(), 0);
}

#[test]
fn a_truncated_log_has_new_records_at_old_offsets() {
    use klamm_machine::{ReplayContext, Machine as _};
    let mut queue = Queue::new();
    queue.offer("a", &[0..10]);
    queue.say("a", &[(2..10, Accept)]).unwrap();
    let change = queue.story.machine.share_group("g").unwrap().truncation(id(), 5).unwrap();
    let at = ReplayContext { slot: klamm_model::Slot(0), epoch: klamm_model::Epoch(1), time_ms: 0 };
    queue.story.machine.replay(&GroupRecord::ShareChanged { group: "g".into(), change }, at);
    assert_eq!(queue.offer("b", &[0..8]), [(0..2, 1), (5..8, 1)]);
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Modelled {
    Available,
    Held(&'static str, u64),
    Done,
}

proptest! {
    /// Spans and their records behave as one state and one count for each offset.
    #[test]
    fn a_window_is_its_records(steps in prop::collection::vec((0..6_usize, any::<bool>(), 0..24_i64, 1..8_i64), 1..60)) {
        let mut queue = Queue::new();
        (queue.rules.deliveries_max, queue.rules.locks_max) = (1_000, 1_000);
        let mut model = [(Modelled::Available, 0_i16); 32];
        for (what, who, first, count) in steps {
            let (member, offsets, now_ms) = (if who { "a" } else { "b" }, first..first + count, queue.story.now_ms);
            for (state, _) in &mut model {
                if matches!(*state, Modelled::Held(_, until) if until <= now_ms) {
                    *state = Modelled::Available;
                }
            }
            let start = model.iter().position(|(state, _)| *state != Modelled::Done).unwrap() as i64;
            let open = offsets.start.max(start)..offsets.end;
            match what {
                0 => queue.story.pass(400),
                1 | 2 => {
                    let mut expected = Vec::new();
                    for offset in open {
                        let (state, count) = &mut model[offset as usize];
                        if *state == Modelled::Available {
                            (*state, *count) = (Modelled::Held(member, now_ms + LOCK_MS), *count + 1);
                            expected.push((offset, *count));
                        }
                    }
                    let acquired = queue.offer(member, &[offsets]).into_iter();
                    let acquired: Vec<_> = acquired.flat_map(|(offsets, count)| offsets.map(move |offset| (offset, count))).collect();
                    prop_assert_eq!(acquired, expected);
                }
                _ => {
                    let (said, after) =
                        [(Accept, Modelled::Done), (Release, Modelled::Available), (Renew, Modelled::Held(member, now_ms + LOCK_MS))][what - 3];
                    let holds = open.clone().all(|offset| matches!(model[offset as usize].0, Modelled::Held(holder, _) if holder == member));
                    prop_assert_eq!(queue.say(member, &[(offsets, said)]).is_ok(), holds);
                    open.filter(|_| holds).for_each(|offset| model[offset as usize].0 = after);
                    let left = model.iter().filter(|(state, _)| *state != Modelled::Done).count();
                    prop_assert_eq!(queue.window().lag(0..32), left as u64);
                }
            }
        }
    }
}
