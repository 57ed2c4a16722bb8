//! `sim`: runs seeds of the simulator.

mod compete;
mod many;
#[cfg(feature = "planted")]
mod planted;

use std::{collections::BTreeMap, ops::Range, process::ExitCode};

use clap::{Args, Parser, Subcommand};
use klamm_sim::{GroupProtocol, Outcome, days, rot, run};

use self::compete::World;

/// Runs the broker on virtual time, with crashes and torn writes, and checks what its clients saw.
///
/// A seed decides everything, so a seed that fails once fails again.
#[derive(Parser)]
#[command(name = "sim", args_conflicts_with_subcommands = true, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    what: Option<What>,
    /// Prints the whole log (one seed only).
    #[arg(long, requires = "seed")]
    log: bool,
    /// A planted bug.
    #[cfg(feature = "planted")]
    #[arg(long, requires = "seed", hide = true)]
    bug: Option<String>,
    /// Goes on for so many minutes of virtual time.
    #[arg(long)]
    minutes: Option<u64>,
    /// The first of the seeds, if --seeds says how many.
    #[arg(long, requires = "seeds", default_value_t = 0)]
    from: u64,
    /// Processes at a time (by default one a core).
    #[arg(long, requires = "seeds")]
    jobs: Option<usize>,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
struct What {
    /// Runs one seed and says how it went.
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Runs many seeds, each in a process of its own, up to the first that fails: A..B, or how many from 0 on.
    #[arg(long, value_name = "A..B | COUNT", value_parser = seeds)]
    seeds: Option<Range<u64>>,
}

#[derive(Subcommand)]
enum Command {
    /// Looks for each of the bugs that are planted in this build, from seed 0 on.
    #[cfg(feature = "planted")]
    Planted {
        /// Each must be found within so many seeds.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// Only this one, by its name.
        #[arg(long)]
        bug: Option<String>,
        /// Only those of clusters, which take many seeds; without this, all others.
        #[arg(long, conflicts_with = "bug")]
        cluster: bool,
        /// Processes at a time (by default one a core).
        #[arg(long)]
        jobs: Option<usize>,
    },
    /// Runs days of a broker in accelerated time: what is old goes in time, nothing else does, and disks stay small.
    Days {
        /// The seed.
        #[arg(long, default_value_t = 0)]
        seed: u64,
        /// How many hours.
        #[arg(long, default_value_t = 48)]
        hours: u64,
    },
    /// Flips a bit of what a broker made durable: it must say so, or nothing may be missing; and no wrong byte is read.
    Rot {
        /// The seeds, each with one bit.
        #[arg(long, value_name = "A..B | COUNT", value_parser = seeds, default_value = "30")]
        seeds: Range<u64>,
    },
    /// Runs brokers whose shards live in a simulated object store, which fails in many ways, and compete for them.
    Objects(compete::Seeds),
    /// Runs several whole brokers over one simulated object store, with crashes and cuts of the network between them.
    Cluster(compete::Seeds),
    /// Runs several whole brokers that replicate everything to each other's disks, with power cuts and cuts of the network.
    Disks(compete::Seeds),
    /// Runs `disks` with topics of one, three and five replicas, while factors change, brokers are removed and disks are replaced.
    Factors(compete::Seeds),
    /// Runs three brokers whose machines fail them. Seeds take turns: all disks or one are full, one damages files, one clock is far off.
    Machines(compete::Seeds),
    /// Runs brokers whose disks lose their last moments, one at a time. In odd seeds, all brokers crash at that moment.
    Rollbacks(compete::Seeds),
    /// Runs brokers with three data directories each, one of which is lost now and then.
    Directories(compete::Seeds),
    /// Runs several whole brokers that are upgraded and rolled back under faults, while a client tries to raise the format level.
    Upgrades(compete::Seeds),
    /// Runs a consumer group of KIP-848 under faults. Seeds take turns: one broker, a cluster over an object store, one on disks.
    ConsumerGroups(compete::Seeds),
    /// Runs a streams group of KIP-1071 under faults. Seeds take turns as in `consumer-groups`.
    StreamsGroups(compete::Seeds),
    /// Runs a queue with a share group of KIP-932 under faults. Seeds take turns as in `consumer-groups`.
    ShareGroups(compete::Seeds),
    /// Runs clients of the schema registry under faults. Seeds take turns as in `consumer-groups`.
    Registry(compete::Seeds),
    /// Runs `cluster` in three zones, with lost zones and delayed calls. Seeds take turns: put intervals of 250, 20 and 0 ms.
    Zones(compete::Seeds),
    /// Restarts a broker during accidents. Seeds take turns: false 404s, short listings, lost prefixes, stray brokers.
    Accidents(compete::Seeds),
    /// Runs brokers with a journal store. Seeds take turns: `cluster`, `cluster` with the store's adoption, and accidents of the store.
    Journal(compete::Seeds),
    /// Checks liveness during a lasting fault. Seeds 0..128 are the 64 patterns of links between three brokers, on a store and on disks.
    Partial(compete::Seeds),
    /// Has an operator give commands during faults. In odd seeds, several disks are lost at once, and their shards are recovered.
    Incidents(compete::Seeds),
    /// Runs a seed twice, in two processes, and compares the logs: they must be equal.
    Meta {
        /// The seed; or how many seeds from 0 on.
        #[arg(long, value_name = "N", required_unless_present = "seeds")]
        seed: Option<u64>,
        /// Several seeds.
        #[arg(long, value_name = "A..B | COUNT", value_parser = seeds, conflicts_with = "seed")]
        seeds: Option<Range<u64>>,
    },
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
    let range = match text.split_once("..") {
        Some((from, to)) => number(from)?..number(to)?,
        None => 0..number(text)?,
    };
    if range.is_empty() { Err("no seed is in it".to_owned()) } else { Ok(range) }
}

