//! Tables of events and the decisions that follow them. Times are in milliseconds.

use std::iter::repeat_n;

use Admission::{Granted, Unlimited, Waiting};
use Event::{Durable, Received, Written};

use super::*;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

const IDLE: Conditions = Conditions { in_flight: 0, is_stopping: false, unsealed_excess_bytes: None };
const BUSY: Conditions = Conditions { in_flight: 1, ..IDLE };
const SATURATED: Conditions = Conditions { in_flight: Pace::OBJECT.in_flight_max, ..IDLE };
const STOPPING: Conditions = Conditions { is_stopping: true, ..BUSY };

/// The shard receives requests, and has no time at which it writes.
const WAIT: Schedule =
    Schedule { can_receive: true, flush_in: None, polls_hold: false, throttle: Duration::ZERO };
const POLL: Schedule = Schedule { polls_hold: true, ..WAIT };
const BLOCKED: Schedule = Schedule { can_receive: false, ..WAIT };
/// The shard receives no more requests, and writes at once.
const DRAIN: Schedule = Schedule { can_receive: false, ..flush_in(0) };

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

const fn flush_in(delay: u64) -> Schedule {
    Schedule { flush_in: Some(ms(delay)), ..WAIT }
}

#[derive(Clone, Copy)]
enum Event {
    Received(Arrival),
    /// The batch is written at this time, with no entry in flight.
    Written(u64),
    Durable {
        at: u64,
        took: u64,
        acknowledged: usize,
    },
}

fn request(bytes: usize) -> Event {
    Received(Arrival { bytes, ..Arrival::default() })
}

fn with_interval(bytes: usize, interval: u64) -> Event {
    Received(Arrival { bytes, patience: Patience::Always(ms(interval)), ..Arrival::default() })
}

fn put(bytes: usize, is_urgent: bool) -> Event {
    Received(Arrival { bytes, put: Some(PutDemand { bytes, is_urgent }), ..Arrival::default() })
}

fn local() -> Scheduler {
    Scheduler::new(Pace::LOCAL, false, RecentWrites::default())
}

fn object() -> Scheduler {
    Scheduler::new(Pace::OBJECT, true, RecentWrites::default())
}

fn after(mut scheduler: Scheduler, events: &[Event]) -> Scheduler {
    for event in events {
        match *event {
            Received(arrival) => scheduler.on_request(Duration::ZERO, arrival),
            Written(at) => scheduler.on_batch_written(ms(at), 0),
            Durable { at, took, acknowledged } => scheduler.on_entry_durable(ms(at), ms(took), acknowledged),
        }
    }
    scheduler
}

/// A name, the events, the time and the conditions of the decision, and the expected decision.
type Case<'a> = (&'a str, &'a [Event], u64, Conditions, Schedule);

