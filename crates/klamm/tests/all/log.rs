//! Tests of the running binary's log: the events that it records, in both formats, and the escaping of names that clients choose.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    process::{Command, Stdio},
};

use klamm_protocol::{
    DeleteTopicsRequest, FetchRequest, JoinGroupRequest, ProduceRequest, Request, encode_request_frame,
    fetch::{FetchPartition, FetchTopic},
    join_group::JoinGroupRequestProtocol,
};
use klamm_testing::{TempDir, command, eventually, free_address};

use crate::{KLAMM, common::serve};

mod identity;

/// Text that would color a terminal and forge a log line if it were not escaped.
const LOG_INJECTION: &str = "\x1b[31m\r\nfake line";

/// A broker whose log is read while it runs.
struct Broker {
    running: Option<klamm_testing::Broker>,
    address: String,
    folder: TempDir,
}

impl Broker {
    fn start(settings: &[&str]) -> Self {
        let address = free_address();
        let mut broker = Self { running: None, address, folder: TempDir::new() };
        broker.launch(settings);
        broker
    }

    fn launch(&mut self, settings: &[&str]) {
        let serve = serve().args(["--listen", &self.address]).data(self.folder.file("data")).set(settings);
        let broker = serve.log(self.folder.file("log")).start();
        self.address.clone_from(&broker.address);
        self.running = Some(broker);
    }

    fn stop(&mut self) {
        self.running.take().expect("it runs").stop();
    }

    /// Runs a `klamm` command, and ignores its result.
    fn run(&self, line: &str, input: &str) {
        let mut klamm = Command::new(KLAMM);
        klamm.args(line.split(' ')).args(["-b", &self.address]);
        klamm.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = klamm.spawn().unwrap();
        // A command that fails early does not read its input, so the write may fail.
        let _ = child.stdin.take().expect("it is piped").write_all(input.as_bytes());
        child.wait().unwrap();
    }

    /// Sends a request with this client id, and waits for the response.
    fn send_request<R: Request>(&self, client: &str, version: i16, request: &R) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        let frame = encode_request_frame(version, 1, Some(client), request).unwrap().concat();
        stream.write_all(&frame).unwrap();
        stream.read_exact(&mut [0; 4]).expect("a response");
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.file("log")).unwrap()
    }

    /// Waits for a log line that contains all of `parts`, and returns it.
    fn wait_for_line(&self, parts: &[&str]) -> String {
        eventually(|| {
            let log = self.log();
            let line = log.lines().find(|line| parts.iter().all(|part| line.contains(part)));
            line.map(str::to_owned).ok_or_else(|| format!("no line has {parts:?}:\n{log}"))
        })
    }

    fn count(&self, part: &str) -> usize {
        self.log().lines().filter(|line| line.contains(part)).count()
    }
}

fn delete(topic: &str) -> DeleteTopicsRequest<'_> {
    DeleteTopicsRequest { topic_names: vec![topic.into()], timeout_ms: 1000, ..Default::default() }
}

