//! Tests of the command-line tools as a user runs them: the built binary, against a broker of the same binary on a free port.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpListener,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use klamm_testing::{Process, Serve, Signal, TempDir, command, servers::free_port, wait_until};

use crate::{KLAMM, common::serve};

mod apply;
mod clients;
mod compose;
mod config_files;
mod copy;
mod folders;
mod groups;
mod guards;
mod hints;
mod image;
mod kafka_logins;
mod key_stores;
mod machine;
mod mirror_arguments;
mod mirror_tokens;
mod pipes;
mod produce;
mod produce_files;
#[cfg(feature = "grpc")]
mod round_trip;
mod schemas;
mod sql_feature;
mod tokens;

const LIMIT: Duration = Duration::from_secs(30);

/// A broker process. Dropping it kills the process and removes its data directory.
struct Broker {
    _process: Process,
    address: String,
    _folder: TempDir,
}

impl Broker {
    fn start() -> Self {
        Self::with(&[])
    }

    /// Starts a broker with these additional flags.
    fn with(flags: &[&str]) -> Self {
        Self::on_new_data(serve().set(["klamm.log=error", "group.initial.rebalance.delay.ms=0"]).args(flags))
    }

    /// Starts a broker on a new data directory.
    fn on_new_data(serve: Serve) -> Self {
        let folder = TempDir::new();
        let klamm_testing::Broker { process, address, .. } = serve.data(folder.path()).start();
        Self { _process: process, address, _folder: folder }
    }

    /// Runs a command whose arguments are separated by `|`. Returns standard output, standard error, and whether it succeeded.
    fn run(&self, line: &str, input: &[u8]) -> (String, String, bool) {
        let words: Vec<_> = line.split('|').map(str::trim).filter(|word| !word.is_empty()).collect();
        run(klamm().env("KLAMM_BOOTSTRAP", &self.address).args(words), input)
    }

    /// Runs a shell line in which `klamm` is the built binary. Returns the same as [`Broker::run`].
    fn shell(&self, line: &str, input: &[u8]) -> (String, String, bool) {
        let folder = Path::new(KLAMM).parent().expect("it lies in a folder").display();
        let path = format!("{folder}:{}", std::env::var("PATH").unwrap_or_default());
        run(command("sh").args(["-c", line]).env("PATH", path).env("KLAMM_BOOTSTRAP", &self.address), input)
    }

    /// Runs a command that must succeed, and returns its standard output. Arguments are separated by `|`.
    fn run_ok(&self, line: &str, input: impl AsRef<[u8]>) -> String {
        let (out, err, succeeded) = self.run(line, input.as_ref());
        assert!(succeeded, "{line}: {err}");
        out
    }

    /// Runs a command that must fail, and returns its standard error without the line that names the cluster.
    fn run_err(&self, line: &str) -> String {
        let (_, err, succeeded) = self.run(line, b"");
        let err = err
            .strip_prefix("cluster: ")
            .and_then(|rest| rest.split_once('\n'))
            .map_or(&*err, |(_, rest)| rest);
        assert!(!succeeded && err.starts_with("klamm: "), "{line}: {err}");
        err.to_owned()
    }
}

fn klamm() -> Command {
    command(KLAMM)
}

fn run(command: &mut Command, input: &[u8]) -> (String, String, bool) {
    let mut process = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    // A command that fails early does not read its input, so the write may fail.
    let _ = process.stdin.take().expect("it is piped").write_all(input);
    let output = process.wait_with_output().expect("it ends");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    (text(output.stdout), text(output.stderr), output.status.success())
}

/// Encodes a text as PowerShell saves it: in UTF-16, with a byte order mark.
fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Starts a server that is not a Kafka broker, and returns its address. It sends `response` to each client and closes the connection.
fn non_kafka_server(response: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            // Read the request first: closing a socket with unread bytes would reset the connection.
            let _ = client.read(&mut [0; 1000]);
            let _ = client.write_all(response);
        }
    });
    address
}