/// Runs each case on a scheduler of its own, without a put budget.
fn check(start: impl Fn() -> Scheduler, cases: &[Case<'_>]) {
    for &(name, events, now, conditions, expected) in cases {
        assert_eq!(after(start(), events).decide(ms(now), conditions, Unlimited), expected, "{name}");
    }
}

#[test]
#[rustfmt::skip]
fn local_journal_writes_at_once_within_its_limits() {
    let saturated = Conditions { in_flight: Pace::LOCAL.in_flight_max, ..IDLE };
    let many = vec![request(0); PENDING_REQUESTS_MAX];
    check(local, &[
        ("nothing is pending", &[], 5, IDLE, WAIT),
        ("a small request", &[request(1)], 5, BUSY, flush_in(0)),
        ("under load", &[request(10 * MIB), Written(5), request(1)], 5, BUSY, flush_in(0)),
        ("a full entry", &[request(4 * MIB)], 5, BUSY, DRAIN),
        ("almost too many requests", &many[1..], 5, BUSY, flush_in(0)),
        ("too many requests", &many, 5, BUSY, DRAIN),
        ("too many entries in flight", &[request(1)], 5, saturated, BLOCKED),
    ]);
}

#[test]
#[rustfmt::skip]
fn object_store_lingers_under_load() {
    let expedite = Received(Arrival { expedites: true, ..Arrival::default() });
    check(|| after(object(), &[request(3 * MIB), Written(1000)]), &[
        ("since the last write", &[request(MIB)], 1060, IDLE, flush_in(190)),
        ("the load is over", &[request(1)], 1600, IDLE, flush_in(0)),
        ("a full entry", &[request(MIB), request(15 * MIB)], 1060, BUSY, DRAIN),
        ("stopping", &[request(1)], 1060, STOPPING, DRAIN),
        ("expedited", &[expedite, request(1)], 1060, IDLE, flush_in(0)),
        ("expedited behind an entry", &[expedite], 1060, BUSY, flush_in(190)),
        ("after an expedited batch", &[expedite, Written(1060), request(1)], 1100, IDLE, flush_in(210)),
    ]);
    let trickle: Vec<_> = (1000..5000).step_by(60).flat_map(|at| [request(16 * KIB), Written(at)]).collect();
    check(|| after(object(), &trickle), &[
        ("light load", &[request(100)], 5010, IDLE, flush_in(0)),
        ("light load behind an entry", &[request(100)], 5010, BUSY, flush_in(200)),
    ]);
}

#[test]
fn shards_linger_when_their_broker_is_under_load() {
    let recent = RecentWrites::default();
    let write = |pace, bytes| {
        let scheduler = Scheduler::new(pace, true, recent.clone());
        after(scheduler, &[request(bytes), Written(1000), request(1)]).decide(ms(1060), IDLE, Unlimited)
    };
    assert_eq!(write(Pace::LOCAL, 10 * MIB), flush_in(0), "these bytes do not count");
    assert_eq!([400 * KIB; 3].map(|bytes| write(Pace::OBJECT, bytes)), [0, 0, 190].map(flush_in));
    assert_eq!(write(Pace::LOCAL, 1), flush_in(0));
}

#[test]
#[rustfmt::skip]
fn small_batch_waits_for_the_next_period_of_the_write_interval() {
    let small = with_interval(100, 10);
    check(local, &[("the first write", &[small], 103, IDLE, flush_in(0))]);
    check(|| after(local(), &[small, Written(103)]), &[
        ("early in the period", &[small], 104, IDLE, flush_in(6)),
        ("late in the period", &[small], 109, IDLE, flush_in(1)),
        ("the next period", &[small], 110, IDLE, flush_in(0)),
        ("much later", &[small], 500, IDLE, flush_in(0)),
        ("a large batch", &[with_interval(64 * KIB, 10)], 104, IDLE, flush_in(0)),
        ("the shortest interval applies", &[small, with_interval(100, 5), small], 104, IDLE, flush_in(1)),
        ("a request without an interval", &[small, request(0), small], 104, IDLE, flush_in(0)),
        ("after a write without an interval", &[request(0), Written(111), small], 112, IDLE, flush_in(0)),
        ("stopping", &[small], 104, STOPPING, DRAIN),
    ]);
    check(|| after(object(), &[small, Written(1000)]), &[
        ("longer than the linger", &[small], 1004, IDLE, flush_in(6)),
        ("shorter than the linger", &[small], 1004, BUSY, flush_in(246)),
    ]);
}

#[test]
#[rustfmt::skip]
fn group_commit_holds_a_small_batch_for_the_expected_requests() {
    let one = request(100);
    let durable = |took, acknowledged| Durable { at: 1000, took, acknowledged };
    let warm_up = [[durable(1, 1), one, Written(1000)]; 64].concat();
    let throttled = Conditions { unsealed_excess_bytes: Some(8 << 10), ..IDLE };
    check(|| after(local(), &warm_up), &[
        ("nothing is pending", &[durable(2, 2)], 1000, IDLE, WAIT),
        ("a request is missing", &[durable(2, 2), one], 1003, IDLE, POLL),
        ("all have arrived", &[durable(2, 2), one, one], 1003, IDLE, flush_in(0)),
        ("pending requests are expected too", &[one, durable(2, 2), one], 1003, IDLE, POLL),
        ("twice the last append", &[durable(2, 2), one], 1004, IDLE, flush_in(0)),
        ("after a slow append", &[durable(5000, 2), one], 1009, IDLE, POLL),
        ("the longest wait", &[durable(5000, 2), one], 1010, IDLE, flush_in(0)),
        ("behind an entry", &[one], 1000, BUSY, WAIT),
        ("a large batch", &[request(256 * KIB)], 1000, BUSY, flush_in(0)),
        ("stopping", &[one], 1000, STOPPING, DRAIN),
        ("throttled", &[durable(2, 2), one], 1000, throttled, Schedule { throttle: ms(1), ..DRAIN }),
        ("after an expired wait", &[durable(5, 2), one, Written(1109), one], 1110, BUSY, WAIT),
        ("after an idle period", &[durable(5, 2), one, Written(1110), one], 1110, BUSY, flush_in(0)),
    ]);
    check(|| after(local(), &warm_up[3..]), &[("during the warm-up", &[one], 1000, BUSY, flush_in(0))]);
    let shared = || after(Scheduler::new(Pace::DATABASE, true, RecentWrites::default()), &warm_up);
    check(shared, &[("a shared store", &[one], 1000, BUSY, flush_in(0))]);
}

#[test]
fn batch_requests_a_place_in_a_bundle_only_if_it_can_wait() {
    let cases: [(&str, &[Event], _, _); 7] = [
        ("no entry is needed", &[request(100)], IDLE, None),
        ("sizes add up", &[put(100, false), request(7), put(20, false)], BUSY, Some(GateCall::Request(120))),
        ("urgent", &[put(100, true), put(20, false)], IDLE, Some(GateCall::Withdraw)),
        ("stopping", &[put(100, false)], STOPPING, Some(GateCall::Withdraw)),
        ("too many entries in flight", &[put(100, false)], SATURATED, Some(GateCall::Withdraw)),
        ("written", &[put(100, false), Written(0)], IDLE, None),
        ("the next batch", &[put(100, true), Written(0), put(0, false)], IDLE, Some(GateCall::Request(0))),
    ];
    for (name, events, conditions, expected) in cases {
        assert_eq!(after(object(), events).gate_call(conditions), expected, "{name}");
    }
}

#[test]
fn put_budget_replaces_the_linger() {
    for (admission, expected) in [(Unlimited, flush_in(190)), (Waiting, WAIT), (Granted, flush_in(0))] {
        let mut scheduler = after(object(), &[put(100, false), Written(1000), put(100, false)]);
        assert_eq!(scheduler.decide(ms(1060), BUSY, admission), expected, "{admission:?}");
    }
}

#[test]
fn new_bytes_throttle_the_shard_until_sealing_has_caught_up() {
    let mut scheduler = object();
    for (now, unsealed_excess_bytes, delay) in [
        (0, Some(1 << 20), 128),
        (100, Some(1 << 20), 28),
        (200, Some((1 << 20) + 100), 0),
        (300, Some(1 << 30), 1000),
        (400, None, 0),
    ] {
        let schedule = scheduler.decide(ms(now), Conditions { unsealed_excess_bytes, ..IDLE }, Unlimited);
        assert_eq!(
            schedule,
            Schedule { can_receive: delay == 0, throttle: ms(delay), ..WAIT },
            "at {now} ms"
        );
    }
}

#[test]
fn responses_are_paced_only_for_a_full_window_of_small_requests_that_waited() {
    for (name, requests, bytes, stored_at, put_interval, delay) in [
        ("a full window", 5, 500, 900, 1000, 180),
        ("the producer can send more", 4, 500, 900, 1000, 0),
        ("the producer has no such limit", 6, 500, 900, 1000, 0),
        ("large requests", 5, 52 * KIB, 900, 1000, 0),
        ("stored within a third of the interval", 5, 500, 333, 1000, 0),
        ("stored later", 5, 500, 334, 1000, 180),
        ("a short interval", 5, 500, 900, 100, 0),
    ] {
        let mut pacer = ResponsePacer::default();
        pacer.on_response(ms(900), ms(0)..ms(stored_at), repeat_n(bytes, requests), ms(put_interval));
        assert_eq!([900, 1080].map(|now| pacer.delay(ms(now))), [delay, 0].map(ms), "{name}");
    }
}
