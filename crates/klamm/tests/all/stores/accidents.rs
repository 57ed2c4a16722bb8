//! A store that lies or has lost objects stops the broker, and no record is lost once the store is whole again.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

use klamm_testing::{
    Broker, Process, Signal, TempDir, command, eventually,
    http_mock::{HttpMock, Reply},
    not_run,
    servers::{Server, environment},
};

use super::{KLAMM, LIMIT};
use crate::common::stores::{consume_numbers_from, start_over};

pub(super) const RECORDS: u32 = 3500;

/// Runs a command that must end by itself over these stores, of which the empty ones are omitted. Returns its output.
pub(super) fn run(line: &str, stores: &[String; 3]) -> Result<String, String> {
    let (mut klamm, folder) = (command("sh"), TempDir::new());
    klamm.args(["-c", "exec \"$@\" > output 2>&1", "sh", KLAMM]).args(line.split(' ')).envs(environment());
    for (flag, store) in
        ["--meta", "--log", "--index"].into_iter().zip(stores).filter(|(_, store)| !store.is_empty())
    {
        klamm.args([flag, store]);
    }
    let status = Process::spawn(klamm.current_dir(folder.path())).unwrap().wait(LIMIT);
    let output = fs::read_to_string(folder.file("output")).unwrap();
    if status.unwrap_or_else(|| panic!("{line} {stores:?} does not end: {output}")).success() {
        Ok(output)
    } else {
        Err(output)
    }
}

/// Returns the message with which a broker refuses to start.
pub(super) fn refusal(stores: &[String; 3]) -> String {
    let output = run("serve --listen 127.0.0.1:0 --http=", stores).expect_err("it is refused");
    output.lines().find(|line| line.starts_with("klamm: ")).unwrap_or_else(|| panic!("{output}")).to_owned()
}

/// Starts a cluster with the topic `numbers`, which has segments and a tail in shard 1, and with the group `readers`.
pub(super) fn fill(stores: &[String; 3]) -> Broker {
    let broker = start_over(stores).unwrap();
    for first in (1..RECORDS).step_by(250) {
        broker.run(&format!("seq -f %01000g {first} {} | klamm produce numbers -q", first + 249));
    }
    broker.run("klamm consume numbers --group readers --from-beginning -c 10 2> /dev/null");
    broker
}

pub(super) fn check_all_records(broker: &Broker) {
    assert!(consume_numbers_from(broker, "numbers").into_iter().eq(1..=RECORDS), "records are lost");
}

pub(super) fn start_s3() -> Option<Server> {
    Server::s3().inspect_err(|reason| not_run(reason)).ok()
}

pub(super) fn prefix(server: &Server, name: &str) -> String {
    server.url().replacen("klamm?", &format!("klamm/{name}?"), 1)
}

/// Starts a cluster in the prefix `one`, and stops it once it has two segments and a head marker.
pub(super) fn fill_bucket(server: &Server) -> [String; 3] {
    let (stores, root) = ([(); 3].map(|()| prefix(server, "one")), server.bucket_folder().join("one"));
    let broker = fill(&stores);
    let is_sealed = || {
        entries(&root.join("blob/shard-0001/indexes")).len() >= 2
            && !entries(&root.join("shard/1/head")).is_empty()
    };
    eventually(|| is_sealed().then_some(()).ok_or_else(|| "no checkpoint".to_owned()));
    broker.stop();
    stores
}

/// Copies the prefix `one`, and returns the copy's stores and folder.
pub(super) fn copy(server: &Server, name: &str) -> ([String; 3], PathBuf) {
    let bucket = server.bucket_folder();
    assert!(command("cp").current_dir(&bucket).args(["-r", "one", name]).status().unwrap().success());
    ([(); 3].map(|()| prefix(server, name)), bucket.join(name))
}

pub(super) fn entries(folder: &Path) -> Vec<PathBuf> {
    let mut all: Vec<_> =
        fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    all.sort();
    all
}

