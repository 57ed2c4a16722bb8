//! Tests of `klamm storage salvage` and `klamm cluster recover`, on data directories that real brokers have written.

mod cluster;
mod directories;
mod guards;
mod page;
mod parts;
mod records;
mod shards;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use klamm_testing::{Broker, Launched, Serve, TempDir, command, free_address, wait_until};

use crate::{KLAMM, common::serve};

/// The first journal file of the partition shard, in a single broker's data directory.
const FIRST_FILE: &str = "data/shard-0001/journal/00000000000000000000.log";

/// A working directory that contains data directories. A single broker uses `data`.
struct WorkDir(TempDir);

impl WorkDir {
    fn new() -> Self {
        Self(TempDir::new())
    }

    /// Creates a working directory with the data of a single broker that was killed after running this script.
    fn after(script: &str) -> Self {
        let work_dir = Self::new();
        work_dir.start().run(script);
        work_dir
    }

    /// Returns a new working directory with a copy of `data`.
    fn copy(&self) -> Self {
        let copy = Self::new();
        assert!(
            command("cp").arg("-a").arg(self.path("data")).arg(copy.path("data")).status().unwrap().success()
        );
        copy
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.file(name)
    }

    fn launch(&self, data: &str, flags: &[&str]) -> Launched {
        self.launch_with(serve().args(["--http", ""]), data, flags)
    }

    fn launch_with(&self, serve: Serve, data: &str, flags: &[&str]) -> Launched {
        serve
            .data(data)
            .set(["klamm.log=warn"])
            .set(["group.initial.rebalance.delay.ms=0", "klamm.journal.file.bytes=1MiB"])
            .args(flags)
            .current_dir(self.0.path())
            .new_log(self.path(&format!("{data}.log")))
            .launch()
    }

    /// Returns the log of the last broker that was started on a data directory.
    fn log(&self, data: &str) -> String {
        fs::read_to_string(self.path(&format!("{data}.log"))).unwrap()
    }

    fn start(&self) -> Broker {
        self.launch("data", &[]).ready()
    }

    /// Asserts that a broker fails to start, and returns its error.
    fn refusal(&self, data: &str, launched: Launched) -> String {
        assert!(launched.try_ready().is_err(), "the broker starts");
        let log = self.log(data);
        log.lines()
            .find(|line| line.starts_with("klamm: "))
            .unwrap_or_else(|| panic!("no error: {log}"))
            .to_owned()
    }

    /// Asserts that a single broker refuses to start on `data`, and that its error names the remedy.
    fn check_refused(&self) {
        let error = self.refusal("data", self.launch("data", &[]));
        assert!(error.contains("`klamm storage salvage`"), "{error}");
    }

    /// Runs a command without a terminal. Returns its standard output, or its standard error if it fails.
    fn klamm(&self, line: &str) -> Result<String, String> {
        let output = command(KLAMM)
            .args(line.split(' '))
            .current_dir(self.0.path())
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Salvages `data`, and returns the report. Asserts that every original file is preserved, and that a second salvage finds nothing.
    fn salvage(&self) -> String {
        let before = self.files("data");
        let report = self.klamm("storage salvage --data data --yes").unwrap();
        let kept =
            report.trim_end().rsplit_once("This report is in ").unwrap_or_else(|| panic!("{report}")).1;
        let (kept, after) = (self.files(kept), self.files("data"));
        for (name, bytes) in &before {
            assert!(
                after.get(name) == Some(bytes) || kept.get(name) == Some(bytes),
                "{name:?} is gone\n{report}"
            );
        }
        assert_eq!(
            self.klamm("storage salvage --data data --yes").unwrap(),
            "nothing to salvage\n",
            "{report}"
        );
        report
    }

    /// Returns the contents of all files below a directory, by relative path.
    fn files(&self, folder: &str) -> BTreeMap<PathBuf, Vec<u8>> {
        let root = self.path(folder);
        let (mut files, mut folders) = (BTreeMap::new(), vec![root.clone()]);
        while let Some(folder) = folders.pop() {
            for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    folders.push(path);
                } else {
                    files.insert(path.strip_prefix(&root).unwrap().to_owned(), fs::read(&path).unwrap());
                }
            }
        }
        files
    }

    /// Returns the sorted paths in a directory that end with `suffix`.
    fn list(&self, folder: &str, suffix: &str) -> Vec<PathBuf> {
        let all = fs::read_dir(self.path(folder)).unwrap().map(|entry| entry.unwrap().path());
        let mut paths: Vec<_> = all.filter(|path| path.to_string_lossy().ends_with(suffix)).collect();
        paths.sort();
        paths
    }
}

