//! Runs every example of every `--help` with `sh`, in a temporary directory that is also `HOME`.
//!
//! Invariant: an example reaches only servers that this test started on loopback. Its addresses, URLs and absolute paths must be in
//! [`PLACEHOLDERS`], and its command in [`FIXTURES`]; otherwise it fails without running. No example is exempt.
//!
//! The tests of the optional features include this file too, for the examples of `klamm sql`.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    net::TcpStream,
    os::unix::process::CommandExt as _,
    process::{Child, Command, ExitStatus, Stdio},
    sync::Mutex,
    thread,
};

use klamm::{
    Env,
    client::{Client, Options, Origin, Producer, ProducerOptions, Record},
};
use klamm_testing::{
    Process, Signal, TempDir, address_in, free_address, not_run,
    servers::{Server, environment},
    watch,
};
use rustix::process::{Pid, kill_process_group};

use crate::common::{binary, search_path, stores::LIMIT};

/// The number of sandboxes that run concurrently. Most of them wait for brokers.
const WORKERS: usize = 4;

/// Words in the examples, each with the text that replaces it at run time.
const PLACEHOLDERS: &[(&str, &str)] = &[
    ("0.0.0.0:9092", "127.0.0.1:0"),
    ("127.0.0.1:0", "127.0.0.1:0"),
    ("127.0.0.1:9092", "$BROKER"),
    ("kafka.example.com:9093", "$SECURE_BROKER"),
    ("kafka:9092", "$SOURCE"),
    ("a:9093", "$PEER_1"),
    ("d:9093", "$PEER_4"),
    ("--server", "--server $HTTP"),
    ("http://registry.example.com:8081", "http://$HTTP"),
    ("s3://bucket/prefix", "\"$BUCKET\""),
    ("/data", "\"$HOME/data\""),
    ("\"${fpath[1]}/_klamm\"", "_klamm"),
    ("1005", "$PRODUCER"),
    ("events", "events"),
];

/// Flags whose value must be a placeholder, whatever it looks like.
const ADDRESS_FLAGS: &[&str] = &[
    "-b",
    "--bootstrap",
    "--from",
    "--listen",
    "--http",
    "--registry",
    "--grpc",
    "--postgres",
    "--cluster",
    "--seeds",
    "--server",
];

