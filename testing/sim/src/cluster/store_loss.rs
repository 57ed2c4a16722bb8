//! Brokers over one store, of which one loses its way to the store at a chosen moment.

use std::{cell::Cell, rc::Rc, time::Duration};

use klamm_client::{Client, Codec, Compression, NewTopic, Record};
use tokio::time::sleep;

use super::distance::controller_of;
use crate::{
    Log, Rng, Time,
    disk::SimDisk,
    guide,
    host::{Control, Host},
    library_client::client,
    objects::Way,
    outcome::{Counts, watched},
    run::network,
    stores::RemoteStore,
};

const SEED: u64 = 1;
const PARTITIONS: usize = 6;

/// The client's observations.
#[derive(Default)]
struct Seen {
    /// The controller, once the topic is there.
    controller: Cell<Option<usize>>,
    /// When each partition last acknowledged a record, in milliseconds.
    written: [Cell<u64>; PARTITIONS],
}

/// A cluster, and a client that writes to all partitions all the time.
struct World<'a> {
    sim: turmoil::Sim<'a>,
    time: Time,
    log: Log,
    store: RemoteStore,
    ways: Vec<Way>,
    seen: Rc<Seen>,
}

fn name(number: usize) -> String {
    format!("broker{number}")
}

async fn write(client: Client, brokers: usize, log: Log, seen: Rc<Seen>) -> turmoil::Result {
    let controller = controller_of(&client, brokers).await;
    client
        .create_topic(&NewTopic {
            name: "t".into(),
            partitions: Some(PARTITIONS as i32),
            replicas: None,
            configs: Vec::new(),
        })
        .await?;
    let partitions = client.partitions("t", None).await?;
    seen.controller.set(Some(controller as usize - 1));
    let writers = partitions.iter().zip(&seen.written).map(|(partition, written)| async {
        loop {
            if client.append(partition, &[Record::new("value")], Compression::of(Codec::None)).await.is_ok() {
                written.set(log.millis());
            }
            sleep(Duration::from_millis(200)).await;
        }
    });
    futures_util::future::join_all(writers).await;
    Ok(())
}

impl World<'_> {
    /// Runs until the shards are spread and written to.
    fn new(brokers: usize, time: &Time, log: &Log) -> Self {
        let mut sim = network(SEED, &mut Rng::new(SEED, "network"), Duration::from_secs(600));
        let store = RemoteStore::shared(SEED, log.clone());
        store.heal();
        let mut ways = Vec::new();
        for number in 0..brokers {
            let (name, store) = (name(number), store.elsewhere());
            ways.push(store.way.clone());
            let disk = SimDisk::new(&name, Rng::new(SEED, &name), log.clone()).of(&name);
            let host = Host::new(SEED, number, time.clone(), log.clone(), disk, Control::default());
            let mut host = host.with_remote(Some(store));
            host.config.node_id = Some(number as i64 + 1);
            host.config.advertised_address = Some(guide::address(number));
            host.config.peer_listen = "0.0.0.0:9093".to_owned();
            host.config.peer_host.clone_from(&name);
            host.config.klamm_shards_min = Some(6);
            sim.host(name, move || host.live());
        }
        let seen = Rc::<Seen>::default();
        sim.client("client", write(client(SEED, brokers, time, log), brokers, log.clone(), Rc::clone(&seen)));
        let mut world = Self { sim, time: time.clone(), log: log.clone(), store, ways, seen };
        while world.seen.controller.get().is_none() {
            world.run(100);
        }
        world.run(15_000);
        world
    }

    fn run(&mut self, millis: u64) {
        let until = self.log.millis() + millis;
        while self.log.millis() < until {
            self.sim.step().expect("no host fails");
            self.time.set(self.sim.elapsed());
            self.store.step(self.log.millis());
        }
    }

    fn controller(&self) -> usize {
        self.seen.controller.get().expect("there is one")
    }

    /// The lines of a broker, from the log's line `from` on, that contain `text`.
    fn logged(&self, broker: usize, from: usize, text: &str) -> Vec<String> {
        let lines = self.log.lines().into_iter().skip(from);
        lines
            .filter(|line| line.split_whitespace().nth(1) == Some(&name(broker)) && line.contains(text))
            .collect()
    }
}

fn check(story: impl FnOnce(&Time, &Log) -> Option<String>) {
    let time = Time::default();
    let log = Log::new(time.clone());
    log.tolerate_all();
    let outcome = watched(log.clone(), || (Vec::from_iter(story(&time, &log)), Counts::default()));
    assert!(outcome.problems.is_empty(), "{}\n{:?}", log.lines().join("\n"), outcome.problems);
}

#[test]
fn a_fenced_broker_that_reaches_the_store_again_deposes_nobody() {
    check(|time, log| {
        let mut world = World::new(3, time, log);
        let lost = (world.controller() + 1) % 3;
        world.ways[lost].set_cut(true);
        (0..3).filter(|other| *other != lost).for_each(|other| world.sim.partition(name(lost), name(other)));
        world.run(6000);
        // Its read of the metadata has waited for long, and ends just after the controller's last write.
        let from = log.lines().len();
        world.ways[lost].set_cut(false);
        world.run(12_000);
        world.logged(lost, from, "shard taken over").pop()
    });
}

#[test]
fn a_controller_that_loses_the_store_while_it_starts_gives_way() {
    check(|time, log| {
        let mut world = World::new(2, time, log);
        let lost = world.controller();
        let from = log.lines().len();
        world.sim.crash(name(lost));
        world.sim.bounce(name(lost));
        // It has yet to record that it serves this shard.
        while world.logged(lost, from, "holds=\"groups\"").is_empty() {
            world.run(1);
        }
        world.ways[lost].set_cut(true);
        world.run(25_000);
        let idle = log.millis() - world.seen.written.iter().map(Cell::get).min().unwrap_or_default();
        let leads = !world.logged(1 - lost, from, "this broker is the controller now").is_empty();
        (idle > 5000 || !leads)
            .then(|| format!("nothing was written for {idle} ms; the other broker leads: {leads}"))
    });
}
