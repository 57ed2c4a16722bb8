//! `sim objects`, `sim cluster`, `sim disks`, `sim factors`, `sim machines`, `sim upgrades`, `sim consumer-groups`, `sim share-groups`,
//! `sim streams-groups`, `sim registry`, `sim rollbacks`, `sim directories`, `sim journal` and `sim zones`: seeds of several brokers.

use std::ops::Range;

use clap::Args;
use klamm_sim::{
    GroupProtocol, Outcome,
    cluster::{self, Kept},
    objects, run_group, run_registry, run_share_groups,
};

use crate::{many, report, seeds};

/// The kind of simulation to run.
#[derive(Clone, Copy)]
pub(crate) enum World {
    /// Shards in a simulated object store.
    Objects,
    /// Whole brokers over one.
    Cluster,
    /// Whole brokers over their own disks.
    Disks,
    /// The same, with topics of other replication factors.
    Factors,
    /// Whole brokers with full disks, damaged files or a wrong clock.
    Machines,
    /// Whole brokers whose disks lose their last moments.
    Rollbacks,
    /// Brokers with several data directories, one of which is lost.
    Directories,
    /// Whole brokers of mixed format levels.
    Upgrades,
    /// Whole brokers with a consumer group or a streams group.
    Group(GroupProtocol),
    /// Whole brokers with a share group of KIP-932.
    ShareGroups,
    /// Whole brokers with clients of the schema registry.
    Registry,
    /// Whole brokers in three zones, with bundles and proxies.
    Zones,
    /// A broker whose store lies or loses objects, and stray brokers.
    Accidents,
    /// Whole brokers with a journal store in front of their object store.
    Journal,
    /// Whole brokers during one lasting fault.
    Partial,
    /// Whole brokers, and an operator who gives commands during faults.
    Incidents,
}

impl World {
    /// How its command is called, for the processes of its seeds.
    pub(crate) const fn command(self) -> &'static str {
        match self {
            Self::Objects => "objects",
            Self::Cluster => "cluster",
            Self::Disks => "disks",
            Self::Factors => "factors",
            Self::Machines => "machines",
            Self::Rollbacks => "rollbacks",
            Self::Directories => "directories",
            Self::Upgrades => "upgrades",
            Self::Group(GroupProtocol::Consumer) => "consumer-groups",
            Self::Group(GroupProtocol::Streams) => "streams-groups",
            Self::ShareGroups => "share-groups",
            Self::Registry => "registry",
            Self::Zones => "zones",
            Self::Accidents => "accidents",
            Self::Journal => "journal",
            Self::Partial => "partial",
            Self::Incidents => "incidents",
        }
    }

    fn run(self, seed: u64) -> Outcome {
        match self {
            Self::Objects => objects::run(seed),
            Self::Accidents => klamm_sim::accidents::run(seed, false),
            Self::Journal => match seed % 3 {
                2 => klamm_sim::accidents::run(seed, true),
                turn => cluster::run_journal(seed, turn == 1),
            },
            Self::Partial => cluster::partial::run(seed),
            Self::Incidents => cluster::incidents::run(seed),
            Self::Cluster => cluster::run(seed, Kept::InOneStore),
            Self::Disks => cluster::run(seed, Kept::OnTheirDisks),
            Self::Factors => cluster::run_factors(seed),
            Self::Machines => cluster::run_machines(seed),
            Self::Rollbacks => cluster::run_rollbacks(seed),
            Self::Directories => cluster::run_directories(seed),
            Self::Upgrades => cluster::run_upgrades(seed),
            Self::Zones => cluster::run_zones(seed),
            Self::Group(protocol) => match seed % 3 {
                0 => run_group(seed, protocol),
                1 => cluster::run_group(seed, Kept::InOneStore, protocol),
                _ => cluster::run_group(seed, Kept::OnTheirDisks, protocol),
            },
            Self::ShareGroups => match seed % 3 {
                0 => run_share_groups(seed),
                1 => cluster::run_share_groups(seed, Kept::InOneStore),
                _ => cluster::run_share_groups(seed, Kept::OnTheirDisks),
            },
            Self::Registry => match seed % 3 {
                0 => run_registry(seed),
                1 => cluster::run_registry(seed, Kept::InOneStore),
                _ => cluster::run_registry(seed, Kept::OnTheirDisks),
            },
        }
    }
}

#[derive(Args)]
pub(crate) struct Seeds {
    /// Runs one seed.
    #[arg(long, value_name = "N", required_unless_present = "seeds")]
    seed: Option<u64>,
    /// Runs many seeds, each in a process of its own, up to the first that fails.
    #[arg(long, value_name = "A..B | COUNT", value_parser = seeds, conflicts_with = "seed")]
    seeds: Option<Range<u64>>,
    /// Processes at a time (by default one a core).
    #[arg(long, requires = "seeds")]
    jobs: Option<usize>,
    /// Runs each seed twice and compares the logs: they must be equal.
    #[arg(long)]
    twice: bool,
    /// Prints the whole log.
    #[arg(long, requires = "seed", conflicts_with = "twice")]
    log: bool,
    /// A planted bug.
    #[cfg(feature = "planted")]
    #[arg(long, requires = "seed", hide = true)]
    bug: Option<String>,
}

impl Seeds {
    pub(crate) fn run(self, world: World) -> Result<(), String> {
        #[cfg(feature = "planted")]
        if let Some(name) = &self.bug {
            crate::plant(name);
        }
        let command = world.command();
        match (self.seed, self.seeds) {
            (Some(seed), _) if self.twice => many::meta(seed, &[command]),
            (Some(seed), _) => report(seed, world.run(seed), self.log, &format!("sim {command}")),
            (None, Some(mut seeds)) if self.twice => seeds.try_for_each(|seed| many::meta(seed, &[command])),
            (None, seeds) => many::spread(seeds.expect("clap requires one"), self.jobs, &[command]),
        }
    }
}
