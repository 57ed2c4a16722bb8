//! Seeded faults of a cluster's brokers, and of the network between them.

use std::{ops::Range, path::Path};

use super::operator::Wipe;
use crate::{
    Log, Rng, Time,
    disk::{Crash, SimDisk},
    host::Control,
    log::CONTROLLERS,
    objects::{BUNDLE_DELETES, Way},
    outcome::LAST_RESTART,
};

/// How long a broker stays away, in milliseconds.
const AWAY_MS: [u64; 4] = [1, 300, 2000, 9000];
/// How long a cut of the network lasts, in milliseconds.
const CUT_MS: [u64; 4] = [50, 1000, 4000, 12_000];

/// The kinds of cuts: between two brokers, around one broker, and between a broker and a client.
const ALL_CUTS: Range<u64> = 0..3;
const CUTS_OF_BROKERS: Range<u64> = 0..2;
/// In one run of so many, brokers do not see each other again; in another, a broker does not see the store again.
const LASTING: u64 = 4;
/// Brokers that see only the store agree within this time who is the controller, and stay with it for as long.
const SETTLES_MS: u64 = 15_000;

/// In runs with zones, brokers are assigned to these round-robin.
pub(super) const ZONES: [&str; 3] = ["a", "b", "c"];
/// The mean times between two losses of a zone, and between two delays of a link.
const ZONE_LOSS_INTERVAL_MS: u64 = 15_000;
const DELAY_INTERVAL_MS: u64 = 5000;
/// The mean time between two losses of a data directory.
const DIRECTORY_LOSS_INTERVAL_MS: u64 = 8000;

/// The store that holds all of a broker's data.
pub(super) enum Store {
    /// The way to the store that all share.
    Shared(Way),
    /// Its disk, with copies on the others'.
    Disk(SimDisk),
}

/// A broker's host.
pub(super) struct Host {
    name: String,
    control: Control,
    clock: Time,
    store: Store,
    /// Until when the way to the store is cut.
    cut_until: Option<u64>,
    /// When it is started again.
    back_at: Option<u64>,
    /// Until when its disk has no space.
    full_until: Option<u64>,
}

impl Host {
    pub(super) fn new(name: String, control: Control, clock: Time, store: Store) -> Self {
        Self { name, control, clock, store, cut_until: None, back_at: None, full_until: None }
    }

    pub(super) fn disk(&self) -> Option<SimDisk> {
        match &self.store {
            Store::Disk(disk) => Some(disk.clone()),
            Store::Shared(_) => None,
        }
    }

    pub(super) fn clock(&self) -> Time {
        self.clock.clone()
    }

    /// Ends it at once. If it has a disk, the power may be cut, too.
    fn crash(&self, sim: &mut turmoil::Sim<'_>, log: &Log, rng: &mut Rng) {
        if let Store::Disk(disk) = &self.store {
            let crash = if rng.one_in(2) { Crash::Kill } else { Crash::PowerCut };
            let damage = disk.crash(crash);
            log.note("faults", format_args!("{}: {crash:?}, {damage:?}", self.name));
            log.count("power cut", u64::from(crash == Crash::PowerCut));
        }
        sim.crash(&*self.name);
    }

    /// Now and then its disk is full for a while, or fails to sync, which ends the broker.
    fn hurt_disk(&mut self, log: &Log, rng: &mut Rng, now: u64, hurt_ms: u64, is_calm: bool) {
        let Store::Disk(disk) = &self.store else { return };
        if self.full_until.take_if(|until| now >= *until || is_calm).is_some() {
            log.note("faults", format_args!("{} has space again", self.name));
            disk.fill(false);
        }
        if is_calm {
            disk.fail_sync(u64::MAX);
        }
        if is_calm || self.full_until.is_some() {
            return;
        }
        if rng.one_in(hurt_ms) {
            let until = now + rng.within(1..3000);
            log.note("faults", format_args!("{} has a full disk until {until}", self.name));
            disk.fill(true);
            self.full_until = Some(until);
        }
        if rng.one_in(hurt_ms) {
            disk.fail_sync(rng.within(0..20));
        }
    }

    /// Nothing comes through between it and the store.
    fn cut_from_store(&mut self, log: &Log, until: u64) {
        if let Store::Shared(way) = &self.store {
            log.count("broker cut off from the store", 1);
            log.note("faults", format_args!("{} does not reach the store until {until}", self.name));
            way.set_cut(true);
            self.cut_until = Some(until);
        }
    }

