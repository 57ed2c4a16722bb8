//! Judges one group: its generations, the owners of its partitions, and a register for the committed offset
//! of each partition.
//!
//! The register is linearizable: a read must return a commit that can be the latest one when the read is
//! completed. In a cooperative group, a member keeps its partitions while the group rebalances. No other
//! member of the new generation may own a partition that a member brings into it.

use std::collections::{BTreeMap, VecDeque};

use crate::{Anomaly, Part};

/// Commits that were replaced, kept for reads that began before.
const REPLACED_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Group {
    name: String,
    /// The highest generation that a member was assigned in: durable.
    assigned: i32,
    /// The highest generation that a member joined since they were loaded last.
    joined: i32,
    /// The owner of each partition in the latest generations.
    owners: BTreeMap<(i32, Part), String>,
    /// The partitions that members claimed when they joined the latest generations. They keep them until a new assignment arrives.
    brought: BTreeMap<(i32, Part), String>,
    /// A request sent before this many events were recorded may have gone to a coordinator that has since stopped.
    restarted: u64,
    pending: BTreeMap<u64, Pending>,
    registers: BTreeMap<Part, Register>,
    expiring: bool,
}

#[derive(Debug)]
struct Pending {
    part: Part,
    generation: Option<i32>,
    /// The highest generation that was there when it was sent.
    newest: i32,
}

/// Writes of one partition's offset.
#[derive(Debug, Default)]
struct Register {
    writes: VecDeque<Write>,
}

#[derive(Debug)]
struct Write {
    commit: u64,
    generation: Option<i32>,
    offset: Option<i64>,
    invoked: u64,
    responded: Option<u64>,
    /// When the broker that it was sent to ended, if no response had come: it had its effect by then, or has none.
    cut_off: Option<u64>,
    /// The response's event of a write that certainly came later.
    replaced: Option<u64>,
}

impl Group {
    pub(crate) fn new(name: String) -> Self {
        Self {
            name,
            assigned: -1,
            joined: -1,
            owners: BTreeMap::new(),
            brought: BTreeMap::new(),
            restarted: 0,
            pending: BTreeMap::new(),
            registers: BTreeMap::new(),
            expiring: false,
        }
    }

    /// A generation that was not durable may be gone. The new broker may respond to requests that are in flight.
    pub(crate) fn reloaded(&mut self, at: u64) {
        self.joined = self.assigned;
        self.restarted = at + 1;
        let durable = self.assigned;
        self.brought.retain(|(known, _), _| *known <= durable);
        self.pending.values_mut().for_each(|pending| pending.newest = pending.newest.min(durable));
    }

    /// So may a generation of a broker that ended; and requests ended with it.
    pub(crate) fn restarted(&mut self, at: u64) {
        self.reloaded(at);
        for write in self.registers.values_mut().flat_map(|register| &mut register.writes) {
            if write.responded.is_none() {
                write.cut_off.get_or_insert(at);
            }
        }
    }

    pub(crate) fn joined(
        &mut self,
        generation: i32,
        member: &str,
        begun: Option<u64>,
        owned: &[Part],
        found: &mut Vec<Anomaly>,
    ) {
        // A response of the broker that was there before: its generation may be gone.
        if begun.is_some_and(|begun| begun < self.restarted) {
            return;
        }
        self.joined = self.joined.max(generation);
        for part in owned {
            let first = self.brought.entry((generation, *part)).or_insert_with(|| member.to_owned());
            let other = Some(&*first).filter(|first| *first != member);
            let other = other.or(self.owners.get(&(generation, *part)).filter(|owner| *owner != member));
            if let Some(other) = other.cloned() {
                found.push(self.not_revoked(generation, *part, member, &other));
            }
        }
    }

    fn not_revoked(&self, generation: i32, part: Part, owner: &str, other: &str) -> Anomaly {
        let group = self.name.clone();
        Anomaly::NotRevoked { group, generation, part, owner: owner.to_owned(), other: other.to_owned() }
    }

