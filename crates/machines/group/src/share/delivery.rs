//! Acquisitions and acknowledgements: what a partition's leader asks for a share session, and how the machine decides.

use std::ops::Range;

use klamm_machine::Decision;
use klamm_model::{Bug, Offset, PartitionId, planted};

use super::{
    DeadLetterCause, ShareChange, ShareGroup, Window,
    window::{Lock, RecordState, Span, WindowChange},
};
use crate::{GroupId, GroupRecord, Groups, MemberId, Reply};

/// How many ranges an [`Outlook`] lists of each kind.
const LISTED_MAX: usize = 64;
/// A window with more spans than this for each record that may be held takes no new records until it has fewer.
const SPANS_PER_LOCK: usize = 4;

/// What a member says of records that it holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The log has no record at these offsets.
    Gap,
    /// They were processed.
    Accept,
    /// They are to be delivered again.
    Release,
    /// They can't be processed.
    Reject,
    /// The member needs more time (KIP-1222).
    Renew,
}

impl Acknowledgement {
    /// All, each at the index of its number on the wire.
    pub const ALL: [Self; 5] = [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew];
}

/// The group's configuration, as the leader has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryRules {
    /// How long a member may hold records.
    pub lock_ms: i32,
    /// How often a record is delivered at most.
    pub deliveries_max: i16,
    /// How many records of a partition all members may hold together.
    pub locks_max: u32,
    /// Whether records that are given up go to a dead-letter topic.
    pub has_dead_letter_topic: bool,
}

/// What a leader asks for one session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// The group.
    pub group: GroupId,
    /// The session's member.
    pub member: MemberId,
    /// Tells the session from the member's earlier and later ones.
    pub session: u64,
    /// Tells this delivery's offers from all others.
    pub offer: u64,
    /// The rules.
    pub rules: DeliveryRules,
    /// Whether an offered range may be cut at [`DeliveryRules::locks_max`]. Otherwise the last may exceed it.
    pub splits_batches: bool,
    /// Whether the session ends after its acknowledgements, and gives back what it holds.
    pub is_final: bool,
    /// Each partition once.
    pub partitions: Vec<PartitionDelivery>,
}

/// The part of a [`Delivery`] about one partition. The ranges of each list ascend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionDelivery {
    /// The partition.
    pub id: PartitionId,
    /// The leader's epoch. The sessions of earlier leaders are gone, so their locks end.
    pub leader_epoch: i32,
    /// Where its log begins.
    pub log_start: Offset,
    /// Where the group begins if it has no start offset.
    pub reset_offset: Option<Offset>,
    /// Earlier offers that got no reply. What they have acquired, the member never saw.
    pub unsent: Vec<u64>,
    /// They take effect all or not at all.
    pub acknowledged: Vec<(Range<Offset>, Acknowledgement)>,
    /// The dead-letter topic has these.
    pub archived: Vec<Range<Offset>>,
    /// Offsets without records for consumers: gaps, markers and aborted records.
    pub skipped: Vec<Range<Offset>>,
    /// What the leader has read for the member, a range for each batch.
    pub offered: Vec<Range<Offset>>,
}

impl PartitionDelivery {
    /// It asks only for the [`Outlook`].
    pub fn new(id: PartitionId, leader_epoch: i32, log_start: Offset) -> Self {
        let (unsent, acknowledged, archived, skipped, offered) = Default::default();
        Self {
            id,
            leader_epoch,
            log_start,
            reset_offset: None,
            unsent,
            acknowledged,
            archived,
            skipped,
            offered,
        }
    }
}

/// Why a partition's acknowledgements are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeError {
    /// The member does not hold one of the records.
    NotAcquired,
    /// They reach beyond all that is in flight.
    PastAcquired,
}

/// Records that wait to be copied to the dead-letter topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetters {
    /// Which.
    pub offsets: Range<Offset>,
    /// How often they were delivered.
    pub deliveries: i16,
    /// Why they were given up.
    pub cause: DeadLetterCause,
}

/// What a leader needs to know for its next offers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outlook {
    /// Of two outlooks, the later one has the higher version.
    pub version: u64,
    /// The first ranges that may be acquired. The last may be open.
    pub available: Vec<Range<Offset>>,
    /// How many more records may be held.
    pub room: u32,
    /// When the next lock runs out.
    pub expires_in_ms: Option<u64>,
    /// The first that wait.
    pub dead_letters: Vec<DeadLetters>,
}

/// Whether a group takes records from a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Availability {
    /// No member of a share group of that name has subscribed to the topic.
    Unsubscribed,
    /// The group needs a [`PartitionDelivery::reset_offset`].
    Unset,
    /// It does.
    Known(Outlook),
}

/// The reply about one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivered {
    /// What came of the acknowledgements.
    pub acknowledged: Result<(), AcknowledgeError>,
    /// The offered records that the member holds now, with their delivery counts.
    pub acquired: Vec<(Range<Offset>, i16)>,
    /// The state afterwards.
    pub availability: Availability,
}

