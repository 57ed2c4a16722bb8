//! Tests of membership in clusters on their own disks: brokers join, leave and lose their disks.

mod admin_apis;
mod factors;
mod lost_writes;
mod reused_addresses;

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    path::{Path, PathBuf},
    process::Command,
};

use bytes::Buf as _;
use klamm_testing::{Broker, Launched, TempDir, command, eventually, free_address, wait_until};

use super::{KLAMM, LIMIT};
use crate::{common::serve, stores::cluster::await_broker_ids};

/// A cluster whose brokers all use the first broker's address as their only seed.
struct Cluster {
    folder: TempDir,
    /// The address at which each broker listens for its peers.
    peer_addresses: Vec<String>,
}

impl Cluster {
    fn new(brokers: usize) -> Self {
        let peer_address = |_| free_address();
        Self { folder: TempDir::new(), peer_addresses: (0..brokers).map(peer_address).collect() }
    }

    fn data(&self, index: usize) -> PathBuf {
        self.folder.file(&format!("data-{index}"))
    }

    fn launch(&self, index: usize, extra_args: &[&str]) -> Launched {
        serve()
            .args(["--seeds", &self.peer_addresses[0]])
            .set(["klamm.log=warn,klamm_broker::audit=info"])
            .set([format!("peer.listen={}", self.peer_addresses[index]), format!("node.id={}", index + 1)])
            .data(self.data(index))
            .args(extra_args)
            .log(self.folder.file("log"))
            .launch()
    }

    /// Returns the warnings and audit lines that all brokers have logged.
    fn log(&self) -> String {
        fs::read_to_string(self.folder.file("log")).unwrap_or_default()
    }

    fn serve(&self, index: usize, extra_args: &[&str]) -> Broker {
        self.launch(index, extra_args).ready()
    }

    /// Starts the first `count` brokers as a new cluster.
    fn bootstrap(&self, count: usize) -> Vec<Broker> {
        let flags = ["--bootstrap-expect", &count.to_string()];
        let waiting: Vec<_> = (0..count).map(|index| self.launch(index, &flags)).collect();
        waiting.into_iter().map(Launched::ready).collect()
    }

    /// Runs a `klamm cluster` subcommand against this cluster, asserts that it succeeds, and returns its stdout.
    fn cluster_command(&self, arguments: &[&str]) -> String {
        let mut change = command(KLAMM);
        change.arg("cluster").args(arguments).args(["--seeds", &self.peer_addresses.join(",")]);
        let output = change.output().expect("it starts");
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        printed
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}

fn count_records(broker: &Broker) -> usize {
    let read = broker.run("klamm consume numbers --from-beginning -e 2> /dev/null");
    let mut numbers: Vec<&str> = read.lines().collect();
    numbers.sort_unstable();
    numbers.dedup(); // a producer may resend records that were in flight
    numbers.len()
}

#[test]
fn disks_are_lost_and_brokers_come_and_go() {
    let cluster = Cluster::new(4);
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &[])).collect();
    // Wait for the peer ports, because `init` gives up after a few seconds if it reaches no broker.
    for peer_address in &cluster.peer_addresses[..3] {
        wait_until("it listens", || TcpStream::connect(peer_address).is_ok());
    }
    let printed = cluster.cluster_command(&["init", "--expect", "3"]);
    assert!(printed.contains("begins with 3 brokers"), "{printed}");
    let mut brokers: Vec<_> = waiting.into_iter().map(Launched::ready).map(Some).collect();
    let first = brokers[0].as_ref().expect("it runs");
    first.run("klamm topic create numbers -p 6 && seq 1 500 | klamm produce numbers -q --batch-bytes 100");

    // Broker 2 loses its disk.
    brokers[1] = None;
    fs::remove_dir_all(cluster.data(1)).expect("it goes");
    let restarted = cluster.launch(1, &[]);
    let printed = cluster.cluster_command(&["replace-disk", "2"]);
    assert!(printed.contains("broker 2 has all copies"), "{printed}");
    brokers[1] = Some(restarted.ready());
    // The replicas on the new disk count towards the quorum, so another broker can be lost.
    brokers[2] = None;
    assert_eq!(count_records(brokers[1].as_ref().expect("it runs")), 500);
    brokers[2] = Some(cluster.serve(2, &[]));

    // A fourth broker joins, and broker 1 leaves.
    let fourth = cluster.serve(3, &[]);
    let printed = cluster.cluster_command(&["remove", "1"]);
    assert!(printed.contains("broker 1 has left"), "{printed}");
    let mut gone = brokers[0].take().expect("it runs").process;
    assert!(gone.wait(LIMIT).expect("it ends by itself").success());
    assert_eq!(count_records(&fourth), 500);
    // The Kubernetes operator repeats these commands, and relies on their exit status.
    assert!(cluster.cluster_command(&["init", "--if-not-exists"]).contains("has begun already"));
    for command in ["remove", "replace-disk"] {
        assert!(
            cluster.cluster_command(&[command, "9", "--if-exists"]).contains("the cluster has no broker 9")
        );
    }
    for change in ["init", "replace-disk broker=2", "remove broker=1"] {
        let line = format!("cluster change requested change={change} address=127.0.0.1:");
        assert!(cluster.log().contains(&line), "{line}");
    }
}

