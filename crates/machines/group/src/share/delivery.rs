//! Acquisitions and acknowledgements: the requests that a partition's leader makes on behalf of a share session, and how the state machine
//! decides them.

use std::ops::Range;

use klamm_machine::Decision;
use klamm_model::{Bug, Offset, PartitionId, planted};

use super::{
    DeadLetterCause, DeliveryWindow, RetryBackoff, ShareChange, ShareGroup,
    window::{AcquisitionLock, RecordSpan, RecordState, WindowChange},
};
use crate::{GroupId, GroupRecord, Groups, MemberId, Reply};

/// The maximum number of available ranges, and of dead-letter ranges, in a [`WindowSummary`].
const SUMMARY_RANGES_MAX: usize = 64;
/// Limits the fragmentation of a window. With more than this many spans for each permitted lock, the window admits no new records until it
/// has shrunk.
const SPANS_PER_LOCK_MAX: usize = 4;
/// Up to this many spans of waiting records, each with the span that follows it, do not count toward that limit.
const UNCOUNTED_WAITING_SPANS_MAX: usize = 10_000;

/// The type of a member's acknowledgement for records that it holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The log has no record at these offsets.
    Gap,
    /// The records were processed successfully.
    Accept,
    /// The records should be delivered again.
    Release,
    /// The records can't be processed, and must not be delivered again.
    Reject,
    /// The member needs more time, so its lock is renewed (KIP-1222).
    Renew,
}

impl Acknowledgement {
    /// All acknowledgement types, indexed by their code on the wire.
    pub const ALL: [Self; 5] = [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew];
}

/// The share group's delivery settings, as the partition's leader knows them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryRules {
    /// The duration of an acquisition lock.
    pub lock_ms: i32,
    /// The maximum number of delivery attempts for a record.
    pub deliveries_max: i16,
    /// The maximum number of a partition's records that all members together may hold.
    pub locks_max: u32,
    /// Whether rejected records, and records that reach the delivery limit, are copied to a dead-letter topic.
    pub has_dead_letter_topic: bool,
    /// The wait of a released record. The encoding of the rules lacks it, so a call carries it separately.
    pub backoff: RetryBackoff,
}

/// A partition leader's request to acknowledge and acquire records on behalf of one share session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryRequest {
    /// The share group's id.
    pub group: GroupId,
    /// The session's member.
    pub member: MemberId,
    /// The session's id, which distinguishes it from the member's earlier and later sessions.
    pub session: u64,
    /// A unique id for the offers in this request. A later request can undo them through `PartitionDelivery::unsent`.
    pub offer: u64,
    /// The group's delivery settings.
    pub rules: DeliveryRules,
    /// Whether an offered batch may be split to stay within [`DeliveryRules::locks_max`]. Otherwise the last batch may exceed the limit.
    pub splits_batches: bool,
    /// Whether the session closes after these acknowledgements, which releases all records that it still holds.
    pub is_final: bool,
    /// The request for each partition. No partition appears twice.
    pub partitions: Vec<PartitionDelivery>,
}

/// The part of a [`DeliveryRequest`] for one partition. The ranges in each list are in ascending order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionDelivery {
    /// The partition.
    pub id: PartitionId,
    /// The partition's leader epoch. Locks from earlier epochs are released, because their sessions no longer exist.
    pub leader_epoch: i32,
    /// The partition's log start offset.
    pub log_start: Offset,
    /// The offset at which the group starts if it has no start offset yet.
    pub reset_offset: Option<Offset>,
    /// The ids of earlier offers that got no reply. The member never received those records, so their acquisition is undone.
    pub unsent: Vec<u64>,
    /// The member's acknowledgements. They are applied atomically: all or none.
    pub acknowledged: Vec<(Range<Offset>, Acknowledgement)>,
    /// The ranges that have been copied to the dead-letter topic.
    pub archived: Vec<Range<Offset>>,
    /// The ranges with nothing to deliver: gaps, transaction markers and aborted records.
    pub skipped: Vec<Range<Offset>>,
    /// The records that the leader has read and offers to the member, one range for each batch.
    pub offered: Vec<Range<Offset>>,
}

impl PartitionDelivery {
    /// Creates a request without acknowledgements or offers, which only queries the [`WindowSummary`].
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

/// The reason that a partition's acknowledgements were refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeError {
    /// The member does not hold one of the records.
    NotAcquired,
    /// The acknowledged offsets extend beyond the last record in flight.
    PastAcquired,
}

