//! Tests that a client over its quota gets a throttle time and a delayed next response, while other clients are not delayed.

use std::process::Command;
use std::time::{Duration, Instant};

use klamm_conformance::{Raw, Server, batch, records, run, run_klamm, to_fetch, to_produce};
use klamm_protocol::{
    ApiVersionsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, ErrorCode,
    MetadataRequest, create_partitions::CreatePartitionsTopic, create_topics::CreatableTopic,
};
use klamm_testing::free_address;
use serde_json::{Value, json};

/// Bytes a second. Ten seconds' worth may come at once.
const RATE: usize = 10_000;

fn klamm(server: &Server, line: &str) {
    let words: Vec<_> = line.split(' ').chain(["-b", server.addr()]).collect();
    run_klamm(&words, &[]).expect_success(line);
}

fn connect(server: &Server, client_id: &str) -> Raw {
    let mut raw = Raw::connect(server.addr());
    raw.client_id = client_id.to_owned();
    raw
}

#[test]
fn producers_wait() {
    let server = Server::start(&[]);
    klamm(&server, &format!("quota set --client greedy --produce {RATE}"));
    let value = "v".repeat(22 * RATE);
    let produce = to_produce("limited", 0, batch(&[&value]));
    let call = || ApiVersionsRequest {
        client_software_name: "t".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };

    let (mut modest, mut greedy) = (connect(&server, "modest"), connect(&server, "greedy"));
    modest.create("limited", 1, &[]);
    assert_eq!(modest.call(9, &produce).throttle_time_ms, 0);
    let began = Instant::now();
    let response = greedy.call(9, &produce);
    assert!(began.elapsed() < Duration::from_secs(10), "the answer comes at once");
    assert!((6_000..=13_000).contains(&response.throttle_time_ms), "{}", response.throttle_time_ms);
    modest.call(4, &call());
    assert!(began.elapsed() < Duration::from_secs(10), "another client does not wait");
    greedy.call(4, &call());
    assert!(began.elapsed() > Duration::from_secs(11), "the client waits: {:?}", began.elapsed());
}

#[test]
fn raising_a_quota_ends_the_throttling() {
    let server = Server::start(&[]);
    connect(&server, "unlimited").create("limited", 1, &[]);
    let is_throttled_at = |rate: usize| {
        klamm(&server, &format!("quota set --client limited --produce {rate}"));
        let produce = to_produce("limited", 0, batch(&["v".repeat(60 * RATE)]));
        connect(&server, "limited").call(9, &produce).throttle_time_ms > 0
    };
    assert!(is_throttled_at(RATE));
    assert!(!is_throttled_at(1000 * RATE));
}

#[test]
fn consumers_wait() {
    let server = Server::start(&[]);
    klamm(&server, &format!("quota set --client thirsty --fetch {RATE}"));
    let (mut modest, mut thirsty) = (connect(&server, "modest"), connect(&server, "thirsty"));
    modest.create("filled", 1, &[]);
    modest.call(9, &to_produce("filled", 0, batch(&["v".repeat(12 * RATE)])));
    let fetch = to_fetch("filled", 0, 0);
    assert_eq!(modest.call(12, &fetch).throttle_time_ms, 0);
    let began = Instant::now();
    let throttle_ms = thirsty.call(12, &fetch).throttle_time_ms;
    assert!((1_500..=3_000).contains(&throttle_ms), "{throttle_ms}");
    thirsty.call(9, &MetadataRequest::default());
    assert!(began.elapsed() > Duration::from_millis(1_400), "the client waits: {:?}", began.elapsed());
}

#[test]
fn fetches_are_capped_and_reconnecting_gains_nothing() {
    let server = Server::start(&[]);
    klamm(&server, &format!("quota set --client limited --fetch {RATE}"));
    let mut unlimited = connect(&server, "unlimited");
    unlimited.create("backlog", 1, &[]);
    for seconds in [4, 4, 60, 4] {
        unlimited.append("backlog", 0, batch(&["v".repeat(seconds * RATE)]));
    }
    let fetch = |offset| {
        let response = connect(&server, "limited").call(12, &to_fetch("backlog", 0, offset));
        (records(&response.responses[0].partitions[0]).len(), response.throttle_time_ms > 0)
    };
    assert_eq!(fetch(0), (2, false), "ten seconds' worth at most");
    assert_eq!(fetch(2), (1, true), "a larger batch does not block its consumer");
    assert_eq!(fetch(3), (0, true), "the quota is overdrawn");
    assert_eq!(records(&unlimited.fetch("backlog", 0, 0)).len(), 4);
}

#[test]
fn busy_clients_wait() {
    let server = Server::start(&[]);
    klamm(&server, "quota set --client busy --requests 0.000001");
    connect(&server, "modest").create("worked", 1, &[]);
    let (mut busy, began) = (connect(&server, "busy"), Instant::now());
    let throttle_ms = [(); 3].map(|()| busy.call(9, &MetadataRequest::default()).throttle_time_ms);
    assert!(began.elapsed() > Duration::from_millis(900), "the client waits: {:?}", began.elapsed());
    assert!(
        (500..=1_000).contains(&throttle_ms[2]),
        "the response reports at most a second: {throttle_ms:?}"
    );
}

