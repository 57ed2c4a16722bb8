//! Three brokers on their own disks, far from each other or slow to sync: they start, stay a cluster, and outlive their controller.

use std::{cell::Cell, rc::Rc, time::Duration};

use klamm_client::{Client, Codec, Compression, NewTopic, Record};
use tokio::time::sleep;

use crate::{
    Log, Rng, Time,
    disk::SimDisk,
    guide,
    host::{Control, Host},
    library_client::client,
    outcome::{Counts, watched},
    run::network,
};

/// Waits until so many brokers are live, and returns the controller.
pub(super) async fn controller_of(client: &Client, brokers: usize) -> i32 {
    loop {
        match client.refresh(None, false).await {
            Ok(known) if known.brokers.len() == brokers => return known.controller,
            _ => sleep(Duration::from_millis(500)).await,
        }
    }
}

/// Writes a record to each partition, and returns the leaders' epochs.
async fn write(client: &Client, log: &Log) -> turmoil::Result<Vec<i32>> {
    for partition in client.partitions("far", None).await? {
        client.append(&partition, &[Record::new("value")], Compression::of(Codec::None)).await?;
    }
    log.note("client", format_args!("wrote"));
    Ok(client.topic("far", false).await?.partitions.iter().map(|partition| partition.leader_epoch).collect())
}

async fn story(client: Client, log: Log, kill: Rc<Cell<Option<i32>>>) -> turmoil::Result {
    controller_of(&client, 3).await;
    // Until the shards are spread.
    sleep(Duration::from_secs(25)).await;
    let topic = NewTopic { name: "far".into(), partitions: Some(3), replicas: Some(3), configs: Vec::new() };
    client.create_topic(&topic).await?;
    let epochs = write(&client, &log).await?;
    for _ in 0..3 {
        sleep(Duration::from_secs(3)).await;
        assert_eq!(write(&client, &log).await?, epochs, "a partition has another leader without a fault");
    }
    kill.set(Some(controller_of(&client, 3).await));
    controller_of(&client, 2).await;
    write(&client, &log).await.map(drop)
}

/// Returns the host of one of three brokers that replicate to their own disks.
pub(super) fn replicating_host(seed: u64, number: usize, sync_ms: u64, time: &Time, log: &Log) -> Host {
    let name = format!("broker{number}");
    let disk = SimDisk::new(&name, Rng::new(seed, &name), log.clone()).of(&name).slower(sync_ms);
    let mut host = Host::new(seed, number, time.clone(), log.clone(), disk, Control::default());
    host.config.cluster_brokers = [0, 1, 2].map(|number| format!("broker{number}:9093")).join(",");
    host.config.advertised_address = Some(guide::address(number));
    host.config.klamm_erase_interval_ms = 0;
    host.config.peer_listen = "0.0.0.0:9093".to_owned();
    host.config.klamm_journal_file_bytes = 1 << 20;
    host
}

fn simulate(seed: u64, round_trip: Duration, sync_ms: u64, time: &Time, log: &Log) -> turmoil::Result {
    let mut sim = network(seed, &mut Rng::new(seed, "network"), Duration::from_secs(150));
    let names = [0, 1, 2].map(|number| format!("broker{number}"));
    for (number, name) in names.iter().enumerate() {
        let host = replicating_host(seed, number, sync_ms, time, log);
        sim.host(name.as_str(), move || host.live());
        names[..number].iter().for_each(|other| sim.set_link_latency(&**other, &**name, round_trip / 2));
    }
    let kill = Rc::default();
    sim.client("client", story(client(seed, 3, time, log), log.clone(), Rc::clone(&kill)));
    while !sim.step()? {
        time.set(sim.elapsed());
        if let Some(id) = kill.take() {
            log.note("world", format_args!("broker {id} is killed"));
            sim.crash(&*names[id as usize - 1]);
        }
    }
    Ok(())
}

fn check(round_trip_ms: u64, sync_ms: u64) {
    let time = Time::default();
    let log = Log::new(time.clone());
    log.tolerate_all();
    let outcome = watched(log.clone(), || {
        let error = simulate(1, Duration::from_millis(round_trip_ms), sync_ms, &time, &log).err();
        (error.iter().map(ToString::to_string).collect(), Counts::default())
    });
    println!("{}", log.lines().join("\n"));
    assert!(outcome.problems.is_empty(), "{:?}", outcome.problems);
}

#[test]
fn a_cluster_works_at_a_round_trip_of_300_ms() {
    check(300, 0);
}

#[test]
fn a_cluster_works_on_disks_that_take_450_ms_to_sync() {
    check(2, 450);
}
