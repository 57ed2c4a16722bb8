//! Brokers that have nothing but each other and their own disks.

use klamm_testing::{Process, Signal, TempDir, command, servers::free_port};

use super::{Broker, KLAMM, LIMIT};

/// Three brokers, which may run or not.
struct Cluster {
    folder: TempDir,
    list: String,
    brokers: [Option<Broker>; 3],
}

impl Cluster {
    fn new() -> Self {
        Self::on("127.0.0.1")
    }

    /// The brokers reach each other at this host, and clients reach them at 127.0.0.1.
    fn on(host: &str) -> Self {
        let list = [(); 3].map(|()| format!("{host}:{}", free_port()));
        let mut cluster = Self { folder: TempDir::new(), list: list.join(","), brokers: [None, None, None] };
        cluster.start(&[0, 1, 2]);
        cluster
    }

    fn launch(&self, number: usize) -> Process {
        let mut serve = command(KLAMM);
        serve.args(["serve", "--listen", "127.0.0.1:0", "-c", "klamm.log=warn", "--cluster", &self.list]);
        serve.args(["-c", "group.initial.rebalance.delay.ms=0", "-c", "klamm.journal.file.bytes=1MiB"]);
        serve.args(["-c", &format!("node.id={}", number + 1), "--data"]).arg(self.data(number));
        Process::spawn(&mut serve).expect("it starts")
    }

    fn data(&self, number: usize) -> std::path::PathBuf {
        self.folder.file(&format!("data-{number}"))
    }

    fn start(&mut self, numbers: &[usize]) {
        let launched: Vec<_> = numbers.iter().map(|number| (*number, self.launch(*number))).collect();
        for (number, mut process) in launched {
            let address = process.ready(LIMIT).expect("it is ready");
            self.brokers[number] = Some(Broker { process, address, http: String::new() });
        }
    }

    fn kill(&mut self, number: usize) {
        self.brokers[number] = None;
    }

    fn run(&self, number: usize, line: &str) -> String {
        self.brokers[number].as_ref().expect("it runs").run(line)
    }

    /// Writes the next numbers through a broker.
    fn write(&self, number: usize, numbers: std::ops::Range<u32>) {
        let (first, last) = (numbers.start, numbers.end - 1);
        self.run(number, &format!("seq {first} {last} | klamm produce numbers -q --batch-bytes 100"));
    }

    /// What a broker says is there.
    fn read(&self, number: usize) -> Vec<u32> {
        let read = self.run(number, "klamm consume numbers --from-beginning -e 2> /dev/null");
        let mut numbers: Vec<u32> = read.lines().map(|line| line.parse().expect("a number")).collect();
        numbers.sort_unstable();
        numbers.dedup(); // a producer may send again what was under way
        numbers
    }
}

/// More than the log of the replicas keeps: who was away gets a snapshot.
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
        // It has all: another one may go.
        assert_eq!(cluster.read(lost), (1..end + 300).collect::<Vec<_>>());
        cluster.kill(next);
        cluster.write(lost, end + 300..end + 310);
        assert_eq!(cluster.read(other), (1..end + 310).collect::<Vec<_>>());
        cluster.start(&[next]);
        end += 310;
    }
    // The power goes, and comes back.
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
    let mut cluster = Cluster::on("127.0.0.2");
    cluster.brokers.iter().flatten().for_each(|broker| assert_eq!(broker.ids(3), [1, 2, 3]));
    cluster.kill(2);
    assert_eq!(cluster.brokers[0].as_ref().unwrap().ids(2), [1, 2]);
    cluster.run(0, "klamm topic create numbers -p 3 --replicas 3");
    cluster.write(1, 1..10);
    assert_eq!(cluster.read(0), (1..10).collect::<Vec<_>>());
}

/// What a broker says that does not start with these arguments.
fn refused(arguments: &[&str]) -> String {
    let mut serve = command(KLAMM);
    serve.args(["serve", "--listen", "127.0.0.1:0"]).args(arguments);
    let output = serve.output().expect("it starts");
    assert!(!output.status.success());
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn folders_are_not_mixed_up() {
    let mut cluster = Cluster::new();
    (0..3).for_each(|number| cluster.kill(number));
    let (data, single) = (cluster.data(0).display().to_string(), TempDir::new());
    let told = refused(&["--data", &data]);
    assert!(told.contains("start it with --cluster"), "{told}");
    let mut alone = command(KLAMM);
    alone.args(["serve", "--listen", "127.0.0.1:0", "-c", "klamm.log=warn", "--data"]).arg(single.path());
    Process::spawn(&mut alone).expect("it starts").ready(LIMIT).expect("it is ready");
    let single = single.path().display().to_string();
    let told = refused(&["--data", &single, "--cluster", &cluster.list, "-c", "node.id=1"]);
    assert!(told.contains("has the topics of a single broker"), "{told}");
    let told = refused(&["--cluster", &cluster.list]);
    assert!(told.contains("-c node.id=1 for 127.0.0.1:"), "{told}");
}