/// A cluster of brokers on their own disks. Broker N uses the data directory `data-N`.
struct DiskCluster<'a> {
    work_dir: &'a WorkDir,
    peers: Vec<String>,
}

impl<'a> DiskCluster<'a> {
    fn new(work_dir: &'a WorkDir, count: usize) -> Self {
        Self { work_dir, peers: (0..count).map(|_| free_address()).collect() }
    }

    /// Starts a broker on any data directory, with the flags of the cluster's first start.
    fn launch(&self, id: usize, data: &str) -> Launched {
        self.work_dir.launch(data, &["--cluster", &self.peers.join(","), "-c", &format!("node.id={id}")])
    }

    fn start(&self, ids: &[usize]) -> Vec<Broker> {
        let launched: Vec<_> = ids.iter().map(|id| self.launch(*id, &format!("data-{id}"))).collect();
        launched.into_iter().map(Launched::ready).collect()
    }
}

/// Flips a bit of the byte that `position` chooses.
fn flip(file: &Path, position: impl FnOnce(&[u8]) -> usize) {
    let mut bytes = fs::read(file).unwrap();
    let at = position(&bytes);
    bytes[at] ^= 1;
    fs::write(file, bytes).unwrap();
}

/// Returns the position of the first occurrence of a text.
fn find(bytes: &[u8], text: &str) -> usize {
    bytes
        .windows(text.len())
        .position(|window| window == text.as_bytes())
        .unwrap_or_else(|| panic!("no {text}"))
}

/// Flips a bit in the first occurrence of a text in a file.
fn flip_text(file: &Path, text: &str) {
    flip(file, |bytes| find(bytes, text));
}

/// Creates a topic whose acknowledged records are on all three replicas. That holds once the metadata lists the replicas, so it waits for
/// that.
fn create_on_all(broker: &Broker, topic: &str, partitions: usize) {
    broker.run(&format!("klamm topic create {topic} -p {partitions} -c min.insync.replicas=3"));
    let is_in_sync =
        |row: &&str| row.split_whitespace().nth(4).is_some_and(|isr| isr.split(',').count() == 3);
    wait_until("three replicas", || {
        broker.run(&format!("klamm topic describe {topic} || true")).lines().filter(is_in_sync).count()
            == partitions
    });
}

/// Returns the lines of a report's section.
fn section<'a>(report: &'a str, title: &str) -> Vec<&'a str> {
    let lines = report.lines().skip_while(|line| line.strip_suffix(':') != Some(title)).skip(1);
    lines.map_while(|line| line.strip_prefix("  ")).collect()
}

/// Returns the values of a topic, one on each line.
fn read(broker: &Broker, topic: &str) -> String {
    broker.run(&format!("klamm consume {topic} -e 2> /dev/null"))
}

/// Returns the offset that a group has committed for the only partition of a topic.
fn committed(broker: &Broker, group: &str, topic: &str) -> i64 {
    let described = broker.run(&format!("klamm group describe {group}"));
    let row = described.lines().find(|line| line.split_whitespace().next() == Some(topic));
    row.and_then(|row| row.split_whitespace().nth(2)?.parse().ok()).unwrap_or_else(|| panic!("{described}"))
}
