//! Tests that an operator's command during a failure does not make it worse, and that brokers find their cluster again.

mod transactions;

use std::{collections::BTreeSet, fs};

use klamm_node::protocol::InitProducerIdRequest;
use klamm_testing::{Broker, Launched, command, eventually, free_address, wait_until};

use crate::{
    KLAMM,
    common::serve,
    healing::{replica_counts, start_all},
    upgrading::{Site, wait_for_text},
    wire::send_request,
};

const CREATE: &str = "klamm topic create events -p 4";

fn write_each_partition(broker: &Broker) {
    broker
        .run("for partition in 0 1 2 3; do echo event | klamm produce events -q -p $partition || exit; done");
}

/// Returns the brokers that have the replicas of a topic with one partition.
fn replicas_of(broker: &Broker, topic: &str) -> BTreeSet<u32> {
    let list = broker.run(&format!(
        "klamm topic describe {topic} -o json | tr -d ' \\n' | grep -o '\"replicas\":[^]]*]' | tail -1"
    ));
    list.chars().filter_map(|digit| digit.to_digit(10)).collect()
}

/// Returns the id that a new idempotent producer gets.
fn producer_id(broker: &Broker) -> i64 {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: 1000,
        producer_id: -1,
        producer_epoch: -1,
    };
    eventually(|| {
        Some(send_request(broker, 4, &request).unwrap().producer_id)
            .filter(|id| *id >= 0)
            .ok_or("no id".to_owned())
    })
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
    for series in
        ["\nklamm_health 1", "\nklamm_offline_partitions 1", "klamm_topic_unwritable{topic=\"scratch\"} 1"]
    {
        wait_for_text(series, || one.get("/metrics"));
    }
    let preview = one.run("klamm cluster replace-disk 3 --dry-run");
    assert!(
        preview.contains("afterwards:\n  scratch: partition ")
            && preview.contains("events: partitions 0, 1, 2, 3"),
        "{preview}"
    );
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

#[test]
fn a_removal_has_a_preview_waits_for_a_majority_and_can_be_cancelled() {
    let site = Site::replicated(3);
    let [one, _two, three] = start_all(&site, "");
    one.run(CREATE);
    write_each_partition(&one);
    assert!(one.run("klamm cluster remove 2 --dry-run").contains("events: partitions 0, 1, 2, 3"));
    drop(three);
    assert!(refusal(&one, "remove 2 --dry-run").contains("broker 3 does not serve"));
    let waiting = one.run("timeout 6 klamm cluster remove 2 --allow-outage --no-verify 2>&1 || true");
    assert!(waiting.contains("waiting for"), "{waiting}");
    write_each_partition(&one);
    one.run("klamm cluster remove 2 --cancel && klamm cluster balance --cancel");
    let _three = site.start(3, "");
    one.run("klamm cluster may-stop 1 --wait 60");
    assert_eq!(one.run("klamm cluster disks -o json").matches("\"broker\"").count(), 3);
}

#[test]
fn each_shard_is_recovered_from_its_last_copy_while_the_others_serve() {
    let (site, flags) = (Site::replicated(5), "-c klamm.shards.min=5");
    let mut brokers = start_all::<5>(&site, flags).map(Some);
    let first = brokers[0].as_ref().unwrap();
    first.run(
        "for n in 0 1 2 3 4; do klamm topic create t$n -p 1 && seq 100 | klamm produce t$n -q || exit; done",
    );
    let replicas = [0, 1, 2, 3, 4].map(|topic| replicas_of(first, &format!("t{topic}")));
    let lost = Vec::from_iter(replicas[0].iter().copied().skip(1));
    first.run("for n in 1 2 3 4 5; do klamm cluster may-stop $n --wait 60 || exit; done");
    for id in &lost {
        brokers[*id as usize - 1] = None;
        fs::remove_dir_all(site.data(*id)).unwrap();
    }
    let (survivor, seeds) =
        (brokers.iter().flatten().next().unwrap(), site.flags.replace("--cluster", "--seeds"));
    let command = format!("recover-shards {} {}", lost[0], lost[1]);
    assert!(refusal(survivor, &format!("replace-disk {} {seeds}", lost[0])).contains(&command));
    assert!(refusal(survivor, &format!("recover-shards {} {seeds}", lost[0])).contains("name it too"));
    assert!(refusal(survivor, &format!("{command} {seeds} < /dev/null")).contains("add --yes"));
    let report = survivor.run(&format!("klamm cluster {command} {seeds} --yes"));
    for (topic, replicas) in replicas.iter().enumerate() {
        assert_eq!(
            report.contains(&format!("t{topic}: partition 0")),
            lost.iter().all(|id| replicas.contains(id)),
            "{report}"
        );
        wait_until("the topic takes writes", || {
            survivor.succeeds(&format!("echo 101 | klamm produce t{topic} -q"))
        });
        assert_eq!(survivor.run(&format!("klamm consume t{topic} -e | uniq")), survivor.run("seq 101"));
    }
    assert!(survivor.run(&format!("klamm cluster {command} {seeds}")).contains("nothing to recover"));
    let _new = Vec::from_iter(lost.iter().map(|id| site.start(*id, flags)));
    wait_until("the cluster is healthy", || survivor.succeeds("klamm cluster status"));
}

