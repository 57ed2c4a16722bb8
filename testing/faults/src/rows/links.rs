//! Three brokers on their own disks, of which one has broken links in either direction. All partitions must take records while that lasts.

use std::time::{Duration, Instant};

use super::{clusters::disks, rounds};
use crate::{
    bench::Bench,
    broker::Broker,
    network::Network,
    stop::Stop,
    trial::{Counts, Trial},
};

const STEP: Duration = Duration::from_secs(2);
/// By this time, the brokers have reacted to the fault.
const REACTION: Duration = Duration::from_secs(8);
/// The limit allows for busy cores. `sim partial` checks the 10 s.
const LIMIT: Duration = Duration::from_secs(45);

pub(super) fn run(bench: &mut Bench, count: u32, counts: &mut Counts) -> Result<(), Stop> {
    rounds(bench, count, 1, counts, |bench, _, folder, counts| {
        let (network, mut brokers) = (Network::new(3)?, Vec::new());
        for (number, arguments) in (0..3).zip(disks(Some(&network), folder.path(), folder.path())) {
            let (address, wrapper) = network.place(number);
            brokers
                .push(Broker::over(bench, arguments, &folder.path().join("klamm.log"))?.at(address, wrapper));
        }
        Broker::start_all(&mut brokers)?;
        let (addresses, started) =
            (Vec::from_iter(brokers.iter().map(Broker::address)).join(","), Instant::now());
        let mut trial = Trial::under_load(bench, folder, brokers.remove(0), &addresses, counts)?;
        trial.live(2 * STEP)?;
        let (victim, pattern) = (bench.within(0..3), bench.within(1..16));
        let links = [1, 2]
            .map(|step| (victim + step) % 3)
            .into_iter()
            .flat_map(|other| [(victim, other), (other, victim)]);
        let links =
            Vec::from_iter(links.zip(0..).filter(|(_, bit)| pattern >> bit & 1 == 1).map(|(link, _)| link));
        let block =
            |is_blocked| links.iter().try_for_each(|(from, to)| network.block_calls(*from, *to, is_blocked));
        trial.take_silence();
        block(true)?;
        trial.live(REACTION)?;
        let reacted = Instant::now();
        while trial.partitions_written(reacted) < trial.partitions_written(started).max(1) {
            trial.live(STEP)?;
            if reacted.elapsed() > LIMIT {
                return Err(trial
                    .broker
                    .late(&format!("has a partition without writes while the calls {links:?} are blocked")));
            }
        }
        println!(
            "  with the calls {links:?} blocked, a partition took no records for at most {:.1?}",
            trial.take_silence()
        );
        trial.counts.faults += 1;
        block(false)?;
        trial.finish().map(drop)
    })
}
