//! Tests of brokers that replicate among their own disks, without any external store.

use klamm_testing::{Broker, Launched, Signal, TempDir, command, servers::free_port};

use super::{KLAMM, LIMIT};
use crate::{common::serve, stores::cluster::await_broker_ids};

/// A cluster of three brokers, each of which is either running or stopped.
struct Cluster {
    folder: TempDir,
    peer_list: String,
    brokers: [Option<Broker>; 3],
}

impl Cluster {
    fn new() -> Self {
        Self::with_peer_host("127.0.0.1")
    }

    /// Starts a cluster whose brokers reach each other at `host`. Clients reach them at 127.0.0.1.
    fn with_peer_host(host: &str) -> Self {
        let list = [(); 3].map(|()| format!("{host}:{}", free_port()));
        let mut cluster =
            Self { folder: TempDir::new(), peer_list: list.join(","), brokers: [None, None, None] };
        cluster.start(&[0, 1, 2]);
        cluster
    }

    fn launch(&self, index: usize) -> Launched {
        serve()
            .args(["--cluster", &self.peer_list])
            .set(["klamm.log=warn", &format!("node.id={}", index + 1)])
            .set(["group.initial.rebalance.delay.ms=0", "klamm.journal.file.bytes=1MiB"])
            .data(self.data(index))
            .launch()
    }

    fn data(&self, index: usize) -> std::path::PathBuf {
        self.folder.file(&format!("data-{index}"))
    }

    fn start(&mut self, indexes: &[usize]) {
        let launched: Vec<_> = indexes.iter().map(|index| (*index, self.launch(*index))).collect();
        for (index, broker) in launched {
            self.brokers[index] = Some(broker.ready());
        }
    }

    fn kill(&mut self, index: usize) {
        self.brokers[index] = None;
    }

    fn run(&self, index: usize, line: &str) -> String {
        self.brokers[index].as_ref().expect("it runs").run(line)
    }

    /// Produces the given numbers through the broker at `index`.
    fn write(&self, index: usize, numbers: std::ops::Range<u32>) {
        let (first, last) = (numbers.start, numbers.end - 1);
        self.run(index, &format!("seq {first} {last} | klamm produce numbers -q --batch-bytes 100"));
    }

    /// Consumes the topic through the broker at `index`, and returns the distinct numbers in order.
    fn read(&self, index: usize) -> Vec<u32> {
        let read = self.run(index, "klamm consume numbers --from-beginning -e 2> /dev/null");
        let mut numbers: Vec<u32> = read.lines().map(|line| line.parse().expect("a number")).collect();
        numbers.sort_unstable();
        numbers.dedup(); // a producer may resend records that were in flight
        numbers
    }
}

/// Produces more data than the Raft log retains, so a broker that was down has to catch up from a snapshot.
const FILL: &str = "head -c 12000000 /dev/urandom | base64 -w 1000 | klamm produce filler -q";

#[test]
fn any_broker_may_be_lost_and_come_back() {
    let mut cluster = Cluster::new();
    cluster.run(0, "klamm topic create numbers -p 6 && klamm topic create filler -p 3");
    cluster.write(0, 1..301);
    let mut end = 301;
    for lost in 0..3 {
        let (next, other) = ((lost + 1) % 3, (lost + 2) % 3);
        cluster.kill(lost);
        cluster.write(next, end..end + 300);
        cluster.run(next, FILL);
        cluster.start(&[lost]);
        // The restarted broker has all records, so another broker can be lost.
        assert_eq!(cluster.read(lost), (1..end + 300).collect::<Vec<_>>());
        cluster.kill(next);
        cluster.write(lost, end + 300..end + 310);
        assert_eq!(cluster.read(other), (1..end + 310).collect::<Vec<_>>());
        cluster.start(&[next]);
        end += 310;
    }
    // Simulate a power failure: kill all brokers, and restart them.
    (0..3).for_each(|number| cluster.kill(number));
    cluster.start(&[0, 1, 2]);
    assert_eq!(cluster.read(1), (1..end).collect::<Vec<_>>());
    for broker in cluster.brokers.iter().flatten() {
        broker.process.signal(Signal::TERM).unwrap();
    }
    for broker in cluster.brokers.iter_mut().flatten() {
        assert!(broker.process.wait(LIMIT).expect("it ends").success());
    }
}

#[test]
fn peers_may_be_on_another_network_than_clients() {
    let mut cluster = Cluster::with_peer_host("127.0.0.2");
    cluster.brokers.iter().flatten().for_each(|broker| assert_eq!(await_broker_ids(broker, 3), [1, 2, 3]));
    cluster.kill(2);
    assert_eq!(await_broker_ids(cluster.brokers[0].as_ref().unwrap(), 2), [1, 2]);
    cluster.run(0, "klamm topic create numbers -p 3 --replicas 3");
    cluster.write(1, 1..10);
    assert_eq!(cluster.read(0), (1..10).collect::<Vec<_>>());
}

/// Starts a broker with these arguments, asserts that it fails, and returns its stderr.
fn startup_error(arguments: &[&str]) -> String {
    let mut serve = command(KLAMM);
    serve.args(["serve", "--listen", "127.0.0.1:0"]).args(arguments);
    let output = serve.output().expect("it starts");
    assert!(!output.status.success());
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn single_and_cluster_data_directories_are_not_interchangeable() {
    let mut cluster = Cluster::new();
    (0..3).for_each(|number| cluster.kill(number));
    let (data, single) = (cluster.data(0).display().to_string(), TempDir::new());
    let stderr = startup_error(&["--data", &data]);
    assert!(stderr.contains("start it with --cluster"), "{stderr}");
    serve().set(["klamm.log=warn"]).data(single.path()).start();
    let single = single.path().display().to_string();
    let stderr = startup_error(&["--data", &single, "--cluster", &cluster.peer_list, "-c", "node.id=1"]);
    assert!(stderr.contains("has the topics of a single broker"), "{stderr}");
    let stderr = startup_error(&["--cluster", &cluster.peer_list]);
    assert!(stderr.contains("-c node.id=1 for 127.0.0.1:"), "{stderr}");
}
