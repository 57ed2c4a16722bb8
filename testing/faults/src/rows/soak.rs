//! Three brokers with a small memory budget take many gigabytes through mixed retention, while clients and topics come and go, and
//! brokers are killed, paused and stopped. Memory and disk use must level off, and no partition may pause for long.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use klamm_checker::Event;
use klamm_testing::{Signal, TempDir, servers::Server};

use super::{clusters::disks, rounds};
use crate::{
    bench::Bench,
    broker::Broker,
    clients::python,
    load::{Line, Load, Pace},
    stop::{Stop, wait_for},
    trial::{Counts, RESUME_LIMIT, Trial},
};

const BROKERS: usize = 3;
const BUDGET_MIB: u64 = 512;
/// The soak ends here, rather than fill the machine's disk.
const DISK_MIB_MAX: u64 = 12 << 10;
const SETTINGS: &[&str] =
    &["klamm.memory.bytes=512MiB", "log.retention.check.interval.ms=2000", "log.cleaner.backoff.ms=5000"];
/// The load that the checker judges. `bulk.py` writes the gigabytes.
const PACE: Pace = Pace { partitions: 6, producers: 2, rate: 200, healed_s: 60 };
const FAULT_INTERVAL: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(250);
/// After this time without progress, the soak ends.
const STALL_MAX: Duration = Duration::from_secs(120);
/// The run is divided into so many periods of equal bytes, and the last is compared with the earlier ones.
const PERIODS: usize = 4;
/// Use has levelled off if the peak of the last period is at most so many percent of the earlier peak.
const GROWTH_PERCENT_MAX: u64 = 125;

/// The highest use in a period, in MiB.
#[derive(Debug, Default, Clone, Copy)]
struct Peaks {
    /// Of one broker.
    memory: u64,
    /// Of all brokers, or of the object store.
    disk: u64,
}

struct Soak<'a> {
    trial: Trial<'a>,
    others: Vec<Broker>,
    bulk: Load,
    store: &'a Path,
    written_mb: u64,
    total_mb: u64,
    peaks: [Peaks; PERIODS],
    long_pauses: Vec<Duration>,
}

/// Writes so many gigabytes to one cluster.
pub(crate) fn run(bench: &mut Bench, gigabytes: u32, is_s3: bool, counts: &mut Counts) -> Result<(), Stop> {
    rounds(bench, 1, 1, counts, |bench, _, folder, counts| {
        // A server's usual folder is in memory.
        let s3 = is_s3.then(|| Server::s3_in(TempDir::new())).transpose().map_err(Stop::Missing)?;
        let store = s3.as_ref().map_or_else(|| folder.path().to_owned(), Server::bucket_folder);
        let arguments = match &s3 {
            Some(s3) => vec![vec!["--store".to_owned(), s3.url()]; BROKERS],
            None => disks(None, folder.path(), folder.path()),
        };
        let mut others = Vec::new();
        for (number, words) in (1..=BROKERS).zip(arguments) {
            let log = folder.path().join(format!("klamm-{number}.log"));
            others.push(Broker::over(bench, words, &log)?.with(SETTINGS).with_default_files());
        }
        Broker::start_all(&mut others)?;
        let addresses = others.iter().map(Broker::address).collect::<Vec<_>>().join(",");
        let first = others.pop().expect("there are three");
        let trial = Trial::at_pace(bench, folder, first, &addresses, PACE, counts)?;
        let mut command = python(bench, "bulk.py");
        command.arg(&addresses);
        let mut soak = Soak {
            trial,
            others,
            bulk: Load::spawn(command, &folder.path().join("load.log"))?,
            store: &store,
            written_mb: 0,
            total_mb: u64::from(gigabytes) * 1000,
            peaks: Default::default(),
            long_pauses: Vec::new(),
        };
        while soak.watch()? {
            if is_s3 {
                empty_trash(&store);
            }
            soak.disturb(bench)?;
        }
        soak.finish()
    })
}

