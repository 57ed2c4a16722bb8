//! Clusters on their own disks whose brokers come, go and lose their disks.

mod factors;

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    path::{Path, PathBuf},
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};

use bytes::Buf as _;
use klamm_testing::{Process, TempDir, command};

use super::{Broker, KLAMM, LIMIT};
use crate::common::stores::eventually;

/// Brokers that know one address of another.
struct Cluster {
    folder: TempDir,
    /// Where each listens for the others.
    places: Vec<String>,
}

impl Cluster {
    fn new(brokers: usize) -> Self {
        let place = |_| format!("127.0.0.1:{}", klamm_testing::servers::free_port());
        Self { folder: TempDir::new(), places: (0..brokers).map(place).collect() }
    }

    fn data(&self, number: usize) -> PathBuf {
        self.folder.file(&format!("data-{number}"))
    }

    fn launch(&self, number: usize, more: &[&str]) -> Process {
        let mut serve = command(KLAMM);
        serve.args(["serve", "--listen", "127.0.0.1:0", "--seeds", &self.places[0]]);
        let log = fs::File::options().create(true).append(true).open(self.folder.file("log")).expect("a log");
        serve.args(["-c", "klamm.log=warn,klamm_broker::audit=info"]).stderr(log);
        serve.args(["-c", &format!("peer.listen={}", self.places[number])]);
        serve.args(["-c", &format!("node.id={}", number + 1), "--data"]).arg(self.data(number)).args(more);
        Process::spawn(&mut serve).expect("it starts")
    }

    /// The warnings and audit lines of all brokers.
    fn log(&self) -> String {
        fs::read_to_string(self.folder.file("log")).unwrap_or_default()
    }

    fn serve(&self, number: usize, more: &[&str]) -> Broker {
        ready(self.launch(number, more))
    }

    /// Has a command of `klamm cluster` change it; gives what that says.
    fn change(&self, arguments: &[&str]) -> String {
        let mut change = command(KLAMM);
        change.arg("cluster").args(arguments).args(["--seeds", &self.places.join(",")]);
        let output = change.output().expect("it starts");
        let told = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        told
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}

fn ready(mut process: Process) -> Broker {
    let address = process.ready(LIMIT).expect("it is ready");
    Broker { process, address, http: String::new() }
}

fn wait_until(what: &str, mut is_true: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_true() {
        assert!(began.elapsed() < LIMIT, "timed out: {what}");
        sleep(Duration::from_millis(20));
    }
}

fn read(broker: &Broker) -> usize {
    let read = broker.run("klamm consume numbers --from-beginning -e 2> /dev/null");
    let mut numbers: Vec<&str> = read.lines().collect();
    numbers.sort_unstable();
    numbers.dedup(); // a producer may send again what was under way
    numbers.len()
}

#[test]
fn disks_are_lost_and_brokers_come_and_go() {
    let cluster = Cluster::new(4);
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &[])).collect();
    // The command gives up after a few seconds without any broker.
    for place in &cluster.places[..3] {
        wait_until("it listens", || TcpStream::connect(place).is_ok());
    }
    let told = cluster.change(&["init", "--expect", "3"]);
    assert!(told.contains("begins with 3 brokers"), "{told}");
    let mut brokers: Vec<_> = waiting.into_iter().map(|process| Some(ready(process))).collect();
    let first = brokers[0].as_ref().expect("it runs");
    first.run("klamm topic create numbers -p 6 && seq 1 500 | klamm produce numbers -q --batch-bytes 100");

    // A disk is lost.
    brokers[1] = None;
    fs::remove_dir_all(cluster.data(1)).expect("it goes");
    let again = cluster.launch(1, &[]);
    let told = cluster.change(&["replace-disk", "2"]);
    assert!(told.contains("broker 2 has all copies"), "{told}");
    brokers[1] = Some(ready(again));
    // Its copies count: another broker may go.
    brokers[2] = None;
    assert_eq!(read(brokers[1].as_ref().expect("it runs")), 500);
    brokers[2] = Some(cluster.serve(2, &[]));

    // The cluster grows, and another broker leaves.
    let fourth = cluster.serve(3, &[]);
    let told = cluster.change(&["remove", "1"]);
    assert!(told.contains("broker 1 has left"), "{told}");
    let mut gone = brokers[0].take().expect("it runs").process;
    assert!(gone.wait(LIMIT).expect("it ends by itself").success());
    assert_eq!(read(&fourth), 500);
    // The Kubernetes operator repeats these commands, and relies on their exit status.
    assert!(cluster.change(&["init", "--if-not-exists"]).contains("has begun already"));
    for command in ["remove", "replace-disk"] {
        assert!(cluster.change(&[command, "9", "--if-exists"]).contains("the cluster has no broker 9"));
    }
    for change in ["init", "replace-disk broker=2", "remove broker=1"] {
        let line = format!("cluster change requested change={change} address=127.0.0.1:");
        assert!(cluster.log().contains(&line), "{line}");
    }
}