impl DeliveryRules {
    fn give_up(self, span: &mut Span, cause: DeadLetterCause) {
        match self.has_dead_letter_topic {
            true => span.state = RecordState::Archiving(cause),
            false => span.finish(),
        }
    }

    fn release(self, span: &mut Span) {
        match span.deliveries >= self.deliveries_max {
            true => self.give_up(span, DeadLetterCause::DeliveryLimit),
            false if planted(Bug::ReleaseDropsRecord) => span.finish(),
            false => span.state = RecordState::Available,
        }
    }

    /// A record's last delivery has no other of its partition, so that one which makes its consumers crash spares its neighbours.
    fn goes_alone(self, span: &Span) -> bool {
        span.deliveries >= 2 && span.deliveries + 1 >= self.deliveries_max
    }
}

fn plain(ranges: &[Range<Offset>]) -> impl Iterator<Item = (Range<Offset>, ())> {
    ranges.iter().map(|offsets| (offsets.clone(), ()))
}

/// One partition's turn.
struct Turn<'a> {
    delivery: &'a Delivery,
    asked: &'a PartitionDelivery,
    window: Window,
    wall_ms: i64,
}

impl Turn<'_> {
    /// All that comes before the acquisition.
    fn settle(&mut self) -> Result<(), AcknowledgeError> {
        let (Delivery { rules, session, .. }, asked, wall_ms) = (self.delivery, self.asked, self.wall_ms);
        let is_own = |span: &Span| span.lock().is_some_and(|lock| lock.session == *session);
        self.window.move_start(self.window.start.max(asked.log_start));
        for span in &mut self.window.spans {
            if span.lock().is_some_and(|lock| asked.unsent.contains(&lock.offer)) {
                (span.state, span.deliveries) = (RecordState::Available, span.deliveries - 1);
            }
        }
        let is_over = |lock: &Lock| lock.left_ms(wall_ms) == 0 || lock.leader_epoch < asked.leader_epoch;
        self.release_where(|span| span.lock().is_some_and(is_over));
        let acknowledged = self.acknowledge();
        if self.delivery.is_final {
            self.release_where(is_own);
        }
        let is_archiving = |span: &Span| matches!(span.state, RecordState::Archiving(_));
        self.window.overlay(plain(&asked.archived), |span, ()| {
            if is_archiving(span) {
                span.finish();
            }
        });
        for span in &mut self.window.spans {
            if is_archiving(span) && !rules.has_dead_letter_topic {
                span.finish();
            }
        }
        self.window.normalize();
        acknowledged
    }

    fn release_where(&mut self, is_released: impl Fn(&Span) -> bool) {
        let released = self.window.spans.iter_mut().filter(|span| is_released(span));
        released.for_each(|span| self.delivery.rules.release(span));
    }

    /// Offsets below the start are done already, whoever did that.
    fn acknowledge(&mut self) -> Result<(), AcknowledgeError> {
        let (Delivery { member, rules, .. }, wall_ms) = (self.delivery, self.wall_ms);
        let holds = |span: &Span| span.lock().is_some_and(|lock| lock.member == *member);
        for (offsets, _) in &self.asked.acknowledged {
            if offsets.end > self.window.end() {
                let is_empty = self.window.spans.is_empty();
                return Err(if is_empty {
                    AcknowledgeError::NotAcquired
                } else {
                    AcknowledgeError::PastAcquired
                });
            }
            if !self.window.within(offsets.clone()).all(|(_, span)| holds(span)) {
                return Err(AcknowledgeError::NotAcquired);
            }
        }
        self.window.overlay(self.asked.acknowledged.iter().cloned(), |span, said| match said {
            Acknowledgement::Accept if planted(Bug::ForgetAcceptance) && span.deliveries == 2 => {
                span.state = RecordState::Available;
            }
            Acknowledgement::Gap | Acknowledgement::Accept => span.finish(),
            Acknowledgement::Release => rules.release(span),
            Acknowledgement::Reject => rules.give_up(span, DeadLetterCause::Rejected),
            Acknowledgement::Renew => {
                if let RecordState::Acquired(lock) = &mut span.state {
                    (lock.since_ms, lock.duration_ms) = (wall_ms, rules.lock_ms);
                }
            }
        });
        Ok(())
    }

    fn takes_new(&self) -> bool {
        self.window.spans.len() <= SPANS_PER_LOCK * self.delivery.rules.locks_max as usize
    }

    fn room(&self) -> u32 {
        let acquired = u32::try_from(self.window.acquired()).unwrap_or(u32::MAX);
        self.delivery.rules.locks_max.saturating_sub(acquired)
    }

    fn acquire(&mut self) -> Vec<(Range<Offset>, i16)> {
        let (Delivery { member, session, offer, rules, .. }, asked) = (self.delivery, self.asked);
        if self.takes_new() {
            let ends = asked.skipped.last().into_iter().chain(asked.offered.last());
            self.window.extend_to(ends.map(|offsets| offsets.end).max().unwrap_or(Offset::MIN));
        }
        self.window.overlay(plain(&asked.skipped), |span, ()| {
            if span.state == RecordState::Available {
                span.finish();
            }
        });
        let granted = self.grant();
        let (leader_epoch, since_ms, duration_ms) = (asked.leader_epoch, self.wall_ms, rules.lock_ms);
        let lock = Lock {
            member: member.clone(),
            session: *session,
            offer: *offer,
            leader_epoch,
            since_ms,
            duration_ms,
        };
        self.window.overlay(granted.iter().cloned(), |span, deliveries| {
            (span.state, span.deliveries) = (RecordState::Acquired(lock.clone()), *deliveries);
        });
        self.window.normalize();
        granted
    }

    /// Which of the offered records the member gets.
    fn grant(&self) -> Vec<(Range<Offset>, i16)> {
        let (mut granted, mut room) = (Vec::<(Range<Offset>, i16)>::new(), i64::from(self.room()));
        // Each record of a batch may become a span.
        let overshoot = (SPANS_PER_LOCK as i64 - 1) * i64::from(self.delivery.rules.locks_max);
        let parts = self.asked.offered.iter().flat_map(|offsets| self.window.within(offsets.clone()));
        for (mut offsets, span) in parts.filter(|(_, span)| span.state == RecordState::Available) {
            let goes_alone = self.delivery.rules.goes_alone(span);
            if room <= 0 || goes_alone && !granted.is_empty() {
                break;
            }
            room = if goes_alone { 1 } else { room };
            let beyond = if goes_alone || self.delivery.splits_batches { 0 } else { overshoot };
            offsets.end = offsets.end.min(offsets.start.saturating_add(room + beyond));
            room -= offsets.end - offsets.start;
            let deliveries = span.deliveries.saturating_add(1);
            match granted.last_mut() {
                Some((last, count)) if (last.end, *count) == (offsets.start, deliveries) => {
                    last.end = offsets.end
                }
                _ => granted.push((offsets, deliveries)),
            }
        }
        granted
    }

    fn outlook(&self, is_changed: bool) -> Outlook {
        let spans = || self.window.spans.iter();
        let available =
            spans().filter(|span| span.state == RecordState::Available).map(|span| span.offsets.clone());
        let new = Some(self.window.end()..Offset::MAX).filter(|new| self.takes_new() && !new.is_empty());
        let dead_letters = spans().filter_map(|span| match span.state {
            RecordState::Archiving(cause) => {
                Some(DeadLetters { offsets: span.offsets.clone(), deliveries: span.deliveries, cause })
            }
            _ => None,
        });
        Outlook {
            version: self.window.version + u64::from(is_changed),
            available: available.chain(new).take(LISTED_MAX).collect(),
            room: self.room(),
            expires_in_ms: spans().filter_map(Span::lock).map(|lock| lock.left_ms(self.wall_ms)).min(),
            dead_letters: dead_letters.take(LISTED_MAX).collect(),
        }
    }
}