    fn end_cut(&mut self, log: &Log, now: u64) {
        if self.cut_until.take_if(|until| now >= *until).is_some() {
            log.note("faults", format_args!("{} reaches the store again", self.name));
            if let Store::Shared(way) = &self.store {
                way.set_cut(false);
            }
        }
    }
}

/// Messages that do not come through.
struct Cut {
    from: String,
    to: String,
    one_way: bool,
    /// The messages are not dropped, but delivered when the cut ends.
    is_delay: bool,
    until: u64,
}

impl Cut {
    fn is_between(&self, one: &str, other: &str) -> bool {
        let ends = [self.from.as_str(), self.to.as_str()];
        ends == [one, other] || ends == [other, one]
    }
}

/// The faults of a run.
pub(super) struct Faults {
    rng: Rng,
    log: Log,
    brokers: Vec<Host>,
    clients: Vec<String>,
    wipe: Wipe,
    cuts: Vec<Cut>,
    /// One of each kind in so many milliseconds, on average.
    crash_ms: u64,
    cut_ms: u64,
    is_calm: bool,
    /// When brokers began to settle: the last fault, or the last start of all.
    undisturbed_since: u64,
    /// How many controllers there were when brokers that are cut off from each other should agree.
    controllers: u64,
    /// Enables the faults that aim at zones, proxies and bundles.
    pub(super) has_zones: bool,
    /// The broker and the data directory whose disk is replaced now and then.
    pub(super) failing_directory: Option<(usize, &'static str)>,
    /// The value of [`BUNDLE_DELETES`] at the previous step.
    bundle_deletes: u64,
}

impl Faults {
    pub(super) fn new(mut rng: Rng, log: Log, brokers: Vec<Host>, clients: Vec<String>, wipe: Wipe) -> Self {
        let (crash_ms, cut_ms) = (*rng.pick(&[3000, 8000, 30_000]), *rng.pick(&[1500, 4000, 30_000]));
        log.note("faults", format_args!("one crash in {crash_ms} ms, one cut in {cut_ms} ms"));
        let (cuts, is_calm, undisturbed_since, controllers) = (Vec::new(), false, 0, 0);
        Self {
            rng,
            log,
            brokers,
            clients,
            wipe,
            cuts,
            crash_ms,
            cut_ms,
            is_calm,
            undisturbed_since,
            controllers,
            has_zones: false,
            failing_directory: None,
            bundle_deletes: 0,
        }
    }

    /// After each step of the simulation.
    pub(super) fn step(&mut self, sim: &mut turmoil::Sim<'_>, now: u64) {
        if let Some(lost) = self.wipe.take() {
            let host = &self.brokers[lost];
            if sim.is_host_running(&*host.name) {
                host.crash(sim, &self.log, &mut self.rng);
            }
            if let Store::Disk(disk) = &host.store {
                disk.wipe();
            }
        }
        for number in 0..self.brokers.len() {
            self.befall(sim, number, now);
        }
        self.end_cuts(sim, now);
        if self.is_calm {
            if now == self.undisturbed_since + SETTLES_MS {
                self.controllers = self.log.counted(CONTROLLERS);
            }
            return;
        }
        if self.rng.one_in(self.cut_ms) {
            let lasts = *self.rng.pick(&CUT_MS);
            self.cut(sim, now + lasts, ALL_CUTS);
        }
        if self.has_zones {
            self.step_zones(sim, now);
        }
        if let Some((number, directory)) = self.failing_directory
            && self.rng.one_in(DIRECTORY_LOSS_INTERVAL_MS)
        {
            self.lose_directory(sim, number, directory);
        }
    }

    fn lose_directory(&mut self, sim: &mut turmoil::Sim<'_>, number: usize, directory: &str) {
        let host = &self.brokers[number];
        self.log.note("faults", format_args!("{} loses {directory}", host.name));
        self.log.count("data directory lost", 1);
        if sim.is_host_running(&*host.name) {
            host.crash(sim, &self.log, &mut self.rng);
        }
        host.disk().iter().for_each(|disk| disk.wipe_folder(Path::new(directory)));
    }