#[test]
fn a_request_from_before_the_start_reaches_the_audit_topic() {
    let cluster = Cluster::new(3);
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &["-c", "audit.topic=audit"])).collect();
    for place in &cluster.places {
        wait_until("it listens", || TcpStream::connect(place).is_ok());
    }
    cluster.change(&["init", "--expect", "3"]);
    let brokers: Vec<_> = waiting.into_iter().map(ready).collect();
    let parts = [r#""message":"cluster change requested""#, r#""change":"init""#, r#""ip":"127.0.0.1""#];
    wait_until("the audit topic has the event", || {
        let events = brokers[0].run("klamm consume audit -e 2> /dev/null || true");
        events.lines().any(|event| parts.iter().all(|part| event.contains(part)))
    });
}

#[test]
fn an_old_copy_of_a_disk_is_refused() {
    let cluster = Cluster::new(3);
    let begin = ["--bootstrap-expect", "3"];
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &begin)).collect();
    let mut brokers: Vec<_> = waiting.into_iter().map(|process| Some(ready(process))).collect();
    brokers[2] = None;
    let (data, copy) = (cluster.data(2), cluster.folder.file("copy"));
    let copied = Command::new("cp").arg("-r").args([&data, &copy]).status().expect("it starts");
    assert!(copied.success());
    brokers[2] = Some(cluster.serve(2, &begin));
    let third = brokers[2].take().expect("it runs");
    third.run("klamm topic create numbers -p 6 && seq 1 500 | klamm produce numbers -q --batch-bytes 100");
    // The others hear of it from time to time, and when it starts.
    drop(third);
    drop(cluster.serve(2, &begin));
    fs::remove_dir_all(&data).expect("it goes");
    fs::rename(&copy, &data).expect("it has another name");
    let mut serve = command(KLAMM);
    serve.args(["serve", "--listen", "127.0.0.1:0", "--seeds", &cluster.places[0], "--data"]).arg(&data);
    serve.args(["-c", &format!("peer.listen={}", cluster.places[2]), "-c", "node.id=3"]);
    let output = serve.output().expect("it starts");
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && told.contains("is an old copy"), "{told}");
}

/// A copy of a data folder is refused while the broker runs that has it. The broker itself may move.
#[test]
fn a_disk_has_one_broker_which_may_move() {
    let cluster = Cluster::new(5);
    let begin = ["--bootstrap-expect", "3"];
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &begin)).collect();
    let mut brokers: Vec<_> = waiting.into_iter().map(|process| Some(ready(process))).collect();
    let first = brokers[0].as_ref().expect("it runs");
    first.run("klamm topic create numbers -p 6 && seq 1 500 | klamm produce numbers -q --batch-bytes 100");

    let copied = Command::new("cp").arg("-r").args([cluster.data(2), cluster.data(3)]).status();
    assert!(copied.expect("it starts").success());
    let at = |place: &str, data: PathBuf| {
        let mut serve = command(KLAMM);
        serve.args(["serve", "--listen", "127.0.0.1:0", "--seeds", &cluster.places[0], "--data"]).arg(data);
        serve.args(["-c", &format!("peer.listen={place}"), "-c", "node.id=3", "-c", "klamm.log=warn"]);
        serve
    };
    let output = at(&cluster.places[3], cluster.data(3)).output().expect("it starts");
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && told.contains("is a copy of that of broker 3"), "{told}");

    brokers[2] = None;
    let moved = ready(Process::spawn(&mut at(&cluster.places[4], cluster.data(2))).expect("it starts"));
    assert_eq!(read(&moved), 500);
    // Its copies count: another broker may go.
    moved.await_broker_ids(3);
    brokers[1] = None;
    assert_eq!(read(&moved), 500);
}

