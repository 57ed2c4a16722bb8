//! One machine of a cluster has a defect for a whole run: its disk damages files, or its clock is off by up to a year.

use std::path::PathBuf;

use crate::{Log, Rng, Time, disk::SimDisk, log::DAMAGED_COPIES};

/// Damage is a run of these bytes. It is longer than the fields of a batch that no checksum covers.
const DAMAGE: [u8; 32] = [0xda; 32];
const DAY_MS: i64 = 86_400_000;
const SKEWS_MS: [i64; 5] = [365 * DAY_MS, 365 * DAY_MS, 30 * DAY_MS, -365 * DAY_MS, 0];
/// On average, a defect strikes once in so many milliseconds.
const DAMAGE_INTERVAL_MS: u64 = 300;
const SKEW_INTERVAL_MS: u64 = 6000;

pub(super) enum Defect {
    /// The first of these disks damages its value files. The damage must not reach the others.
    Disk(Vec<SimDisk>),
    /// The clock of the first broker.
    Clock(Time),
}

impl Defect {
    /// Called each millisecond until the faults end.
    pub(super) fn step(&self, rng: &mut Rng, log: &Log) {
        match self {
            Self::Disk(disks) if rng.one_in(DAMAGE_INTERVAL_MS) => damage(&disks[0], rng, log),
            Self::Clock(clock) if rng.one_in(SKEW_INTERVAL_MS) || log.millis() == 0 => {
                clock.set_skew(*rng.pick(&SKEWS_MS));
                log.note("faults", format_args!("broker0's wall clock is {} ms off", clock.skew_ms()));
                log.count("clock that is off by a month or more", u64::from(clock.skew_ms() != 0));
            }
            _ => {}
        }
    }

    /// Names a file of another disk that has the damage, unless a broker has reported that it had no choice.
    pub(super) fn spread(&self, log: &Log) -> Option<String> {
        let Self::Disk(disks) = self else { return None };
        if log.counted(DAMAGED_COPIES) > 0 {
            return None;
        }
        let (half, mut found) = (&DAMAGE[..DAMAGE.len() / 2], None);
        for (number, disk) in disks.iter().enumerate().skip(1) {
            disk.each_file(|path, bytes| {
                if bytes.chunks_exact(half.len()).any(|chunk| chunk[0] == half[0] && chunk == half) {
                    found =
                        Some(format!("the damage of disk0 has spread to {} of disk{number}", path.display()));
                }
            });
        }
        found
    }
}

fn damage(disk: &SimDisk, rng: &mut Rng, log: &Log) {
    let mut files = Vec::<(PathBuf, usize)>::new();
    disk.each_file(|path, bytes| {
        if path.extension().is_some_and(|extension| extension == "value") && bytes.len() > DAMAGE.len() {
            files.push((path.to_owned(), bytes.len()));
        }
    });
    if files.is_empty() {
        return;
    }
    let (path, bytes) = rng.pick(&files);
    let position = rng.within(0..(bytes - DAMAGE.len()) as u64) as usize;
    disk.overwrite(path, position, &DAMAGE);
    log.note("faults", format_args!("disk0 damages {} at {position}", path.display()));
    log.count("damaged file", 1);
}
