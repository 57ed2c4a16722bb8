//! PostgreSQL with a synchronous standby. The standby stops, so commits wait. The primary restarts, which makes them visible
//! without replication. Then the primary is lost, and the standby is promoted.

use std::time::Duration;

use klamm_testing::servers::Server;

use super::rounds;
use crate::{
    bench::Bench,
    broker::Broker,
    stop::Stop,
    trial::{Counts, Trial},
};

/// Long enough for the broker to connect again and read its entries back.
const UNREPLICATED: Duration = Duration::from_secs(3);
/// Writes go on within this time after the promotion.
const RESUMES: Duration = Duration::from_secs(60);

pub(super) fn run(bench: &mut Bench, count: u32, counts: &mut Counts) -> Result<(), Stop> {
    rounds(bench, count, 1, counts, |bench, _, folder, counts| {
        let mut primary = Server::postgres(&[]).map_err(Stop::Missing)?;
        let mut standby = primary.synchronous_standby().map_err(Stop::Wrong)?;
        let stores = vec!["--store".to_owned(), primary.url_with(&standby)];
        let mut broker = Broker::over(bench, stores, &folder.path().join("klamm.log"))?;
        broker.start()?;
        let address = broker.address().to_owned();
        let mut trial = Trial::under_load(bench, folder, broker, &address, counts)?;
        trial.live(bench.millis(200..900))?;

        standby.kill();
        primary.await_waiting_commit().map_err(Stop::Wrong)?;
        trial.live(bench.millis(200..500))?;
        primary.kill();
        primary.start_again().map_err(Stop::Wrong)?;
        trial.live(UNREPLICATED)?;
        primary.kill();
        standby.start_again().and_then(|()| standby.promote()).map_err(Stop::Wrong)?;
        trial.counts.faults += 1;
        let resumed = trial.acknowledged(RESUMES)?;
        trial.counts.resumed = trial.counts.resumed.max(resumed);

        // The last read must come from the store, not from the broker's memory.
        trial.kill()?;
        trial.restart()?;
        trial.finish().map(drop)
    })
}
