//! Histories in a small language, and the checker's verdict on them. The tests cover each anomaly, and
//! histories that nearly have one.
//!
//! Events of partition 1:
//!
//! - `s0+2` sends the values 0 and 1 of writer 0, `a0+2@5` acknowledges them at offset 5, and `x0+2` refuses
//!   them. `S`, `A` and `X` do the same for the plain writer 9.
//! - `f FROM [values] HW START` is a fetch of consumer 1, `g` one of consumer 2, and `F` one of the last
//!   read.
//! - `p [offset:value]` is a poll of a library. `k` is a seek of consumer 1.
//! - `b` marks where the next fetch, offset fetch or `j` began.
//! - `v` says that the partition is in memory. `t N` permits a trim, and `T N` says that it happened. `d`
//!   deletes the topic. `i N` is a producer id.
//!
//! Events of group g:
//!
//! - `j GEN` or `j GEN MEMBER [owned]` joined. `m GEN MEMBER [parts]` got its assignment.
//! - `c COMMIT GEN OFFSET` commits, and `c COMMIT - OFFSET` commits from outside the group. `c+ COMMIT`,
//!   `c- COMMIT` and `c? COMMIT` are the outcomes.
//! - `o OFFSET` (or `o -`) reads the committed offset.
//! - `w TXN COUNT` are acknowledged records of a transaction of writer 0 in partition 1, and `W TXN COUNT` in partition 2.
//!   `y TXN` commits its number for the group. `q TXN` requests its commit, and `q+ TXN` is the response.
//! - `R FROM [transactions] STABLE` reads committed records of partition 1; `-` is another offset. `U` reads partition 2. Both are
//!   the last reads if the word `end` follows. `O OFFSET` is the group's offset in the end.
//! - `e` says that offsets expire, `r` is a restart, `l` says that the group was loaded again, and `no` is a
//!   refused request.
//!
//! Events of consumer group g (KIP-848):
//!
//! - `h MEMBER EPOCH [owned]` sends a heartbeat, and `h+ MEMBER EPOCH [assigned]` is its response.
//! - `z MEMBER:PART,PART ...` says that the group has settled, with these subscriptions.

use crate::{
    Anomaly, CommittedRead, ConsumerEvent, Event, Part, Poll, Txn, TxnEvent, Value, Values, check, jsonl,
};

const P: Part = Part(1);
const PLAIN: u32 = 9;

fn values(text: &str, writer: u32) -> Values {
    let (first, count) = text.split_once('+').unwrap();
    Values { part: P, writer, first: first.parse().unwrap(), count: count.parse().unwrap() }
}

fn acked(text: &str, writer: u32) -> Event {
    let (what, offset) = text.split_once('@').unwrap();
    Event::SendOk { values: values(what, writer), offset: offset.parse().unwrap() }
}

/// A value: a number, of writer 0, or `9/number`.
fn value(text: &str) -> Value {
    let (writer, number) = text.split_once('/').unwrap_or(("0", text));
    Value { writer: writer.parse().unwrap(), number: number.parse().unwrap() }
}

fn poll(words: &[&str], consumer: u32, last: bool, begun: u64) -> Poll {
    let requested: i64 = words[0].parse().unwrap();
    let open = words.iter().position(|word| word.starts_with('[')).unwrap();
    let close = words.iter().position(|word| word.ends_with(']')).unwrap();
    let inside = words[open..=close].iter().map(|word| word.trim_matches(['[', ']']));
    let records = (requested..).zip(inside.filter(|word| !word.is_empty()).map(value)).collect();
    let number = |at: usize| words.get(close + at).map(|word| word.parse().unwrap());
    Poll {
        part: P,
        consumer,
        begun: Some(begun),
        requested: Some(requested),
        high_watermark: number(1),
        log_start: number(2),
        last,
        records,
    }
}

fn listed(words: &[&str]) -> Poll {
    let words = words.iter().map(|word| word.trim_matches(['[', ']'])).filter(|word| !word.is_empty());
    let record = |word: &str| {
        let (offset, what) = word.split_once(':').unwrap();
        (offset.parse().unwrap(), value(what))
    };
    Poll { part: P, consumer: 1, records: words.map(record).collect(), ..Poll::default() }
}

fn txn(word: &str) -> Txn {
    Txn { writer: 0, number: word.parse().unwrap() }
}