#[test]
fn creates_alters_and_deletes_topics() {
    let broker = Broker::start();
    let created = broker.run_ok("topic|create|orders|-p|3|-c|max.message.bytes=100000", "");
    assert_eq!(created, "created topic orders with 3 partitions\n");
    assert_eq!(broker.run_ok("topic|create|one", ""), "created topic one with 1 partition\n");
    let list = broker.run_ok("topic|list", "");
    assert_eq!(
        list,
        "TOPIC   PARTITIONS  REPLICAS\none              1         1\norders           3         1\n"
    );
    let described = broker.run_ok("topic|describe|orders", "");
    assert!(described.starts_with("orders (id ") && described.contains("PARTITION  LEADER"), "{described}");
    let json: serde_json::Value = serde_json::from_str(&broker.run_ok("topic|describe|-o|json", "")).unwrap();
    assert_eq!(
        (json[1]["topic"].as_str(), json[1]["partitions"].as_array().unwrap().len()),
        (Some("orders"), 3)
    );

    let error = broker.run_err("topic|create|orders");
    assert!(error.contains("can't create topic orders: TOPIC_ALREADY_EXISTS"), "{error}");
    broker.run_ok("topic|create|orders|--if-not-exists", "");
    assert!(broker.run_err("topic|create|x|-c|no.such.key=1").contains("no.such.key"));
    assert!(broker.run_err("topic|alter|orders").contains("nothing to alter"));
    broker.run_ok("topic|alter|orders|--delete-config|max.message.bytes", "");
    assert!(broker.run_ok("topic|describe|orders", "").ends_with("configuration: all defaults\n"));
    let error = broker.run_err("topic|alter|orders|--delete-config|retention");
    assert!(error.contains("topic orders has no configuration retention; "), "{error}");
    assert_eq!(broker.run_ok("topic|delete|orders|one", "").lines().count(), 2);
    assert!(broker.run_err("topic|delete|orders").contains("UNKNOWN_TOPIC_OR_PARTITION"));
    assert!(broker.run_err("topic|describe|orders").contains("there is no topic orders"));
    assert_eq!(broker.run_ok("topic|list|-o|json", ""), "[]\n");
}

#[test]
fn consumes_the_produced_records() {
    let broker = Broker::start();
    broker.run_ok("topic|create|numbers|-p|3", "");
    let numbers: Vec<String> = (1..=20_000).map(|number| number.to_string()).collect();
    let (_, message, succeeded) = broker.run("produce|numbers", numbers.join("\n").as_bytes());
    assert!(succeeded && message.starts_with("20000 records to numbers, "), "{message}");
    let mut got: Vec<String> = broker.run_ok("consume|numbers|-e", "").lines().map(str::to_owned).collect();
    got.sort_by_key(|number| number.parse::<u32>().unwrap());
    assert_eq!(got, numbers);
    assert_eq!(broker.run_ok("consume|numbers|-c|7", "").lines().count(), 7);
    assert_eq!(broker.run_ok("consume|numbers|-o|end|-e", ""), "");

    // Records with the same key go to the same partition, which Java's murmur2 hash chooses.
    broker.run_ok("topic|create|keys|-p|4", "");
    broker.run_ok("produce|keys|-K|:|-q", "a:1\nb:2\na:3\n\nnokey\n");
    let all = broker.run_ok("consume|keys|-e|-f|%k %s %p %o\\n", "");
    let of = |key: &str| all.lines().filter(|line| line.starts_with(key)).collect::<Vec<_>>();
    assert_eq!((all.lines().count(), of("a ").len(), of(" nokey").len()), (4, 2, 1), "{all}");
    assert_eq!(of("a ")[0].split(' ').nth(2), of("a ")[1].split(' ').nth(2));
}