/// A range of records that are waiting to be copied to the dead-letter topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetterRange {
    /// The records' offsets.
    pub offsets: Range<Offset>,
    /// The records' delivery count.
    pub deliveries: i16,
    /// The reason that the records are dead-lettered.
    pub cause: DeadLetterCause,
}

/// A summary of a partition's window, from which the leader chooses its next offers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WindowSummary {
    /// The window's version. Of two summaries, the newer one has the higher version.
    pub version: u64,
    /// The first ranges that can be acquired. The last range may be unbounded, ending at `Offset::MAX`.
    pub available: Vec<Range<Offset>>,
    /// The number of further records that members may acquire before they reach the lock limit.
    pub locks_free: u32,
    /// The time until the next lock expires or the next waiting record is due; None if there is neither.
    pub expires_in_ms: Option<u64>,
    /// The first ranges that are waiting to be copied to the dead-letter topic.
    pub dead_letters: Vec<DeadLetterRange>,
}

/// Whether a share group can consume from a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionAvailability {
    /// The share group does not exist, or none of its members has subscribed to the topic.
    Unsubscribed,
    /// The group has no start offset for the partition yet, and needs a [`PartitionDelivery::reset_offset`].
    Unset,
    /// The group consumes from the partition, and its window is in this state.
    Known(WindowSummary),
}

/// The state machine's reply to one `PartitionDelivery`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivered {
    /// The result of the acknowledgements.
    pub acknowledged: Result<(), AcknowledgeError>,
    /// The offered ranges that the member acquired, each with its delivery count.
    pub acquired: Vec<(Range<Offset>, i16)>,
    /// The partition's state after the request.
    pub availability: PartitionAvailability,
}

impl DeliveryRules {
    fn dead_letter_or_finish(self, span: &mut RecordSpan, cause: DeadLetterCause) {
        match self.has_dead_letter_topic {
            true => span.state = RecordState::Archiving(cause),
            false => span.finish(),
        }
    }

    fn release(self, span: &mut RecordSpan, wall_ms: i64) {
        match span.deliveries >= self.deliveries_max {
            true => self.dead_letter_or_finish(span, DeadLetterCause::DeliveryLimit),
            false if planted(Bug::ReleaseDropsRecord) => span.finish(),
            false => {
                let due_ms = self.backoff.due_ms(span.deliveries, wall_ms);
                span.state = due_ms.map_or(RecordState::Available, |due_ms| RecordState::Waiting { due_ms });
            }
        }
    }

    /// Returns the time until the span's lock expires or its wait ends; None if it has neither.
    fn remaining_ms(self, span: &RecordSpan, wall_ms: i64) -> Option<u64> {
        match &span.state {
            RecordState::Acquired(lock) => Some(lock.remaining_ms(wall_ms)),
            RecordState::Waiting { due_ms } => {
                Some(self.backoff.remaining_ms(*due_ms, span.deliveries, wall_ms))
            }
            _ => None,
        }
    }

    /// Returns whether the span's next delivery is its last attempt. Such a record is delivered alone, so that a record that crashes its
    /// consumers does not use up the attempts of its neighbors.
    fn is_last_attempt(self, span: &RecordSpan) -> bool {
        span.deliveries >= 2 && span.deliveries + 1 >= self.deliveries_max
    }
}

fn with_unit_values(ranges: &[Range<Offset>]) -> impl Iterator<Item = (Range<Offset>, ())> {
    ranges.iter().map(|offsets| (offsets.clone(), ()))
}

/// A working copy of one partition's window, to which a request is applied.
struct WindowDraft<'a> {
    delivery: &'a DeliveryRequest,
    request: &'a PartitionDelivery,
    window: DeliveryWindow,
    wall_ms: i64,
}

