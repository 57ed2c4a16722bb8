//! Tests every sensible combination of stores, using real storage servers. A broker is started, written to, killed and restarted, and a
//! consumer group then resumes from its committed offsets.

mod accidents;
mod cluster;
mod cost;
mod database_copies;
mod disks;
mod erasure;
mod full_bucket;
mod journal;
mod members;
mod misconfigured;
mod neighbours;
mod old_directories;
mod salvage;
mod tiered;

use klamm_testing::{TempDir, command, not_run};

use crate::{
    KLAMM,
    common::stores::{FILL, LIMIT, Servers, check_store_combinations, numbers, start_over},
};

#[test]
#[ignore = "needs storage servers: ./test main"]
fn combinations_of_stores() {
    check_store_combinations([
        ["file", "file", "file"],
        ["file", "file", "s3"],
        ["file", "s3", "s3"],
        ["file", "s3", "file"],
        ["s3", "s3", "s3"],
        ["postgres", "postgres", "postgres"],
        ["redis", "redis", "redis"],
        ["redis", "s3", "redis"],
        ["redis", "s3", "postgres"],
        ["postgres", "s3", "s3"],
        ["postgres", "file", "redis"],
    ]);
}

/// Moves a topic through all stores of a broker, and back to the first. Its records and its group's offsets are preserved, even if the
/// broker is killed during a move.
#[test]
#[ignore = "needs storage servers: ./test main"]
fn a_topic_moves_to_every_store() {
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    let (mut logs, mut classes) = (Vec::new(), Vec::new());
    for (kind, class) in [("file", "disk"), ("s3", "object"), ("redis", "redis"), ("postgres", "postgres")] {
        match servers.url(kind, 100, &folder) {
            Ok(url) => logs.push(url),
            Err(reason) => {
                not_run(&format!("moves to {kind}: {reason}"));
                continue;
            }
        }
        classes.push(class);
    }
    let stores = [logs[0].clone(), logs.join(","), logs[0].clone()];
    let mut broker = start_over(&stores).unwrap();
    broker.run("seq 1 20000 | klamm produce numbers -q");
    let (mut read, mut written) = (0, 20_000);
    // The loop skips the kill for moves to or from memory, because records in memory would not survive it.
    let route = classes[1..].iter().chain(&["disk", "memory", "disk"]).chain(classes.last());
    for class in route.copied() {
        if class != "memory" && !broker.run("klamm topic describe numbers").contains("=memory") {
            broker.run(&format!("klamm topic move numbers --class {class} --no-wait"));
            drop(broker.process);
            broker = start_over(&stores).unwrap();
        }
        let moved = broker.run(&format!("klamm topic move numbers --class {class}"));
        assert_eq!(moved, format!("topic numbers is in {class} now\n"));
        broker.run(&format!("seq {} {} | klamm produce numbers -q", written + 1, written + 100));
        written += 100;
        let from = if read == 0 { "--from-beginning" } else { "" };
        let line = format!("klamm consume numbers --group readers {from} -c 2500 2> /dev/null");
        assert_eq!(broker.run(&line), numbers(read + 1, read + 2500), "{class}");
        read += 2500;
    }
    let all = broker.run("klamm consume numbers --from-beginning -e 2> /dev/null");
    assert_eq!(all, numbers(1, written));
}

#[test]
fn a_fork_outlives_its_source() {
    let folder = TempDir::new();
    let data = folder.file("data").display().to_string();
    let stores = [data.as_str(); 3].map(|data| format!("file:{data}"));
    let broker = start_over(&stores).unwrap();
    broker.run("seq 1 500 | klamm produce numbers -q");
    // The fork offset is in the middle of a batch.
    broker.run("klamm topic fork numbers@250 early");
    broker.run("klamm topic fork numbers later -c retention.ms=-1");
    broker.run("seq 501 600 | klamm produce numbers -q");
    broker.run("seq 901 950 | klamm produce early -q");
    drop(broker.process);
    let restarted = start_over(&stores).unwrap();
    restarted.run("klamm topic delete numbers");
    let read =
        |topic: &str| restarted.run(&format!("klamm consume {topic} --from-beginning -e 2> /dev/null"));
    assert_eq!(read("early"), numbers(1, 250) + &numbers(901, 950));
    assert_eq!(read("later"), numbers(1, 500));
}

