//! Judges the partitions that share groups consume. Deliveries are judged at once, and in the end what became of each record.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::{Anomaly, Delivery, Part, ShareEvent, Value};

/// All queues.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    queues: BTreeMap<Part, Queue>,
    /// The writers of aborted transactions.
    aborted: BTreeSet<u32>,
}

#[derive(Debug, Default)]
struct Queue {
    part: Part,
    deliveries_max: i16,
    has_dead_letters: bool,
    records: BTreeMap<i64, Record>,
    /// How many fetches had no response.
    lost_fetches: u64,
    /// The start offsets that were read, each with `lost_fetches` at its first reading.
    starts: BTreeMap<i64, u64>,
}

#[derive(Debug, Default)]
struct Record {
    value: Option<Value>,
    is_produced: bool,
    /// The event and the count of each delivery.
    deliveries: Vec<(u64, i16)>,
    /// [`Queue::lost_fetches`] at its delivery with the highest count, or when it became known.
    lost_before: u64,
    may_be_accepted: bool,
    may_be_rejected: bool,
    /// The event that first confirmed its acceptance or rejection.
    confirmed_at: Option<u64>,
    has_dead_letter: bool,
}

impl Queues {
    pub(crate) fn record(&mut self, at: u64, event: &ShareEvent, found: &mut Vec<Anomaly>) {
        match event {
            ShareEvent::Queue { part, deliveries_max, has_dead_letters } => {
                let queue = self.queue(*part);
                (queue.deliveries_max, queue.has_dead_letters) = (*deliveries_max, *has_dead_letters);
            }
            ShareEvent::Produced { part, records } => {
                let queue = self.queue(*part);
                for (offset, value) in records {
                    queue.compare(*offset, *value, found);
                    queue.record(*offset).is_produced = true;
                }
            }
            ShareEvent::Aborted { writer } => {
                self.aborted.insert(*writer);
            }
            ShareEvent::FetchOk { part, begun, records } => {
                let queue = self.queue(*part);
                for delivery in records {
                    queue.delivered(at, *begun, *delivery, found);
                }
            }
            ShareEvent::FetchInfo { part } => self.queue(*part).lost_fetches += 1,
            ShareEvent::AcknowledgeInvoke { part, accepted, rejected } => {
                let queue = self.queue(*part);
                for offset in accepted {
                    queue.record(*offset).may_be_accepted = true;
                }
                for offset in rejected {
                    queue.record(*offset).may_be_rejected = true;
                }
            }
            ShareEvent::AcknowledgeOk { part, offsets } => {
                let queue = self.queue(*part);
                for offset in offsets {
                    queue.record(*offset).confirmed_at.get_or_insert(at);
                }
            }
            ShareEvent::StartOffset { part, offset } => {
                let queue = self.queue(*part);
                queue.starts.entry(*offset).or_insert(queue.lost_fetches);
            }
            ShareEvent::DeadLetter { part, offset, value } => {
                let queue = self.queue(*part);
                queue.record(*offset).has_dead_letter = true;
                if let Some(value) = value {
                    queue.compare(*offset, *value, found);
                }
            }
        }
    }

    fn queue(&mut self, part: Part) -> &mut Queue {
        self.queues.entry(part).or_insert_with(|| Queue { part, ..Queue::default() })
    }

    pub(crate) fn finish(&self, found: &mut Vec<Anomaly>) {
        for queue in self.queues.values() {
            for (offset, record) in &queue.records {
                if let Some(value) = record.value.filter(|value| self.aborted.contains(&value.writer)) {
                    found.push(Anomaly::AbortedDelivered { part: queue.part, offset: *offset, value });
                }
                found.extend(queue.loss(*offset, record));
            }
        }
    }
}

impl Queue {
    fn record(&mut self, offset: i64) -> &mut Record {
        let lost_before = self.lost_fetches;
        self.records.entry(offset).or_insert_with(|| Record { lost_before, ..Record::default() })
    }

    /// An offset has one value, whoever sees it.
    fn compare(&mut self, offset: i64, second: Value, found: &mut Vec<Anomaly>) {
        let first = *self.record(offset).value.get_or_insert(second);
        if first != second {
            found.push(Anomaly::OffsetReused { part: self.part, offset, first, second });
        }
    }

    fn delivered(&mut self, at: u64, begun: u64, delivery: Delivery, found: &mut Vec<Anomaly>) {
        let Delivery { offset, count, value } = delivery;
        self.compare(offset, value, found);
        let (part, limit, lost_fetches) = (self.part, self.deliveries_max, self.lost_fetches);
        if !(1..=limit).contains(&count) {
            found.push(Anomaly::DeliveryCountOutOfRange { part, offset, count, limit });
        }
        let record = self.record(offset);
        if record.confirmed_at.is_some_and(|confirmed| confirmed < begun) {
            found.push(Anomaly::DeliveredAgain { part, offset, count });
        }
        // The responses of concurrent fetches come in any order.
        let earlier = record.deliveries.iter().filter(|(seen, _)| *seen < begun);
        let highest = earlier.map(|(_, other)| *other).max();
        if record.deliveries.iter().any(|(_, other)| *other == count) {
            found.push(Anomaly::SameDeliveryCount { part, offset, count });
        } else if let Some(from) = highest.filter(|from| *from > count) {
            found.push(Anomaly::DeliveryCountBack { part, offset, from, to: count });
        }
        if count > record.count() {
            record.lost_before = lost_fetches;
        }
        record.deliveries.push((at, count));
    }

    /// Returns the anomaly, if any, of a record that the group has finished with.
    fn loss(&self, offset: i64, record: &Record) -> Option<Anomaly> {
        let (part, count) = (self.part, record.count());
        let is_given_up = match self.has_dead_letters {
            true => record.has_dead_letter,
            false => record.may_be_rejected || self.may_be_at_limit(offset, record),
        };
        if !record.is_produced || record.may_be_accepted || is_given_up {
            None
        } else if record.deliveries.is_empty() {
            Some(Anomaly::NeverDelivered { part, offset })
        } else if record.may_be_rejected {
            Some(Anomaly::NoDeadLetter { part, offset })
        } else {
            Some(Anomaly::NeverFinished { part, offset, count })
        }
    }

    /// [`ShareEvent::FetchInfo`] has the rule. Fetches that were lost after the start offset had passed the record don't count.
    fn may_be_at_limit(&self, offset: i64, record: &Record) -> bool {
        let lost = self.starts.range(offset + 1..).next().map_or(self.lost_fetches, |(_, lost)| *lost);
        let deliveries = u64::from(record.count().unsigned_abs()) + lost.saturating_sub(record.lost_before);
        2 * deliveries >= u64::from(self.deliveries_max.unsigned_abs())
    }
}

impl Record {
    /// The highest delivery count that was seen.
    fn count(&self) -> i16 {
        self.deliveries.iter().map(|(_, count)| *count).max().unwrap_or(0)
    }
}