fn committed(words: &[&str], part: Part, begun: u64) -> CommittedRead {
    let from: i64 = words[0].parse().unwrap();
    let close = words.iter().position(|word| word.ends_with(']')).unwrap();
    let inside = words[1..=close].iter().map(|word| word.trim_matches(['[', ']']));
    let all: Vec<_> = (from..).zip(inside.filter(|word| !word.is_empty())).collect();
    let records = all.iter().filter(|(_, word)| *word != "-").map(|(offset, word)| (*offset, txn(word)));
    CommittedRead {
        part,
        begun: Some(begun),
        from,
        next: from + all.len() as i64,
        stable: words[close + 1].parse().unwrap(),
        is_end: words.last() == Some(&"end"),
        records: records.collect(),
    }
}

fn parts(words: &[&str]) -> Vec<Part> {
    let words = words.iter().map(|word| word.trim_matches(['[', ']'])).filter(|word| !word.is_empty());
    words.map(|word| Part(word.parse().unwrap())).collect()
}

fn subscription(word: &str) -> (String, Vec<Part>) {
    let (member, subscribed) = word.split_once(':').unwrap();
    (member.to_owned(), parts(&subscribed.split(',').collect::<Vec<_>>()))
}

fn history(text: &str) -> Vec<Event> {
    let mut events = vec![Event::Plain { writer: PLAIN }];
    let mut mark = None;
    let group = || "g".to_owned();
    for line in text.split(';').map(str::trim).filter(|line| !line.is_empty()) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let begun = events.len() as u64;
        let number = |at: usize| words[at].parse::<i64>().unwrap();
        events.push(match words[0] {
            "f" => Event::Poll(poll(&words[1..], 1, false, mark.take().unwrap_or(begun))),
            "g" => Event::Poll(poll(&words[1..], 2, false, mark.take().unwrap_or(begun))),
            "F" => Event::Poll(poll(&words[1..], 3, true, mark.take().unwrap_or(begun))),
            "p" => Event::Poll(listed(&words[1..])),
            "k" => Event::Seek { consumer: 1, part: P },
            "b" => {
                mark = Some(begun);
                continue;
            }
            "t" => Event::TrimInvoke { part: P, below: number(1) },
            "T" => Event::TrimOk { part: P, log_start: number(1) },
            "d" => Event::DeleteInvoke { part: P },
            "i" => Event::ProducerId { id: number(1) },
            "v" => Event::Ephemeral { part: P },
            "j" => Event::Joined {
                group: group(),
                generation: number(1) as i32,
                member: (*words.get(2).unwrap_or(&"m")).to_owned(),
                begun: mark.take(),
                owned: parts(words.get(3..).unwrap_or_default()),
            },
            "m" => Event::Assigned {
                group: group(),
                generation: number(1) as i32,
                member: words[2].to_owned(),
                parts: parts(&words[3..]),
            },
            "c" => Event::CommitInvoke {
                commit: number(1) as u64,
                group: group(),
                generation: words[2].parse().ok(),
                part: P,
                offset: words[3].parse().ok(),
            },
            "c+" => Event::CommitOk { commit: number(1) as u64 },
            "c-" => Event::CommitFail { commit: number(1) as u64 },
            "c?" => Event::CommitInfo { commit: number(1) as u64 },
            "o" => Event::Committed {
                group: group(),
                part: P,
                begun: mark.take().unwrap_or(begun),
                offset: words[1].parse().ok(),
            },
            "w" => Event::Txn(TxnEvent::Sent { of: txn(words[1]), part: P, count: number(2) as u32 }),
            "W" => Event::Txn(TxnEvent::Sent { of: txn(words[1]), part: Part(2), count: number(2) as u32 }),
            "y" => Event::Txn(TxnEvent::Offset { of: txn(words[1]), group: group() }),
            "q" => Event::Txn(TxnEvent::CommitInvoke { of: txn(words[1]) }),
            "q+" => Event::Txn(TxnEvent::CommitOk { of: txn(words[1]) }),
            "R" => Event::Txn(TxnEvent::Read(committed(&words[1..], P, mark.take().unwrap_or(begun)))),
            "U" => Event::Txn(TxnEvent::Read(committed(&words[1..], Part(2), begun))),
            "O" => Event::Txn(TxnEvent::GroupOffset { group: group(), offset: words[1].parse().ok() }),
            "h" => Event::Consumer(ConsumerEvent::HeartbeatInvoke {
                group: group(),
                member: words[1].to_owned(),
                epoch: number(2) as i32,
                owned: parts(&words[3..]),
            }),
            "h+" => Event::Consumer(ConsumerEvent::HeartbeatOk {
                group: group(),
                member: words[1].to_owned(),
                epoch: number(2) as i32,
                assigned: parts(&words[3..]),
            }),
            "z" => Event::Consumer(ConsumerEvent::Settled {
                group: group(),
                subscriptions: words[1..].iter().copied().map(subscription).collect(),
            }),
            "e" => Event::Expiring { group: group() },
            "r" => Event::Restart { what: "kill".to_owned() },
            "l" => Event::Reloaded { what: "full".to_owned() },
            "no" => Event::Refused { what: "no".to_owned() },
            word => {
                let (what, rest) = word.split_at(1);
                match what {
                    "s" => Event::SendInvoke(values(rest, 0)),
                    "S" => Event::SendInvoke(values(rest, PLAIN)),
                    "a" => acked(rest, 0),
                    "A" => acked(rest, PLAIN),
                    "x" => Event::SendFail(values(rest, 0)),
                    "X" => Event::SendFail(values(rest, PLAIN)),
                    _ => panic!("not a history: {line}"),
                }
            }
        });
    }
    events
}