impl Soak<'_> {
    /// Samples the brokers until the next fault is due. False once all is written.
    fn watch(&mut self) -> Result<bool, Stop> {
        let (back, before_mb) = (Instant::now(), self.written_mb);
        let mut resumed = None;
        while self.written_mb < self.total_mb
            && (back.elapsed() < FAULT_INTERVAL || resumed.is_none() || self.written_mb == before_mb)
            && !self.trial.is_refused()
        {
            if back.elapsed() > STALL_MAX {
                return Err(self
                    .trial
                    .broker
                    .late(&format!("has a partition without a write for {STALL_MAX:?}")));
            }
            self.trial.live(STEP)?;
            self.sample()?;
            // The first step may report acknowledgements from before the fault.
            if resumed.is_none() && self.trial.partitions_written(back + STEP) == PACE.partitions as usize {
                resumed = Some(back.elapsed());
                self.trial.take_silence();
            }
        }
        let pause = resumed.map_or(Duration::ZERO, |resumed| resumed.max(self.trial.take_silence()));
        self.trial.counts.resumed = self.trial.counts.resumed.max(pause);
        self.long_pauses.extend((pause > RESUME_LIMIT).then_some(pause));
        println!("  {} MB; longest pause {pause:.1?}; {:?}", self.written_mb, self.peaks[self.period()]);
        Ok(self.written_mb < self.total_mb && !self.trial.is_refused())
    }

    fn period(&self) -> usize {
        ((self.written_mb * PERIODS as u64 / self.total_mb) as usize).min(PERIODS - 1)
    }

    fn sample(&mut self) -> Result<(), Stop> {
        while let Some(line) = self.bulk.next(Instant::now())? {
            match line {
                Line::Acked(megabytes) => self.written_mb = megabytes,
                Line::Event(Event::Refused { what }) => return Err(self.trial.broker.wrong(&what)),
                _ => {}
            }
        }
        let peaks = &mut self.peaks[self.period()];
        for broker in self.others.iter_mut().chain([&mut self.trial.broker]) {
            if let Some(status) = broker.ended() {
                return Err(broker.wrong(&format!("ended by itself: {status}")));
            }
            peaks.memory = peaks.memory.max(resident_mib(broker.pid())?);
        }
        peaks.disk = peaks.disk.max(folder_bytes(self.store) >> 20);
        if peaks.disk > DISK_MIB_MAX {
            return Err(self
                .trial
                .broker
                .wrong(&format!("takes more than {DISK_MIB_MAX} MiB of disk space")));
        }
        Ok(())
    }

    /// Kills, stops or pauses a broker. One is only ever paused, so that a leak would show in it.
    fn disturb(&mut self, bench: &mut Bench) -> Result<(), Stop> {
        let (index, fault) = (bench.within(0..self.others.len() as u64) as usize, bench.within(0..3));
        self.trial.counts.faults += 1;
        if fault == 0 {
            self.trial.broker.signal(Signal::STOP)?;
            self.trial.live(bench.millis(1000..5000))?;
            return self.trial.broker.signal(Signal::CONT);
        }
        let broker = &mut self.others[index];
        if fault == 1 {
            broker.signal(Signal::TERM)?;
            if wait_for(STALL_MAX, || broker.ended())?.is_none() {
                return Err(broker.late("does not stop"));
            }
        }
        broker.kill();
        self.trial.live(bench.millis(0..5000))?;
        broker.start()
    }

    fn finish(self) -> Result<(), Stop> {
        let Self { trial, others: _running, bulk, peaks, long_pauses, .. } = self;
        drop(bulk);
        let (broker, _) = trial.finish()?;
        println!("  peaks in MiB: {peaks:?}");
        let mut faults = Vec::from_iter(
            long_pauses.iter().map(|pause| format!("had a partition that paused for {pause:.1?}")),
        );
        let (memory, disk) = (peaks.map(|peaks| peaks.memory), peaks.map(|peaks| peaks.disk));
        if memory.iter().any(|mib| *mib > BUDGET_MIB) {
            faults.push(format!("took more than its {BUDGET_MIB} MiB of memory: {memory:?}"));
        }
        for (what, peaks) in [("memory", memory), ("disk space", disk)] {
            faults.extend(
                (!has_levelled_off(peaks)).then(|| format!("takes more and more {what}: {peaks:?} MiB")),
            );
        }
        if faults.is_empty() { Ok(()) } else { Err(broker.wrong(&faults.join(", and "))) }
    }
}

fn has_levelled_off([earlier @ .., last]: [u64; PERIODS]) -> bool {
    earlier.iter().any(|peak| last * 100 <= peak * GROWTH_PERCENT_MAX)
}

fn resident_mib(pid: u32) -> Result<u64, Stop> {
    let path = format!("/proc/{pid}/status");
    let status = fs::read_to_string(&path).map_err(Stop::io("read", Path::new(&path)))?;
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next()?.parse::<u64>().ok());
    kib.map(|kib| kib >> 10).ok_or_else(|| Stop::wrong(format!("{path} has no VmRSS")))
}

/// MinIO frees deleted objects more slowly than the soak deletes them. What MinIO removes meanwhile is no error.
fn empty_trash(bucket: &Path) {
    for entry in fs::read_dir(bucket.with_file_name(".minio.sys/tmp/.trash")).into_iter().flatten().flatten()
    {
        let _ = fs::remove_dir_all(entry.path());
    }
}

/// Files that are deleted during the walk do not count.
fn folder_bytes(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => folder_bytes(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    };
    entries.map(bytes).sum()
}

#[test]
fn steady_growth_has_not_levelled_off() {
    assert!(has_levelled_off([100, 300, 280, 320]));
    assert!(!has_levelled_off([100, 200, 300, 400]));
}