#[test]
fn a_survivor_that_was_behind_gets_the_partitions_that_it_has_missed() {
    let (site, flags) = (Site::replicated(5), "-c klamm.shards.min=5");
    let mut brokers = start_all::<5>(&site, flags).map(Some);
    let first = brokers[0].as_ref().unwrap();
    first.run("klamm topic create early -p 1 && seq 100 | klamm produce early -q");
    let [lagging, lost @ ..] = <[u32; 3]>::try_from(Vec::from_iter(replicas_of(first, "early"))).unwrap();
    let other = (1..=5)
        .find(|id| *id != lagging && !lost.contains(id))
        .and_then(|id| brokers[id as usize - 1].take())
        .unwrap();
    other.run(&format!("klamm cluster may-stop {lagging} --wait 60"));
    brokers[lagging as usize - 1] = None;
    wait_until("the topic exists", || other.succeeds("klamm topic create late -p 20 --if-not-exists"));
    let write_each =
        "for partition in $(seq 0 19); do echo 1 | klamm produce late -q -p $partition || exit; done";
    wait_until("it takes writes", || other.succeeds(write_each));
    lost.iter().for_each(|id| brokers[*id as usize - 1] = None);
    let _lagging = site.launch(lagging, flags);
    let recover = format!(
        "klamm cluster recover-shards {} {} --yes {}",
        lost[0],
        lost[1],
        site.flags.replace("--cluster", "--seeds")
    );
    wait_until("the shards are recovered", || other.succeeds(&recover));
    other.run(write_each);
    assert_eq!(other.run("klamm consume early -e").lines().count(), 100);
}

#[test]
fn chosen_topics_are_backed_up_while_others_are_offline() {
    let site = Site::replicated(3);
    let [one, _two, three] = start_all(&site, "");
    one.run(&format!("{CREATE} && klamm topic create scratch -p 3 --replicas 1"));
    write_each_partition(&one);
    let [whole, chosen] = [8, 9].map(|id| site.data(id).display().to_string());
    one.run(&format!("klamm backup create {whole}"));
    drop(three);
    assert!(
        one.run(&format!("! klamm backup create {whole} --topic events 2>&1")).contains("another location")
    );
    assert!(
        one.run(&format!("! klamm backup create {chosen} --topic evens 2>&1")).contains("no topic evens")
    );
    one.run(&format!("klamm backup create {chosen} --topic events"));
    let restored = serve().data(site.data(7)).launch().ready();
    restored.run(&format!("klamm restore {chosen}"));
    assert_eq!(restored.run("klamm consume events -e").lines().count(), 4);
    assert!(!restored.run("klamm topic list").contains("scratch"));
}

#[test]
fn a_recovery_from_a_stale_disk_says_so_and_gives_out_no_producer_id_twice() {
    let site = Site::replicated(3);
    let [one, two, three] = start_all(&site, "");
    one.run(CREATE);
    one.run("klamm cluster may-stop 3 --wait 60");
    three.stop();
    let given = producer_id(&one).max(producer_id(&two));
    drop([one, two]);
    let three = site.launch(3, "");
    let recover = format!("cluster recover-shards 1 2 --yes {}", site.flags.replace("--cluster", "--seeds"));
    let run = || command(KLAMM).args(recover.split(' ')).output().unwrap();
    let output = eventually(|| {
        Some(run())
            .filter(|output| !String::from_utf8_lossy(&output.stderr).contains("no broker responds"))
            .ok_or(String::new())
    });
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && report.contains("may have been behind") && !report.contains("in sync"),
        "{output:?}"
    );
    let three = three.ready();
    assert!(producer_id(&three) > given);
    write_each_partition(&three);
}