#[test]
fn offsets_formats_and_codecs() {
    let broker = Broker::start();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let topic = format!("t-{codec}");
        broker.run_ok(&format!("produce|{topic}|-K|:|-H|a=b|-H|c|-z|{codec}|-q"), "k1:v1\nk2:\n:v3\n");
        let all = broker.run_ok(&format!("consume|{topic}|-e|-f|%t[%p]@%o %k(%K)=%s(%S) %h %%\\n"), "");
        let line = |offset, record| format!("{topic}[0]@{offset} {record} a=b,c=NULL %\n");
        let expected = [line(0, "k1(2)=v1(2)"), line(1, "k2(2)=(0)"), line(2, "(0)=v3(2)")].concat();
        assert_eq!(all, expected, "{codec}");
    }
    assert_eq!(broker.run_ok("consume|t-none|-e|-o|-1", ""), "v3\n");
    assert_eq!(broker.run_ok("consume|t-none|-o|1|-c|1|-K|/", ""), "k2/\n");
    assert_eq!(broker.run_ok("consume|t-none|-e|-o|s@1|-D|;", ""), "v1;;v3;");
    assert_eq!(broker.run_ok("consume|t-none|-e|-o|s@2100-01-01", ""), "");
    broker.run_ok("produce|nulls|-Z|-K|:|-D|;|-q", "k:;:v");
    assert_eq!(broker.run_ok("consume|nulls|-e|-f|%k=%s |-Z", ""), "k=NULLNULL=v");
    assert!(broker.run_err("consume|t-none|-o|9").contains("which goes from 0 to 3"));
    assert!(broker.run_err("consume|t-none|-p|5").contains("has no partition 5; it has 1"));
    assert!(broker.run_err("consume|none|-e").contains("there is no topic none"));
    assert!(broker.run_err("consume|t-none|-f|%x").contains("unknown token %x"));
}

