//! Decides when a follower takes shard 0 over. This module does no I/O; `follower` observes the cluster and carries the actions out.
//!
//! Only the journal decides who wins, so a wrong decision costs time and never data.

use std::time::Duration;

use klamm_model::{Bug, Slot, planted};

use crate::fenced::ABSENT_AFTER;

/// After this long without a heartbeat response, the first follower in line tries to become the controller. Each further follower waits one
/// more `ELECTION_STAGGER`. A longer fencing timeout extends it.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_millis(2500);
const ELECTION_STAGGER: Duration = Duration::from_millis(700);
/// The upper limit of one follower's turn in an election, which is reached on a slow store.
const ELECTION_STAGGER_MAX: Duration = Duration::from_secs(6);
/// The election timeout of a broker that may have been fenced for a long time. It exceeds the controller's slow keepalive interval.
const ELECTION_TIMEOUT_LONG_FENCED: Duration = Duration::from_secs(25);
/// The election timeout if the controller's peer port refuses connections. A live controller that gets no heartbeats writes a keepalive
/// within this time.
const ELECTION_TIMEOUT_PORT_CLOSED: Duration = Duration::from_millis(1500);

/// The grounds on which a follower takes shard 0 over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mandate {
    /// The controller has asked for it.
    Requested,
    /// The controller seems to have stopped. The takeover succeeds only if the journal still ends at this slot.
    Vacant(Slot),
    /// The controller still writes, but a majority of the brokers has no contact with it.
    Outvoted,
}

/// A follower's knowledge of its controller. Times are monotonic.
pub(crate) struct Election {
    /// The timeout after which the controller fences a silent broker.
    fencing_timeout: Duration,
    /// The last sign that the controller is alive.
    last_contact: Duration,
    /// The end of the metadata at that time.
    seen: Slot,
    /// The earliest time of the next takeover.
    next_attempt: Duration,
    /// Whether the metadata has grown during a whole election timeout without a response.
    is_controller_writing: bool,
}

pub(crate) enum Event {
    /// The controller was alive at this time, and the metadata has been replayed up to `end`.
    Contact { at: Duration, end: Slot },
    /// A heartbeat has failed.
    Silence(Silence),
    /// A takeover has failed.
    Defeat { retry_at: Duration },
}

/// A follower's observations after a failed heartbeat.
#[derive(Clone, Copy)]
pub(crate) struct Silence {
    pub(crate) failed_at: Duration,
    /// When the following read of the metadata ended.
    pub(crate) read_at: Duration,
    /// Whether that read succeeded.
    pub(crate) is_read: bool,
    /// The end of the metadata that has been replayed.
    pub(crate) end: Slot,
    /// Whether the metadata names another controller than the one that was called.
    pub(crate) has_new_controller: bool,
    pub(crate) is_port_closed: bool,
    /// Whether the controller has crashed or resigned, and this broker is its successor.
    pub(crate) is_successor: bool,
    /// Whether a majority of the brokers has no contact with the controller.
    pub(crate) is_outvoted: bool,
    pub(crate) membership: Membership,
    /// The time since a controller last confirmed this broker's membership.
    pub(crate) unconfirmed_for: Duration,
    /// Whether this broker has withdrawn because of a failure of its own.
    pub(crate) is_withdrawn: bool,
    /// The number of serving brokers that are ahead of this one in the election order.
    pub(crate) rank: u32,
}

/// A follower's own status.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Membership {
    Live,
    Fenced,
    Unregistered,
    Left,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Wait,
    /// The controller is alive, and this broker is cut off from it.
    ReportCutOff,
    TakeOver(Mandate),
}

impl Election {
    pub(crate) fn new(fencing_timeout: Duration, now: Duration, seen: Slot) -> Self {
        Self { fencing_timeout, last_contact: now, seen, next_attempt: now, is_controller_writing: false }
    }

    pub(crate) fn last_contact(&self) -> Duration {
        self.last_contact
    }

    pub(crate) fn step(&mut self, event: Event) -> Action {
        match event {
            Event::Contact { at, end } => {
                (self.last_contact, self.seen, self.is_controller_writing) = (at, end, false)
            }
            Event::Defeat { retry_at } => self.next_attempt = retry_at,
            Event::Silence(silence) => return self.on_silence(&silence),
        }
        Action::Wait
    }

    fn on_silence(&mut self, silence: &Silence) -> Action {
        // The entries may have been written just now, however long the read took, so they count from the end of the read.
        if silence.has_new_controller {
            (self.last_contact, self.is_controller_writing) = (silence.read_at, false);
        }
        if silence.membership == Membership::Left {
            return Action::Wait;
        }
        let may_stand = !silence.is_withdrawn && silence.is_read && silence.failed_at >= self.next_attempt;
        // The controller of a long-fenced broker writes rarely, and would not notice its replacement in time.
        let is_recent_member = silence.unconfirmed_for + ELECTION_TIMEOUT < ABSENT_AFTER;
        if may_stand && self.is_controller_writing && is_recent_member && silence.is_outvoted {
            return Action::TakeOver(Mandate::Outvoted);
        }
        if silence.is_successor {
            // The controller's last entries are no sign of life.
            self.seen = silence.end;
        } else if silence.failed_at <= self.last_contact + self.timeout(silence) {
            return Action::Wait;
        }
        if planted(Bug::SeizeMetadata) {
            return Action::TakeOver(Mandate::Requested);
        }
        if silence.end != self.seen {
            (self.seen, self.last_contact, self.is_controller_writing) = (silence.end, silence.read_at, true);
            return Action::ReportCutOff;
        }
        if may_stand { Action::TakeOver(Mandate::Vacant(self.seen)) } else { Action::Wait }
    }