    pub(crate) fn assigned(
        &mut self,
        generation: i32,
        member: &str,
        parts: &[Part],
        found: &mut Vec<Anomaly>,
    ) {
        for part in parts {
            let owner = self.owners.entry((generation, *part)).or_insert_with(|| member.to_owned());
            if owner != member {
                found.push(Anomaly::TwoOwners {
                    group: self.name.clone(),
                    generation,
                    part: *part,
                    first: owner.clone(),
                    second: member.to_owned(),
                });
            }
            if let Some(owner) = self.brought.get(&(generation, *part)).filter(|owner| *owner != member) {
                found.push(self.not_revoked(generation, *part, owner, member));
            }
        }
        if generation > self.assigned {
            self.assigned = generation;
            self.joined = self.joined.max(generation);
            self.owners.retain(|(known, _), _| *known > generation - 8);
            self.brought.retain(|(known, _), _| *known > generation - 8);
        }
    }

    pub(crate) fn committing(
        &mut self,
        at: u64,
        commit: u64,
        generation: Option<i32>,
        part: Part,
        offset: Option<i64>,
    ) {
        let newest = self.assigned.max(self.joined);
        self.pending.insert(commit, Pending { part, generation, newest });
        let write =
            Write { commit, generation, offset, invoked: at, responded: None, cut_off: None, replaced: None };
        self.registers.entry(part).or_default().writes.push_back(write);
    }

    pub(crate) fn committed(&mut self, at: u64, commit: u64, found: &mut Vec<Anomaly>) {
        let Some(pending) = self.pending.remove(&commit) else { return };
        let stale = pending.generation.filter(|generation| *generation < pending.newest);
        if let Some(generation) = stale {
            let (group, newer) = (self.name.clone(), pending.newest);
            found.push(Anomaly::StaleCommit { group, generation, newer });
        }
        let register = self.registers.entry(pending.part).or_default();
        if let Some((generation, from, to)) = register.back(commit) {
            let (group, part) = (self.name.clone(), pending.part);
            found.push(Anomaly::CommitBack { group, part, generation, from, to });
        }
        register.written(at, commit);
    }

    pub(crate) fn refused(&mut self, commit: u64) {
        let Some(pending) = self.pending.remove(&commit) else { return };
        let register = self.registers.entry(pending.part).or_default();
        register.writes.retain(|write| write.commit != commit);
    }

    pub(crate) fn read(&mut self, part: Part, begun: u64, got: Option<i64>, found: &mut Vec<Anomaly>) {
        if self.expiring {
            return;
        }
        let possible = self.registers.entry(part).or_default().possible(begun);
        if !possible.contains(&got) {
            found.push(Anomaly::CommitLost { group: self.name.clone(), part, got, possible });
        }
    }

    pub(crate) fn expiring(&mut self) {
        self.expiring = true;
    }
}

impl Register {
    /// The offset of an earlier commit of the same generation that lies above this one's.
    fn back(&self, commit: u64) -> Option<(i32, i64, i64)> {
        let this = self.writes.iter().find(|write| write.commit == commit)?;
        let (generation, to) = (this.generation?, this.offset?);
        let earlier = self.writes.iter().filter(|write| {
            write.generation == Some(generation)
                && write.responded.is_some_and(|responded| responded < this.invoked)
        });
        let from = earlier.filter_map(|write| write.offset).max().filter(|from| *from > to)?;
        Some((generation, from, to))
    }

    fn written(&mut self, at: u64, commit: u64) {
        let Some(this) = self.writes.iter_mut().find(|write| write.commit == commit) else { return };
        this.responded = Some(at);
        let invoked = this.invoked;
        for write in &mut self.writes {
            // A response may be recorded after the broker that sent it has stopped.
            let over = write.cut_off.or(write.responded);
            if write.replaced.is_none() && over.is_some_and(|over| over < invoked) {
                write.replaced = Some(at);
            }
        }
        while self.writes.len() > REPLACED_MAX && self.writes[0].replaced.is_some() {
            self.writes.pop_front();
        }
    }

    /// Returns the offsets that a read started at `begun` may return now. A generation's commit is not accepted after a later one's.
    fn possible(&self, begun: u64) -> Vec<Option<i64>> {
        let before = |write: &&Write| write.responded.is_some_and(|responded| responded < begun);
        let certain = self.writes.iter().any(|write| before(&write));
        let newest = self.writes.iter().filter(before).filter_map(|write| write.generation).max();
        let mut possible: Vec<_> = (!certain).then_some(None).into_iter().collect();
        let open = |write: &&Write| {
            write.replaced.is_none_or(|replaced| replaced >= begun)
                && (write.generation.is_none() || write.generation >= newest)
        };
        possible.extend(self.writes.iter().filter(open).map(|write| write.offset));
        possible
    }
}