/// The files that are created in each sandbox, with their contents.
const FILES: &[(&str, &str)] = &[
    ("klamm.toml", "num.partitions = 6\n"),
    ("server.properties", "num.partitions=6\nlog.retention.hours=24\n"),
    ("pairs.txt", "ann:a book\nbob:a lamp\n"),
    ("customers.csv", "id;name\n1;Ann\n"),
    ("customers.json", r#"[{"id": 2, "name": "Bob"}]"#),
    ("password", "wonderland\n"),
    (
        "kafka.yaml",
        "{ apiVersion: klamm.io/v1alpha1, kind: KlammTopic, metadata: { name: orders }, spec: {} }\n",
    ),
    ("log1", "one\n"),
    ("log2", "two\n"),
    ("report.sql", "SELECT count(*) FROM orders;\n"),
    (
        "order.avsc",
        r#"{"type":"record","name":"Order","fields":[{"name":"item","type":"string"},{"name":"price","type":"int"}]}"#,
    ),
    ("money.proto", r#"syntax = "proto3"; message Money { int64 cents = 1; }"#),
    ("payment.proto", r#"syntax = "proto3"; import "money.proto"; message Payment { Money sum = 1; }"#),
];

/// The servers and data that an example needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Servers {
    Nothing,
    /// `klamm dev` with these flags.
    Dev(&'static str),
    /// `klamm dev` with these flags, and with records in the topic `orders`.
    Orders(&'static str),
    /// A broker with `orders`, and an open transaction of `billing-1`.
    Transaction,
    /// A broker with `orders` on disk, which also has an object store.
    TwoClasses,
    /// The stores of a broker that ran with these flags and was killed.
    Stopped(&'static str),
    /// An empty broker, and another broker's backup at this location.
    BackedUp(&'static str),
    /// An empty broker, and a source broker with `orders` to mirror.
    Source,
    /// A plain broker, and one with TLS and SASL.
    Secure,
    /// A cluster of this many brokers.
    Cluster(usize),
    /// Three brokers that wait for `cluster init`.
    Unformed,
    /// A cluster of one broker, and broker 4, whose seeds do not include that cluster.
    UnjoinedBroker,
    /// A cluster of three, whose broker 2 has lost its disk.
    LostDisk,
    /// The only remaining disk of a cluster of three, in `data`. No broker runs.
    LostMajority,
    /// A cluster of three, of which only broker 1 runs.
    LostQuorum,
}

/// A command, a text that its example must contain, the servers to start, and a script that runs before the first example.
type Fixture = (&'static str, &'static str, Servers, &'static str);

const ACLS: Servers = Servers::Dev("-c authorization=acls -c super.users=User:ANONYMOUS");
const EMPTY: Servers = Servers::Dev("");
const ORDERS: Servers = Servers::Orders("");

/// The setup of each example. The first matching row applies. Consecutive examples of one row share a sandbox, so each sees the effects of
/// the earlier ones.
const FIXTURES: &[Fixture] = &[
    ("", "orders", EMPTY, ""),
    ("", "", Servers::Nothing, ""),
    ("serve", "", Servers::Nothing, ""),
    ("dev", "", Servers::Nothing, ""),
    ("topic create", "-r 3", Servers::Cluster(3), ""),
    ("topic create", "", EMPTY, ""),
    ("topic move", "", Servers::TwoClasses, ""),
    ("topic fork", "@1200", ORDERS, ""),
    ("topic fork", "@2026", ORDERS, ""),
    ("topic delete", "", ORDERS, "for name in one two three; do klamm topic create $name; done"),
    (
        "topic copy",
        "staging",
        Servers::Source,
        "klamm context set staging -b $BROKER; klamm produce orders log1",
    ),
    ("topic redrive", "", EMPTY, DEAD_LETTERS),
    ("topic", "", ORDERS, ""),
    ("produce", "--encode", EMPTY, SCHEMA),
    ("produce", "", EMPTY, ""),
    ("consume", "--decode", EMPTY, ENCODED),
    ("schema delete", "", EMPTY, SCHEMA),
    ("schema infer", "", EMPTY, r#"echo '{"item":"lamp"}' | klamm produce orders"#),
    ("schema", "", Servers::Dev("-c http=$HTTP"), SCHEMA),
    ("consume", "", ORDERS, ""),
    ("sql", "", Servers::Orders("-c http=$HTTP -c sql.priority=normal"), ""),
    ("group delete-offsets", "", ORDERS, GROUP),
    ("group", "", ORDERS, GROUP),
    ("txn abort", "--producer", Servers::Transaction, ""),
    ("txn", "", Servers::Transaction, ""),
    ("user", "", ACLS, ""),
    (
        "acl check",
        "",
        ACLS,
        "klamm acl allow alice read topic:orders; klamm acl allow Group:finance write topic:orders",
    ),
    ("acl", "", ACLS, ""),
    ("role", "", ACLS, ""),
    ("team", "", ACLS, ""),
    ("quota", "", ACLS, ""),
    ("apply", "", EMPTY, ""),
    ("diff", "", ORDERS, ""),
    ("export", "", ACLS, ""),
    ("client", "", ORDERS, ""),
    ("cert", "", Servers::Nothing, ""),
    ("cluster init", "", Servers::Unformed, ""),
    ("cluster join", "", Servers::UnjoinedBroker, ""),
    ("cluster remove", "", Servers::Cluster(4), ""),
    ("cluster replace-disk", "", Servers::LostDisk, ""),
    ("cluster recover-shards", "", Servers::LostQuorum, ""),
    ("cluster recover", "", Servers::LostMajority, ""),
    (
        "cluster",
        "",
        Servers::Cluster(3),
        "klamm topic create orders -p 6; klamm cluster may-stop 2 --wait 60; until klamm cluster status; do sleep 0.2; done",
    ),
    ("config", "", EMPTY, ""),
    ("context", "", Servers::Secure, "klamm context set staging -b $BROKER"),
    ("storage check", "s3://", Servers::Stopped("--store \"$BUCKET\""), ""),
    ("storage check", "", Servers::Stopped("--config klamm.toml"), ""),
    ("storage cost", "--cluster", EMPTY, ""),
    ("storage cost", "s3://", Servers::Nothing, ""),
    ("storage cost", "", Servers::Nothing, ""),
    ("backup", "s3://", ORDERS, ""),
    ("backup", "", ORDERS, "klamm backup create backups"),
    ("restore", "s3://", Servers::BackedUp("\"$BUCKET\""), ""),
    ("restore", "--topic", ORDERS, "klamm backup create backups"),
    ("restore", "--no-retention", Servers::BackedUp("backups"), ""),
    ("restore", "", Servers::BackedUp("backups"), ""),
    ("storage salvage", "", Servers::Stopped("--data \"$HOME/data\""), "rm -r data/shard-0003"),
    ("mirror start", "--from-tls", Servers::Secure, "klamm context set staging -b $BROKER"),
    ("mirror start", "", Servers::Source, ""),
    ("mirror promote", "--topics", Servers::Source, MIRROR),
    ("mirror promote", "--force", Servers::Source, MIRROR),
    ("mirror promote", "", Servers::Source, MIRROR),
    ("mirror", "", Servers::Source, MIRROR),
    ("iceberg", "", Servers::Dev("-c http=$HTTP"), "klamm topic create orders -c klamm.iceberg.mode=append"),
    ("top", "", ORDERS, ""),
    ("doctor", "", Servers::Nothing, CLOCK),
    (
        "completion",
        "",
        Servers::Nothing,
        "mkdir -p .local/share/bash-completion/completions .config/fish/completions",
    ),
    ("man", "", Servers::Nothing, "mkdir -p .local/bin"),
];

const SCHEMA: &str = "klamm schema register orders-value order.avsc";
const ENCODED: &str = r#"klamm schema register orders-value order.avsc; echo '{"item":"lamp","price":40}' | klamm produce orders --encode"#;
const GROUP: &str =
    "klamm topic alter orders -p 4; klamm group reset billing --topic orders --to earliest --execute";
const DEAD_LETTERS: &str = "klamm topic create orders; \
    seq 3 | klamm produce dlq.orders -H __connect.errors.topic=orders -H __connect.errors.partition=0 -H __connect.errors.offset=0";
const MIRROR: &str =
    "klamm mirror start --from $SOURCE --sync-interval 100ms; klamm mirror status --wait 1min";
/// Installs a fake `timedatectl`, so that `klamm doctor` does not query this machine's time service.
const CLOCK: &str = "mkdir -p .local/bin; cd .local/bin; printf '#!/bin/sh\\necho yes\\n' > timedatectl; chmod +x timedatectl";

/// Returns a script that writes `count` records to `orders`.
fn produce_orders(count: usize) -> String {
    format!(r#"seq {count} | sed 's/.*/{{"item":"lamp","price":&}}/' | klamm produce orders -q -H region=eu"#)
}

/// A command line from the help.
struct Example {
    /// The command whose help contains the example, such as `topic create`.
    page: String,
    line: String,
}

/// Returns the indented lines under a heading, without the explanations that follow them.
fn section<'a>(help: &'a str, heading: &str) -> Vec<&'a str> {
    let lines = help.lines().skip_while(|line| *line != heading).skip(1).filter(|line| !line.is_empty());
    let entries = lines.map_while(|line| line.strip_prefix("  "));
    entries.filter_map(|entry| entry.split("  ").next()).filter(|entry| !entry.is_empty()).collect()
}

/// Returns the examples of a command and of all its subcommands.
fn examples(path: &[&str]) -> Vec<Example> {
    // Use a wide terminal, so that no line is wrapped.
    let output = Command::new(binary()).args(path).arg("--help").env("COLUMNS", "1000").output().unwrap();
    assert!(output.status.success(), "{path:?} has no help");
    let help = String::from_utf8(output.stdout).unwrap();
    let example = |line: &str| Example { page: path.join(" "), line: line.to_owned() };
    let mut all: Vec<_> = section(&help, "Examples:").into_iter().map(example).collect();
    assert_eq!(all.is_empty(), !help.contains("Examples:"), "{path:?}: {help}");
    for subcommand in section(&help, "Commands:") {
        let inner = examples(&[path, &[subcommand]].concat());
        // A page repeats examples of its subcommands.
        all.retain(|own| {
            own.page != path.join(" ") || path.is_empty() || inner.iter().all(|one| one.line != own.line)
        });
        all.extend(inner);
    }
    all
}

impl Example {
    /// Returns the index of the example's row in [`FIXTURES`].
    fn fixture(&self) -> usize {
        let row = FIXTURES.iter().position(|(command, fragment, ..)| {
            (self.page == *command || self.page.starts_with(&format!("{command} ")))
                && self.line.contains(fragment)
        });
        row.unwrap_or_else(|| panic!("unknown example, add it to FIXTURES: {}", self.line))
    }

    /// Returns the word after `klamm`, unless it is a flag.
    fn subcommand(&self) -> Option<&str> {
        self.line.split(' ').skip_while(|word| *word != "klamm").nth(1).filter(|word| !word.starts_with('-'))
    }

    fn starts_broker(&self) -> bool {
        matches!(self.subcommand(), None | Some("serve" | "dev"))
    }

    /// Rewrites a broker example as `klamm config check`, which validates the flags as they are written and opens no socket.
    fn as_config_check(&self) -> String {
        let command = self.subcommand().map_or("klamm".to_owned(), |name| format!("klamm {name}"));
        format!("unset KLAMM_LISTEN KLAMM_HTTP; {}", self.line.replacen(&command, "klamm config check", 1))
    }

    /// Returns the script to run, with placeholders substituted. Fails on an address, URL or absolute path that has no placeholder.
    fn script(&self) -> Result<String, String> {
        let (mut words, mut previous) = (Vec::new(), "");
        for word in self.line.split(' ') {
            let has_port =
                word.rsplit_once(':').is_some_and(|(_, port)| port.len() > 2 && port.parse::<u16>().is_ok());
            let is_value = ADDRESS_FLAGS.contains(&previous) && !word.starts_with('-');
            let is_location = has_port || is_value || word.contains("://") || word.starts_with('/');
            match PLACEHOLDERS.iter().find(|(placeholder, _)| *placeholder == word) {
                Some((_, substitute)) => words.push(*substitute),
                None if is_location => return Err(format!("{word} is not in PLACEHOLDERS")),
                None => words.push(word),
            }
            previous = word;
        }
        // The default address of `klamm dev` overrides KLAMM_LISTEN.
        if self.subcommand() == Some("dev") && !words.contains(&"--listen") {
            words.push("--listen 127.0.0.1:0");
        }
        Ok(words.join(" "))
    }
}

fn wait_until(what: &str, mut is_true: impl FnMut() -> Result<bool, String>) -> Result<(), String> {
    let outcome = watch(LIMIT, || is_true().map(|is_true| is_true.then_some(())).transpose());
    outcome.unwrap_or_else(|| Err(format!("timed out waiting for {what}")))
}

/// A running script. Dropping it kills all processes of its pipeline.
struct Job {
    child: Child,
    output: TempDir,
}

impl Job {
    fn start(mut shell: Command) -> Self {
        let output = TempDir::new();
        let [stdout, stderr] = ["stdout", "stderr"].map(|name| File::create(output.file(name)).unwrap());
        let child =
            shell.stdin(Stdio::null()).stdout(stdout).stderr(stderr).process_group(0).spawn().unwrap();
        Self { child, output }
    }

    fn read(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.output.file(name)).unwrap()).into_owned()
    }

    fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }

    /// Adds standard error to a failure. It also fails if standard error contains an error, because a pipeline has only its last command's
    /// status.
    fn verdict(&self, result: Result<(), String>) -> Result<(), String> {
        let stderr = self.read("stderr");
        let has_error = stderr.lines().any(|line| line.starts_with("klamm: ") || line.contains(" ERROR "));
        match result {
            Err(reason) => Err(format!("{reason}\n{stderr}")),
            Ok(()) if has_error => Err(stderr),
            Ok(()) => Ok(()),
        }
    }

    /// Waits for the script to exit with 0, and returns its standard output.
    fn succeeds(mut self) -> Result<String, String> {
        let result = wait_until("its exit", || match self.status() {
            Some(status) if !status.success() => Err(status.to_string()),
            status => Ok(status.is_some()),
        });
        self.verdict(result).map(|()| self.read("stdout"))
    }

    /// Waits until `is_alive` returns true, and fails if the script has exited by then.
    fn keeps_running(mut self, is_alive: impl Fn(&Self) -> Result<bool, String>) -> Result<(), String> {
        let result = wait_until("a sign of life", || {
            let is_alive = is_alive(&self)?;
            self.status().map_or(Ok(is_alive), |status| Err(format!("it ended: {status}")))
        });
        self.verdict(result)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if self.status().is_none() {
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
            let _ = self.child.wait();
        }
    }
}

/// A temporary home directory, the brokers that run in it, and the environment variables that point to them.
struct Sandbox {
    brokers: Vec<Process>,
    variables: BTreeMap<String, String>,
    home: TempDir,
}

impl Sandbox {
    fn new() -> Self {
        let mut sandbox = Self { brokers: Vec::new(), variables: environment(), home: TempDir::new() };
        for (name, text) in FILES {
            fs::write(sandbox.home.file(name), text).unwrap();
        }
        let home = sandbox.home.path().display().to_string();
        sandbox.set("HOME", &home);
        sandbox.set("PATH", &format!("{home}/.local/bin:{}", search_path()));
        sandbox.set("AWS_EC2_METADATA_DISABLED", "true");
        // Brokers use free ports. Until a broker runs, the tools reject the bootstrap address because of its port 0.
        sandbox.set("KLAMM_LISTEN", "127.0.0.1:0");
        sandbox.set("KLAMM_BOOTSTRAP", "127.0.0.1:0");
        sandbox.set("KLAMM_HTTP", "");
        sandbox.set("TOKIO_WORKER_THREADS", "2");
        sandbox.set("KLAMM_GROUP_INITIAL_REBALANCE_DELAY_MS", "0");
        for name in ["HTTP", "PEER_1", "PEER_2", "PEER_3", "PEER_4"] {
            sandbox.set(name, &free_address());
        }
        sandbox
    }

    fn set(&mut self, name: &str, value: &str) {
        self.variables.insert(name.to_owned(), value.to_owned());
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-euc", script]).env_clear().envs(&self.variables).current_dir(self.home.path());
        shell
    }

    fn run(&self, script: &str) -> Result<String, String> {
        Job::start(self.shell(script)).succeeds().map_err(|reason| format!("{script}: {reason}"))
    }

    fn launch(&mut self, arguments: &str) {
        let mut shell = self.shell(&format!("exec klamm {arguments} -c klamm.log=warn 2>> brokers.log"));
        self.brokers.push(Process::spawn(&mut shell).unwrap());
    }

    /// Starts a broker, and returns its address once it is ready.
    fn serve(&mut self, arguments: &str) -> Result<String, String> {
        self.launch(arguments);
        self.brokers.last_mut().unwrap().ready(LIMIT)
    }

    /// Starts a broker of a cluster, and waits until it listens for its peers.
    fn launch_peer(&mut self, id: usize, flags: &str) -> Result<(), String> {
        self.launch(&format!("--data data-{id} -c node.id={id} -c peer.listen=$PEER_{id} {flags}"));
        let address = self.variables[&format!("PEER_{id}")].as_str();
        wait_until("a peer listener", || Ok(TcpStream::connect(address).is_ok()))
    }

    /// Waits for all brokers, and points the tools at the first.
    fn connect(&mut self) -> Result<(), String> {
        let addresses: Vec<_> =
            self.brokers.iter_mut().map(|one| one.ready(LIMIT)).collect::<Result<_, _>>()?;
        self.set("KLAMM_BOOTSTRAP", &addresses[0]);
        self.set("BROKER", &addresses[0]);
        Ok(())
    }

    fn start(&mut self, servers: Servers) -> Result<(), String> {
        match servers {
            Servers::Nothing => {}
            Servers::Dev(flags) => {
                self.launch(&format!("dev --listen 127.0.0.1:0 {flags}"));
                self.connect()?;
            }
            Servers::Orders(flags) => {
                self.start(Servers::Dev(flags))?;
                self.run(&produce_orders(1500))?;
            }
            Servers::Transaction => {
                self.start(ORDERS)?;
                let producer =
                    open_transaction(&self.variables["BROKER"]).map_err(|error| error.to_string())?;
                self.set("PRODUCER", &producer.to_string());
            }
            Servers::TwoClasses => {
                self.launch("--store \"file:$HOME/data,$BUCKET\"");
                self.connect()?;
                self.run(&produce_orders(10))?;
            }
            Servers::Stopped(flags) => {
                self.serve(flags)?;
                self.brokers.clear();
            }
            Servers::BackedUp(location) => {
                self.start(ORDERS)?;
                self.run(&format!("klamm backup create {location}"))?;
                self.brokers.clear();
                self.start(EMPTY)?;
            }
            Servers::Source => {
                self.start(ORDERS)?;
                self.set("SOURCE", &self.variables["BROKER"].clone());
                let target = self.serve("dev --listen 127.0.0.1:0")?;
                self.set("KLAMM_BOOTSTRAP", &target);
            }
            Servers::Secure => {
                self.start(EMPTY)?;
                self.run("klamm cert dev --out .")?;
                let address = self.serve(
                    "dev --listen SASL_SSL://127.0.0.1:0 -c sasl.first.user=alice:wonderland \
                     -c ssl.certificate.location=broker.pem -c ssl.key.location=broker.key",
                )?;
                self.set("SECURE_BROKER", &address);
                // This variable would override the context.
                self.variables.remove("KLAMM_BOOTSTRAP");
            }
            Servers::Cluster(count) => {
                let founders = count.min(3);
                for id in 1..=count {
                    let expect = if id <= founders { founders } else { 0 };
                    self.launch_peer(id, &format!("--seeds $PEER_1 --bootstrap-expect {expect}"))?;
                    if id >= founders {
                        self.connect()?;
                    }
                }
                wait_until("all brokers", || Ok(self.run("klamm cluster brokers")?.lines().count() > count))?;
            }
            Servers::Unformed => (1..=3).try_for_each(|id| self.launch_peer(id, "--seeds $PEER_1"))?,
            Servers::UnjoinedBroker => {
                self.start(Servers::Cluster(1))?;
                self.launch_peer(4, "--seeds $PEER_4")?;
            }
            Servers::LostDisk => {
                self.start(Servers::Cluster(3))?;
                drop(self.brokers.remove(1));
                fs::remove_dir_all(self.home.file("data-2")).unwrap();
                self.launch_peer(2, "--seeds $PEER_1")?;
            }
            Servers::LostQuorum => {
                self.start(Servers::Cluster(3))?;
                self.run("klamm cluster may-stop 2 --wait 60")?;
                self.brokers.truncate(1);
            }
            Servers::LostMajority => {
                self.start(Servers::Cluster(3))?;
                self.brokers.clear();
                fs::rename(self.home.file("data-1"), self.home.file("data")).unwrap();
            }
        }
        Ok(())
    }

    fn check(&self, example: &Example) -> Result<(), String> {
        let script = example.script()?;
        let has = |flag: &str| example.line.split(' ').any(|word| word == flag);
        let start = || Job::start(self.shell(&script));
        match example.subcommand() {
            _ if example.starts_broker() => {
                self.run(&example.as_config_check())?;
                start().keeps_running(|job| {
                    Ok(job.read("stdout").lines().any(|line| address_in(line).is_some()))
                })
            }
            // Some of these examples show only new records, so keep producing.
            Some("consume") if !has("-e") && !has("-c") && !has("--until") => start().keeps_running(|job| {
                self.run(&produce_orders(1))?;
                Ok(!job.read("stdout").is_empty())
            }),
            Some("top") if !has("--once") => {
                start().keeps_running(|job| Ok(job.read("stdout").contains("orders")))
            }
            // A full measurement takes minutes. The test `stores::cost` runs a short one to completion.
            Some("storage") if has("cost") && !has("--cluster") => {
                start().keeps_running(|job| Ok(job.read("stderr").lines().any(|line| line == "writing")))
            }
            _ => start().succeeds().map(drop),
        }
    }
}

/// Leaves a transaction of `billing-1` open in `orders`, and returns its producer id.
fn open_transaction(broker: &str) -> Result<i64, klamm::client::Error> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let client =
            Client::new(Env::os(), Options { bootstrap: vec![broker.to_owned()], ..Options::default() });
        let options =
            ProducerOptions { transactional_id: Some("billing-1".to_owned()), ..ProducerOptions::default() };
        let mut producer = Producer::start(client.clone(), options, |_| {}).await?;
        producer.send("orders", Some(0), &Record::new("open"), Origin::default()).await?;
        producer.flush().await?;
        Ok(client.open_transactions("orders").await?[0].producer)
    })
}

/// Runs examples of one fixture in order, up to the first failure.
fn run_together(examples: &[Example], bucket: Option<String>) -> Result<(), String> {
    let (_, _, servers, script) = FIXTURES[examples[0].fixture()];
    let mut sandbox = Sandbox::new();
    if let Some(url) = bucket {
        sandbox.set("BUCKET", &url);
    }
    let prepared = sandbox.start(servers).and_then(|()| sandbox.run(script));
    let result = prepared
        .map_err(|reason| format!("the fixture of `{}`: {reason}", examples[0].line))
        .and_then(|_| {
            examples
                .iter()
                .try_for_each(|one| sandbox.check(one).map_err(|reason| format!("$ {}\n{reason}", one.line)))
        });
    result.map_err(|reason| {
        reason + fs::read_to_string(sandbox.home.file("brokers.log")).unwrap_or_default().as_str()
    })
}

fn needs_bucket(example: &Example) -> bool {
    example.line.contains("s3://") || FIXTURES[example.fixture()].2 == Servers::TwoClasses
}

/// Skips the examples that need something that this machine lacks.
fn skip_examples(all: &mut Vec<Example>, reason: &str, needs: impl Fn(&Example) -> bool) {
    if all.iter().any(&needs) {
        not_run(reason);
        all.retain(|example| !needs(example));
    }
}

#[test]
#[ignore = "needs an object store and jq: ./test main"]
fn examples_work() {
    let is_optional = module_path!().starts_with("optional");
    let mut all = if is_optional { examples(&["sql"]) } else { examples(&[]) };
    assert!(all.len() > if is_optional { 5 } else { 100 }, "only {} examples were found", all.len());
    if cfg!(not(feature = "iceberg")) {
        skip_examples(&mut all, "the build lacks the feature iceberg", |one: &Example| {
            one.page.starts_with("iceberg")
        });
    }
    for program in ["jq", "man"] {
        if Command::new(program).arg("--version").output().is_err() {
            let needs = |one: &Example| {
                [" | ", " && "].iter().any(|sign| one.line.contains(&format!("{sign}{program} ")))
            };
            skip_examples(&mut all, &format!("{program} is not installed"), needs);
        }
    }
    let s3 = all.iter().any(needs_bucket).then(Server::s3);
    if let Some(Err(reason)) = &s3 {
        skip_examples(&mut all, reason, needs_bucket);
    }
    let url = s3.as_ref().and_then(|s3| s3.as_ref().ok()).map(Server::url);

    let groups = all.chunk_by(|one, next| one.fixture() == next.fixture() && !one.starts_broker());
    let queue = Mutex::new(groups.enumerate().collect::<Vec<_>>());
    let failures = Mutex::new(Vec::new());
    let next = || queue.lock().unwrap().pop();
    thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| {
                while let Some((index, group)) = next() {
                    let bucket =
                        url.as_ref().map(|url| url.replacen("klamm?", &format!("klamm/help{index}?"), 1));
                    if let Err(reason) = run_together(group, bucket) {
                        failures.lock().unwrap().push(reason);
                    }
                }
            });
        }
    });
    let failures: Vec<String> = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn wrong_examples_are_caught() {
    let refusal = |line: &str| {
        let example = Example { page: String::new(), line: line.to_owned() };
        example.script().and_then(|_| Sandbox::new().run(&example.as_config_check())).unwrap_err()
    };
    assert!(refusal("klamm --listen 0.0.0.0:9092 --data /data").contains("--insecure"));
    for line in [
        "klamm --seeds elsewhere",
        "klamm -c peer.listen=b:9093",
        "klamm --store gs://b",
        "klamm --data /var",
    ] {
        assert!(refusal(line).ends_with("is not in PLACEHOLDERS"), "{line}");
    }
}