/// A broker that waits at a wrong address is told where the cluster is.
#[test]
fn a_waiting_broker_is_told_to_join() {
    let cluster = Cluster::new(2);
    let first = cluster.serve(0, &["--bootstrap-expect", "1"]);
    first.run("seq 1 500 | klamm produce numbers -q --batch-bytes 100");
    let mut serve = command(KLAMM);
    let nowhere = "127.0.0.1:1";
    serve.args(["serve", "--listen", "127.0.0.1:0", "-c", "klamm.log=warn", "--seeds", nowhere, "--data"]);
    serve.arg(cluster.data(1)).args(["-c", &format!("peer.listen={}", cluster.places[1])]);
    let waiting = Process::spawn(&mut serve).expect("it starts");
    wait_until("it listens", || TcpStream::connect(&cluster.places[1]).is_ok());
    let told = cluster.change(&["join", &cluster.places[1]]);
    assert!(told.contains("broker 2 at") && told.contains("is in the cluster"), "{told}");
    assert_eq!(read(&ready(waiting)), 500);
}

/// The slot at which the replicas' log begins: the highest marker in its file `head` (`store-file/src/format/head.rs`).
fn head_slot(log: &Path) -> u64 {
    let Ok(head) = fs::read(log.join("head")) else { return 0 };
    let mut body: &[u8] = &head[5..]; // behind the magic number and the version
    let mut slot = 0;
    for _ in 0..body.get_u32() {
        slot = body.get_u64();
        let length = body.get_u32() as usize;
        body.advance(length);
    }
    slot
}

/// The files of the replicas' log but for the last six, each with its first slot.
fn old_files(log: &Path) -> Vec<(u64, PathBuf)> {
    let with_slot = |file: fs::DirEntry| -> Option<(u64, PathBuf)> {
        let slot = file.file_name().to_str()?.strip_suffix(".log")?.parse().ok()?;
        Some((slot, file.path()))
    };
    let mut files: Vec<_> =
        fs::read_dir(log.join("journal")).expect("it is there").flatten().filter_map(with_slot).collect();
    files.sort_unstable();
    files.truncate(files.len().saturating_sub(6));
    files
}

/// What one disk has damaged comes from the others.
#[test]
fn damaged_records_come_from_other_disks() {
    let cluster = Cluster::new(3);
    let more = ["--bootstrap-expect", "3", "-c", "klamm.journal.file.bytes=1MiB"];
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &more)).collect();
    let mut brokers: Vec<_> = waiting.into_iter().map(|process| Some(ready(process))).collect();
    let first = brokers[0].as_ref().expect("it runs");
    let fill = "head -c 24000000 /dev/zero | tr '\\0' x | fold -w 999 | nl -w 12 -s ' ' -n rz";
    first.run(&format!("klamm topic create numbers -p 1 && {fill} | klamm produce numbers -q"));
    // A start reads all files from the head on, and refuses damage there.
    let log = cluster.data(0).join("replicas/log");
    wait_until("the log is trimmed", || {
        let (head, old) = (head_slot(&log), old_files(&log));
        old.len() > 8 && old.iter().all(|(slot, _)| *slot < head)
    });
    brokers[0] = None;
    let (head, mut old) = (head_slot(&log), old_files(&log));
    old.retain(|(slot, _)| *slot < head);
    assert!(old.len() > 8, "{old:?}");
    for (_, file) in &old {
        let mut bytes = fs::read(file).expect("it is there");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(file, bytes).expect("it is written");
    }
    let first = cluster.serve(0, &more);
    first.run("klamm cluster drain 2 && klamm cluster drain 3");
    assert!(cluster.log().contains("broker drain changed broker=2 drains=true principal=User:ANONYMOUS"));
    assert_eq!(
        first
            .run("klamm consume numbers --from-beginning -e 2> /dev/null | cut -c 1-12 | uniq | wc -l")
            .trim(),
        "24025"
    );
}

