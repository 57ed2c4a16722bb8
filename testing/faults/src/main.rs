//! `faults` injects real faults into the running binary under a load by librdkafka. The checker of histories
//! judges the result.
//!
//! Each row of the result is one kind of fault. A row runs in rounds. Each round is a [`trial::Trial`]: a
//! broker with its own folder, a load, faults, and a last read of everything.
//!
//! Invariant: processes, mounts and folders end when the values that represent them are dropped. This also
//! holds when a row fails or a signal arrives.
#![allow(clippy::disallowed_methods, reason = "drives real processes, files and mounts from outside")]

mod bench;
mod broker;
mod clients;
mod companions;
mod folder;
mod load;
mod network;
mod planted;
mod report;
mod rows;
mod stop;
mod transactions;
mod trial;
mod workers;

use std::{path::PathBuf, process::ExitCode, time::Instant};

use clap::Parser;

use crate::{
    bench::Bench,
    report::{Report, Verdict},
    rows::ROWS,
    stop::Stop,
    trial::Counts,
};

/// Runs the klamm binary under load and injects faults: it kills the process, pauses it, fills its disk,
/// makes its syncs fail, cuts its power and damages its files. Then it reads everything back and checks that
/// no promise was broken.
///
/// Without any count, it runs a short form of all faults in a few minutes. With counts, it runs
/// only the given faults. The long form is
/// `--kills 300 --pauses 50 --full-disks 10 --fsync-errors 20 --power-cuts 20 --damages 20`. A fault is
/// skipped by name if the machine lacks what it needs (root, strace, loop devices, Python).
#[derive(Parser)]
#[command(name = "faults")]
struct Cli {
    /// `kill -9` while it serves and while it starts.
    #[arg(long, value_name = "N")]
    kills: Option<u32>,
    /// SIGSTOP, with a rival on the same folder, and SIGCONT.
    #[arg(long, value_name = "N")]
    pauses: Option<u32>,
    /// Full disks (a small tmpfs), with and without a restart on it.
    #[arg(long, value_name = "N")]
    full_disks: Option<u32>,
    /// Syncs that fail (strace).
    #[arg(long, value_name = "N")]
    fsync_errors: Option<u32>,
    /// Power cuts (ext4 on a loop device that is shut down).
    #[arg(long, value_name = "N")]
    power_cuts: Option<u32>,
    /// Flipped bytes and torn ends.
    #[arg(long, value_name = "N")]
    damages: Option<u32>,
    /// Brokers of a cluster over a store (S3, PostgreSQL, Redis) that are killed, paused, stopped, and cut off from each other; the
    /// cluster shrinks to one broker and grows to four.
    #[arg(long, value_name = "N")]
    clusters: Option<u32>,
    /// Brokers and workers that are killed while the workers copy records from topic to topic in transactions: with one broker, and
    /// with three over S3.
    #[arg(long, value_name = "N")]
    pipelines: Option<u32>,
    /// Brokers and workers that are killed while the workers, a share group, take 20,000 records for each kill from a queue: so many
    /// with one broker, and as many with three on their own disks. The short form has none.
    #[arg(long, value_name = "N")]
    queues: Option<u32>,
    /// All three brokers of a cluster killed and started again on busy cores, over S3 and on their own disks.
    #[arg(long, value_name = "N")]
    restarts: Option<u32>,
    /// Failovers of PostgreSQL to a synchronous standby that lacks the primary's last commits.
    #[arg(long, value_name = "N")]
    failovers: Option<u32>,
    /// Kills of a broker over S3, behind a proxy that responds with 409 and 429.
    #[arg(long, value_name = "N")]
    object_errors: Option<u32>,
    /// Lasting faults of the links around one of three brokers, in network namespaces.
    #[arg(long, value_name = "N")]
    links: Option<u32>,
    /// Runs the clusters and pipelines over S3 only, with brokers in three zones and all clients in one of them.
    #[arg(long, conflicts_with_all = ["planted", "upgrade_from", "soak"])]
    zones: bool,
    /// Looks for the bugs that are planted in a build of the broker with its feature `planted`, or for one of them.
    #[arg(long, value_name = "BUG", num_args = 0..=1, default_missing_value = "all")]
    planted: Option<String>,
    /// In place of the faults, rolling upgrades from this released binary, over Raft and over S3: forward, back, forward, and
    /// `klamm cluster upgrade`.
    #[arg(long, value_name = "OLD_BINARY", conflicts_with = "planted")]
    upgrade_from: Option<PathBuf>,
    /// In place of the faults, a soak: so many gigabytes through three brokers on their own disks, and then through three over S3. It
    /// needs a release build.
    #[arg(long, value_name = "GB", conflicts_with_all = ["planted", "upgrade_from"], value_parser = clap::value_parser!(u32).range(1..))]
    soak: Option<u32>,
    /// The broker; by default KLAMM_BIN, or `klamm` beside this program.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Decides when the faults come; how processes are scheduled, it can't decide.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl Cli {
    /// How many faults of each row.
    fn counts(&self) -> [u32; ROWS.len()] {
        let given = [
            self.kills,
            self.pauses,
            self.full_disks,
            self.fsync_errors,
            self.power_cuts,
            self.damages,
            self.clusters,
            self.pipelines,
            self.queues,
            self.restarts,
            self.failovers,
            self.object_errors,
            self.links,
        ];
        let short = given.iter().all(Option::is_none);
        std::array::from_fn(|row| given[row].unwrap_or(if short { ROWS[row].short } else { 0 }))
    }
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    folder::sweep();
    network::sweep();
    if let Err(error) = stop::on_signals() {
        eprintln!("faults: signals can't be heard: {error}");
        return ExitCode::FAILURE;
    }
    let mut report = Report::default();
    let bench = Bench::new(cli.binary.clone(), cli.seed, cli.zones);
    match bench {
        Ok(mut bench) if let Some(only) = &cli.planted => return planted::hunt(&mut bench, only),
        Ok(mut bench) if let Some(old) = &cli.upgrade_from => {
            on_both_clusters(["upgrade, Raft", "upgrade, S3"], &mut report, |is_s3, counts| {
                rows::upgrades::run(&mut bench, old, is_s3, counts)
            })
        }
        Ok(mut bench) if let Some(gigabytes) = cli.soak => {
            on_both_clusters(["soak, Raft", "soak, S3"], &mut report, |is_s3, counts| {
                rows::soak::run(&mut bench, gigabytes, is_s3, counts)
            })
        }
        Ok(mut bench) => run(&mut bench, cli.counts(), &mut report),
        Err(why) => {
            for (row, _) in ROWS.iter().zip(cli.counts()).filter(|(_, count)| *count > 0) {
                report.add(row.name, Counts::default(), 0.0, Verdict::of(Err(why.again())));
            }
        }
    }
    println!("\n{report}");
    if report.good() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(bench: &mut Bench, wanted: [u32; ROWS.len()], report: &mut Report) {
    for (row, count) in ROWS.iter().zip(wanted).filter(|(_, count)| *count > 0) {
        println!("{}: {count}", row.name);
        let (mut counts, began) = (Counts::default(), Instant::now());
        let result = (row.run)(bench, count, &mut counts);
        let signalled = matches!(result, Err(Stop::Signal));
        report.add(row.name, counts, began.elapsed().as_secs_f64(), Verdict::of(result));
        if signalled {
            return;
        }
    }
}

/// Runs a row over Raft, and then over S3. It has a name for each.
fn on_both_clusters(
    names: [&'static str; 2],
    report: &mut Report,
    mut run: impl FnMut(bool, &mut Counts) -> Result<(), Stop>,
) {
    for (name, is_s3) in names.into_iter().zip([false, true]) {
        println!("{name}");
        let (mut counts, began) = (Counts::default(), Instant::now());
        let result = run(is_s3, &mut counts);
        let signalled = matches!(result, Err(Stop::Signal));
        report.add(name, counts, began.elapsed().as_secs_f64(), Verdict::of(result));
        if signalled {
            return;
        }
    }
}
