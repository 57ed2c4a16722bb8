//! One disk at a time loses its last moments, as after the loss of a write cache or the rollback of a volume.
//!
//! Another broker may be cut off during those moments, so that a single disk is left with the acknowledged entries. All brokers are
//! reachable when the rolled-back one starts, because otherwise the loss can't be known. So these runs have no other faults.

use crate::{
    Log, Rng,
    disk::{Crash, DiskImage, SimDisk},
};

/// How much a disk loses, in milliseconds.
const LOST_MS: [u64; 4] = [30, 200, 700, 2500];

enum Phase {
    /// The cluster recovers. If it refuses the disk of this broker, the intact image is put back.
    Recovering(Option<(usize, DiskImage)>),
    /// The disk of `victim` was copied, and will lose what it writes now.
    Losing { victim: usize, image: DiskImage },
}

pub(super) struct Rollbacks {
    rng: Rng,
    log: Log,
    disks: Vec<SimDisk>,
    /// Whether all brokers crash with the victim, so that no leader remembers what it had acknowledged.
    crashes_all: bool,
    until_ms: u64,
    phase: Phase,
    next_phase_ms: u64,
}

fn host(number: usize) -> String {
    format!("broker{number}")
}

impl Rollbacks {
    pub(super) fn new(seed: u64, log: Log, disks: Vec<SimDisk>, until_ms: u64) -> Self {
        let mut rng = Rng::new(seed, "rollbacks");
        let (phase, next_phase_ms) = (Phase::Recovering(None), rng.within(500..6000));
        Self { rng, log, disks, crashes_all: seed % 2 == 1, until_ms, phase, next_phase_ms }
    }

    /// Called each millisecond, before stopped brokers are restarted.
    pub(super) fn step(&mut self, sim: &mut turmoil::Sim<'_>, now: u64) {
        if let Phase::Recovering(intact) = &mut self.phase
            && let Some((victim, image)) = intact.take_if(|(victim, _)| !sim.is_host_running(host(*victim)))
        {
            self.log.count("rolled-back disk refused", 1);
            self.disks[victim].restore(image, false);
        }
        if now != self.next_phase_ms {
            return;
        }
        self.phase = match std::mem::replace(&mut self.phase, Phase::Recovering(None)) {
            Phase::Losing { victim, image } => self.roll_back(sim, victim, image),
            Phase::Recovering(_) if now + LOST_MS[LOST_MS.len() - 1] < self.until_ms => self.copy_disk(sim),
            recovering @ Phase::Recovering(_) => recovering,
        };
    }

    fn copy_disk(&mut self, sim: &turmoil::Sim<'_>) -> Phase {
        let [victim, lagging] = [(); 2].map(|()| self.rng.within(0..self.disks.len() as u64) as usize);
        self.log.note("faults", format_args!("disk{victim} is copied"));
        if lagging != victim {
            self.log.note("faults", format_args!("broker{lagging} is cut off"));
            for other in (0..self.disks.len()).filter(|other| *other != lagging) {
                sim.partition(host(lagging), host(other));
            }
        }
        self.next_phase_ms += self.rng.pick(&LOST_MS);
        Phase::Losing { victim, image: self.disks[victim].image() }
    }

    fn roll_back(&mut self, sim: &mut turmoil::Sim<'_>, victim: usize, image: DiskImage) -> Phase {
        self.log.note("faults", format_args!("disk{victim} is rolled back; all crash: {}", self.crashes_all));
        self.log.count("disk rolled back", 1);
        for number in 0..self.disks.len() {
            (0..number).for_each(|other| sim.repair(host(number), host(other)));
        }
        for (number, disk) in self.disks.iter().enumerate() {
            if number == victim || self.crashes_all {
                disk.crash(Crash::Kill);
                sim.crash(host(number));
            }
        }
        let intact = self.disks[victim].image();
        self.disks[victim].restore(image, true);
        self.next_phase_ms += self.rng.within(5000..9000);
        Phase::Recovering(Some((victim, intact)))
    }
}