#[test]
fn request_before_bootstrap_reaches_the_audit_topic() {
    let cluster = Cluster::new(3);
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &["-c", "audit.topic=audit"])).collect();
    for peer_address in &cluster.peer_addresses {
        wait_until("it listens", || TcpStream::connect(peer_address).is_ok());
    }
    cluster.cluster_command(&["init", "--expect", "3"]);
    let brokers: Vec<_> = waiting.into_iter().map(Launched::ready).collect();
    let parts = [r#""message":"cluster change requested""#, r#""change":"init""#, r#""ip":"127.0.0.1""#];
    wait_until("the audit topic has the event", || {
        let events = brokers[0].run("klamm consume audit -e 2> /dev/null || true");
        events.lines().any(|event| parts.iter().all(|part| event.contains(part)))
    });
}

#[test]
fn an_old_copy_of_a_disk_is_refused() {
    let cluster = Cluster::new(3);
    let flags = ["--bootstrap-expect", "3"];
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &flags)).collect();
    let mut brokers: Vec<_> = waiting.into_iter().map(Launched::ready).map(Some).collect();
    brokers[2] = None;
    let (data, copy) = (cluster.data(2), cluster.folder.file("copy"));
    let copied = Command::new("cp").arg("-r").args([&data, &copy]).status().expect("it starts");
    assert!(copied.success());
    brokers[2] = Some(cluster.serve(2, &flags));
    let third = brokers[2].take().expect("it runs");
    third.run("klamm topic create numbers -p 6 && seq 1 500 | klamm produce numbers -q --batch-bytes 100");
    // Restart the broker, so that its peers learn how far its log is durable. They are notified periodically, and at startup.
    drop(third);
    drop(cluster.serve(2, &flags));
    fs::remove_dir_all(&data).expect("it goes");
    fs::rename(&copy, &data).expect("it has another name");
    let mut serve = command(KLAMM);
    serve
        .args(["serve", "--listen", "127.0.0.1:0", "--seeds", &cluster.peer_addresses[0], "--data"])
        .arg(&data);
    serve.args(["-c", &format!("peer.listen={}", cluster.peer_addresses[2]), "-c", "node.id=3"]);
    let output = serve.output().expect("it starts");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && printed.contains("is an old copy"), "{printed}");
}

/// A broker on a copy of a data directory is rejected while the original broker runs. The original directory may move to a new address.
#[test]
fn copied_data_directory_is_rejected_but_a_broker_may_move() {
    let cluster = Cluster::new(5);
    let flags = ["--bootstrap-expect", "3"];
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &flags)).collect();
    let mut brokers: Vec<_> = waiting.into_iter().map(Launched::ready).map(Some).collect();
    let first = brokers[0].as_ref().expect("it runs");
    first.run("klamm topic create numbers -p 6 && seq 1 500 | klamm produce numbers -q --batch-bytes 100");

    let copied = Command::new("cp").arg("-r").args([cluster.data(2), cluster.data(3)]).status();
    assert!(copied.expect("it starts").success());
    let at = |peer_address: &str, data: PathBuf| {
        serve().args(["--seeds", &cluster.peer_addresses[0]]).data(data).set([
            &format!("peer.listen={peer_address}"),
            "node.id=3",
            "klamm.log=warn",
        ])
    };
    let output =
        at(&cluster.peer_addresses[3], cluster.data(3)).into_command().unwrap().output().expect("it starts");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && printed.contains("is a copy of that of broker 3"), "{printed}");

    brokers[2] = None;
    let moved = at(&cluster.peer_addresses[4], cluster.data(2)).start();
    assert_eq!(count_records(&moved), 500);
    // The moved broker's replicas count towards the quorum, so another broker can be lost.
    await_broker_ids(&moved, 3);
    brokers[1] = None;
    assert_eq!(count_records(&moved), 500);
}

/// `klamm cluster join` points a broker that waits on an unreachable seed to the cluster.
#[test]
fn join_command_adds_a_waiting_broker() {
    let cluster = Cluster::new(2);
    let first = cluster.serve(0, &["--bootstrap-expect", "1"]);
    first.run("seq 1 500 | klamm produce numbers -q --batch-bytes 100");
    let nowhere = "127.0.0.1:1";
    let waiting = serve()
        .args(["--seeds", nowhere])
        .data(cluster.data(1))
        .set(["klamm.log=warn", &format!("peer.listen={}", cluster.peer_addresses[1])])
        .launch();
    wait_until("it listens", || TcpStream::connect(&cluster.peer_addresses[1]).is_ok());
    let printed = cluster.cluster_command(&["join", &cluster.peer_addresses[1]]);
    assert!(printed.contains("broker 2 at") && printed.contains("is in the cluster"), "{printed}");
    assert_eq!(count_records(&waiting.ready()), 500);
}