/// Each request has its own connection, because a throttled one would wait.
#[test]
fn changes_of_partitions_are_refused_or_wait() {
    const EXCEEDED: ErrorCode = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
    let server = Server::start(&[]);
    klamm(&server, "quota set --client restless --mutations 0.1");
    connect(&server, "modest").create("there", 1, &[]);
    let create = |version, name: &'static str| {
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: 6,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        let response = connect(&server, "restless").call(version, &request);
        (response.topics[0].error_code, response.throttle_time_ms > 10_000)
    };
    assert_eq!(create(7, "first"), (ErrorCode::NONE, false), "who has no debt may make one");
    assert_eq!(create(7, "second"), (EXCEEDED, true));
    assert_eq!(create(7, "there"), (ErrorCode::TOPIC_ALREADY_EXISTS, false));
    let topics = vec![CreatePartitionsTopic { name: "there".into(), count: 2, assignments: None }];
    let grow = CreatePartitionsRequest { topics, timeout_ms: 10_000, validate_only: false };
    assert_eq!(connect(&server, "restless").call(3, &grow).results[0].error_code, EXCEEDED);
    let delete =
        DeleteTopicsRequest { topic_names: vec!["there".into()], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(connect(&server, "restless").call(5, &delete).responses[0].error_code, EXCEEDED);
    assert_eq!(create(5, "second"), (ErrorCode::NONE, true), "an old client does not know the error");
}

#[test]
fn the_command_line_tries_refused_changes_again() {
    let server = Server::start(&[]);
    klamm(&server, "quota set --client * --mutations 5");
    let began = Instant::now();
    for line in
        ["topic create large -p 55", "topic create one -p 5", "topic create two", "topic delete one two"]
    {
        klamm(&server, line);
    }
    assert!(began.elapsed() > Duration::from_secs(2));

    klamm(&server, "quota set --client * --mutations 0.01");
    klamm(&server, "topic create last");
    for line in [["create", "more"], ["delete", "last"]] {
        let response = run_klamm(&["topic", line[0], line[1], "-b", server.addr()], &[]).stderr;
        assert!(response.contains("quota"), "the wait would be too long: {response}");
    }
}

#[test]
fn http_refuses_changes_and_keeps_no_reader_waiting() {
    let http = free_address();
    let server = Server::start(&["-c", &format!("http={http}")]);
    klamm(&server, "quota set --client * --mutations 0.01");
    let status = |words: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-s", "-o/dev/null", "-w%{http_code}", &format!("{http}/api/v1/topics")]).args(words);
        String::from_utf8(curl.output().expect("curl runs").stdout).unwrap()
    };
    let began = Instant::now();
    assert_eq!(status(&["--json", r#"{"name": "first"}"#]), "201");
    assert_eq!(status(&["--json", r#"{"name": "second"}"#]), "429");
    assert_eq!([(); 10].map(|()| status(&[])), ["200"; 10]);
    assert!(began.elapsed() < Duration::from_secs(30), "each wait would take 5 s: {:?}", began.elapsed());
}

#[test]
fn encoding_by_rest_counts_for_the_request_quota() {
    let http = free_address();
    let server = Server::start(&["-c", &format!("http={http}")]);
    let post = |path: &str, body: Value| {
        let mut curl = Command::new("curl");
        curl.args(["-s", "--json", "@-", &format!("{http}{path}")]);
        let response = run(curl, body.to_string().into_bytes(), Duration::from_secs(60));
        String::from_utf8(response.expect_success(path)).unwrap()
    };
    let mut other = connect(&server, "other");
    other.create("numbers", 1, &[]);
    let minimums: Vec<Value> = (0..40).map(|number| json!({"minimum": -number})).collect();
    let schema = json!({"type": "array", "items": {"allOf": minimums}}).to_string();
    post("/subjects/numbers-value/versions", json!({"schemaType": "JSON", "schema": schema}));
    // The last record is refused, so there is no produce request that could be charged instead.
    let encode = |valid_count: usize| {
        let mut records = vec![json!({"value": vec![1; 10_000]}); valid_count];
        records.push(json!({"value": [-1]}));
        let refusal =
            post("/api/v1/topics/numbers/records", json!({"encode": {"value": {}}, "records": records}));
        assert!(refusal.contains(&format!("record {valid_count}: ")), "{refusal}");
    };
    // The broker parses the schema before the quota applies.
    encode(0);

    // The burst is 20 ms of work: more than the lookup of the schema takes, and far less than the encoding.
    klamm(&server, "quota set --client http --requests 0.2");
    encode(20);
    assert!(connect(&server, "http").call(9, &MetadataRequest::default()).throttle_time_ms > 0);
    assert_eq!(other.call(9, &MetadataRequest::default()).throttle_time_ms, 0);
    assert_eq!(other.end("numbers", 0), 0);
}

#[test]
fn connection_rate_is_limited_per_address() {
    let server = Server::start(&[]);
    klamm(&server, "quota set --address 127.0.0.1 --connections 1");
    let began = Instant::now();
    let mut open: Vec<_> = (0..30).map(|_| Raw::connect(server.addr())).collect();
    let served = open.iter_mut().filter_map(|raw| raw.try_call(0, &ApiVersionsRequest::default())).count();
    // Each second that passes allows one more.
    let most = 11 + began.elapsed().as_secs() as usize;
    assert!((5..=most).contains(&served), "ten seconds' worth, and not {served}");
}
