//! Tests of placement, repair, health and `may-stop`, with the real binary. `sim partial` and `faults` have the partial failures.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::TcpStream,
    thread::sleep,
    time::{Duration, Instant},
};

use klamm_testing::{Broker, Launched, Signal, servers::Server, wait_until};
use serde_json::Value;

use crate::upgrading::{Site, probes::get, wait_for_text};

const FILL: &str = "head -c 3000000 /dev/urandom | base64 -w 1000 | klamm produce events -q";

pub(crate) fn start_all<const N: usize>(site: &Site, flags: &str) -> [Broker; N] {
    let brokers = std::array::from_fn(|index| site.launch(index as u32 + 1, flags)).map(Launched::ready);
    wait_for_text("\"healthy\"", || get(&brokers[0].http, "/api/v1/overview"));
    brokers
}

/// Returns the number of the topic's replicas on each of four brokers.
pub(crate) fn replica_counts(broker: &Broker) -> String {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let options = klamm_client::Options { bootstrap: vec![broker.address.clone()], ..Default::default() };
    let topic = runtime
        .block_on(async { klamm_client::Client::new(klamm::Env::os(), options).topic("events", false).await })
        .unwrap();
    format!(
        "{:?}",
        [1, 2, 3, 4].map(|id| topic.partitions.iter().filter(|one| one.replicas.contains(&id)).count())
    )
}

fn count_records(broker: &Broker) -> usize {
    broker.run("klamm consume events -e").lines().count()
}

#[test]
fn a_lost_broker_is_replaced_except_in_maintenance_and_drops_its_replicas_when_it_returns() {
    let (site, flags) = (Site::replicated(4), "-c klamm.shards.min=4 -c klamm.repair.after.ms=2s");
    let [one, two, _three, four] = start_all(&site, flags);
    one.run(&format!("klamm config set klamm.maintenance=true && klamm topic create events -p 4 && {FILL}"));
    wait_for_text("[3, 3, 3, 3]", || replica_counts(&one));
    four.stop();
    sleep(Duration::from_secs(4));
    assert_eq!(replica_counts(&one), "[3, 3, 3, 3]");
    let refusal = one.run("klamm cluster may-stop 2 2>&1 || echo refused");
    assert!(refusal.contains("broker 4 does not serve") && refusal.contains("refused"), "{refusal}");

    one.run("klamm config set klamm.maintenance=false");
    wait_for_text("[4, 4, 4, 0]", || replica_counts(&one));
    one.run("klamm cluster may-stop 2 --wait 30 && klamm config set klamm.maintenance=true");
    two.stop();
    one.run(FILL);
    assert_eq!(count_records(&one), 8000);

    let _four = site.start(4, flags);
    wait_for_text("true", || {
        let disks: Value = serde_json::from_str(&one.run("klamm cluster disks -o json")).unwrap();
        format!("{} in {disks}", disks[3]["bytes"].as_u64().is_some_and(|bytes| bytes < 200_000))
    });
}

#[test]
fn a_balance_is_audited_unless_it_is_a_dry_run() {
    let site = Site::replicated(4);
    let brokers = start_all::<4>(&site, "-c klamm.shards.min=8");
    let one = &brokers[0];
    one.run("klamm topic create events -p 8 && seq 1 100 | klamm produce events -q");
    one.run("klamm cluster balance --dry-run");

    let log = || (1..=4).map(|id| site.log(id)).collect::<String>();
    assert!(!log().contains("disk balance requested"), "a dry run changes nothing");
    one.run("klamm cluster balance");
    wait_for_text("disk balance requested principal=User:ANONYMOUS", log);
    let disks: Vec<Value> = serde_json::from_str(&one.run("klamm cluster disks -o json")).unwrap();
    assert!(disks.iter().all(|disk| disk["incoming"] == serde_json::json!([])), "{disks:?}");
    wait_for_text("true", || {
        let counts: Vec<usize> = serde_json::from_str(&replica_counts(one)).unwrap();
        format!("{} for {counts:?}", counts.iter().all(|count| (4..=7).contains(count)))
    });
    assert_eq!(count_records(one), 100);
}

#[test]
fn health_and_may_stop_follow_the_replicas() {
    let site = Site::replicated(3);
    let [one, mut two, mut three] = start_all(&site, "");
    let overview = || get(&one.http, "/api/v1/overview");
    one.run("klamm topic create events -p 3 && klamm topic create scratch -p 3 --replicas 1");
    wait_for_text("warning: 1 partition has too few other replicas", || {
        one.run("klamm cluster may-stop 2 --wait 30 --allow-outage 2>&1")
    });
    assert!(!one.succeeds("klamm cluster may-stop 2"));
    wait_for_text("200 ok", || get(&two.http, "/stopz"));
    assert!(get(&one.http, "/api/v1/brokers/9/may-stop").starts_with("404"));

    three.process.signal(Signal::STOP).unwrap();
    wait_for_text("broker 3 does not serve", || get(&one.http, "/api/v1/brokers/2/may-stop"));
    let mut client = TcpStream::connect(&one.address).unwrap();
    let api_versions = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0];
    client.write_all(&api_versions).unwrap();
    client.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
    two.process.signal(Signal::STOP).unwrap();
    let ended = client.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
    assert_eq!(ended, Err(ErrorKind::ConnectionReset), "a broker that is cut off sends its clients away");
    wait_for_text("\"down\"", overview);
    for broker in [&mut two, &mut three] {
        broker.process.signal(Signal::CONT).unwrap();
    }
    wait_for_text("\"healthy\"", overview);

    let seeds = site.flags.replace("--cluster", "--seeds");
    wait_until("the removal", || one.succeeds(&format!("klamm cluster remove 3 {seeds}")));
    wait_for_text("3 partitions are short of replicas", overview);
}

#[test]
fn a_broker_without_recent_requests_still_lists_one_that_has_just_stopped() {
    let site = Site::replicated(3);
    let [one, _two, three] = start_all(&site, "");
    sleep(Duration::from_secs(6));
    let stopping = Instant::now();
    three.stop();
    let status = || one.run("klamm cluster status -o json || true");
    wait_for_text("\"brokers\": 2", status);
    assert!(stopping.elapsed() > Duration::from_secs(4));
}

#[test]
#[ignore = "needs Redis: ./test main"]
fn a_full_redis_serves_reads_restarts_and_the_deletion_that_frees_it() {
    let redis = Server::redis(&["--maxmemory=12mb"]).unwrap();
    let site = Site::new(&format!("--store {}", redis.url()));
    let broker = site.start(1, "");
    broker.run(&format!("klamm topic create events && klamm topic create large && {FILL}"));
    wait_for_text("disk_full", || {
        broker.run("head -c 3000000 /dev/urandom | base64 -w 1000 | timeout -s KILL 3 klamm produce large -q || true");
        get(&broker.http, "/api/v1/overview")
    });
    broker.stop();
    let broker = site.start(1, "");
    assert_eq!(count_records(&broker), 4000);
    broker.run("klamm topic delete large && echo again | klamm produce events -q");
}

#[test]
fn a_full_disk_is_named_and_has_no_space_for_replicas() {
    let site = Site::replicated(3);
    let [one, _two, three] = start_all(&site, "");
    three.stop();
    let _three = site.launch(3, "-c klamm.disk.min.free.bytes=1000000000000000");
    wait_for_text("Broker 3 has a full disk", || get(&one.http, "/api/v1/overview"));
    wait_for_text("\"free\": 0", || one.run("klamm cluster disks -o json"));
}