    fn step_zones(&mut self, sim: &mut turmoil::Sim<'_>, now: u64) {
        if self.rng.one_in(ZONE_LOSS_INTERVAL_MS) {
            self.lose_zone(sim, now);
        }
        if self.rng.one_in(DELAY_INTERVAL_MS) {
            self.delay_link(sim, now);
        }
        // Delayed references then arrive from a proxy that has crashed.
        if let Some(cut) = self.cuts.iter().find(|cut| cut.is_delay && cut.until == now + 1)
            && self.rng.one_in(3)
            && sim.is_host_running(&*cut.from)
        {
            self.log.note("faults", format_args!("{} crashes before its messages arrive", cut.from));
            self.log.count("broker crashes: its messages are delayed", 1);
            sim.crash(&*cut.from);
        }
        // A premature deletion loses records only if the owner crashes before its next checkpoint.
        let deletes = self.log.counted(BUNDLE_DELETES);
        if std::mem::replace(&mut self.bundle_deletes, deletes) < deletes && self.rng.one_in(6) {
            self.crash(sim, "bundles were deleted");
        }
    }

    /// Crashes all brokers of one zone. They restart together.
    fn lose_zone(&mut self, sim: &mut turmoil::Sim<'_>, now: u64) {
        let zone = self.rng.within(0..ZONES.len() as u64) as usize;
        let until = now + self.rng.within(2000..12_000);
        self.log.note("faults", format_args!("zone {} is lost until {until}", ZONES[zone]));
        self.log.count("zone lost", 1);
        for host in self.brokers.iter_mut().skip(zone).step_by(ZONES.len()) {
            host.back_at = Some(until);
            if sim.is_host_running(&*host.name) {
                host.crash(sim, &self.log, &mut self.rng);
            }
        }
    }

    /// Holds the messages between two brokers, so that calls can arrive after their timeouts.
    fn delay_link(&mut self, sim: &turmoil::Sim<'_>, now: u64) {
        let from = self.rng.pick(&self.brokers).name.clone();
        let to = self.rng.pick(&self.brokers).name.clone();
        if from == to || self.cuts.iter().any(|cut| cut.is_between(&from, &to)) {
            return;
        }
        let until = now + self.rng.pick(&CUT_MS);
        self.log.note("faults", format_args!("messages between {from} and {to} are delayed until {until}"));
        self.log.count("delayed link between brokers", 1);
        sim.hold(&*from, &*to);
        self.cuts.push(Cut { from, to, one_way: false, is_delay: true, until });
    }

    /// Ends those that are over by then.
    fn end_cuts(&mut self, sim: &turmoil::Sim<'_>, now: u64) {
        let (over, lasting) = self.cuts.drain(..).partition(|cut| now >= cut.until);
        self.cuts = lasting;
        let over: Vec<Cut> = over;
        for cut in over {
            self.log.note("faults", format_args!("{} and {} see each other again", cut.from, cut.to));
            match cut.one_way {
                true => sim.repair_oneway(&*cut.from, &*cut.to),
                false if cut.is_delay => sim.release(&*cut.from, &*cut.to),
                false => sim.repair(&*cut.from, &*cut.to),
            }
        }
    }

    /// A broker crashes at a step of a client.
    pub(super) fn crash(&mut self, sim: &mut turmoil::Sim<'_>, step: &str) {
        let host = self.rng.pick(&self.brokers);
        if !self.is_calm && sim.is_host_running(&*host.name) {
            self.log.note("faults", format_args!("{} crashes: {step}", host.name));
            self.log.count(&format!("broker crashes: {step}"), 1);
            host.crash(sim, &self.log, &mut self.rng);
        }
    }

    fn befall(&mut self, sim: &mut turmoil::Sim<'_>, number: usize, now: u64) {
        let host = &mut self.brokers[number];
        host.hurt_disk(&self.log, &mut self.rng, now, self.crash_ms * 2, self.is_calm);
        host.end_cut(&self.log, now);
        if !self.is_calm && self.rng.one_in(self.cut_ms * 4) {
            host.cut_from_store(&self.log, now + self.rng.pick(&CUT_MS));
        }
        let Host { name, control, clock, back_at, .. } = host;
        if !sim.is_host_running(&**name) {
            let away = *self.rng.pick(&AWAY_MS);
            let back = *back_at.get_or_insert(now + away);
            if self.is_calm || now >= back {
                self.log.note("faults", format_args!("{name} starts"));
                *back_at = None;
                if let Store::Disk(disk) = &host.store {
                    // It may have ended because of its disk.
                    disk.crash(Crash::PowerCut);
                }
                sim.bounce(&*host.name);
            }
            return;
        }
        if self.is_calm {
            return;
        }
        if self.rng.one_in(self.crash_ms) {
            let skew = clock.jump(&mut self.rng);
            self.log.note("faults", format_args!("{name}'s wall clock is {skew} ms off"));
            self.log.count("clock jump", 1);
        }
        if !self.rng.one_in(self.crash_ms) {
            return;
        }
        if self.rng.one_in(3) {
            self.log.note("faults", format_args!("{name} is to stop"));
            self.log.count("stop in good order", 1);
            control.stop();
        } else {
            self.log.note("faults", format_args!("{name} crashes"));
            self.log.count("kill", 1);
            host.crash(sim, &self.log, &mut self.rng);
        }
    }