#[test]
fn json_round_trips() {
    let broker = Broker::start();
    let line =
        r#"{"key":"k","value":"é","headers":[["h","1"],["h",null]],"timestamp":1790000000000,"partition":1}"#;
    broker.run_ok("topic|create|json|-p|2|-c|retention.ms=-1", "");
    broker
        .run_ok("produce|json|--json|-q", format!("{line}\n{{\"value_base64\":\"/w==\",\"partition\":0}}\n"));
    let all = broker.run_ok("consume|json|-e|--json", "");
    assert!(all.contains("\"value_base64\":\"/w==\"") && all.contains("\"value\":\"é\""), "{all}");
    broker.run_ok("topic|create|again|-p|2|-c|retention.ms=-1", "");
    broker.run_ok("produce|again|--json|--keep-partitions|-q", &all);
    let sorted = |text: String| {
        let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    let again = broker.run_ok("consume|again|-e|--json", "").replace("\"again\"", "\"json\"");
    assert_eq!(sorted(again), sorted(all));

    let (_, message, succeeded) =
        broker.run("produce|json|--json", b"{\"value\":1}\nnonsense\n{\"valeu\":1}\n");
    assert!(
        !succeeded && message.contains("line 2: not JSON") && message.contains("line 3: unknown field"),
        "{message}"
    );
    assert!(
        message.contains("1 record to json") && message.ends_with("klamm: 1 record sent, 2 failed\n"),
        "{message}"
    );
}

#[test]
fn reports_connection_and_produce_errors() {
    let broker = Broker::start();
    let unreachable = run(klamm().args(["topic", "list", "-b", "127.0.0.1:1"]), b"").1;
    assert!(unreachable.starts_with("klamm: can't connect to 127.0.0.1:1: "), "{unreachable}");
    assert!(run(klamm().args(["topic", "list", "-b", "a b"]), b"").1.contains("expected HOST:PORT"));
    for (service, cause) in
        [(&b""[..], "closed by the peer"), (b"HTTP/1.1 400 Bad Request\r\n\r\n", "it speaks HTTP")]
    {
        let address = non_kafka_server(service);
        for line in ["topic|list", "consume|t", "consume|t|--group|g", "produce|t", "group|delete|g"] {
            let message = run(klamm().args(line.split('|')).args(["-b", &address]), b"x\n").1;
            let expected = format!(
                "klamm: can't connect to {address}: the server does not respond as a Kafka broker ({cause}); "
            );
            assert!(message.lines().last().unwrap().starts_with(&expected), "{line}: {message}");
        }
    }
    broker.run_ok("produce|t|-q", "a\n");
    let (_, message, succeeded) = broker.run("produce|t|-p|7", b"x\n");
    assert!(!succeeded && message.contains("topic t has no partition 7; it has 1"), "{message}");
    let long = "x".repeat(2_000_000);
    let (_, message, succeeded) = broker.run("produce|t", long.as_bytes());
    assert!(
        !succeeded
            && message.contains("MESSAGE_TOO_LARGE")
            && message.ends_with("klamm: 0 records sent, 1 failed\n"),
        "{message}"
    );
}

#[test]
fn teams_and_roles_without_an_authorizer_name_the_remedy() {
    let broker = Broker::start();
    for line in ["team|create|red|--member|alice", "role|list", "role|add|red|alice"] {
        let error = broker.run_err(line);
        let steps =
            ["first add your user to super.users", "then restart the brokers with authorization=acls"];
        assert!(steps.iter().all(|step| error.contains(step)), "{line}: {error}");
    }
}

#[test]
fn an_unreachable_advertised_address_is_named_as_the_cause() {
    let broker = Broker::with(&["-c", "advertised.address=127.0.0.1:1"]);
    let message = broker.run_err("group|list");
    let hint = format!("the broker at {} sends clients there: check its advertised.address", broker.address);
    assert!(
        message.starts_with("klamm: can't connect to 127.0.0.1:1: ") && message.contains(&hint),
        "{message}"
    );
}

#[test]
fn deleting_a_topic_stops_its_consumers() {
    let broker = Broker::start();
    for line in ["consume t", "consume t --group g --from-beginning"] {
        broker.run_ok("produce|t|-q", "a\n");
        let mut process = klamm()
            .args(line.split(' '))
            .args(["-b", &broker.address])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        process.stdout.as_mut().unwrap().read_exact(&mut [0; 2]).unwrap();
        broker.run_ok("topic|delete|t", "");
        let output = process.wait_with_output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && message.contains("klamm: there is no topic t at "),
            "{line}: {message}"
        );
    }
}

#[test]
fn consume_exits_quietly_when_stdout_is_closed() {
    let broker = Broker::start();
    broker.run_ok("produce|t|-q", "0123456789\n".repeat(100_000));
    let mut process = klamm()
        .args(["consume", "t", "-e", "-b", &broker.address])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut first = [0; 10];
    process.stdout.take().unwrap().read_exact(&mut first).unwrap();
    let output = process.wait_with_output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}

