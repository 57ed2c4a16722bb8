//! Trims, and the deletion of logs by the writer and the sweeper (rule 6).
//!
//! Heads only advance, so a check against the current head also covers a process that read an older one.

use super::state::{BitSet, Key, SHARDS, Value};
use super::{Rule, Transitions};

impl Transitions<'_> {
    pub(super) fn cleanup(&mut self) {
        if self.bounds.trims {
            (0..SHARDS as u8).for_each(|shard| self.trim(shard));
            (0..self.bounds.logs).for_each(|log| self.delete_own_log(log));
        }
        for log in 0..self.bounds.logs {
            if self.bounds.sweeper {
                self.sweep(log);
            }
            self.land_deletes(log);
        }
    }

    /// Any acknowledged entry may become the head.
    fn trim(&mut self, index: u8) {
        let shard = &self.state.shards[index];
        for slot in shard.head + 1..=shard.last_acked() {
            let key = Key { shard: index, slot };
            self.step(format_args!("a head marker lands for {key} ({:?})", shard.acked[slot]), |next| {
                next.shards[index].head = slot;
            });
        }
        // A late delete also removes a stale Takeover that took the freed key.
        for slot in shard.landed.iter() {
            if shard.head_is_beyond(slot) && shard.direct[slot] != Value::Absent {
                self.step(format_args!("the direct key {} is deleted", Key { shard: index, slot }), |next| {
                    next.shards[index].direct[slot] = Value::Absent;
                });
            }
        }
    }

    fn heads_are_beyond(&self, log: u8, numbers: BitSet) -> bool {
        let shards = if self.rules.keeps(Rule::EveryShard) { SHARDS as u8 } else { 1 };
        let slack = u8::from(!self.rules.keeps(Rule::HeadBeyond));
        numbers.iter().all(|number| {
            (0..shards).all(|shard| {
                let slot = self.state.logs[log].contents[number][shard];
                slot == 0 || self.state.shards[shard].head_is_beyond(slot - slack)
            })
        })
    }

    fn delete_own_log(&mut self, index: u8) {
        let log = &self.state.logs[index];
        let sent = BitSet::below(log.sent);
        let counted = if self.rules.keeps(Rule::FailedKeys) { sent } else { log.landed };
        let deleted = if self.rules.keeps(Rule::SealsStay) { log.landed } else { sent };
        let deletes_sent = log.deletes_sent.union(deleted);
        if deletes_sent != log.deletes_sent && self.heads_are_beyond(index, counted) {
            let closed = self.rules.keeps(Rule::Closed);
            self.step(format_args!("the writer starts to delete log {index}"), |next| {
                next.logs[index].closed = closed;
                next.logs[index].deletes_sent = deletes_sent;
            });
        }
    }

    /// The sweeper is stateless, so it stands for any number of brokers. It may rely on any seal that landed.
    fn sweep(&mut self, index: u8) {
        let log = &self.state.logs[index];
        if self.rules.keeps(Rule::SweeperSeals) {
            let end = log.objects().end();
            if !log.is_sealed() && !log.seals_sent.contains(end) {
                self.step(format_args!("the sweeper lists log {index} and sends seal {end}"), |next| {
                    next.logs[index].seals_sent.insert(end);
                });
            }
            if !log.seal_landed {
                return;
            }
        }
        let deletes_sent = log.deletes_sent.union(log.bundles);
        if deletes_sent != log.deletes_sent && self.heads_are_beyond(index, log.bundles) {
            self.step(format_args!("the sweeper starts to delete log {index}"), |next| {
                next.logs[index].deletes_sent = deletes_sent;
            });
        }
    }

    /// A late delete also removes a seal that took the number of a deleted bundle.
    fn land_deletes(&mut self, index: u8) {
        let log = &self.state.logs[index];
        for number in log.deletes_sent.iter().filter(|number| log.objects().contains(*number)) {
            let kind = if log.seals.contains(number) { "seal" } else { "bundle" };
            self.step(format_args!("{kind} {number} of log {index} is deleted"), |next| {
                next.logs[index].bundles.remove(number);
                next.logs[index].seals.remove(number);
            });
        }
    }
}
