//! The writer's transitions, and the landing of its puts.
//!
//! Every transition is optional. So a crash, a lost response or a log that is closed without a seal needs no
//! transition: it is a run in which the writer stops using the shard or the log.

use super::state::{BitSet, Key, SHARDS, Table, Value};
use super::{Rule, Transitions};

impl Transitions<'_> {
    pub(super) fn writer(&mut self) {
        for shard in 0..SHARDS as u8 {
            self.append(shard);
            self.land_direct(shard);
            self.modify_fallback(shard);
            self.acknowledge(shard);
        }
        for log in 0..self.bounds.logs {
            self.send_bundle(log);
            self.land_bundles(log);
        }
    }

    fn append(&mut self, index: u8) {
        let shard = &self.state.shards[index];
        let window_full = shard.appended - shard.writer_acked >= self.bounds.in_flight;
        if window_full || shard.appended == self.bounds.appends[usize::from(index)] {
            return;
        }
        let key = Key { shard: index, slot: shard.appended + 1 };
        let current = shard.log_after[shard.appended];
        for log in current..self.bounds.logs {
            let verb = if log == current { "stays on" } else { "links" };
            self.step(format_args!("the writer appends {key}, which {verb} log {log}"), |next| {
                next.shards[index].appended = key.slot;
                next.shards[index].log_after[key.slot] = log;
            });
        }
    }

    /// Rule 3: any appended entry may land directly whenever its key is free.
    fn land_direct(&mut self, index: u8) {
        let shard = &self.state.shards[index];
        for slot in (1..=shard.appended).filter(|slot| shard.direct[*slot] == Value::Absent) {
            self.step(format_args!("the direct put of {} lands", Key { shard: index, slot }), |next| {
                next.shards[index].direct[slot] = shard.writer_value(slot);
                next.shards[index].landed.insert(slot);
            });
        }
    }

    /// Violations of rule 3: the direct put differs from the bundled entry.
    fn modify_fallback(&mut self, index: u8) {
        let shard = &self.state.shards[index];
        let key = Key { shard: index, slot: shard.appended };
        if key.slot == shard.writer_acked || shard.landed.contains(key.slot) || !self.is_bundled(key) {
            return;
        }
        if !self.rules.keeps(Rule::SameBytes) {
            self.step(
                format_args!("the writer times out and puts {key} directly, with other bytes"),
                |next| {
                    next.shards[index].altered.insert(key.slot);
                },
            );
        }
        let log = shard.log_after[key.slot] + 1;
        if !self.rules.keeps(Rule::SameLink) && log < self.bounds.logs {
            self.step(
                format_args!("the writer times out and puts {key} directly, linking log {log}"),
                |next| {
                    next.shards[index].log_after[key.slot] = log;
                },
            );
        }
    }

    /// The writer may learn of any put that has ever landed, from its response or by reading the key.
    fn acknowledge(&mut self, index: u8) {
        let shard = &self.state.shards[index];
        let key = Key { shard: index, slot: shard.writer_acked + 1 };
        if key.slot > shard.appended {
            return;
        }
        let needs_direct = shard.link(key.slot).is_some() || shard.altered.contains(key.slot);
        let bundled = !needs_direct && self.state.logs.0.iter().any(|log| log.holds(log.landed, key));
        if bundled || shard.landed.contains(key.slot) {
            self.step(format_args!("the writer acknowledges {key}"), |next| {
                next.shards[index].writer_acked = key.slot;
                next.acknowledge(key, shard.writer_value(key.slot));
            });
        }
    }

    fn is_bundled(&self, key: Key) -> bool {
        self.state.logs.0.iter().any(|log| log.holds(BitSet::below(log.sent), key))
    }

    /// The slots that a shard may contribute to the next bundle of `log`. Slot 0 stands for no entry.
    fn eligible_slots(&self, index: u8, log: u8) -> BitSet {
        let shard = &self.state.shards[index];
        let mut slots = BitSet::below(1);
        for slot in shard.writer_acked + 1..=shard.appended {
            let linked = shard.log_after[slot - 1] == log || !self.rules.keeps(Rule::LinkedLog);
            if linked && shard.link(slot).is_none() && !self.is_bundled(Key { shard: index, slot }) {
                slots.insert(slot);
            }
        }
        slots
    }

    fn send_bundle(&mut self, index: u8) {
        let log = &self.state.logs[index];
        let number = log.sent;
        let ready = number.checked_sub(1).is_none_or(|previous| {
            let rule = if log.seals.contains(previous) { Rule::StopOnFailure } else { Rule::OneInFlight };
            log.landed.contains(previous) || !self.rules.keeps(rule)
        });
        if log.closed || !ready {
            return;
        }
        let [slots_a, slots_b] = [0, 1].map(|shard| self.eligible_slots(shard, index));
        // The first pair is the empty bundle.
        for slots in slots_a.iter().flat_map(|a| slots_b.iter().map(move |b| [a, b])).skip(1) {
            self.step(
                format_args!("the writer sends bundle {number} of log {index} with{}", Keys(slots)),
                |next| {
                    next.logs[index].contents[number] = Table(slots);
                    next.logs[index].sent += 1;
                },
            );
        }
    }

    fn land_bundles(&mut self, index: u8) {
        let log = &self.state.logs[index];
        let occupied = if self.rules.keeps(Rule::PutIfAbsent) { log.objects() } else { log.bundles };
        for number in (0..log.sent).filter(|number| !occupied.contains(*number)) {
            self.step(format_args!("bundle {number} of log {index} lands"), |next| {
                let log = &mut next.logs[index];
                log.seals.remove(number);
                log.bundles.insert(number);
                log.landed.insert(number);
            });
        }
    }
}

/// Formats the keys of a bundle, each after a space.
struct Keys([u8; SHARDS]);

impl std::fmt::Display for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let keys = (0..).zip(self.0).map(|(shard, slot)| Key { shard, slot });
        keys.filter(|key| key.slot > 0).try_for_each(|key| write!(f, " {key}"))
    }
}