#[test]
fn the_configuration_is_shown_and_checked() {
    let show =
        run(klamm().env("KLAMM_NODE_ID", "7").args(["config", "print", "-c", "num.partitions=3"]), b"").0;
    let line = |key: &str| {
        let line = show.lines().find(|line| line.starts_with(key)).unwrap_or_default();
        line.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(line("node.id"), "node.id 7 environment variable KLAMM_NODE_ID");
    assert_eq!(line("num.partitions"), "num.partitions 3 flag -c");
    assert_eq!(line("listen"), "listen 127.0.0.1:9092 default");
    let (message, _, succeeded) = run(klamm().args(["config", "check"]), b"");
    assert!(succeeded && message.starts_with("the configuration is good"), "{message}");
    let (_, message, succeeded) = run(klamm().args(["config", "check", "-c", "num.partition=3"]), b"");
    assert!(!succeeded && message.contains("did you mean num.partitions?"), "{message}");
}

#[test]
fn max_connections_is_fitted_to_the_open_file_limit() {
    let with_few_files = |words: &str| {
        let mut shell = command("sh");
        shell.args(["-c", &format!("ulimit -n 3000; exec {KLAMM} {words}")]);
        shell
    };
    let (show, _, succeeded) = run(&mut with_few_files("config print"), b"");
    let line = show.lines().find(|line| line.starts_with("max.connections ")).unwrap_or_default();
    let words: Vec<_> = line.split_whitespace().collect();
    assert!(
        succeeded && words.join(" ").ends_with(" 2000 default, fitted to the limit of 3000 open files"),
        "{show}"
    );

    let folder = TempDir::new();
    let log = folder.path().join("said");
    let mut serve = with_few_files(&format!(
        "serve --listen 127.0.0.1:0 --data {}",
        folder.path().join("data").display()
    ));
    let mut process = Process::spawn(serve.stderr(std::fs::File::create(&log).unwrap())).unwrap();
    process.ready(LIMIT).expect("it serves");
    let log = std::fs::read_to_string(log).unwrap();
    let log_line = log.lines().find(|line| line.contains("leaves 2000 for connections")).unwrap_or_default();
    assert!(log_line.contains(" INFO "), "{log}");
}

#[test]
fn dev_leaves_no_files() {
    let temp = TempDir::new();
    let mut dev = klamm();
    dev.args(["dev", "--listen", "127.0.0.1:0"]).env("TMPDIR", temp.path());
    let mut process = Process::spawn(&mut dev).unwrap();
    let address = process.ready(LIMIT).unwrap();
    let run_tool = |words: &[&str], input: &[u8]| run(klamm().args(words).args(["-b", &address]), input);
    assert!(run_tool(&["produce", "made"], b"a\n").2, "topics are made");
    assert_eq!(run_tool(&["consume", "made", "-e"], b"").0, "a\n");
    process.signal(Signal::INT).unwrap();
    assert!(process.wait(LIMIT).expect("it ends").success());
    assert_eq!(std::fs::read_dir(temp.path()).unwrap().count(), 0, "its folder is gone");
}

#[test]
fn groups_resume_from_committed_offsets() {
    let broker = Broker::start();
    let lines: String = (0..200).map(|number| format!("{number}\n")).collect();
    broker.run_ok("topic|create|read", "");
    broker.run_ok("produce|read", &lines);
    assert_eq!(broker.run_ok("consume|read|--group|readers|--from-beginning|--exit-eof", ""), lines);
    broker.run_ok("produce|read", "more\n");
    let lag = broker.run_ok("group|lag|readers", "");
    assert!(lag.lines().last().is_some_and(|line| line.ends_with("200  201    1")), "{lag}");
    assert_eq!(broker.run_ok("consume|read|--group|readers|--exit-eof", ""), "more\n");
    let list = broker.run_ok("group|list", "");
    assert!(list.contains("readers") && list.contains("Empty"), "{list}");
    broker.run_ok("group|reset|readers|--topic|read|--to|earliest|--execute", "");
    assert!(broker.run_ok("group|lag|readers", "").lines().last().is_some_and(|line| line.ends_with("201")));
    let (_, message, succeeded) = broker.run("group|reset|readers|--topic|read|--to|offset|500", b"");
    assert!(
        succeeded && message.starts_with("offset 500 is beyond the end of read[0]; using 201\n"),
        "{message}"
    );
    broker.run_ok("group|delete|readers", "");
    assert!(!broker.run_ok("group|list", "").contains("readers"));
    assert!(broker.run_err("group|lag|readers").contains("there is no group readers"));

    // A member that found nothing to read still commits its start position.
    assert_eq!(broker.run_ok("consume|read|--group|late|--exit-eof", ""), "");
    broker.run_ok("produce|read|-q", "between two members\n");
    assert_eq!(broker.run_ok("consume|read|--group|late|--exit-eof", ""), "between two members\n");

    // Deleting a topic deletes its committed offsets, but not the group.
    broker.run_ok("consume|read|--group|old|--from-beginning|-c|1", "");
    broker.run_ok("topic|delete|read", "");
    assert_eq!(broker.run_ok("group|lag|old", ""), "group old has no committed offsets\n");
    assert!(broker.run_ok("group|describe|old", "").ends_with("\ngroup old has no committed offsets\n"));
    assert_eq!(broker.run_ok("group|lag|old|-o|json", ""), "[]\n");
}

#[test]
fn contexts_select_the_cluster() {
    let (broker, home) = (Broker::start(), TempDir::new());
    let context = |line: &str| {
        let mut command = klamm();
        command.env("XDG_CONFIG_HOME", home.path()).env_remove("KLAMM_BOOTSTRAP").args(line.split(' '));
        let (out, err, ok) = run(&mut command, b"");
        if ok { Ok(out) } else { Err(err) }
    };
    let ok = |line: &str| context(line).unwrap_or_else(|err| panic!("{line}: {err}"));
    ok(&format!("context set here -b {}", broker.address));
    ok("context set nowhere -b 127.0.0.1:1 --as alice:secret");
    assert!(context("topic list").is_err(), "the last one is in use");
    ok("topic create orders --context here");
    ok("context use here");
    assert!(ok("topic list").contains("orders"));
    let list = ok("context list");
    assert!(list.contains("alice") && !list.contains("secret"), "{list}");
    ok("context delete here");
    assert!(context("topic list --context here").is_err_and(|err| err.contains("there is no context here")));
    assert!(context("context set other").is_err_and(|err| err.contains("-b HOST:PORT")));
}

/// Starts the broker as Testcontainers' Kafka module starts an image: it sets these variables, calls this script, and waits for this line.
#[test]
fn a_broker_starts_like_a_kafka_image_under_testcontainers() {
    let (folder, ports) = (TempDir::new(), [(); 2].map(|()| free_port()));
    let path = format!("{}:{}", Path::new(KLAMM).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let (script, stdout) = (klamm_testing::in_repository("deploy/kafka-run"), folder.file("told"));
    let mut start = command("sh");
    start.args(["-c", &format!("exec {} > {}", script.display(), stdout.display())]);
    let of_image =
        include_str!("../../../../deploy/Dockerfile").lines().find_map(|line| line.strip_prefix("ENV "));
    start.envs(of_image.expect("the image has variables").split(' ').filter_map(|pair| pair.split_once('=')));
    start
        .env("PATH", path)
        .env("KLAMM_DATA", folder.file("default"))
        .env("KAFKA_LOG_DIRS", folder.file("volume"))
        .env("TMPDIR", folder.path());
    start.env("KLAMM_HTTP", "").env("KAFKA_NODE_ID", "1").env("KAFKA_PROCESS_ROLES", "broker,controller");
    start.env(
        "KAFKA_LISTENERS",
        format!("PLAINTEXT://:{},BROKER://:{},CONTROLLER://:9094", ports[0], ports[1]),
    );
    start.env(
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
        "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    );
    start
        .env("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER")
        .env("KAFKA_INTER_BROKER_LISTENER_NAME", "BROKER");
    start.env(
        "KAFKA_ADVERTISED_LISTENERS",
        format!("PLAINTEXT://localhost:{},BROKER://other:{}", ports[0], ports[1]),
    );
    start.env("KAFKA_NUM_PARTITIONS", "3").env("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0");
    let _process = Process::spawn(&mut start).expect("it starts");
    wait_until("the broker is ready", || {
        fs::read_to_string(&stdout)
            .is_ok_and(|stdout| stdout.contains("Transitioning from RECOVERY to RUNNING"))
    });
    let address = format!("localhost:{}", ports[0]);
    let run = |line: &str| {
        let (out, err, succeeded) =
            run(klamm().env("KLAMM_BOOTSTRAP", &address).args(line.split(' ')), b"hello");
        assert!(succeeded, "{line}: {err}");
        out
    };
    run("produce greetings");
    assert_eq!(run("consume greetings -e"), "hello\n");
    assert!(folder.file("volume").exists() && !folder.file("default").exists());
    assert!(run("topic list").contains("greetings           3"));
}