/// Checks the anomalies of a history; it passes through its serialised form on the way.
#[track_caller]
fn has(text: &str, expected: &[&str]) {
    let events = history(text);
    let lines: Vec<String> = events.iter().map(jsonl::line).collect();
    let read: Result<Vec<Event>, _> = jsonl::parse(&lines.join("\n")).collect();
    assert_eq!(read.unwrap(), events);
    let found: Vec<String> = check(&events).iter().map(Anomaly::kind).collect();
    assert_eq!(found, expected, "{text}: {:?}", check(&events));
}

#[test]
fn good_histories() {
    has("", &[]);
    has("s0+2; a0+2@0; f 0 [0 1] 2; F 0 [0 1] 2", &[]);
    // Unacknowledged but there; unacknowledged and never there.
    has("s0+2; F 0 [0 1] 2", &[]);
    has("s0+2; a0+1@0; F 0 [0] 1", &[]);
    // Read before its acknowledgement, acknowledged twice alike, read again by another consumer.
    has("s0+3; f 0 [0 1 2] 3; a0+3@0; a0+3@0; g 1 [1 2] 3; F 0 [0 1 2] 3", &[]);
    has("s0+3; a0+3@0; F 0 [0 1] 3; F 2 [2] 3; F 3 [] 3", &[]);
    // A library's polls: no high watermark, the last read ends with what was acknowledged.
    has("s0+3; a0+3@0; p [0:0 1:1]; p [2:2]; F 0 [0 1 2]", &[]);
}

#[test]
fn lost_vanished_unseen() {
    has("s0+2; a0+2@0; F 0 [0 1] 2", &[]);
    has("s0+2; a0+2@0; b; F 0 [0] 2", &["Unseen", "Lost"]);
    has("s0+2; a0+2@0; F 0 [0]", &["Unseen", "Lost"]);
    has("s0+2; f 0 [0 1]; F 0 [0] 1", &["Vanished"]);
    has("s0+2; f 0 [0]; F 0 [0] 1", &[]);
    has("s0+2; a0+1@0; f 0 [0] 1", &["Unseen", "Lost"]);
}

#[test]
fn offsets() {
    has("s0+2; f 0 [0]; F 0 [1] 1", &["OffsetReused", "Vanished"]);
    has("s0+2; f 0 [0]; F 0 [0 1] 2", &[]);
    has("s0+1; a0+1@0; s0+1; a0+1@1; F 0 [0]", &["InconsistentOffset", "Unseen", "Lost"]);
    has("s0+1; s0+1; a0+1@0; a0+1@0; F 0 [0]", &[]);
    has("s0+1; a0+1@0; F 0 [] 0", &["Invisible", "Lost"]);
}

