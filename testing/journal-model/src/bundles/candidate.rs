//! A candidate's transitions: scan (rule 5), seal (rule 4), Takeover, and rule 9 of ADR 0002.
//!
//! A key is in at most one bundle, so a lookup in a log is one transition although it takes a list and gets.

use std::fmt;

use super::state::{Candidate, Key, Phase, SHARDS, Sealing, Shard, State, Value};
use super::{Rule, Transitions};

impl Transitions<'_> {
    pub(super) fn candidates(&mut self) {
        for id in 0..self.bounds.candidates {
            let candidate = self.state.candidates[id];
            match candidate.phase {
                Phase::ReadMarker => self.start_scan(id),
                Phase::ReadLog => {
                    self.read_log(id, candidate);
                    self.read_ahead(id, candidate);
                }
                Phase::ReadDirect => self.read_direct(id, candidate),
                Phase::RecheckMarker => self.recheck_marker(id, candidate),
                Phase::Seal(sealing) => self.fence_log(id, candidate, sealing),
                Phase::PutTakeover => self.put_takeover(id, candidate),
                Phase::ConfirmMarker => self.confirm_marker(id, candidate),
                Phase::Done => {}
            }
        }
        (0..self.bounds.logs).for_each(|log| self.land_seals(log));
    }

    /// A transition that changes only the candidate.
    fn local_step(&mut self, id: u8, label: fmt::Arguments<'_>, candidate: Candidate) {
        self.step(format_args!("candidate {id} {label}"), |next| next.candidates[id] = candidate);
    }

    fn start_scan(&mut self, id: u8) {
        let appends = self.bounds.appends;
        for index in (0..SHARDS as u8).filter(|index| appends[usize::from(*index)] > 0) {
            let shard = &self.state.shards[index];
            let Some((slot, log)) = shard.scan_start() else { continue };
            let candidate = Candidate {
                phase: Phase::ReadLog,
                key: Key { shard: index, slot },
                log: (shard.head == 0 || self.rules.keeps(Rule::MarkerLink)).then_some(log),
                start: shard.head,
                required: shard.last_acked(),
                ..Candidate::default()
            };
            self.local_step(id, format_args!("reads the marker and scans from {}", candidate.key), candidate);
        }
    }

    /// A process may read a newer marker at any time, and then forgets the links below it.
    fn may_forget_link(&self, key: Key) -> bool {
        self.state.shards[key.shard].head_is_beyond(key.slot)
    }

    /// Whether a lookup in the log may hit, and whether it may miss. Caches can allow both.
    fn lookup(&self, log: Option<u8>, key: Key) -> (bool, bool) {
        let Some(index) = log else { return (false, true) };
        let log = &self.state.logs[index];
        let stored = log.holds(log.bundles, key);
        let hit = stored || (self.bounds.keep && log.holds(log.landed, key));
        (hit, !stored || log.holds(log.cached_misses, key) || self.may_forget_link(key))
    }

    fn read_log(&mut self, id: u8, candidate: Candidate) {
        let key = candidate.key;
        let (hit, miss) = self.lookup(candidate.log.filter(|_| self.rules.keeps(Rule::ReadLog)), key);
        if hit {
            self.local_step(
                id,
                format_args!("reads {key} from the log"),
                candidate.advance(Value::Entry, None),
            );
        }
        if miss {
            let phase =
                if self.rules.keeps(Rule::ReadDirect) { Phase::ReadDirect } else { Phase::RecheckMarker };
            self.local_step(
                id,
                format_args!("does not find {key} in a log"),
                Candidate { phase, ..candidate },
            );
        }
    }

    /// Under rule 5, a read ahead either is discarded or fills the cache, which `Bounds::keep` covers.
    fn read_ahead(&mut self, id: u8, mut candidate: Candidate) {
        if self.rules.keeps(Rule::Predecessor) {
            return;
        }
        if candidate.early_misses.contains(candidate.key.slot) {
            let next = Candidate { phase: Phase::RecheckMarker, ..candidate };
            self.local_step(id, format_args!("treats {} as absent", candidate.key), next);
        }
        let key = Key { slot: candidate.key.slot + 1, ..candidate.key };
        let (_, miss) = self.lookup(candidate.log, key);
        if miss && self.state.shards[key.shard].direct[key.slot] == Value::Absent {
            candidate.early_misses.insert(key.slot);
            self.local_step(id, format_args!("reads ahead and does not find {key}"), candidate);
        }
    }

    fn read_direct(&mut self, id: u8, candidate: Candidate) {
        let key = candidate.key;
        let shard = &self.state.shards[key.shard];
        let value = shard.direct[key.slot];
        if value.is_from_writer() || (self.bounds.keep && shard.landed.contains(key.slot)) {
            let next = candidate.advance(shard.writer_value(key.slot), shard.link(key.slot));
            self.local_step(id, format_args!("reads the direct entry {key}"), next);
        }
        if !value.is_from_writer() {
            let mut next = Candidate { phase: Phase::RecheckMarker, ..candidate };
            next.chain[key.slot] = value;
            if value != Value::Absent && shard.acked[key.slot] == value {
                next.chain[key.slot + 1] = Value::NextEpoch;
            }
            self.local_step(id, format_args!("reads the direct key {key}: {value:?}"), next);
        }
    }

    /// Rule 7 of ADR 0002. A scan that found a Takeover is checked, but leads to no further Takeover.
    fn recheck_marker(&mut self, id: u8, candidate: Candidate) {
        let shard = &self.state.shards[candidate.key.shard];
        if !candidate.contains_head(shard) {
            return self.local_step(id, format_args!("discards its scan"), Candidate::default());
        }
        self.step(format_args!("candidate {id} reads the marker again: its scan counts"), |next| {
            next.violation = candidate.check_scan(shard);
            next.candidates[id] = match candidate.chain[candidate.key.slot] {
                Value::Absent => Candidate { phase: Phase::Seal(Sealing::List), required: 0, ..candidate },
                _ => Candidate::default(),
            };
        });
    }

    /// Rule 4.
    fn fence_log(&mut self, id: u8, candidate: Candidate, sealing: Sealing) {
        let key = candidate.key;
        let ready = Candidate { phase: Phase::PutTakeover, log: None, ..candidate };
        if sealing == Sealing::List && (candidate.log.is_none() || self.may_forget_link(key)) {
            self.local_step(id, format_args!("has no link for {key} and does not seal"), ready);
        }
        let Some(log) = candidate.log else { return };
        if sealing != Sealing::Sealed && self.rules.keeps(Rule::Seal) {
            return self.seal(id, log, sealing);
        }
        let (hit, miss) = self.lookup(self.rules.keeps(Rule::CheckLog).then_some(log), key);
        if hit {
            self.local_step(id, format_args!("finds {key} occupied in log {log}"), Candidate::default());
        }
        if miss {
            self.local_step(id, format_args!("treats {key} as free in log {log}"), ready);
        }
    }

    /// One operation of sealing a log. A candidate may list again at any time, as after a lost response.
    fn seal(&mut self, id: u8, index: u8, sealing: Sealing) {
        let set = |next: &mut State, sealing| next.candidates[id].phase = Phase::Seal(sealing);
        let log = &self.state.logs[index];
        if log.is_sealed() || log.cached_misses.end() > 0 {
            self.step(format_args!("candidate {id} finds log {index} sealed"), |next| {
                set(next, Sealing::Sealed)
            });
        }
        let end = log.objects().end();
        if !log.is_sealed() && sealing != Sealing::Put(end) {
            self.step(format_args!("candidate {id} lists log {index} and sends seal {end}"), |next| {
                next.logs[index].seals_sent.insert(end);
                set(next, Sealing::Put(end));
            });
        }
        let accepted = if self.rules.keeps(Rule::RetrySeal) { log.seals } else { log.objects() };
        if let Sealing::Put(number) = sealing
            && accepted.contains(number)
        {
            self.step(format_args!("candidate {id} treats seal {number} of log {index} as stored"), |next| {
                set(next, Sealing::Sealed);
            });
        }
    }

    fn land_seals(&mut self, index: u8) {
        let log = &self.state.logs[index];
        for number in log.seals_sent.iter().filter(|number| !log.objects().contains(*number)) {
            self.step(format_args!("seal {number} of log {index} lands"), |next| {
                next.logs[index].seals.insert(number);
                next.logs[index].seal_landed = true;
            });
        }
    }

    /// The put may also stay in flight until a trim frees an occupied key.
    fn put_takeover(&mut self, id: u8, candidate: Candidate) {
        let key = candidate.key;
        if self.state.shards[key.shard].direct[key.slot] != Value::Absent {
            return self.local_step(id, format_args!("finds {key} occupied"), Candidate::default());
        }
        self.step(format_args!("the Takeover of candidate {id} lands at {key}"), |next| {
            next.shards[key.shard].direct[key.slot] = Value::takeover(id);
            next.candidates[id].chain[key.slot] = Value::takeover(id);
            next.candidates[id].phase = Phase::ConfirmMarker;
        });
    }

    /// Rule 9 of ADR 0002. The new owner appends and acknowledges one entry in the same transition.
    fn confirm_marker(&mut self, id: u8, candidate: Candidate) {
        let key = candidate.key;
        let done = Candidate { phase: Phase::Done, ..Candidate::default() };
        if self.rules.keeps(Rule::ConfirmMarker) && !candidate.contains_head(&self.state.shards[key.shard]) {
            return self.local_step(id, format_args!("reads the marker and is not the owner"), done);
        }
        self.step(format_args!("candidate {id} becomes the owner at {key}"), |next| {
            for slot in candidate.start..=key.slot {
                next.acknowledge(Key { slot, ..key }, candidate.chain[slot]);
            }
            next.acknowledge(Key { slot: key.slot + 1, ..key }, Value::NextEpoch);
            next.candidates[id] = done;
        });
    }
}

impl Candidate {
    fn advance(mut self, value: Value, link: Option<u8>) -> Candidate {
        self.chain[self.key.slot] = value;
        self.key.slot += 1;
        Candidate { phase: Phase::ReadLog, log: link.or(self.log), ..self }
    }

    fn contains_head(&self, shard: &Shard) -> bool {
        shard.head == self.start || self.chain[shard.head] == shard.acked[shard.head]
    }
}