#[test]
#[ignore = "needs an object store: ./test main"]
fn false_404s_during_a_takeover_lose_nothing() {
    let Some(server) = start_s3() else { return };
    let (lies_left, port) = (Arc::new(AtomicU32::new(0)), server.port());
    for (name, body) in [("gateway", "no route"), ("store", "<Error><Code>NoSuchKey</Code></Error>")] {
        let left = Arc::clone(&lies_left);
        let gateway = HttpMock::new(move |request| {
            let is_bundle = request.method == "GET" && request.target.contains("/blob/bundles/");
            match is_bundle && left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok() {
                true => Reply::Status(404, body.to_owned()),
                false => Reply::Forward(port),
            }
        });
        let stores =
            [(); 3].map(|()| server.url_at(gateway.port()).replacen("klamm?", &format!("klamm/{name}?"), 1));
        start_over(&stores).unwrap().run("for n in $(seq 1 20); do echo $n | klamm produce numbers -q; done");
        lies_left.store(25, Relaxed);
        let broker = start_over(&stores).unwrap();
        assert_eq!(consume_numbers_from(&broker, "numbers"), Vec::from_iter(1..=20));
        assert_eq!(lies_left.load(Relaxed), 0);
    }
}

#[test]
#[ignore = "needs an object store: ./test main"]
fn incomplete_copy_is_refused_until_it_is_complete() {
    let Some(server) = start_s3() else { return };
    fill_bucket(&server);
    let parts = [
        "shard/1",
        "shard/0",
        "shard/3",
        "shard",
        "shard/1/head",
        "blob/bundles",
        "blob/shard-0001/snapshots",
        "blob",
    ];
    for (number, part) in parts.into_iter().enumerate() {
        let (stores, root) = copy(&server, &format!("copy{number}"));
        fs::remove_dir_all(root.join(part)).unwrap();
        for _ in 0..2 {
            run("storage check", &stores).expect_err(part);
            refusal(&stores);
        }
        let source = server.bucket_folder().join("one").join(part);
        assert!(command("cp").arg("-rT").args([source, root.join(part)]).status().unwrap().success());
        run("storage check", &stores).expect(part);
        check_all_records(&start_over(&stores).unwrap());
    }
}

#[test]
#[ignore = "needs an object store: ./test main"]
fn copy_starts_only_after_the_original_has_stopped() {
    let Some(server) = start_s3() else { return };
    let original = start_over(&fill_bucket(&server)).unwrap();
    original.process.freeze().unwrap();
    let (copied, _) = copy(&server, "two");
    original.process.signal(Signal::CONT).unwrap();
    for stores in [copied.clone(), [prefix(&server, "one"), copied[1].clone(), prefix(&server, "one")]] {
        assert!(refusal(&stores).contains("takes the place of the cluster's s3://klamm/one"));
    }
    original.stop();
    check_all_records(&start_over(&copied).unwrap());
}

#[test]
#[ignore = "needs an object store: ./test main"]
fn old_or_cloned_metadata_is_refused() {
    let Some(server) = start_s3() else { return };
    let folder = TempDir::new();
    let stores = |meta: &str| {
        [format!("file:{}", folder.file(meta).display()), prefix(&server, "one"), prefix(&server, "one")]
    };
    let broker = fill(&stores("current"));
    assert!(
        command("cp").current_dir(folder.path()).args(["-r", "current", "old"]).status().unwrap().success()
    );
    assert!(refusal(&stores("old")).contains("copy"));
    broker.run("klamm topic create later");
    broker.stop();
    assert!(refusal(&stores("old")).contains("an old or incomplete copy"));
    assert!(run("storage check", &stores("old")).unwrap_err().contains("an old or incomplete copy"));
    assert!(run("storage salvage --yes", &stores("old")).unwrap().contains("an old or incomplete copy"));
    check_all_records(&start_over(&stores("old")).unwrap());
}

#[test]
#[ignore = "needs an object store: ./test main"]
fn broker_stops_when_its_store_loses_the_label() {
    let Some(server) = start_s3() else { return };
    let mut broker = start_over(&[(); 3].map(|()| prefix(&server, "one"))).unwrap();
    broker.run("echo 1 | klamm produce numbers -q");
    fs::remove_dir_all(server.bucket_folder().join("one/blob/cluster-label")).unwrap();
    broker.run("echo 2 | klamm produce numbers -q || true");
    assert!(!broker.process.wait(LIMIT).expect("it ends").success());
}