/// Returns the slot at which the Raft log starts: the highest marker in its `head` file (`store-file/src/format/head.rs`).
fn head_slot(log: &Path) -> u64 {
    let Ok(head) = fs::read(log.join("head")) else { return 0 };
    let mut body: &[u8] = &head[5..]; // skip the magic number and the version
    let mut slot = 0;
    for _ in 0..body.get_u32() {
        slot = body.get_u64();
        let length = body.get_u32() as usize;
        body.advance(length);
    }
    slot
}

/// Returns the files of the Raft log except for the newest six, each with its first slot.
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

/// Records that are corrupt on one disk are read from the other replicas.
#[test]
fn corrupt_records_are_read_from_other_replicas() {
    let cluster = Cluster::new(3);
    let extra_args = ["--bootstrap-expect", "3", "-c", "klamm.journal.file.bytes=1MiB"];
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &extra_args)).collect();
    let mut brokers: Vec<_> = waiting.into_iter().map(Launched::ready).map(Some).collect();
    let first = brokers[0].as_ref().expect("it runs");
    let fill = "head -c 24000000 /dev/zero | tr '\\0' x | fold -w 999 | nl -w 12 -s ' ' -n rz";
    first.run(&format!("klamm topic create numbers -p 1 && {fill} | klamm produce numbers -q"));
    // Corrupt only files below the log's head: at startup, a broker reads all files from the head on, and fails if they are corrupt.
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
    let first = cluster.serve(0, &extra_args);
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
fn min_insync_replicas_may_exceed_the_majority() {
    let cluster = Cluster::new(3);
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &["--bootstrap-expect", "3"])).collect();
    let mut brokers: Vec<_> = waiting.into_iter().map(Launched::ready).map(Some).collect();
    let first = brokers[0].as_ref().expect("it runs");
    first.run(
        "klamm topic create all -c min.insync.replicas=3 && klamm topic create most -c min.insync.replicas=2",
    );
    first.run("echo one | klamm produce all -q && echo one | klamm produce most -q");
    brokers[2] = None;
    // Wait until the brokers notice the loss. Before that, a leader would write a batch that it can't acknowledge.
    for broker in brokers.iter().flatten() {
        await_broker_ids(broker, 2);
    }
    let first = brokers[0].as_ref().expect("it runs");
    first.run("echo two | klamm produce most -q");
    let printed = first.run("echo two | timeout 5 klamm produce all -q; echo status $?");
    assert!(!printed.contains("status 0"), "{printed}");
    assert_eq!(first.run("klamm consume all --from-beginning -e 2> /dev/null"), "one\n");
}

/// Returns the leader and the replicas of the only partition of the topic `all`, if it has a leader and three replicas, all in sync.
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
fn leader_is_a_replica_when_possible_and_not_listed_as_one_otherwise() {
    let cluster = Cluster::new(4);
    let waiting: Vec<_> = (0..4).map(|number| cluster.launch(number, &["--bootstrap-expect", "4"])).collect();
    let brokers: Vec<_> = waiting.into_iter().map(Launched::ready).collect();
    let first = &brokers[0];
    await_broker_ids(first, 4);
    // Rerun the command before each check. A stall may fence a broker, which can't be drained then, and is not drained when it returns.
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
fn peer_connections_use_tls() {
    let cluster = Cluster::new(3);
    let certificates = cluster.folder.file("certificates");
    let cert_output =
        command(KLAMM).args(["cert", "dev", "--out"]).arg(&certificates).output().expect("it starts");
    assert!(cert_output.status.success(), "{}", String::from_utf8_lossy(&cert_output.stderr));
    let file = |key: &str, name: &str| format!("ssl.{key}.location={}", certificates.join(name).display());
    let keys = [file("certificate", "broker.pem"), file("key", "broker.key"), file("ca", "ca.pem")];
    let mut flags = vec!["--bootstrap-expect", "3", "-c", "peer.ssl=true"];
    keys.iter().for_each(|key| flags.extend(["-c", key]));
    let waiting: Vec<_> = (0..3).map(|number| cluster.launch(number, &flags)).collect();
    let brokers: Vec<_> = waiting.into_iter().map(Launched::ready).collect();
    brokers[0].run("klamm topic create numbers -p 6 && seq 1 500 | klamm produce numbers -q");
    assert_eq!(count_records(&brokers[1]), 500);
    for peer_address in &cluster.peer_addresses {
        let mut plaintext_client = TcpStream::connect(peer_address).expect("it listens");
        plaintext_client.write_all(b"in the open\r\n\r\n").expect("it is sent");
        let mut first = [0];
        plaintext_client.read_exact(&mut first).expect("it is refused in words");
        assert_eq!(first, [21], "an alert of TLS");
    }
}
