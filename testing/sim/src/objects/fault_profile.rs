//! Seeded faults of a simulated object store: how slow it is, and which calls fail, and how.

use std::ops::Range;

use crate::{Log, Rng};

/// The source of a call's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Response {
    /// It says what the first, second, … carrying out of the call came to.
    Of(usize),
    /// An error of the store's, whatever the call did.
    Status(&'static str),
    /// Without effect: 409 for a create, as S3 responds during a concurrent operation, and 503 for other calls.
    Conflict,
}

/// The outcome of one call. Times are milliseconds from now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Fate {
    /// When it is carried out; perhaps never, perhaps twice.
    pub(super) effects: Vec<u64>,
    /// The time and kind of its response, if it gets one.
    pub(super) response: Option<(u64, Response)>,
    /// The body of the response, if it has one, ends too early.
    pub(super) cut: bool,
}

/// The store's mood.
pub(super) struct FaultProfile {
    rng: Rng,
    log: Log,
    /// The slowest usual way, one direction.
    way_ms_max: u64,
    /// One call in so many goes wrong.
    trouble_one_in: u64,
    /// Until when most calls are throttled, or all fail.
    throttled_until: u64,
    out_until: u64,
    /// How long the store is out.
    outage_ms: Range<u64>,
    calm: bool,
    /// If set, each direction takes exactly this long.
    pub(super) fixed_way_ms: Option<u64>,
}

/// Longer than any deadline.
const LATE_MS: Range<u64> = 500..9000;

impl FaultProfile {
    /// As bad as it gets.
    pub(super) fn rough(mut rng: Rng, log: Log) -> Self {
        let (way_ms_max, trouble_one_in) = (*rng.pick(&[2, 8, 8, 40]), *rng.pick(&[6, 12, 20, 60, 400]));
        Self::new(rng, log, way_ms_max, trouble_one_in, 500..12_000)
    }

    /// Brokers keep their promises in it.
    pub(super) fn mild(mut rng: Rng, log: Log) -> Self {
        let (way_ms_max, trouble_one_in) = (*rng.pick(&[2, 8]), *rng.pick(&[60, 400]));
        Self::new(rng, log, way_ms_max, trouble_one_in, 500..3000)
    }

    fn new(rng: Rng, log: Log, way_ms_max: u64, trouble_one_in: u64, outage_ms: Range<u64>) -> Self {
        log.note("weather", format_args!("up to {way_ms_max} ms a way, trouble in one of {trouble_one_in}"));
        let (throttled_until, out_until, calm) = (0, 0, false);
        Self {
            rng,
            log,
            way_ms_max,
            trouble_one_in,
            throttled_until,
            out_until,
            outage_ms,
            calm,
            fixed_way_ms: None,
        }
    }

    /// Whether the store sends few or no responses now.
    pub(super) fn is_bad(&self, now: u64) -> bool {
        !self.calm && now < self.out_until.max(self.throttled_until)
    }

    /// No more faults.
    pub(super) fn clear(&mut self) {
        self.calm = true;
    }

    /// Each millisecond.
    pub(super) fn step(&mut self, now: u64) {
        if self.calm {
            return;
        }
        if now >= self.throttled_until && self.rng.one_in(6000) {
            self.throttled_until = now + self.rng.within(50..1500);
            self.log.count("object store: throttling burst", 1);
            self.log.note("weather", format_args!("throttled until {}", self.throttled_until));
        }
        if now >= self.out_until && self.rng.one_in(20_000) {
            self.out_until = now + self.rng.within(self.outage_ms.clone());
            self.log.count("object store: outage", 1);
            self.log.note("weather", format_args!("out until {}", self.out_until));
        }
    }

    fn way(&mut self) -> u64 {
        self.fixed_way_ms.unwrap_or_else(|| 1 + self.rng.within(0..self.way_ms_max))
    }

    /// The fate of a call that arrives now. `what`: put, get, list or delete.
    pub(super) fn fate(&mut self, now: u64, what: &'static str) -> Fate {
        let (way, back) = (self.way(), self.way());
        let fine = Fate { effects: vec![way], response: Some((way + back, Response::Of(0))), cut: false };
        if self.calm {
            return fine;
        }
        let refused =
            |status| Fate { response: Some((way + back, Response::Status(status))), ..Fate::default() };
        if now < self.out_until {
            self.count(what, "during an outage");
            return if self.rng.one_in(2) { Fate::default() } else { refused("connection refused") };
        }
        if now < self.throttled_until && !self.rng.one_in(3) {
            self.count(what, "throttled");
            return refused("503 Slow Down");
        }
        if !self.rng.one_in(self.trouble_one_in) {
            return fine;
        }
        let late = self.rng.within(LATE_MS);
        let (kind, fate) = match self.rng.within(0..8) {
            0 if what == "put" && late.is_multiple_of(2) => (
                "conflict, no effect",
                Fate { response: Some((way + back, Response::Conflict)), ..Fate::default() },
            ),
            0 => ("503, no effect", refused("503 Service Unavailable")),
            1 => (
                "500 after it took effect",
                Fate { response: Some((way + back, Response::Status("500 Internal Error"))), ..fine },
            ),
            2 => ("unanswered, no effect", Fate::default()),
            3 => ("unanswered, took effect", Fate { response: None, ..fine }),
            4 => (
                "slow",
                Fate { effects: vec![late], response: Some((late + back, Response::Of(0))), cut: false },
            ),
            5 => (
                "connection reset, took effect later",
                Fate {
                    effects: vec![late],
                    response: Some((way, Response::Status("connection reset"))),
                    cut: false,
                },
            ),
            // The store counts it, where there is a body.
            6 if what == "get" => return Fate { cut: true, ..fine },
            6 => {
                // A proxy on the way repeats it, and hands on either response.
                let again = way + self.rng.within(0..2000);
                let (response, of) = if self.rng.one_in(2) { (way, 0) } else { (again, 1) };
                let response = Some((response + back, Response::Of(of)));
                ("carried out twice", Fate { effects: vec![way, again], response, cut: false })
            }
            _ => (
                "slow answer",
                Fate { response: Some((late, Response::Of(0))), effects: vec![way.min(late)], cut: false },
            ),
        };
        self.count(what, kind);
        fate
    }

    fn count(&self, what: &str, kind: &str) {
        self.log.count(&format!("object {what}: {kind}"), 1);
    }

    /// Whether the store responds to a race of two creates with a conflict.
    pub(super) fn says_conflict(&mut self) -> bool {
        !self.calm && self.rng.one_in(4)
    }
}
