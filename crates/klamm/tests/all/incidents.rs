//! Tests that an operator's command during a failure does not make it worse, and that brokers find their cluster again.

use std::fs;

use klamm_testing::{Broker, Launched, free_address, wait_until};

use crate::{
    common::serve,
    healing::{replica_counts, start_all},
    upgrading::{Site, wait_for_text},
};

const CREATE: &str = "klamm topic create events -p 4";

fn write_each_partition(broker: &Broker) {
    broker
        .run("for partition in 0 1 2 3; do echo event | klamm produce events -q -p $partition || exit; done");
}

fn refusal(broker: &Broker, command: &str) -> String {
    broker.run(&format!("! klamm cluster {command} 2>&1"))
}

#[test]
fn no_broker_leaves_or_stops_while_the_others_need_it() {
    let site = Site::replicated(3);
    let ([one, _two, three], seeds) = (start_all(&site, ""), site.flags.replace("--cluster", "--seeds"));
    one.run(&format!("{CREATE} && klamm topic create strict -c min.insync.replicas=3"));
    one.run("klamm cluster may-stop 2 --wait 30 --allow-outage");
    assert!(refusal(&one, &format!("remove 3 {seeds}")).contains("min.insync.replicas"));
    one.run("klamm topic delete strict");

    // The probe can't replace a directory.
    fs::create_dir_all(site.data(3).join("replicas/write-probe/blocked")).unwrap();
    assert!(refusal(&one, "may-stop 2").contains("broker 3 does not complete a write"));
    drop(three);
    assert!(refusal(&one, &format!("remove 2 {seeds}")).contains("broker 3 does not serve"));
    write_each_partition(&one);

    fs::remove_dir_all(site.data(3)).unwrap();
    one.run(&format!("klamm cluster replace-disk 3 --no-wait {seeds}"));
    wait_for_text("until a new disk or broker", || refusal(&one, "may-stop 1 --allow-outage"));
    let _three = site.start(3, "");
    one.run("klamm cluster may-stop 1 --wait 60");
}

#[test]
fn no_broker_leaves_if_the_others_lack_the_space() {
    let site = Site::replicated(4);
    let [one, two, _three, _four] = start_all(&site, "-c klamm.shards.min=4");
    one.run(CREATE);
    write_each_partition(&one);
    two.stop();
    let _two = site.start(2, "-c klamm.shards.min=4 -c klamm.disk.min.free.bytes=1000000GiB");
    let remove = format!("remove 4 {}", site.flags.replace("--cluster", "--seeds"));
    assert!(refusal(&one, &remove).contains("has room for 0 MiB"));
}

#[test]
fn the_status_names_the_cause_and_the_topics() {
    let site = Site::replicated(3);
    let [one, _two, three] = start_all(&site, "");
    one.run(&format!("{CREATE} && klamm topic create scratch -p 3 --replicas 1"));
    wait_for_text("healthy", || one.run("klamm cluster status || true"));
    drop(three);
    wait_for_text("partitions that take no writes: scratch\n", || {
        one.run("klamm cluster status 2>&1 || true")
    });
    assert!(refusal(&one, "status").contains("klamm cluster replace-disk 3"));
}

#[test]
fn a_repaired_cluster_restarts_without_one_more_broker() {
    let (site, flags) = (Site::replicated(4), "-c klamm.shards.min=4");
    let [one, two, three, four] = start_all(&site, flags);
    one.run(&format!("klamm config set klamm.repair.after.ms=2s && {CREATE}"));
    write_each_partition(&one);
    drop(four);
    wait_for_text("[4, 4, 4, 0]", || replica_counts(&one));
    one.run("klamm cluster may-stop 3 --wait 60");
    drop([one, two, three]);
    let [one, _two] = [1, 2].map(|id| site.launch(id, flags)).map(Launched::ready);
    write_each_partition(&one);
}

#[test]
fn the_first_broker_gets_its_id_back_and_founds_no_second_cluster() {
    let (site, addresses) = (Site::new(""), [(); 3].map(|()| free_address()));
    let launch = |id: u32, flags: &str| {
        let listen = format!("peer.listen={}", addresses[id as usize - 1]);
        serve().http("--http").set([listen]).flags(flags).data(site.data(id)).launch()
    };
    let seeds = format!("--seeds {}", addresses[0]);
    let first = launch(1, "--bootstrap-expect 1").ready();
    let [second, _third] = [2, 3].map(|id| launch(id, &seeds).ready());
    first.run(CREATE);
    write_each_partition(&first);
    first.run("klamm cluster may-stop 1 --wait 60");
    drop(first);
    fs::remove_dir_all(site.data(1)).unwrap();
    let first = launch(1, "--bootstrap-expect 1");
    wait_until("the disk is replaced", || {
        second.succeeds(&format!("timeout 60 klamm cluster replace-disk 1 --seeds {}", addresses[1]))
    });
    let first = first.ready();
    assert_eq!(first.run("klamm consume events -e").lines().count(), 4);
    assert_eq!(first.run("klamm cluster disks -o json").matches("\"broker\": 1").count(), 1);
}
