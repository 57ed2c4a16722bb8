//! Planted bugs: how many seeds it takes until each is caught.

use std::{num::NonZero, thread::available_parallelism};

use klamm_model::Bug;
use klamm_sim::{GroupProtocol, NOT_CONVERGED};

use crate::{
    compete::World,
    many::{UNSURE, end, start},
};

const OBJECTS: [&str; 1] = [World::Objects.command()];
const ACCIDENTS: [&str; 1] = [World::Accidents.command()];
const CLUSTER: [&str; 1] = [World::Cluster.command()];
const DISKS: [&str; 1] = [World::Disks.command()];
const MACHINES: [&str; 1] = [World::Machines.command()];
const ROLLBACKS: [&str; 1] = [World::Rollbacks.command()];
const INCIDENTS: [&str; 1] = [World::Incidents.command()];
const ZONES: [&str; 1] = [World::Zones.command()];
const CONSUMER_GROUPS: [&str; 1] = [World::Group(GroupProtocol::Consumer).command()];
const STREAMS_GROUPS: [&str; 1] = [World::Group(GroupProtocol::Streams).command()];
const SHARE_GROUPS: [&str; 1] = [World::ShareGroups.command()];

fn is_of_cluster(command: &[&str]) -> bool {
    [CLUSTER, DISKS, MACHINES, ROLLBACKS, INCIDENTS, ZONES].iter().any(|world| command == world)
}

/// Looks for the bugs of clusters or for all others, or for one.
pub(crate) fn find(
    seeds_max: u64,
    only: Option<&str>,
    of_clusters: bool,
    jobs: Option<usize>,
) -> Result<(), String> {
    if let Some(name) = only {
        Bug::named(name).map_err(|error| error.to_string())?;
    }
    let jobs = jobs.unwrap_or_else(|| available_parallelism().map_or(1, NonZero::get)).max(1) as u64;
    let mut missed = Vec::new();
    let worlds: [(&[&str], &[Bug]); _] = [
        (&[], &Bug::SINGLE_BROKER),
        (&ACCIDENTS, &Bug::ACCIDENTS),
        (&OBJECTS, &Bug::OBJECTS),
        (&CLUSTER, &Bug::CLUSTER),
        (&CLUSTER, &Bug::TRANSACTIONS),
        (&DISKS, &Bug::DISKS),
        (&MACHINES, &Bug::MACHINES),
        (&ROLLBACKS, &Bug::ROLLBACKS),
        (&INCIDENTS, &Bug::INCIDENTS),
        (&ZONES, &Bug::ZONES),
        (&CONSUMER_GROUPS, &Bug::CONSUMER_GROUPS),
        (&STREAMS_GROUPS, &Bug::STREAMS_GROUPS),
        (&SHARE_GROUPS, &Bug::SHARE_GROUPS),
    ];

    let names: Vec<(&[&str], String)> = worlds
        .into_iter()
        .filter(|(command, _)| only.is_some() || is_of_cluster(command) == of_clusters)
        .flat_map(|(command, bugs)| bugs.iter().map(move |bug| (command, format!("{bug:?}"))))
        .filter(|(_, name)| only.is_none_or(|only| only == name))
        .collect();
    for (command, name) in &names {
        let text = [command, &[name.as_str()][..]].concat().join(" ");
        match catch(command, name, seeds_max, jobs)? {
            Some((seeds, how)) => println!("{text}: caught after {seeds} seeds: {how}"),
            None => {
                println!("{text}: not caught within {seeds_max} seeds");
                missed.push(name.as_str());
            }
        }
    }
    println!("test result: {} passed; {} failed", names.len() - missed.len(), missed.len());
    if missed.is_empty() { Ok(()) } else { Err(format!("not caught: {}", missed.join(", "))) }
}

/// How many seeds it took, and what the last of them said. A seed catches the bug that fails with it and passes without. That
/// time was up is not enough, nor a panic of the simulator. But in a cluster, nobody finds a partition that was lost: the time is up.
fn catch(command: &[&str], name: &str, seeds_max: u64, jobs: u64) -> Result<Option<(u64, String)>, String> {
    let more = [command, &["--bug", name]].concat();
    for first in (0..seeds_max).step_by(jobs as usize) {
        let seeds = first..seeds_max.min(first + jobs);
        let children: Result<Vec<_>, String> = seeds.map(|seed| Ok((seed, start(seed, &more)?))).collect();
        let mut caught = None;
        for (seed, child) in children? {
            let output = end(seed, child)?;
            // Whoever is ended by a signal, or panics outside a run, has another status.
            let text = String::from_utf8_lossy(&output.stderr);
            let is_sure =
                !String::from_utf8_lossy(&output.stdout).lines().any(|line| line.starts_with(UNSURE))
                    || is_of_cluster(command) && text.contains(NOT_CONVERGED);
            if output.status.code() == Some(1) && is_sure && caught.is_none() {
                let how = text.lines().next().unwrap_or_default().chars().take(160).collect();
                caught = Some((seed, how));
            }
        }
        if let Some((seed, how)) = caught {
            let without = end(seed, start(seed, command)?)?;
            return match without.status.success() {
                true => Ok(Some((seed + 1, how))),
                false => Err(format!(
                    "seed {seed} fails without {name}, too: {}",
                    String::from_utf8_lossy(&without.stderr)
                )),
            };
        }
    }
    Ok(None)
}