#[test]
fn duplicates() {
    has("s0+1; F 0 [0 0] 2", &["Duplicate"]);
    // A plain writer's value may be there as often as it was sent.
    has("S0+1; F 0 [9/0] 1", &[]);
    has("S0+1; S0+1; F 0 [9/0 9/0] 2", &[]);
    has("S0+1; F 0 [9/0 9/0] 2", &["Duplicate"]);
    has("S0+1; S0+1; X0+1; F 0 [9/0 9/0] 2", &["Duplicate"]);
}

#[test]
fn phantoms_and_refused() {
    has("s0+1; F 0 [0 1] 2", &["Phantom"]);
    has("F 0 [0] 1", &["Phantom"]);
    has("s0+2; F 0 [0 1] 2", &[]);
    has("s0+1; x0+1; F 0 [0] 1", &["RefusedAndThere"]);
    // Refused, and sent once more.
    has("s0+1; x0+1; s0+1; F 0 [0] 1", &[]);
}

#[test]
fn order_of_sends() {
    has("s0+2; a1+1@0; a0+1@1; F 0 [] 0", &["NonMonotonicSend", "Invisible", "Lost", "Lost"]);
    has("s0+2; a1+1@1; a0+1@0; F 0 [0 1] 2", &[]);
    has("s0+2; F 0 [1 0] 2", &["OutOfOrder"]);
    // Over polls, and over what others wrote between.
    has("s0+2; f 0 [1]; F 0 [1 0] 2", &["OutOfOrder"]);
    has("s0+2; F 0 [1] 2; F 1 [0] 2", &["NonMonotonicSend"]);
    has("s0+2; S0+1; F 0 [1 9/0 0] 3", &["NonMonotonicSend"]);
    has("s0+3; S0+1; F 0 [0 9/0 2] 3", &[]);
    has("s0+2; F 0 [1] 2; F 1 [0] 2; d", &["NonMonotonicSend"]);
    has("S0+2; F 0 [9/1 9/0] 2", &[]);
    has("s0+2; S0+1; F 0 [0 9/0 1] 3", &[]);
}

#[test]
fn order_of_polls() {
    has("s0+2; p [1:1 0:0]; F 0 [0 1] 2", &["NonMonotonicPollInternal", "OutOfOrder"]);
    has("s0+2; p [0:0 1:1]; p [1:1]; F 0 [0 1] 2", &["NonMonotonicPollExternal"]);
    has("s0+2; p [0:0 1:1]; k; p [1:1]; F 0 [0 1] 2", &[]);
    has("s0+3; p [0:0 2:2]; F 0 [0 1 2] 3", &["PollSkip"]);
    has("s0+3; p [0:0]; p [2:2]; F 0 [0 1 2] 3", &["PollSkip"]);
    has("s0+3; p [0:0]; k; p [2:2]; F 0 [0 1 2] 3", &[]);
    // Records that retention may have deleted do not count as skipped.
    has("s0+3; t 2; p [0:0]; p [2:2]; F 2 [2] 3 2", &[]);
}

#[test]
fn watermarks() {
    has("s0+2; a0+1@0; f 0 [] 0; F 0 [0] 1", &["Invisible"]);
    has("s0+2; b; a0+1@0; f 0 [] 0; F 0 [0] 1", &[]);
    has("s0+2; f 0 [0 1] 2; g 1 [] 1; F 0 [0 1] 2", &["WatermarkBack"]);
    // The other fetch was under way before.
    has("s0+2; b; f 0 [0 1] 2; F 0 [0 1] 2", &[]);
    has("s0+2; f 0 [0 1] 1; F 0 [0 1] 2", &["BeyondWatermark"]);
    has("s0+2; f 0 [0 1] 2; F 0 [0 1] 2", &[]);
}

#[test]
fn log_starts() {
    has("s0+2; a0+2@0; t 1; T 1; F 1 [1] 2 1", &[]);
    has("s0+2; a0+2@0; t 1; T 1; f 0 [0 1] 2; F 1 [1] 2 1", &["BelowLogStart"]);
    has("s0+2; a0+2@0; t 1; b; T 1; f 0 [0 1] 2; F 1 [1] 2 1", &[]);
    has("s0+2; a0+2@0; t 1; f 1 [] 2 1; g 1 [] 2 0; F 1 [1] 2 1", &["LogStartBack"]);
    has("s0+2; a0+2@0; t 1; T 1; g 1 [] 2 0; F 1 [1] 2 1", &["LogStartBack"]);
    // That fetch was under way before.
    has("s0+2; a0+2@0; t 1; b; T 1; g 1 [] 2 0; F 1 [1] 2 1", &[]);
    has("s0+2; a0+2@0; F 1 [1] 2 1", &["LogStartTooFar"]);
    has("s0+2; a0+2@0; t 1; F 2 [] 2 2", &["LogStartTooFar"]);
    // Trimming is allowed, and was not done: nothing may be missing above the log start that is reported.
    has("s0+2; a0+2@0; t 2; F 0 [0] 2 0", &["Unseen", "Lost"]);
}