impl WindowDraft<'_> {
    /// Applies all steps that precede the acquisition: the log start, undone offers, ended waits, expired locks, acknowledgements, the close of the
    /// session, and archived dead letters.
    fn apply_updates(&mut self) -> Result<(), AcknowledgeError> {
        let (DeliveryRequest { rules, session, .. }, request, wall_ms) =
            (self.delivery, self.request, self.wall_ms);
        let is_own = |span: &RecordSpan| span.lock().is_some_and(|lock| lock.session == *session);
        if !rules.has_dead_letter_topic {
            self.window.move_start(self.window.start.max(request.log_start));
        }
        for span in &mut self.window.spans {
            if span.lock().is_some_and(|lock| request.unsent.contains(&lock.offer)) {
                (span.state, span.deliveries) = (RecordState::Available, span.deliveries - 1);
            } else if span.is_waiting() && rules.remaining_ms(span, wall_ms) == Some(0) {
                span.state = RecordState::Available;
            }
        }
        let is_expired = |lock: &AcquisitionLock| {
            lock.remaining_ms(wall_ms) == 0 || lock.leader_epoch < request.leader_epoch
        };
        self.release_where(|span| span.lock().is_some_and(is_expired));
        let acknowledged = self.acknowledge();
        if self.delivery.is_final {
            self.release_where(is_own);
        }
        let is_archiving = |span: &RecordSpan| matches!(span.state, RecordState::Archiving(_));
        self.window.update_ranges(with_unit_values(&request.archived), |span, ()| {
            if is_archiving(span) {
                span.finish();
            }
        });
        for span in &mut self.window.spans {
            if is_archiving(span) && !rules.has_dead_letter_topic {
                span.finish();
            }
        }
        self.skip_removed_records();
        self.window.normalize();
        acknowledged
    }

    /// Finishes the available and waiting records below the log start offset. Held records and pending dead letters stay in the window, because a dead
    /// letter does not need its record.
    fn skip_removed_records(&mut self) {
        let removed = self.window.start..self.request.log_start;
        self.window.extend_to(removed.end);
        self.window.update_ranges([(removed, ())], |span, ()| {
            if span.state == RecordState::Available || span.is_waiting() {
                span.finish();
            }
        });
    }

    fn release_where(&mut self, is_released: impl Fn(&RecordSpan) -> bool) {
        let released = self.window.spans.iter_mut().filter(|span| is_released(span));
        released.for_each(|span| self.delivery.rules.release(span, self.wall_ms));
    }

    /// Applies the acknowledgements, all or none. Offsets below the start offset are already done, so they are ignored, whoever held them.
    fn acknowledge(&mut self) -> Result<(), AcknowledgeError> {
        let (DeliveryRequest { member, rules, .. }, wall_ms) = (self.delivery, self.wall_ms);
        let holds = |span: &RecordSpan| span.lock().is_some_and(|lock| lock.member == *member);
        for (offsets, _) in &self.request.acknowledged {
            if offsets.end > self.window.end() {
                let is_empty = self.window.spans.is_empty();
                return Err(if is_empty {
                    AcknowledgeError::NotAcquired
                } else {
                    AcknowledgeError::PastAcquired
                });
            }
            if !self.window.overlapping_spans(offsets.clone()).all(|(_, span)| holds(span)) {
                return Err(AcknowledgeError::NotAcquired);
            }
        }
        self.window.update_ranges(self.request.acknowledged.iter().cloned(), |span, acknowledgement| {
            match acknowledgement {
                Acknowledgement::Accept if planted(Bug::ForgetAcceptance) && span.deliveries == 2 => {
                    span.state = RecordState::Available;
                }
                Acknowledgement::Gap | Acknowledgement::Accept => span.finish(),
                Acknowledgement::Release => rules.release(span, wall_ms),
                Acknowledgement::Reject => rules.dead_letter_or_finish(span, DeadLetterCause::Rejected),
                Acknowledgement::Renew => {
                    if let RecordState::Acquired(lock) = &mut span.state {
                        (lock.since_ms, lock.duration_ms) = (wall_ms, rules.lock_ms);
                    }
                }
            }
        });
        Ok(())
    }

    fn admits_new_records(&self) -> bool {
        let waiting = self.window.spans.iter().filter(|span| span.is_waiting()).count();
        let spans_max = SPANS_PER_LOCK_MAX * self.delivery.rules.locks_max as usize;
        self.window.spans.len() <= spans_max + 2 * waiting.min(UNCOUNTED_WAITING_SPANS_MAX)
    }

    fn locks_free(&self) -> u32 {
        let acquired = u32::try_from(self.window.acquired()).unwrap_or(u32::MAX);
        self.delivery.rules.locks_max.saturating_sub(acquired)
    }

    fn acquire(&mut self) -> Vec<(Range<Offset>, i16)> {
        let (DeliveryRequest { member, session, offer, rules, .. }, request) = (self.delivery, self.request);
        if self.admits_new_records() {
            let ends = request.skipped.last().into_iter().chain(request.offered.last());
            self.window.extend_to(ends.map(|offsets| offsets.end).max().unwrap_or(Offset::MIN));
        }
        self.window.update_ranges(with_unit_values(&request.skipped), |span, ()| {
            if span.state == RecordState::Available {
                span.finish();
            }
        });
        let granted = self.choose_acquired_records();
        let (leader_epoch, since_ms, duration_ms) = (request.leader_epoch, self.wall_ms, rules.lock_ms);
        let lock = AcquisitionLock {
            member: member.clone(),
            session: *session,
            offer: *offer,
            leader_epoch,
            since_ms,
            duration_ms,
        };
        self.window.update_ranges(granted.iter().cloned(), |span, deliveries| {
            (span.state, span.deliveries) = (RecordState::Acquired(lock.clone()), *deliveries);
        });
        self.window.normalize();
        granted
    }

    /// Chooses the offered records that the member acquires, and returns them with their new delivery counts.
    fn choose_acquired_records(&self) -> Vec<(Range<Offset>, i16)> {
        let (mut granted, mut budget) = (Vec::<(Range<Offset>, i16)>::new(), i64::from(self.locks_free()));
        // Even an unsplit batch may exceed the lock limit only by this much, because each of its records may become a span.
        let overshoot = (SPANS_PER_LOCK_MAX as i64 - 1) * i64::from(self.delivery.rules.locks_max);
        let parts =
            self.request.offered.iter().flat_map(|offsets| self.window.overlapping_spans(offsets.clone()));
        for (mut offsets, span) in parts.filter(|(_, span)| span.state == RecordState::Available) {
            let is_alone = self.delivery.rules.is_last_attempt(span);
            if budget <= 0 || is_alone && !granted.is_empty() {
                break;
            }
            budget = if is_alone { 1 } else { budget };
            let beyond = if is_alone || self.delivery.splits_batches { 0 } else { overshoot };
            offsets.end = offsets.end.min(offsets.start.saturating_add(budget + beyond));
            budget -= offsets.end - offsets.start;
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

    fn summary(&self, is_changed: bool) -> WindowSummary {
        let spans = || self.window.spans.iter();
        let available =
            spans().filter(|span| span.state == RecordState::Available).map(|span| span.offsets.clone());
        let new =
            Some(self.window.end()..Offset::MAX).filter(|new| self.admits_new_records() && !new.is_empty());
        let dead_letters = spans().filter_map(|span| match span.state {
            RecordState::Archiving(cause) => {
                Some(DeadLetterRange { offsets: span.offsets.clone(), deliveries: span.deliveries, cause })
            }
            _ => None,
        });
        WindowSummary {
            version: self.window.version + u64::from(is_changed),
            available: available.chain(new).take(SUMMARY_RANGES_MAX).collect(),
            locks_free: self.locks_free(),
            expires_in_ms: spans()
                .filter_map(|span| self.delivery.rules.remaining_ms(span, self.wall_ms))
                .min(),
            dead_letters: dead_letters.take(SUMMARY_RANGES_MAX).collect(),
        }
    }
}

fn decide_partition(
    group: Option<&ShareGroup>,
    delivery: &DeliveryRequest,
    request: &PartitionDelivery,
    wall_ms: i64,
) -> (Delivered, Option<WindowChange>) {
    let empty_reply = |availability| {
        let acknowledged =
            if request.acknowledged.is_empty() { Ok(()) } else { Err(AcknowledgeError::NotAcquired) };
        (Delivered { acknowledged, acquired: Vec::new(), availability }, None)
    };
    let Some(topic) = group.and_then(|group| group.topics.get(&request.id.topic)) else {
        return empty_reply(PartitionAvailability::Unsubscribed);
    };
    let old = topic.window(request.id.index);
    let window = match (old, request.reset_offset) {
        (Some(old), _) => old.clone(),
        // A partition that was added after the group subscribed is consumed from its beginning.
        (None, _) if request.id.index >= topic.initial_partition_count => {
            DeliveryWindow::at(request.log_start)
        }
        (None, Some(offset)) => DeliveryWindow::at(offset),
        (None, None) => return empty_reply(PartitionAvailability::Unset),
    };
    let mut draft = WindowDraft { delivery, request, window, wall_ms };
    let (acknowledged, acquired) = (draft.apply_updates(), draft.acquire());
    let change = draft.window.change_from(old);
    let availability = PartitionAvailability::Known(draft.summary(change.is_some()));
    (Delivered { acknowledged, acquired, availability }, change)
}

impl Groups {
    pub(crate) fn decide_delivery(
        &self,
        delivery: &DeliveryRequest,
        wall_ms: i64,
    ) -> Decision<GroupRecord, Reply> {
        let group = self.share_group(delivery.group.as_str()).map(|group| &**group);
        let (mut replies, mut windows) = (Vec::with_capacity(delivery.partitions.len()), Vec::new());
        for request in &delivery.partitions {
            let (reply, change) = decide_partition(group, delivery, request, wall_ms);
            replies.push(reply);
            windows.extend(change.map(|change| (request.id, change)));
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