#[test]
fn logs_broker_topic_and_group_events() {
    let settings = ["group.initial.rebalance.delay.ms=0", "group.min.session.timeout.ms=100"];
    let mut broker = Broker::start(&settings);
    broker.wait_for_line(&[
        " INFO ",
        "shard taken over shard=0 holds=metadata epoch=1 entries_replayed=1 took_ms=",
    ]);
    let version = concat!("broker started version=", env!("CARGO_PKG_VERSION"), " address=");
    // The line also has the default HTTP address, unless another process uses that port.
    broker.wait_for_line(&[
        " INFO ",
        version,
        &broker.address,
        " topics=0 partitions=0 groups=0 ",
        " took_ms=",
    ]);

    let by = " principal=User:ANONYMOUS client=klamm address=127.0.0.1:";
    broker.run("topic create orders -p 3 -c retention.ms=5000", "");
    let created = "topic created topic=orders partitions=3 configs=\"retention.ms=5000\"";
    broker.wait_for_line(&[" INFO ", created, by, " api=CreateTopics"]);
    broker.run("topic alter orders -p 4", "");
    broker.wait_for_line(&["partitions added topic=orders partitions=4 had=3", by]);
    broker.run("topic alter orders -c max.message.bytes=2000", "");
    broker
        .wait_for_line(&["topic configuration changed topic=orders configs=\"max.message.bytes=2000\"", by]);
    broker.run("produce made -q", "a\nb\n");
    broker.wait_for_line(&["topic created topic=made partitions=1", by, " api=Metadata"]);
    broker.run("produce orders -q", &"x".repeat(3000));
    broker.wait_for_line(&[
        " INFO ",
        "batch refused topic=orders partition=",
        " error=MESSAGE_TOO_LARGE why=\"batch of ",
    ]);

    broker.run("consume made --group readers --from-beginning --exit-eof", "");
    broker.wait_for_line(&["group rebalanced group=readers generation=1 members=1"]);
    broker.wait_for_line(&["group is empty group=readers generation=2"]);
    broker.run("group delete readers", "");
    broker.wait_for_line(&["group deleted group=readers", by]);
    let join = JoinGroupRequest {
        group_id: "short".into(),
        session_timeout_ms: 100,
        rebalance_timeout_ms: 100,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    broker.send_request("dies", 3, &join);
    let removed = "member removed from its group group=short member=dies-";
    broker.wait_for_line(&[
        removed,
        " why=\"no heartbeat within the session timeout\" client=dies address=127.0.0.1",
    ]);

    broker.run("topic delete made", "");
    broker.wait_for_line(&["topic deleted topic=made partitions=1", by]);
    broker.running = None; // Kills the broker, like `kill -9`.
    broker.launch(&settings);
    broker.wait_for_line(&["shard taken over shard=0 holds=metadata epoch=2"]);
    broker.wait_for_line(&["broker started", " topics=1 partitions=4 groups=1 "]);
    broker.stop();
    broker.wait_for_line(&[" INFO ", "broker stops", "signal=SIGTERM"]);
    broker.wait_for_line(&[" INFO ", "broker stopped took_ms="]);
    assert_eq!(broker.count(" ERROR "), 0, "nothing was wrong:\n{}", broker.log());
}

#[test]
fn refusals_are_limited_and_counted() {
    let mut broker = Broker::start(&[]);
    for _ in 0..50 {
        broker.send_request("x topic=other", 1, &delete("none"));
    }
    let refused = "request refused api=DeleteTopics version=1 error=UNKNOWN_TOPIC_OR_PARTITION";
    broker.wait_for_line(&[refused, " client=\"x topic=other\" address="]);
    let bad = ProduceRequest { acks: 7, timeout_ms: 1000, ..Default::default() };
    broker.send_request("y", 9, &bad);
    broker.stop();
    assert_eq!(broker.count("request refused api="), 10, "{}", broker.log());
    broker.wait_for_line(&["more requests were refused, not logged one by one count=40"]);
}

#[test]
fn clients_cannot_forge_log_lines() {
    for format in ["klamm.log.format=text", "klamm.log.format=json"] {
        let mut broker = Broker::start(&[format, "klamm.log=debug"]);
        broker.send_request(LOG_INJECTION, 1, &delete(LOG_INJECTION));
        broker.wait_for_line(&["request refused", "DeleteTopics", "\\u001b[31m\\r\\nfake line"]);
        broker.wait_for_line(&["DEBUG", "request answered", "DeleteTopics", "\\u001b[31m\\r\\nfake line"]);
        broker.stop();
        let log = broker.log();
        assert!(!log.contains(['\x1b', '\r']) && !log.contains("\nfake line"), "{log}");
    }
}

#[test]
fn the_json_log_has_one_object_per_line() {
    let mut broker = Broker::start(&["klamm.log.format=json", "klamm.log=trace"]);
    broker.run("topic create orders -p 3", "");
    broker.send_request(LOG_INJECTION, 1, &delete(LOG_INJECTION));
    broker.stop();
    let log = broker.log();
    let lines: Vec<serde_json::Value> =
        log.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"))).collect();
    let find = |message: &str| lines.iter().find(|line| line["message"] == message).expect(message);
    let created = find("topic created");
    assert_eq!((&created["level"], &created["topic"]), (&"INFO".into(), &"orders".into()));
    assert_eq!((&created["partitions"], &created["client"]), (&3.into(), &"klamm".into()));
    assert!(created["timestamp"].is_string() && created["target"].is_string(), "{created}");
    assert_eq!(find("request refused")["client"], LOG_INJECTION);

    // A startup error is logged as JSON too.
    let mut second = command(KLAMM);
    second.args(["serve", "--listen", "127.0.0.1:0", "-c", "klamm.log.format=json", "--data"]);
    let output = second.arg(broker.folder.file("log")).output().unwrap();
    let logged: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
    assert!(!output.status.success() && logged["level"] == "ERROR", "{logged}");
    assert!(logged["message"].as_str().is_some_and(|why| why.contains("data folder")), "{logged}");
}

/// Returns the first string literal in a log macro's arguments that is not the value of a field.
fn message_of_call(arguments: &str) -> Option<&str> {
    let mut pieces = arguments.split('"');
    loop {
        let (before, literal) = (pieces.next()?, pieces.next()?);
        if !before.ends_with("= ") {
            return Some(literal);
        }
    }
}

#[test]
fn the_page_on_the_log_matches_the_source() {
    let root = klamm_testing::in_repository("");
    let page = fs::read_to_string(root.join("docs/reference/log.md")).unwrap();
    let (mut folders, mut sources) = (vec![root.join("crates")], String::new());
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(folder).unwrap().map(|item| item.unwrap().path()) {
            match path.extension() {
                _ if path.is_dir() && !path.ends_with("tests") => folders.push(path),
                Some(kind) if kind == "rs" => sources.push_str(&fs::read_to_string(path).unwrap()),
                _ => {}
            }
        }
    }
    let (_, table) = page.split_once("## What to do").expect("the table has a heading");
    let rows: Vec<_> =
        table.lines().filter_map(|line| line.strip_prefix("| `")?.split(" | ").next()).collect();
    assert!(rows.len() > 20, "{rows:?}");
    let documented: Vec<_> =
        rows.iter().flat_map(|row| row.split("`, `")).map(|line| line.trim_matches(['`', '…'])).collect();
    let messages_of =
        |name: &str| sources.split(name).skip(1).filter_map(message_of_call).collect::<Vec<_>>();
    let problems = [messages_of("warn!("), messages_of("error!(")].concat();
    let logged = [problems.concat(), messages_of("info!(").concat()].concat();
    for message in &documented {
        // A search of all sources is slow, and only needed for a message that is defined outside its call.
        assert!(logged.contains(message) || sources.contains(message), "no code logs {message:?}");
    }
    // A message that is only a placeholder, such as "{reason}", can't be checked.
    let messages = problems.into_iter().filter(|message| message.contains(' '));
    let missing: Vec<_> =
        messages.filter(|message| !documented.iter().any(|row| message.contains(row))).collect();
    assert!(missing.is_empty(), "docs/reference/log.md has no row for {missing:#?}");
}

#[test]
fn fetch_wait_time_does_not_count_as_slow() {
    let mut broker = Broker::start(&["klamm.log.slow.request.ms=1"]);
    broker.run("topic create wide -p 10000", "");
    broker.wait_for_line(&[" INFO ", "slow request api=CreateTopics client=klamm address=", " took_ms="]);
    let partitions = vec![FetchPartition { partition_max_bytes: 1000, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "wide".into(), partitions, ..Default::default() }];
    let fetch =
        FetchRequest { max_wait_ms: 10_000, min_bytes: 1, max_bytes: 1000, topics, ..Default::default() };
    broker.send_request("patient", 11, &fetch);
    broker.stop();
    let slow = broker.log().lines().find(|line| line.contains("api=Fetch")).map(str::to_owned);
    let took_ms = |line: &str| line.rsplit_once("took_ms=").and_then(|(_, ms)| ms.parse::<f64>().ok());
    assert!(slow.is_none_or(|line| took_ms(&line).is_some_and(|ms| ms < 8000.0)), "{}", broker.log());
}
