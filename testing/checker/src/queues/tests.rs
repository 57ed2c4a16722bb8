//! Histories of one queue with the delivery limit 6, and the checker's verdict on them. A record's value is its offset.
//!
//! - `p OFFSET` was produced. `x` says that its transaction is aborted. `letters` gives the group a dead-letter topic.
//! - `d OFFSET COUNT` is a delivery, and `D OFFSET COUNT` one with another value. `b` marks where the next one's fetch began.
//!   `?` is a fetch without a response.
//! - `a OFFSET` accepts, `r OFFSET` rejects, and `ok OFFSET` confirms either.
//! - `s OFFSET` is the start offset. `l OFFSET` is a dead letter, and `L OFFSET` one with another value.

use crate::{Anomaly, Delivery, Event, Part, ShareEvent, Value, check, jsonl};

fn history(text: &str) -> Vec<Event> {
    let part = Part(1);
    let queue = |has_dead_letters: bool| ShareEvent::Queue { part, deliveries_max: 6, has_dead_letters };
    let mut events = vec![Event::Share(queue(false))];
    let mut mark: Option<u64> = None;
    for step in text.split(';') {
        let words: Vec<&str> = step.split_whitespace().collect();
        let number = |at: usize| words.get(at).map_or(0, |word| word.parse::<i64>().unwrap());
        let (offset, now) = (number(1), events.len() as u64);
        let value = Value { writer: u32::from(["D", "L"].contains(&words[0])), number: offset as u32 };
        let event = match words[0] {
            "b" => {
                mark = Some(now);
                continue;
            }
            "letters" => queue(true),
            "p" => ShareEvent::Produced { part, records: vec![(offset, value)] },
            "x" => ShareEvent::Aborted { writer: 0 },
            "d" | "D" => {
                let records = vec![Delivery { offset, count: number(2) as i16, value }];
                ShareEvent::FetchOk { part, begun: mark.take().unwrap_or(now), records }
            }
            "?" => ShareEvent::FetchInfo { part },
            "a" => ShareEvent::AcknowledgeInvoke { part, accepted: vec![offset], rejected: Vec::new() },
            "r" => ShareEvent::AcknowledgeInvoke { part, accepted: Vec::new(), rejected: vec![offset] },
            "ok" => ShareEvent::AcknowledgeOk { part, offsets: vec![offset] },
            "s" => ShareEvent::StartOffset { part, offset },
            "l" | "L" => ShareEvent::DeadLetter { part, offset, value: Some(value) },
            other => panic!("{other} is no step"),
        };
        events.push(Event::Share(event));
    }
    events
}

fn has(text: &str, expected: &[&str]) {
    let events = history(text);
    let lines: Vec<String> = events.iter().map(jsonl::line).collect();
    let read: Result<Vec<Event>, _> = jsonl::parse(&lines.join("\n")).collect();
    assert_eq!(read.unwrap(), events);
    let found: Vec<String> = check(&events).iter().map(Anomaly::kind).collect();
    assert_eq!(found, expected, "{text}");
}

#[test]
fn confirmed_records_are_not_delivered_again() {
    has("p 0; d 0 1; a 0; ok 0; d 0 2", &["DeliveredAgain"]);
    has("p 0; d 0 1; r 0; ok 0; d 0 2", &["DeliveredAgain"]);
    has("p 0; d 0 1; a 0; d 0 2", &[]);
    has("p 0; b; a 0; ok 0; d 0 1", &[]);
}

#[test]
fn delivery_counts_rise() {
    has("d 0 1; d 0 3; d 1 1", &[]);
    has("d 0 1; d 0 1", &["SameDeliveryCount"]);
    has("d 0 3; d 0 2", &["DeliveryCountBack"]);
    has("d 0 0", &["DeliveryCountOutOfRange"]);
    has("d 0 7", &["DeliveryCountOutOfRange"]);
}

#[test]
fn responses_overtake_each_other() {
    let mut events = history("d 0 3; d 0 2");
    if let Some(Event::Share(ShareEvent::FetchOk { begun, .. })) = events.last_mut() {
        *begun = 1;
    }
    assert!(check(&events).is_empty());
}

#[test]
fn records_are_finished_or_near_the_limit() {
    has("p 0", &["NeverDelivered"]);
    has("p 0; d 0 1", &["NeverFinished"]);
    has("p 0; d 0 1; r 0", &[]);
    has("p 0; d 0 3", &[]);
    has("p 0; ?; ?; ?", &[]);
    has("p 0; d 0 1; ?; ?; s 1", &[]);
    has("p 0; d 0 1; s 0; ?; ?", &[]);
    has("p 0; ?; ?; d 0 1", &["NeverFinished"]);
    has("p 0; d 0 1; s 1; ?; ?; s 2", &["NeverFinished"]);
}

#[test]
fn records_that_are_given_up_have_dead_letters() {
    has("letters; p 0; d 0 1; r 0; ok 0; l 0; l 0", &[]);
    has("letters; p 0; d 0 1; r 0; ok 0", &["NoDeadLetter"]);
    has("letters; p 0; d 0 6", &["NeverFinished"]);
    has("letters; p 0; ?; ?; ?", &["NeverDelivered"]);
    // A rejection below the start offset is confirmed and ignored.
    has("letters; p 0; d 0 1; d 0 2; a 0; ok 0; r 0; ok 0", &[]);
}

#[test]
fn deliveries_have_the_committed_values() {
    has("p 0; D 0 1; a 0", &["OffsetReused"]);
    has("d 0 1; D 0 2", &["OffsetReused"]);
    has("letters; p 0; L 0", &["OffsetReused"]);
    has("d 0 1; x", &["AbortedDelivered"]);
    has("x; D 0 1", &[]);
}