#[test]
fn deleted_topics_may_lose_all_but_lie_about_nothing() {
    has("s0+2; a0+2@0; d", &[]);
    has("s0+2; f 0 [0 0] 2; d", &["Duplicate"]);
}

#[test]
fn stale_commits() {
    has("m 1 a [1]; c 1 1 5; c+ 1; o 5", &[]);
    has("m 1 a [1]; m 2 b [1]; c 1 1 5; c+ 1", &["StaleCommit"]);
    has("m 1 a [1]; m 2 b [1]; c 1 1 5; c- 1; o -", &[]);
    // Sent before the new generation was known.
    has("m 1 a [1]; c 1 1 5; m 2 b [1]; c+ 1; o 5", &[]);
    // Joined only: gone with a restart.
    has("m 1 a [1]; j 2; c 1 1 5; c+ 1", &["StaleCommit"]);
    has("m 1 a [1]; j 2; r; c 1 1 5; c+ 1; o 5", &[]);
    has("m 1 a [1]; m 2 b [1]; r; c 1 1 5; c+ 1", &["StaleCommit"]);
    // So it is when the group was loaded again, even if the commit was under way by then.
    has("m 1 a [1]; j 2; l; c 1 1 5; c+ 1; o 5", &[]);
    has("m 1 a [1]; j 2; c 1 1 5; l; c+ 1; o 5", &[]);
    has("m 1 a [1]; m 2 b [1]; l; c 1 1 5; c+ 1", &["StaleCommit"]);
    has("m 1 a [1]; m 2 b [1]; c 1 1 5; l; c+ 1", &["StaleCommit"]);
    has("m 1 a [1]; l; j 2; c 1 1 5; c+ 1", &["StaleCommit"]);
}

#[test]
fn lost_commits() {
    has("c 1 - 5; c+ 1; c 2 - 6; c+ 2; o 6", &[]);
    has("c 1 - 5; c+ 1; c 2 - 6; c+ 2; o 5", &["CommitLost"]);
    has("c 1 - 5; c+ 1; o -", &["CommitLost"]);
    has("c 1 - 5; c? 1; o -; o 5", &[]);
    has("c 1 - 5; c- 1; o 5", &["CommitLost"]);
    // At the same time: either.
    has("c 1 - 5; c 2 - 6; c+ 1; c+ 2; o 5", &[]);
    // The read began before the second was accepted.
    has("c 1 - 5; c+ 1; c 2 - 6; b; c+ 2; o 5", &[]);
    has("c 1 - 5; c+ 1; c 2 - -; c+ 2; o -", &[]);
    has("c 1 - 5; c+ 1; e; o -", &[]);
}

#[test]
fn commits_end_with_their_broker() {
    has("c 1 - 5; r; c 2 - 6; c+ 2; o 5", &["CommitLost"]);
    has("c 1 - 5; r; c 2 - 6; c+ 2; o 6", &[]);
    has("c 1 - 5; c? 1; r; c 2 - 6; c+ 2; o 5", &["CommitLost"]);
    // Its response is recorded after the restart.
    has("c 1 - 5; r; c 2 - 6; c+ 2; c+ 1; o 5", &["CommitLost"]);
    // Nothing was written since; not accepted yet; the read began before that.
    has("c 1 - 5; r; o 5; o -", &[]);
    has("c 1 - 5; r; c 2 - 6; o 5; c+ 2; o 6", &[]);
    has("c 1 - 5; r; c 2 - 6; b; c+ 2; o 5", &[]);
    // The broker goes on.
    has("c 1 - 5; l; c 2 - 6; c+ 2; o 5", &[]);
    // Under way at the same time, at the same broker or at the next.
    has("c 1 - 5; c 2 - 6; r; c+ 2; o 5", &[]);
    has("r; c 1 - 5; c 2 - 6; c+ 2; o 5", &[]);
}

