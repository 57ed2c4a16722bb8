//! `klamm topic move`: moves a topic to another storage class, and waits for the move to finish.

use std::{
    io::{IsTerminal as _, Write as _},
    time::Duration,
};

use klamm_client::{Client, ConfigChange, ConfigOwner, Place};

use super::MoveArgs;
use crate::cli::{CliError, listing::print, say::print_stderr};

/// The interval between polls of the move's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns whether the move is complete, with all partitions in the same location, and a progress line.
fn move_progress(places: &[Place], partitions: usize) -> (bool, String) {
    let (arriving, served): (Vec<&Place>, Vec<&Place>) =
        places.iter().partition(|place| place.arriving.is_some());
    let bytes = |places: &[&Place]| places.iter().map(|place| place.bytes).sum::<u64>() / 1_000_000;
    let lag: i64 = arriving.iter().filter_map(|place| place.arriving).sum();
    let line = format!(
        "{} of {partitions} partitions moved, {} MB of {} MB in copy, {lag} records to go",
        partitions.saturating_sub(arriving.len()),
        bytes(&arriving),
        bytes(&served),
    );
    let is_same_location = served.iter().all(|place| place.name == served[0].name);
    // Compare the count too: no broker reports a partition that currently has no leader.
    (arriving.is_empty() && served.len() == partitions && is_same_location, line)
}

pub(super) async fn run(client: &Client, args: &MoveArgs) -> Result<(), CliError> {
    let MoveArgs { name, class, no_wait } = args;
    let change = ConfigChange::Set("klamm.storage.class".to_owned(), class.clone());
    let partitions = client.topic(name, false).await?.partitions.len();
    client.alter_configs(&ConfigOwner::Topic(name.to_owned()), &[change]).await?;
    if *no_wait {
        return print(&format!("topic {name} moves to {class}\n"));
    }
    let shows_progress = std::io::stderr().is_terminal();
    loop {
        let (done, line) = move_progress(&client.places(Some(name)).await?, partitions);
        if done {
            if shows_progress {
                print_stderr("");
            }
            return print(&format!("topic {name} is in {class} now\n"));
        }
        if shows_progress {
            let _ = write!(std::io::stderr(), "\r{line}   ");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