    /// How long this follower waits for a sign of life, including the turns of those ahead of it.
    fn timeout(&self, silence: &Silence) -> Duration {
        let first = match silence.membership {
            Membership::Unregistered => ELECTION_TIMEOUT_LONG_FENCED,
            Membership::Fenced if silence.unconfirmed_for + ELECTION_TIMEOUT > ABSENT_AFTER => {
                ELECTION_TIMEOUT_LONG_FENCED
            }
            _ if silence.is_port_closed => ELECTION_TIMEOUT_PORT_CLOSED,
            _ => ELECTION_TIMEOUT.max(self.fencing_timeout * 5 / 6),
        };
        // A takeover becomes visible in the store after about three times the duration of a read.
        let takeover = 3 * silence.read_at.saturating_sub(silence.failed_at);
        first + takeover.clamp(ELECTION_STAGGER, ELECTION_STAGGER_MAX) * silence.rank
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VACANT: Action = Action::TakeOver(Mandate::Vacant(Slot(7)));

    fn election() -> Election {
        Election::new(Duration::from_secs(3), Duration::ZERO, Slot(7))
    }

    fn silence(at_ms: u64) -> Silence {
        let at = Duration::from_millis(at_ms);
        Silence {
            failed_at: at,
            read_at: at,
            is_read: true,
            end: Slot(7),
            has_new_controller: false,
            is_port_closed: false,
            is_successor: false,
            is_outvoted: false,
            membership: Membership::Live,
            unconfirmed_for: at,
            is_withdrawn: false,
            rank: 0,
        }
    }

    #[test]
    fn a_silent_controller_is_replaced_after_the_followers_timeout() {
        type Change = fn(&mut Silence);
        let cases: [(&str, Change, Option<u64>); 12] = [
            ("first in line", |_| {}, Some(2600)),
            ("third in line", |it| it.rank = 2, Some(4000)),
            (
                "second on a slow store",
                |it| (it.rank, it.read_at) = (1, it.read_at + Duration::from_secs(1)),
                Some(5600),
            ),
            ("closed port", |it| it.is_port_closed = true, Some(1600)),
            ("successor", |it| it.is_successor = true, Some(100)),
            ("just fenced", |it| it.membership = Membership::Fenced, Some(2600)),
            (
                "long fenced",
                |it| (it.membership, it.unconfirmed_for) = (Membership::Fenced, ABSENT_AFTER),
                Some(25_100),
            ),
            ("unregistered", |it| it.membership = Membership::Unregistered, Some(25_100)),
            ("left", |it| it.membership = Membership::Left, None),
            ("withdrawn", |it| it.is_withdrawn = true, None),
            ("without the metadata", |it| it.is_read = false, None),
            ("controllers keep changing", |it| it.has_new_controller = true, None),
        ];
        for (name, change, expected_ms) in cases {
            let mut election = election();
            let first = (100..60_000).step_by(100).find_map(|at_ms| {
                let mut silence = silence(at_ms);
                change(&mut silence);
                Some((at_ms, election.step(Event::Silence(silence))))
                    .filter(|(_, action)| *action != Action::Wait)
            });
            assert_eq!(first, expected_ms.map(|at_ms| (at_ms, VACANT)), "{name}");
        }
    }

    #[test]
    fn a_controller_that_writes_is_replaced_only_by_a_majority() {
        let mut election = election();
        let mut step = |at_ms, end, is_outvoted| {
            election.step(Event::Silence(Silence { end: Slot(end), is_outvoted, ..silence(at_ms) }))
        };
        assert_eq!(step(100, 8, true), Action::Wait);
        assert_eq!(step(2600, 9, false), Action::ReportCutOff);
        assert_eq!(step(2700, 9, false), Action::Wait);
        assert_eq!(step(2800, 9, true), Action::TakeOver(Mandate::Outvoted));
        election.step(Event::Contact { at: Duration::from_millis(2900), end: Slot(9) });
        assert_eq!(
            election.step(Event::Silence(Silence { is_outvoted: true, ..silence(3000) })),
            Action::Wait
        );
    }

    #[test]
    fn a_defeated_candidate_waits() {
        let mut election = election();
        election.step(Event::Defeat { retry_at: Duration::from_secs(5) });
        assert_eq!(
            [4900, 5000].map(|at_ms| election.step(Event::Silence(silence(at_ms)))),
            [Action::Wait, VACANT]
        );
    }
}