#[test]
fn owners() {
    has("m 1 a [1]; m 1 b [1]", &["TwoOwners"]);
    has("m 1 a [1]; m 1 a [1]; m 1 b [2]; m 2 b [1]", &[]);
}

#[test]
fn partitions_are_revoked_before_they_are_reassigned() {
    has("m 1 a [1 2]; j 2 a [1 2]; j 2 b; m 2 a [1]; m 2 b [2]", &["NotRevoked"]);
    has("m 1 a [1 2]; j 2 a [1 2]; j 2 b; m 2 b [2]; m 2 a [1]", &["NotRevoked"]);
    // In whatever order it is heard of.
    has("j 2 b; m 2 b [2]; j 2 a [1 2]", &["NotRevoked"]);
    has("j 2 a [1]; j 2 b [1]", &["NotRevoked"]);
    // Given up in one generation, given away in the next.
    has("m 1 a [1 2]; j 2 a [1 2]; m 2 a [1]; m 2 b []; j 3 a [1]; m 3 b [2]; m 3 a [1]", &[]);
    // Died, and came back with nothing.
    has("m 1 a [1]; j 2 a; j 2 b; m 2 b [1]; m 2 a []", &[]);
    // The generation was not durable; its number is used again.
    has("m 1 a [1]; j 2 a [1]; r; j 2 b; m 2 b [1]", &[]);
    has("m 1 a [1]; b; r; j 2 a [1]; j 2 b; m 2 b [1]", &[]);
    has("m 1 a [1]; r; b; j 2 a [1]; j 2 b; m 2 b [1]", &["NotRevoked"]);
}

#[test]
fn committed_offsets_are_monotonic() {
    has("m 1 a [1]; c 1 1 5; c+ 1; c 2 1 6; c+ 2; o 6", &[]);
    has("m 1 a [1]; c 1 1 5; c+ 1; c 2 1 4; c+ 2; o 4", &["CommitBack"]);
    // At the same time; in another generation; from outside.
    has("m 1 a [1]; c 1 1 5; c 2 1 4; c+ 1; c+ 2; o 4", &[]);
    has("m 1 a [1]; c 1 1 5; c+ 1; m 2 b [1]; c 2 2 4; c+ 2; o 4", &[]);
    has("m 1 a [1]; c 1 1 5; c+ 1; c 2 - 4; c+ 2; o 4", &[]);
    // Held up, and decided after one of the next generation.
    has("m 1 a [1]; c 1 1 5; m 2 b [1]; c 2 2 6; c+ 2; c+ 1; o 5", &["CommitLost"]);
    has("m 1 a [1]; c 1 1 5; m 2 b [1]; c 2 2 6; c+ 2; c+ 1; o 6", &[]);
    has("m 1 a [1]; c 1 1 5; m 2 b [1]; c 2 2 6; c+ 1; o 5; c+ 2; o 6", &[]);
}

#[test]
fn memory_topics_may_lose_records_only_at_a_restart() {
    has("v; s0+2; a0+2@0; r; F 9 [] 9 9", &[]);
    has("s0+2; a0+2@0; r; F 9 [] 9 9", &["LogStartTooFar"]);
    // Without a restart it stays.
    has("v; s0+2; a0+2@0; F 9 [] 9 9", &["LogStartTooFar"]);
    has("v; s0+2; a0+2@0; F 0 [0] 2 0", &["Unseen", "Lost"]);
    // Sent once more, since it was not acknowledged; seen before or not.
    has("v; s0+2; f 0 [0 1] 2 0; r; s0+2; a0+2@9; F 9 [0 1] 11 9", &[]);
    has("v; s0+2; a0+2@0; r; s2+2; a2+2@9; f 9 [2] 11 9; F 9 [2 3] 11 9", &[]);
    // Within a life nothing is lost, skipped or there twice.
    has("v; s0+2; a0+2@0; r; s2+2; a2+2@9; F 10 [3] 11 10", &["LogStartTooFar"]);
    has("v; s0+2; a0+2@0; r; f 9 [] 9 9; s2+3; a2+3@9; F 9 [2 3] 12 9", &["Unseen", "Lost"]);
    has("v; r; f 9 [] 9 9; s0+2; F 9 [0 0] 11 9", &["Duplicate"]);
    has("v; r; f 9 [] 9 9; s0+2; F 9 [1 0] 11 9", &["OutOfOrder"]);
    // Trimmed on request.
    has("v; s0+2; a0+2@0; r; s2+2; a2+2@9; t 10; F 10 [3] 11 10", &[]);
    // A response of the previous broker is recorded late.
    has("v; s0+2; r; a0+2@0; F 9 [] 9 9", &[]);
    has("v; s0+2; b; r; f 0 [0 1] 2 0; s0+2; a0+2@9; F 9 [0 1] 11 9", &[]);
}

