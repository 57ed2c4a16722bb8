//! Three brokers on their own disks fail over at once when a process is killed, and not when connections are only reset or slow.

use std::{
    cell::Cell,
    future::pending,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use klamm_client::{Client, Codec, Compression, NewTopic, Record};
use tokio::time::sleep;

use super::distance::{controller_of, replicating_host};
use crate::{
    Log, Rng, Time,
    library_client::client,
    log::CONTROLLERS,
    outcome::{Counts, watched},
    run::network,
};

const SEED: u64 = 1;
const TOPIC: &str = "events";

/// A client, and its controls for faults.
struct World {
    client: Client,
    log: Log,
    /// The id of the broker whose process is killed.
    killed: Rc<Cell<Option<i32>>>,
    /// Each broker's switch for random connection resets.
    resets: Vec<Arc<AtomicBool>>,
}

impl World {
    /// Creates a topic once the shards are spread, and returns the controller.
    async fn start(&self, settle_seconds: u64) -> turmoil::Result<i32> {
        controller_of(&self.client, 3).await;
        sleep(Duration::from_secs(settle_seconds)).await;
        let topic =
            NewTopic { name: TOPIC.into(), partitions: Some(6), replicas: Some(3), configs: Vec::new() };
        self.client.create_topic(&topic).await?;
        self.write_to_each_partition().await?;
        sleep(Duration::from_secs(1)).await;
        Ok(controller_of(&self.client, 3).await)
    }

    async fn write_to_each_partition(&self) -> turmoil::Result {
        let records = [Record::new("value")];
        for partition in self.client.partitions(TOPIC, None).await? {
            while self.client.append(&partition, &records, Compression::of(Codec::None)).await.is_err() {
                sleep(Duration::from_millis(10)).await;
            }
        }
        Ok(())
    }

    /// Returns the partitions' leader epochs, and the number of controller changes.
    async fn epochs(&self) -> turmoil::Result<(Vec<i32>, u64)> {
        self.client.refresh(None, false).await?;
        let topic = self.client.topic(TOPIC, false).await?;
        let epochs = topic.partitions.iter().map(|partition| partition.leader_epoch).collect();
        Ok((epochs, self.log.counted(CONTROLLERS)))
    }

    /// Kills a broker, and checks that each partition acknowledges a record within `limit_ms`.
    async fn check_failover(&self, broker: i32, limit_ms: u64) -> turmoil::Result {
        let (before, _) = self.epochs().await?;
        let killed_at = self.log.millis();
        self.killed.set(Some(broker));
        sleep(Duration::from_millis(10)).await;
        self.write_to_each_partition().await?;
        let outage_ms = self.log.millis() - killed_at;
        assert!(outage_ms < limit_ms, "writes resumed after {outage_ms} ms");
        assert_ne!(self.epochs().await?.0, before, "the killed broker led no partition");
        Ok(())
    }

    /// Checks that no leader changes for longer than the crash detector's keepalive interval.
    async fn check_stable(&self, with_resets: bool) -> turmoil::Result {
        let before = self.epochs().await?;
        self.resets.iter().for_each(|resets| resets.store(with_resets, Ordering::Relaxed));
        sleep(Duration::from_secs(12)).await;
        self.resets.iter().for_each(|resets| resets.store(false, Ordering::Relaxed));
        assert_eq!(self.log.counted("connection reset") > 0, with_resets);
        assert_eq!(self.epochs().await?, before);
        Ok(())
    }
}

fn simulate<F>(round_trip: Duration, scenario: fn(World) -> F, time: &Time, log: &Log) -> turmoil::Result
where
    F: Future<Output = turmoil::Result> + 'static,
{
    let mut sim = network(SEED, &mut Rng::new(SEED, "network"), Duration::from_secs(180));
    sim.set_max_message_latency(Duration::from_millis(1));
    let killed = Rc::new(Cell::new(None::<i32>));
    let mut resets = Vec::new();
    let names = [0, 1, 2].map(|number| format!("broker{number}"));
    for (number, name) in names.iter().enumerate() {
        let (host, killed) = (replicating_host(SEED, number, 0, time, log), Rc::clone(&killed));
        host.disk.limit_latency(2);
        resets.push(Arc::clone(&host.resets));
        // A crashed host of turmoil is silent. To refuse connections, it must run again without its broker.
        sim.host(name.as_str(), move || {
            let broker = (killed.get() != Some(number as i32 + 1)).then(|| Box::pin(host.live()));
            async move {
                match broker {
                    Some(broker) => broker.await,
                    None => pending().await,
                }
            }
        });
        names[..number].iter().for_each(|other| sim.set_link_latency(&**other, &**name, round_trip / 2));
    }
    let world =
        World { client: client(SEED, 3, time, log), log: log.clone(), killed: Rc::clone(&killed), resets };
    sim.client("client", scenario(world));
    let mut has_killed = false;
    while !sim.step()? {
        time.set(sim.elapsed());
        if let Some(id) = killed.get().filter(|_| !has_killed) {
            has_killed = true;
            log.note("world", format_args!("broker {id} is killed"));
            sim.crash(&*names[id as usize - 1]);
            sim.bounce(&*names[id as usize - 1]);
        }
    }
    Ok(())
}

fn check<F: Future<Output = turmoil::Result> + 'static>(round_trip_ms: u64, scenario: fn(World) -> F) {
    let time = Time::default();
    let log = Log::new(time.clone());
    log.tolerate_all();
    let outcome = watched(log.clone(), || {
        let error = simulate(Duration::from_millis(round_trip_ms), scenario, &time, &log).err();
        (error.iter().map(ToString::to_string).collect(), Counts::default())
    });
    println!("{}", log.lines().join("\n"));
    assert!(outcome.problems.is_empty(), "{:?}", outcome.problems);
}

#[test]
fn writes_resume_within_a_second_after_the_controller_is_killed() {
    check(2, |world| async move {
        let controller = world.start(8).await?;
        world.check_failover(controller, 1000).await
    });
}

#[test]
fn writes_resume_within_a_second_after_another_broker_is_killed() {
    check(2, |world| async move {
        let controller = world.start(8).await?;
        world.check_failover(controller % 3 + 1, 1000).await
    });
}

#[test]
fn reset_connections_cause_no_failover() {
    check(2, |world| async move {
        world.start(8).await?;
        world.check_stable(true).await
    });
}

#[test]
fn only_a_crash_causes_a_failover_at_a_round_trip_of_300_ms() {
    check(300, |world| async move {
        let controller = world.start(25).await?;
        world.check_stable(false).await?;
        world.check_failover(controller, 90_000).await
    });
}
