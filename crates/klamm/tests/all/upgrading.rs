//! The format level, data of a newer Klamm, and the health probes, with the real binary.

mod levels;
mod newer;
mod probes;

use std::{
    fs,
    path::PathBuf,
    thread::sleep,
    time::{Duration, Instant},
};

use klamm::{Config, Env, Klamm};
use klamm_model::StorageClass;
use klamm_testing::{
    Process, Signal, TempDir, command,
    servers::{environment, free_port},
};

use crate::common::{
    binary,
    pages::is_true,
    stores::{Broker, LIMIT},
};

/// A new cluster begins as one of commit d0f5763 does.
const AT_LEVEL_1: &str = "-c klamm.format.level.initial=1";
/// The broker registers as one of that commit does.
const OLD: &str = "-c klamm.format.level.max=1";

/// The data folders and logs of brokers, by their ids.
struct Site {
    folder: TempDir,
    /// What all of them are started with.
    flags: String,
}

/// A broker that may not serve yet.
struct Launched {
    process: Process,
    http: String,
}

impl Launched {
    fn ready(mut self) -> Broker {
        let address = self.process.ready(LIMIT).expect("it serves");
        Broker { process: self.process, address, http: self.http }
    }
}

impl Site {
    fn new(flags: &str) -> Self {
        Self { folder: TempDir::new(), flags: flags.to_owned() }
    }

    /// For so many brokers that replicate to each other's disks.
    fn replicated(brokers: usize) -> Self {
        let peers: Vec<_> = (0..brokers).map(|_| format!("127.0.0.1:{}", free_port())).collect();
        Self::new(&format!("--cluster {}", peers.join(",")))
    }

    fn data(&self, id: u32) -> PathBuf {
        self.folder.file(&format!("data-{id}"))
    }

    /// The log of a broker's last start.
    fn log(&self, id: u32) -> String {
        fs::read_to_string(self.folder.file(&format!("log-{id}"))).unwrap_or_default()
    }

    fn launch(&self, id: u32, flags: &str) -> Launched {
        let (mut serve, http) = (command(binary()), format!("127.0.0.1:{}", free_port()));
        serve.args(["serve", "--listen", "127.0.0.1:0", "--http", &http, "-c", &format!("node.id={id}")]);
        serve.args(["-c", "klamm.log=warn,klamm_broker::audit=info", "-c", "klamm.journal.file.bytes=1MiB"]);
        serve.args(self.flags.split_whitespace()).args(flags.split_whitespace());
        serve.arg("--data").arg(self.data(id)).envs(environment());
        serve.stderr(fs::File::create(self.folder.file(&format!("log-{id}"))).unwrap());
        Launched { process: Process::spawn(&mut serve).expect("it starts"), http }
    }

    fn start(&self, id: u32, flags: &str) -> Broker {
        self.launch(id, flags).ready()
    }

    /// A broker ends, and says that it has met a newer Klamm's data and no damage.
    fn check_ends_for_newer(&self, id: u32, mut process: Process) {
        assert!(!process.wait(LIMIT).expect("it ends").success());
        let log = self.log(id);
        let said = log.lines().find(|line| line.starts_with("klamm: ")).unwrap_or_default();
        assert!(said.contains("written by a newer Klamm"), "{log}");
        assert!(
            ["damaged", "corrupt", "restore", "backup"].iter().all(|word| !said.contains(word)),
            "{said}"
        );
    }

    fn check_refused_for_newer(&self, id: u32, flags: &str) {
        self.check_ends_for_newer(id, self.launch(id, flags).process);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            (1..=3).for_each(|id| eprintln!("broker {id}:\n{}", self.log(id)));
        }
    }
}

fn stop(mut broker: Broker) {
    broker.process.signal(Signal::TERM).unwrap();
    assert!(broker.process.wait(LIMIT).expect("it ends").success());
}

/// Looks until the text has `wanted` in it.
fn wait_for(wanted: &str, mut look: impl FnMut() -> String) {
    let began = Instant::now();
    loop {
        let found = look();
        if found.contains(wanted) {
            return;
        }
        assert!(began.elapsed() < LIMIT, "no {wanted:?} in: {found}");
        sleep(Duration::from_millis(20));
    }
}

/// The names and contents of all files below a folder, but for temporary ones.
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
fn the_page_shows_what_happens() {
    is_true("operate/upgrading.md");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_of_the_page_runs() {
    let config = Config {
        node_id: Some(7),
        klamm_storage_class: Some(StorageClass::Memory),
        listen: "127.0.0.1:0".to_owned(),
        ..Config::default()
    };
    let config = Config { store: "memory:".to_owned(), http: String::new(), ..config };
    let klamm = Klamm::start(config, Env::os()).await.unwrap();
    assert_eq!(klamm.client().refresh(Some(&[]), false).await.unwrap().controller, 7);
    klamm.stop().await;

    let page = include_str!("../../../../docs/operate/upgrading.md");
    let (_, rest) = page.split_once("```rust\n").expect("the page has Rust");
    let (example, _) = rest.split_once("```").expect("the block ends");
    let plain = |text: &str| text.split_whitespace().collect::<String>();
    assert!(plain(include_str!("upgrading.rs")).contains(&plain(example)), "{example}");
}