#[test]
fn offsets_in_memory_are_not_used_again() {
    has("v; s0+2; a0+2@0; r; s2+1; a2+1@1", &["OffsetsBack", "OffsetReused"]);
    has("v; s0+2; a0+2@0; r; s2+1; F 1 [2] 2 1", &["OffsetsBack", "OffsetReused"]);
    has("v; s0+2; a0+2@0; r; s2+1; a2+1@2; F 2 [2] 3 2", &[]);
    // The same value, too: it is another record.
    has("v; s0+1; f 0 [0] 1 0; r; s0+1; a0+1@0; F 0 [0] 1 0", &["OffsetsBack", "OffsetsBack"]);
    // Acknowledged by the broker before, which is heard of later.
    has("v; s0+2; r; a0+2@0; s2+1; a2+1@1", &["OffsetReused"]);
    has("v; s0+2; a0+2@0; r; F 0 [] 0 0", &["Invisible"]);
}

#[test]
fn transactions_are_seen_whole_or_not_at_all() {
    has("w 1 2; W 1 1; q 1; q+ 1; R 0 [1 1] 3 end; U 0 [1] 2 end", &[]);
    has("w 1 2; W 1 1; q 1; q+ 1; R 0 [1 1] 3 end; U 0 [-] 2 end", &["Torn"]);
    has("w 1 2; q 1; q+ 1; R 0 [1 -] 3 end", &["Torn"]);
    has("w 1 2; q 1; q+ 1; R 0 [- - -] 3 end", &["Torn"]);
    // The other partition was not read to its end.
    has("w 1 2; W 1 1; q 1; q+ 1; R 0 [1 1] 3 end", &[]);
    // Nobody knows whether it was committed.
    has("w 1 2; W 1 1; q 1; R 0 [- -] 3 end; U 0 [-] 2 end", &[]);
    has("w 1 2; W 1 1; q 1; R 0 [1 1] 3 end; U 0 [1] 2 end", &[]);
    has("w 1 2; W 1 1; q 1; R 0 [1 1] 3 end; U 0 [-] 2 end", &["Torn"]);
}

#[test]
fn only_committed_records_are_read() {
    has("w 1 1; R 0 [1] 1", &["AbortedRead"]);
    has("R 0 [1] 1", &["AbortedRead", "Torn"]);
    has("w 1 1; R 0 [-] 1 end", &[]);
    has("w 1 1; q 1; R 0 [1] 0", &["BeyondStable"]);
    // The records at offsets that readers have passed do not change.
    has("w 1 1; q 1; R 0 [- -] 2; R 0 [1] 2", &["CommittedChanged"]);
    has("w 1 1; q 1; R 0 [1 -] 2; R 0 [- -] 2", &["CommittedChanged"]);
    has("w 1 1; w 2 1; q 1; q 2; R 0 [1] 2; R 0 [2] 2", &["CommittedChanged"]);
    has("w 1 1; q 1; R 0 [1 -] 2; R 1 [-] 2; R 0 [1] 2", &[]);
}

#[test]
fn the_last_stable_offset_does_not_go_back() {
    has("R 0 [] 5; R 0 [] 4", &["StableBack"]);
    has("R 0 [] 5; R 0 [] 5; R 0 [] 6", &[]);
    has("b; R 0 [] 4; R 0 [] 5", &[]);
    has("R 0 [] 4; b; q 1; R 0 [] 5", &[]);
}