/// Plants a bug in this process, by its name.
#[cfg(feature = "planted")]
fn plant(name: &str) {
    klamm_model::plant(klamm_model::Bug::named(name).unwrap_or_else(|why| panic!("{why}")));
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    #[cfg(feature = "planted")]
    if let Some(name) = &cli.bug {
        plant(name);
    }
    let result = match (cli.command, cli.what) {
        #[cfg(feature = "planted")]
        (Some(Command::Planted { seeds, bug, cluster, jobs }), _) => {
            planted::find(seeds, bug.as_deref(), cluster, jobs)
        }
        (Some(Command::Meta { seed, seeds }), _) => {
            let seeds = seeds.or(seed.map(|seed| seed..seed + 1)).expect("clap requires one of them");
            seeds.into_iter().try_for_each(|seed| many::meta(seed, &[]))
        }
        (Some(Command::Objects(seeds)), _) => seeds.run(World::Objects),
        (Some(Command::Cluster(seeds)), _) => seeds.run(World::Cluster),
        (Some(Command::Disks(seeds)), _) => seeds.run(World::Disks),
        (Some(Command::Factors(seeds)), _) => seeds.run(World::Factors),
        (Some(Command::Machines(seeds)), _) => seeds.run(World::Machines),
        (Some(Command::Rollbacks(seeds)), _) => seeds.run(World::Rollbacks),
        (Some(Command::Directories(seeds)), _) => seeds.run(World::Directories),
        (Some(Command::Upgrades(seeds)), _) => seeds.run(World::Upgrades),
        (Some(Command::ConsumerGroups(seeds)), _) => seeds.run(World::Group(GroupProtocol::Consumer)),
        (Some(Command::StreamsGroups(seeds)), _) => seeds.run(World::Group(GroupProtocol::Streams)),
        (Some(Command::ShareGroups(seeds)), _) => seeds.run(World::ShareGroups),
        (Some(Command::Registry(seeds)), _) => seeds.run(World::Registry),
        (Some(Command::Zones(seeds)), _) => seeds.run(World::Zones),
        (Some(Command::Accidents(seeds)), _) => seeds.run(World::Accidents),
        (Some(Command::Journal(seeds)), _) => seeds.run(World::Journal),
        (Some(Command::Partial(seeds)), _) => seeds.run(World::Partial),
        (Some(Command::Incidents(seeds)), _) => seeds.run(World::Incidents),
        (Some(Command::Days { seed, hours }), _) => {
            days(seed, hours).map(|text| println!("{text}\ntest result: ok. 1 passed; 0 failed"))
        }
        (Some(Command::Rot { seeds }), _) => rotten(seeds),
        (None, Some(What { seed: Some(seed), .. })) => one(seed, cli.log, cli.minutes),
        (None, Some(What { seeds: Some(seeds), .. })) => {
            let seeds = seeds.start + cli.from..seeds.end + cli.from;
            many::seeds(seeds, cli.jobs, cli.minutes)
        }
        _ => unreachable!("clap requires one of them"),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

/// Flips a bit for each seed, up to the first that fails, and counts what came of it.
fn rotten(seeds: Range<u64>) -> Result<(), String> {
    let (count, mut outcomes) = (seeds.end - seeds.start, BTreeMap::<String, u64>::new());
    for seed in seeds {
        let outcome = rot(seed).map_err(|why| format!("rot of seed {seed} failed: {why}"))?;
        *outcomes.entry(outcome).or_default() += 1;
    }
    outcomes.iter().for_each(|(outcome, times)| println!("  {times:>6} {outcome}"));
    println!("test result: ok. {count} passed; 0 failed");
    Ok(())
}

fn one(seed: u64, whole_log: bool, minutes: Option<u64>) -> Result<(), String> {
    report(seed, run(seed, minutes), whole_log, "sim")
}

/// Says how a seed went, which `again` runs again.
fn report(seed: u64, outcome: Outcome, whole_log: bool, again: &str) -> Result<(), String> {
    let is_unsure = outcome.is_unsure();
    let Outcome { problems, log, counts } = outcome;
    if whole_log {
        log.lines().iter().for_each(|line| println!("{line}"));
    }
    println!(
        "seed {seed}: {} operations acknowledged, {} records read, {} ms, log {:016x}",
        counts.operations,
        counts.read,
        counts.millis,
        log.hash()
    );
    let mut all = counts.faults;
    all.insert(many::OPERATIONS.to_owned(), counts.operations);
    all.insert(many::READ.to_owned(), counts.read);
    let all: Vec<String> = all.iter().map(|(kind, times)| format!("{kind}={times}")).collect();
    println!("{}{}", many::COUNTS, all.join(";"));
    let Some(first) = problems.first() else { return Ok(()) };
    // Problems that differ in numbers only are reported once.
    let shape = |problem: &str| problem.replace(|letter: char| letter.is_ascii_digit(), "");
    let mut shapes: BTreeMap<String, usize> = BTreeMap::new();
    problems.iter().for_each(|problem| *shapes.entry(shape(problem)).or_default() += 1);
    for problem in &problems {
        match shapes.remove(&shape(problem)) {
            Some(1) => println!("  {problem}"),
            Some(times) => println!("  {problem} (and {} more like it)", times - 1),
            None => {}
        }
    }
    if is_unsure {
        println!("{}", many::UNSURE);
    }
    if !whole_log {
        println!("  its log: {again} --seed {seed} --log");
    }
    Err(format!("seed {seed} failed ({} problems): {first}", problems.len()))
}
