//! Tests of the format level, of data written by a newer Klamm, and of the health probes, using the real binary.

mod levels;
mod newer;
pub(crate) mod probes;

use std::{fs, path::PathBuf};

use klamm_testing::{Broker, Launched, Process, TempDir, eventually, free_address, servers::environment};

use crate::common::{pages::check_page, serve, stores::LIMIT};

/// Flags that make a new cluster start at the level of the previous release.
const AT_PREVIOUS_LEVEL: &str = "-c klamm.format.level.initial=4";
/// Flags that make a broker register with the levels of the previous release.
const UP_TO_PREVIOUS_LEVEL: &str = "-c klamm.format.level.max=4";

/// A temporary directory with the data directory and the log of each broker, by broker id.
pub(crate) struct Site {
    folder: TempDir,
    /// The command-line flags that every broker is started with.
    pub(crate) flags: String,
}

impl Site {
    pub(crate) fn new(flags: &str) -> Self {
        Self { folder: TempDir::new(), flags: flags.to_owned() }
    }

    /// Creates a site for the given number of brokers, which replicate to each other's disks.
    pub(crate) fn replicated(brokers: usize) -> Self {
        let peers: Vec<_> = (0..brokers).map(|_| free_address()).collect();
        Self::new(&format!("--cluster {}", peers.join(",")))
    }

    pub(crate) fn data(&self, id: u32) -> PathBuf {
        self.folder.file(&format!("data-{id}"))
    }

    /// Returns the log of a broker's last start.
    pub(crate) fn log(&self, id: u32) -> String {
        fs::read_to_string(self.folder.file(&format!("log-{id}"))).unwrap_or_default()
    }

    pub(crate) fn launch(&self, id: u32, flags: &str) -> Launched {
        serve()
            .http("--http")
            .set([format!("node.id={id}")])
            .set(["klamm.log=warn,klamm_broker::audit=info", "klamm.journal.file.bytes=1MiB"])
            .flags(&self.flags)
            .flags(flags)
            .data(self.data(id))
            .envs(environment())
            .new_log(self.folder.file(&format!("log-{id}")))
            .launch()
    }

    pub(crate) fn start(&self, id: u32, flags: &str) -> Broker {
        self.launch(id, flags).ready()
    }

    /// Asserts that the broker exits with an error that blames data written by a newer Klamm, and does not suggest corruption.
    fn check_exits_on_newer_data(&self, id: u32, mut process: Process) {
        assert!(!process.wait(LIMIT).expect("it ends").success());
        let log = self.log(id);
        let error_line = log.lines().find(|line| line.starts_with("klamm: ")).unwrap_or_default();
        assert!(error_line.contains("written by a newer Klamm"), "{log}");
        assert!(
            ["damaged", "corrupt", "restore", "backup"].iter().all(|word| !error_line.contains(word)),
            "{error_line}"
        );
    }

    fn check_start_fails_on_newer_data(&self, id: u32, flags: &str) {
        self.check_exits_on_newer_data(id, self.launch(id, flags).process);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            (1..=3).for_each(|id| eprintln!("broker {id}:\n{}", self.log(id)));
        }
    }
}

/// Polls until the text that `read` returns contains `expected`.
#[track_caller]
pub(crate) fn wait_for_text(expected: &str, mut read: impl FnMut() -> String) {
    eventually(|| {
        let found = read();
        if found.contains(expected) { Ok(()) } else { Err(format!("no {expected:?} in: {found}")) }
    });
}

/// Returns the paths and contents of all files below `folder`, except temporary files.
fn files(folder: PathBuf) -> Vec<(PathBuf, Vec<u8>)> {
    let (mut folders, mut all) = (vec![folder], Vec::new());
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(folder).unwrap().map(|item| item.unwrap().path()) {
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_none_or(|kind| kind != "tmp") {
                all.push((path.clone(), fs::read(path).unwrap()));
            }
        }
    }
    all.sort();
    all
}

#[test]
fn console_examples_in_the_docs_match() {
    check_page("operate/upgrading.md");
}