/// The error for each store shows the command that builds a binary with that store.
#[cfg(not(any(feature = "slatedb", feature = "tikv")))]
#[test]
fn stores_that_were_not_built_are_refused() {
    for (url, feature) in
        [("tikv://pd1:2379,pd2:2379/klamm", "tikv"), ("slatedb+s3://bucket/klamm", "slatedb")]
    {
        let mut serve = command(KLAMM);
        serve.args(["serve", "--listen", "127.0.0.1:0", "--store", "memory:", "--index", url]);
        let output = serve.output().expect("it starts");
        let stderr = String::from_utf8_lossy(&output.stderr);
        let expected = format!("cargo build --release --features {feature}");
        assert!(
            !output.status.success() && stderr.contains(&expected) && stderr.lines().count() == 1,
            "{stderr}"
        );
    }
}

/// An invalid store configuration is rejected with a message that suggests a fix and contains no secrets.
#[test]
fn invalid_stores_are_rejected_at_startup() {
    for (stores, expected) in [
        (["memory:", "file:data", "file:data"], "name a durable store for store.meta"),
        (["file:data", "file:data", "memory:"], "name a durable store for store.index"),
        (["file:data", "ftp://u:geheim@x", "file:data"], "is not a store URL; expected memory:, file:DIR"),
        (
            ["file:data", "slatedb+s3://b/p?x=geheim", "file:data"],
            "write s3://b/p there, and slatedb+s3://b/p for store.index",
        ),
    ] {
        let mut serve = command(KLAMM);
        serve.args([
            "serve",
            "--listen",
            "127.0.0.1:0",
            "--meta",
            stores[0],
            "--log",
            stores[1],
            "--index",
            stores[2],
        ]);
        let output = serve.output().expect("it starts");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && stderr.contains(expected) && !stderr.contains("geheim"),
            "{stderr}"
        );
    }
}

/// Two brokers share their metadata store, but not their record store. They can't form a cluster, and would take the metadata shard from
/// each other forever, so the newer one is refused. If the older one does not respond, that one exits.
#[test]
#[ignore = "needs storage servers: ./test main"]
fn replaced_broker_exits() {
    let (mut servers, folders) = (Servers::default(), [TempDir::new(), TempDir::new()]);
    let url = match servers.url("redis", 0, &folders[0]) {
        Ok(url) => url,
        Err(reason) => return not_run(&reason),
    };
    let start = |folder: &TempDir| {
        let log = format!("file:{}", folder.file("data").display());
        start_over(&[url.clone(), log, url.clone()]).unwrap()
    };
    let mut old = start(&folders[0]);
    let second = [url.clone(), format!("file:{}", folders[1].file("data").display()), url.clone()];
    assert!(accidents::refusal(&second).contains("is running"));
    old.process.freeze().unwrap();
    let new = start(&folders[1]);
    old.process.signal(klamm_testing::Signal::CONT).unwrap();
    // The old broker discovers that it is fenced when it next writes.
    let mut late = command(KLAMM);
    late.args(["topic", "create", "late"]).env("KLAMM_BOOTSTRAP", &old.address);
    assert!(!late.output().expect("it starts").status.success());
    assert!(!old.process.wait(LIMIT).expect("it ends").success());
    new.run(FILL);
    new.run("seq 1 10 | klamm produce numbers -q");
    assert_eq!(new.run("klamm consume numbers -e 2> /dev/null"), numbers(1, 10));
}

/// `klamm storage check` fails instead of waiting for an unreachable store.
#[test]
fn storage_check_reports_an_unreachable_store() {
    let mut check = command(KLAMM);
    check.args(["storage", "check", "--store", "redis://127.0.0.1:1"]);
    let output = check.output().expect("it starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains("127.0.0.1:1"), "{stderr}");
}