#[test]
fn offsets_take_effect_with_their_transactions() {
    has("w 1 1; y 1; q 1; q+ 1; R 0 [1] 1 end; O 1", &[]);
    has("w 1 1; y 1; q 1; q+ 1; R 0 [1] 1 end; O -", &["OffsetApart"]);
    has("w 1 1; y 1; R 0 [-] 1 end; O 1", &["OffsetApart"]);
    has("w 1 1; y 1; q 1; R 0 [-] 1 end; O 1", &["OffsetApart"]);
    has("w 1 1; y 1; q 1; R 0 [1] 1 end; O 1", &[]);
    // The newest counts; one without an offset changes nothing.
    has("w 1 1; y 1; q 1; w 2 1; y 2; q 2; w 3 1; q 3; R 0 [1 2 3] 3 end; O 2", &[]);
    has("w 1 1; y 1; q 1; w 2 1; y 2; q 2; R 0 [1 2] 2 end; O 1", &["OffsetApart"]);
}

#[test]
fn consumers_revoke_before_others_are_assigned() {
    has("h+ a 1 [1 2]; h+ b 2 []; h+ a 1 [1]; h a 1 [1]; h+ b 2 [2]; h+ a 2", &[]);
    has("h+ a 1 [1 2]; h+ a 1 [1]; h+ b 2 [2]; h a 1 [1]; h+ a 2", &["AssignedBeforeRevoked"]);
    has("h+ a 1 [1]; h+ b 2 [1]; h a 1 [1]; h+ a 3; h a 3 [1]; h+ a 4", &["AssignedBeforeRevoked"]);
    has("h+ a 2 [1]; h+ b 2 [1]", &["AssignedBeforeRevoked"]);
    has("h+ a 1 [1]; h+ a 3; h+ b 2 [1]", &["AssignedBeforeRevoked"]);
    // The response of the earlier owner comes last.
    has("h+ b 2 [1]; h+ a 1 [1]; h a 1 []; h+ a 2", &["AssignedBeforeRevoked"]);
    // A static member's successor gets its partitions in the same epoch.
    has("h+ a 1 [1]; h a -2; h+ b 1 [1]", &[]);
}

#[test]
fn removed_consumers_are_excused() {
    has("h+ a 1 [1]; h+ b 3 [1]; h a 1 [1]; h a 0; h+ a 4 []", &[]);
    // It was removed while its response was on the way.
    has("h+ b 3 [1]; h+ a 1 [1]; h b 3 [1]; h+ b 4", &[]);
    // A replaced coordinator goes on answering it, or repeats an assignment.
    has("h+ a 1 [1]; h+ b 3 [1]; h a 1 [1]; h+ a 1; h a 1 [1]; h+ a 2", &[]);
    has("h+ a 1 [1]; h a 1 []; h+ b 2 [1]; h+ a 1 [1]; h a 1 []; h+ a 2", &[]);
    // With a newer epoch, a partition that comes back counts again.
    has("h+ a 1 [1]; h a 1 []; h+ a 2 [1]; h+ b 3 [1]; h+ a 3", &["AssignedBeforeRevoked"]);
}

#[test]
fn member_epochs_do_not_go_back() {
    has("h a 0; h+ a 2; h a 2; h+ a 2; h a 2; h+ a 5", &[]);
    has("h a 0; h+ a 2; h a 2; h+ a 1", &["MemberEpochBack"]);
    has("h a 0; h+ a 0", &["MemberEpochBack"]);
    has("h a 0; h+ a 2; h a 0; h+ a 1", &[]);
}

#[test]
fn settled_groups_assign_each_partition_once() {
    has("h+ a 2 [1]; h+ b 2 [2]; z a:1,2 b:2", &[]);
    has("h+ a 2 [1]; h+ b 2 []; z a:1,2 b:2", &["Misassigned"]);
    has("h+ a 1 [1]; h+ b 2 [1]; z a:1 b:1", &["Misassigned"]);
    has("h+ a 2 [1 2]; h+ b 2 []; z a:1 b:2", &["Misassigned"]);
    has("h+ a 2 [1 2]; z a:1", &["Misassigned"]);
    has("h+ a 1 [1]; h a -1; h+ b 2 [1]; z b:1", &[]);
}

#[test]
fn ids_and_refusals() {
    has("i 1; i 2", &[]);
    has("i 1; i 2; i 1", &["ProducerIdReused"]);
    has("no", &["Refused"]);
}

#[test]
fn lines_that_are_no_events_are_named() {
    let error = jsonl::parse("\n{\"event\":\"restart\",\"what\":\"x\"}\n{}\n").nth(1).unwrap().unwrap_err();
    assert!(error.to_string().starts_with("line 3 of the history: "), "{error}");
}