    /// Two brokers, one and all the others, or a broker and a client lose sight of each other, perhaps in one direction only.
    fn cut(&mut self, sim: &turmoil::Sim<'_>, until: u64, kinds: Range<u64>) {
        let one = self.rng.within(0..self.brokers.len() as u64) as usize;
        let mut others: Vec<String> = (0..self.brokers.len())
            .filter(|other| *other != one)
            .map(|other| self.brokers[other].name.clone())
            .collect();
        let kind = match self.rng.within(kinds) {
            0 if !others.is_empty() => {
                others = vec![self.rng.pick(&others).clone()];
                "network partition: two brokers"
            }
            1 if !others.is_empty() => "network partition: one broker and all others",
            _ => {
                others = vec![self.rng.pick(&self.clients).clone()];
                "client cut off"
            }
        };
        let one_way = self.rng.one_in(3);
        self.log.count(kind, 1);
        for other in others {
            let (mut from, mut to) = (self.brokers[one].name.clone(), other);
            if self.rng.one_in(2) {
                std::mem::swap(&mut from, &mut to);
            }
            if self.cuts.iter().any(|cut| cut.is_between(&from, &to)) {
                continue;
            }
            self.log
                .note("faults", format_args!("{from} does not reach {to} until {until}, one way: {one_way}"));
            match one_way {
                true => sim.partition_oneway(&*from, &*to),
                false => sim.partition(&*from, &*to),
            }
            self.cuts.push(Cut { from, to, one_way, is_delay: false, until });
        }
    }

    /// Ends all cuts, also the permanent ones.
    pub(super) fn repair_all(&mut self, sim: &turmoil::Sim<'_>) {
        self.end_cuts(sim, u64::MAX);
        self.brokers.iter_mut().for_each(|host| host.end_cut(&self.log, u64::MAX));
    }

    /// No more faults begin. Some brokers may never see each other again, but only the store.
    pub(super) fn calm_down(&mut self, sim: &turmoil::Sim<'_>, now: u64) {
        (self.is_calm, self.undisturbed_since) = (true, now);
        self.repair_all(sim);
        let is_shared = self.brokers.iter().all(|host| matches!(host.store, Store::Shared(_)));
        if self.brokers.len() == 1 || !is_shared {
            return;
        }
        match self.rng.within(0..LASTING) {
            0 => {
                self.log.count("brokers that never see each other again", 1);
                self.cut(sim, u64::MAX, CUTS_OF_BROKERS);
            }
            1 => {
                self.log.count("broker that never sees the store again", 1);
                let one = self.rng.within(0..self.brokers.len() as u64) as usize;
                self.brokers[one].cut_from_store(&self.log, u64::MAX);
            }
            _ => {}
        }
    }

    /// Whether the run may end: brokers that do not see each other had time to settle, and to show it.
    pub(super) fn may_end(&self, now: u64) -> bool {
        self.cuts.is_empty() || now > self.undisturbed_since + 2 * SETTLES_MS
    }

    /// Returns the violation, if any, at the end of the run.
    pub(super) fn judge(&self, now: u64) -> Option<String> {
        let had_time = now > self.undisturbed_since + 2 * SETTLES_MS;
        let more = self.log.counted(CONTROLLERS) - self.controllers;
        let is_wrong = !self.cuts.is_empty() && had_time && more > 0;
        is_wrong.then(|| {
            format!("brokers that see only the store took the metadata from each other {more} times")
        })
    }

    /// All brokers end at once, and start again.
    pub(super) fn last_crash(&mut self, sim: &mut turmoil::Sim<'_>, now: u64) {
        self.undisturbed_since = now;
        for host in &self.brokers {
            self.log.count(LAST_RESTART, 1);
            host.crash(sim, &self.log, &mut self.rng);
        }
    }
}