#[test]
fn a_topic_may_want_more_copies_than_most() {
    let cluster = Cluster::new(3);
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &["--bootstrap-expect", "3"])).collect();
    let mut brokers: Vec<_> = waiting.into_iter().map(|process| Some(ready(process))).collect();
    let first = brokers[0].as_ref().expect("it runs");
    first.run(
        "klamm topic create all -c min.insync.replicas=3 && klamm topic create most -c min.insync.replicas=2",
    );
    first.run("echo one | klamm produce all -q && echo one | klamm produce most -q");
    brokers[2] = None;
    // Until a leader knows of the loss, it writes a batch that it can't acknowledge.
    for broker in brokers.iter().flatten() {
        broker.await_broker_ids(2);
    }
    let first = brokers[0].as_ref().expect("it runs");
    first.run("echo two | klamm produce most -q");
    let told = first.run("echo two | timeout 5 klamm produce all -q; echo status $?");
    assert!(!told.contains("status 0"), "{told}");
    assert_eq!(first.run("klamm consume all --from-beginning -e 2> /dev/null"), "one\n");
}

/// The leader of the only partition of the topic `all` and its replicas, if it has a leader and three replicas, all in sync.
fn fully_replicated(broker: &Broker) -> Option<(i64, Vec<i64>)> {
    let text = broker.run("klamm topic describe all -o json || true");
    let topics: serde_json::Value = serde_json::from_str(&text).ok()?;
    let partition = &topics[0]["partitions"][0];
    let ids = |list: &str| -> Option<Vec<i64>> {
        partition[list].as_array()?.iter().map(serde_json::Value::as_i64).collect()
    };
    let (leader, replicas) = (partition["leader"].as_i64()?, ids("replicas")?);
    (replicas.len() == 3 && ids("isr")?.len() == 3).then_some((leader, replicas))
}

#[test]
fn a_leader_has_a_replica_if_it_can_and_is_not_counted_otherwise() {
    let cluster = Cluster::new(4);
    let waiting: Vec<_> = (0..4).map(|number| cluster.launch(number, &["--bootstrap-expect", "4"])).collect();
    let brokers: Vec<_> = waiting.into_iter().map(ready).collect();
    let first = &brokers[0];
    first.await_broker_ids(4);
    // A stall may fence a broker. It can't be drained then, and is not drained when it returns. So the command runs before each look.
    let await_leader = |command: &str, is_replica: bool| {
        eventually(|| {
            let output = first.run(&format!("{{ {command}; }} 2>&1 || true"));
            match fully_replicated(first) {
                Some((leader, replicas)) if replicas.contains(&leader) == is_replica => Ok(replicas),
                found => Err(format!("leader and replicas are {found:?} after `{command}`: {output}")),
            }
        })
    };
    let holders = await_leader("klamm topic create all -p 1 -c min.insync.replicas=3 --if-not-exists", true);
    first.run("echo one | klamm produce all -q");

    let drains: Vec<String> = holders.iter().map(|id| format!("klamm cluster drain {id}")).collect();
    await_leader(&drains.join("; "), false);
    first.run("echo two | klamm produce all -q");

    await_leader(&format!("klamm cluster drain {} --undo", holders[0]), true);
    assert_eq!(first.run("klamm consume all --from-beginning -e 2> /dev/null"), "one\ntwo\n");
}

#[test]
fn brokers_hide_what_they_say_to_each_other() {
    let cluster = Cluster::new(3);
    let certificates = cluster.folder.file("certificates");
    let made = command(KLAMM).args(["cert", "dev", "--out"]).arg(&certificates).output().expect("it starts");
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let file = |key: &str, name: &str| format!("ssl.{key}.location={}", certificates.join(name).display());
    let keys = [file("certificate", "broker.pem"), file("key", "broker.key"), file("ca", "ca.pem")];
    let mut begin = vec!["--bootstrap-expect", "3", "-c", "peer.ssl=true"];
    keys.iter().for_each(|key| begin.extend(["-c", key]));
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &begin)).collect();
    let brokers: Vec<_> = waiting.into_iter().map(ready).collect();
    brokers[0].run("klamm topic create numbers -p 6 && seq 1 500 | klamm produce numbers -q");
    assert_eq!(read(&brokers[1]), 500);
    for place in &cluster.places {
        let mut stranger = TcpStream::connect(place).expect("it listens");
        stranger.write_all(b"in the open\r\n\r\n").expect("it is sent");
        let mut first = [0];
        stranger.read_exact(&mut first).expect("it is refused in words");
        assert_eq!(first, [21], "an alert of TLS");
    }
}