fn decide_partition(
    group: Option<&ShareGroup>,
    delivery: &Delivery,
    asked: &PartitionDelivery,
    wall_ms: i64,
) -> (Delivered, Option<WindowChange>) {
    let nothing = |availability| {
        let acknowledged =
            if asked.acknowledged.is_empty() { Ok(()) } else { Err(AcknowledgeError::NotAcquired) };
        (Delivered { acknowledged, acquired: Vec::new(), availability }, None)
    };
    let Some(topic) = group.and_then(|group| group.topics.get(&asked.id.topic)) else {
        return nothing(Availability::Unsubscribed);
    };
    let old = topic.window(asked.id.index);
    let window = match (old, asked.reset_offset) {
        (Some(old), _) => old.clone(),
        // All records of a partition that was added since the subscription are new to the group.
        (None, _) if asked.id.index >= topic.first_count => Window::at(asked.log_start),
        (None, Some(offset)) => Window::at(offset),
        (None, None) => return nothing(Availability::Unset),
    };
    let mut turn = Turn { delivery, asked, window, wall_ms };
    let (acknowledged, acquired) = (turn.settle(), turn.acquire());
    let change = turn.window.change_from(old);
    let availability = Availability::Known(turn.outlook(change.is_some()));
    (Delivered { acknowledged, acquired, availability }, change)
}

impl Groups {
    pub(crate) fn decide_delivery(&self, delivery: &Delivery, wall_ms: i64) -> Decision<GroupRecord, Reply> {
        let group = self.share_group(delivery.group.as_str()).map(|group| &**group);
        let (mut replies, mut windows) = (Vec::with_capacity(delivery.partitions.len()), Vec::new());
        for asked in &delivery.partitions {
            let (reply, change) = decide_partition(group, delivery, asked, wall_ms);
            replies.push(reply);
            windows.extend(change.map(|change| (asked.id, change)));
        }
        let reply = Reply::Delivered(replies);
        match group.filter(|_| !windows.is_empty()) {
            None => Decision::reply(reply),
            Some(group) => {
                let change = ShareChange { windows, ..ShareChange::none(group.epoch) };
                Decision::record(GroupRecord::ShareChanged { group: delivery.group.clone(), change }, reply)
            }
        }
    }
}
