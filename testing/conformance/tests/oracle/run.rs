//! Sends the rows to one broker, and collects the responses.

use std::ops::{RangeFull, RangeInclusive};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{mem, thread};

use klamm_conformance::Raw;
use klamm_testing::{eventually, poll, wait_until};
use serde_json::{Value, json};

use crate::normal::Known;
use crate::schema::Api;
use crate::{reader, writer};

/// The errors of a broker that has just started, until its coordinators are loaded.
const NOT_READY: [&str; 3] = ["NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE", "COORDINATOR_LOAD_IN_PROGRESS"];
const READY_LIMIT: Duration = Duration::from_secs(30);
/// How long a broker says nothing until that is taken for its response.
const SILENCE: Duration = Duration::from_secs(5);

/// The versions of a row.
pub(crate) trait Versions {
    /// The first and the last.
    fn of(self, api: &Api) -> RangeInclusive<i16>;
}

impl Versions for i16 {
    fn of(self, _: &Api) -> RangeInclusive<i16> {
        self..=self
    }
}

impl Versions for RangeInclusive<i16> {
    fn of(self, _: &Api) -> RangeInclusive<i16> {
        self
    }
}

impl Versions for RangeFull {
    fn of(self, api: &Api) -> RangeInclusive<i16> {
        api.versions.0..=api.versions.1
    }
}

/// A response, ready to be compared.
#[derive(Debug, Clone)]
pub(crate) struct Response {
    /// `API vN: what the row is about`.
    pub(crate) row: String,
    /// The request that was sent.
    pub(crate) request: Value,
    /// The response without what differs by nature; a text if there was none.
    pub(crate) response: Value,
}

/// The responses of a run, in order. Shared, so that they outlive a run that fails.
pub(crate) type Responses = Arc<Mutex<Vec<Response>>>;

/// A connection of its own, for requests that wait for each other.
pub(crate) struct Line {
    raw: Raw,
    waits: Option<(String, &'static str, i16, Value)>,
}

/// A broker under question.
pub(crate) struct Run {
    address: String,
    line: Option<Line>,
    responses: Responses,
    pub(crate) known: Known,
}

impl Run {
    /// A run against `address`; the names that it makes end in `suffix`.
    pub(crate) fn new(address: &str, suffix: &str, responses: Responses) -> Run {
        let port = address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("HOST:PORT");
        let known = Known { port, suffix: suffix.into(), ..Default::default() };
        Run { address: address.into(), line: Some(Line::to(address)), responses, known }
    }

    /// A run of a user whose password is its name.
    pub(crate) fn logged_in(address: &str, suffix: &str, responses: Responses, user: &str) -> Run {
        let mut run = Run::new(address, suffix, responses);
        run.log_in(user);
        run
    }

    /// Goes on as another user, with a connection of its own.
    pub(crate) fn log_in(&mut self, user: &str) {
        self.line = Some(self.line());
        let chosen = self.prepare("SaslHandshake", 1, json!({"mechanism": "PLAIN"}));
        assert_eq!(chosen["errorCode"], "NONE", "{chosen}");
        let token = format!("\0{user}\0{user}").into_bytes();
        let known = self.prepare("SaslAuthenticate", 2, json!({"authBytes": token}));
        assert_eq!(known["errorCode"], "NONE", "{user}: {known}");
    }

    /// Runs a row: sends the request in each version, and keeps the responses for comparison. Returns the last.
    pub(crate) fn call(
        &mut self,
        row: &str,
        api: &'static str,
        versions: impl Versions,
        fields: Value,
    ) -> Value {
        let mut line = self.line.take().expect("one at a time");
        let mut last = Value::Null;
        for version in versions.of(Api::of(api)) {
            self.start(&mut line, row, api, version, fields.clone());
            last = self.finish(&mut line);
        }
        self.line = Some(line);
        last
    }

    /// [`Run::call`] once, for state that rows need; not compared.
    pub(crate) fn prepare(&mut self, api: &'static str, version: i16, fields: Value) -> Value {
        let (Ok(response) | Err(response)) = poll(READY_LIMIT, Duration::from_millis(50), || {
            let response = self.exchange(api, version, &fields);
            if is_not_ready(&response) { Err(response) } else { Ok(response) }
        });
        response
    }

    /// Sends a request and returns its response, even if a coordinator is not ready. It is not compared.
    pub(crate) fn exchange(&mut self, api: &'static str, version: i16, fields: &Value) -> Value {
        let line = self.line.as_mut().expect("one at a time");
        line.send(api, version, fields);
        line.receive(api, version)
    }

    /// Sends a request that gets no response.
    pub(crate) fn send(&mut self, api: &'static str, version: i16, fields: Value) {
        self.line.as_mut().expect("one at a time").send(api, version, &fields);
    }

    /// Another connection.
    pub(crate) fn line(&self) -> Line {
        Line::to(&self.address)
    }

    /// Opens another connection, and logs in on it.
    pub(crate) fn line_of(&mut self, user: &str) -> Line {
        let own = self.line.take();
        self.log_in(user);
        mem::replace(&mut self.line, own).expect("the new connection")
    }

    /// A row whose response comes later: see [`Run::finish`].
    pub(crate) fn start(&self, line: &mut Line, row: &str, api: &'static str, version: i16, fields: Value) {
        assert!(line.waits.is_none(), "{row}: the row before has no answer yet");
        line.send(api, version, &fields);
        line.waits = Some((row.into(), api, version, fields));
    }

    /// The response of the row that was started on `line`.
    pub(crate) fn finish(&mut self, line: &mut Line) -> Value {
        let (row, api, version, request) = line.waits.take().expect("a row was started");
        let mut response = line.receive(api, version);
        let deadline = Instant::now() + READY_LIMIT;
        // In a cluster, these errors are the proper response of a broker that is not the coordinator.
        while self.known.brokers.is_empty() && is_not_ready(&response) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(50));
            line.send(api, version, &request);
            response = line.receive(api, version);
        }
        if response == "closed" {
            *line = self.line();
        }
        self.keep(format!("{api} v{version}: {row}"), request, api, response.clone());
        response
    }

    /// The error of the row that was started on `line`, which may get no response at all. The line is of no more use.
    pub(crate) fn finish_or_silence(&mut self, line: &mut Line) {
        let (row, api, version, request) = line.waits.take().expect("a row was started");
        let code = match line.raw.is_silent_for(SILENCE) {
            true => json!("no answer"),
            false => line.receive(api, version)["errorCode"].clone(),
        };
        self.keep(format!("{api} v{version}: {row}"), request, api, json!({"errorCode": code}));
    }

    /// Like [`Run::finish`], but a broker that is silent until `deadline` gives "no answer". The line can't be used again.
    pub(crate) fn finish_by(&mut self, mut line: Line, deadline: Instant) {
        let limit = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        if line.raw.is_silent_for(limit) {
            let (row, api, version, request) = line.waits.take().expect("a row was started");
            self.keep(format!("{api} v{version}: {row}"), request, api, json!("no answer"));
        } else {
            self.finish(&mut line);
        }
    }

    /// Keeps a response that was made up of others.
    pub(crate) fn keep(&mut self, row: String, request: Value, api: &str, response: Value) {
        let response = self.known.normal(api, "", response);
        self.responses.lock().expect("not poisoned").push(Response { row, request, response });
    }

    /// Repeats a request until its response meets a condition. Kafka's brokers see a change a moment after its response.
    pub(crate) fn until(
        &mut self,
        api: &'static str,
        version: i16,
        fields: Value,
        is_there: impl Fn(&Value) -> bool,
    ) {
        eventually(|| {
            let response = self.prepare(api, version, fields.clone());
            if is_there(&response) { Ok(()) } else { Err(response) }
        });
    }

    /// A name that is this run's own.
    pub(crate) fn name(&self, name: &str) -> String {
        format!("{name}{}", self.known.suffix)
    }

    /// Makes a topic, and waits until it serves. Gives its name.
    pub(crate) fn topic(&mut self, name: &str, partitions: i32) -> String {
        self.topic_with(name, partitions, json!([]))
    }

    /// [`Run::topic`] with configurations.
    pub(crate) fn topic_with(&mut self, name: &str, partitions: i32, configs: Value) -> String {
        let name = self.name(name);
        let topic =
            json!({"name": name, "numPartitions": partitions, "replicationFactor": 1, "configs": configs});
        let made = self.prepare("CreateTopics", 7, json!({"timeoutMs": 10000, "topics": [topic]}));
        assert_eq!(made["topics"][0]["errorCode"], "NONE", "{made}");
        self.settle(&name);
        name
    }

    /// Waits until a new topic serves, and learns its id and epoch.
    pub(crate) fn settle(&mut self, name: &str) {
        eventually(|| {
            let request = json!({"topics": [{"name": name}], "allowAutoTopicCreation": false});
            let topic = self.prepare("Metadata", 12, request)["topics"][0].clone();
            let partitions = topic["partitions"].as_array().cloned().unwrap_or_default();
            let requested: Vec<_> = partitions
                .iter()
                .map(|partition| json!({"partitionIndex": partition["partitionIndex"], "timestamp": -1}))
                .collect();
            let request = json!({"replicaId": -1, "topics": [{"name": name, "partitions": requested}]});
            let ends = self.prepare("ListOffsets", 9, request)["topics"][0]["partitions"].clone();
            let serves =
                ends.as_array().is_some_and(|ends| ends.iter().all(|end| end["errorCode"] == "NONE"));
            if serves && !partitions.is_empty() {
                let id = topic["topicId"].as_str().expect("an id").to_owned();
                self.known.ids.insert(id, name.into());
                self.known.epoch = partitions[0]["leaderEpoch"].as_i64();
                return Ok(());
            }
            Err(format!("{topic} {ends}"))
        });
    }

    /// Deletes a topic, and waits until it is gone.
    pub(crate) fn delete(&mut self, name: &str) {
        self.prepare("DeleteTopics", 6, json!({"topics": [{"name": name}], "timeoutMs": 10000}));
        self.gone(name);
    }

    /// Waits until a topic is gone.
    pub(crate) fn gone(&mut self, name: &str) {
        let metadata = json!({"topics": [{"name": name}], "allowAutoTopicCreation": false});
        let partitions = json!([{"partitionIndex": 0, "timestamp": -1}]);
        let end = json!({"replicaId": -1, "topics": [{"name": name, "partitions": partitions}]});
        wait_until(&format!("{name} is deleted"), || {
            self.prepare("Metadata", 12, metadata.clone())["topics"][0]["errorCode"] != "NONE"
                && self.prepare("ListOffsets", 9, end.clone())["topics"][0]["partitions"][0]["errorCode"]
                    != "NONE"
        });
    }

    /// The id of a topic of this run.
    pub(crate) fn id(&self, name: &str) -> String {
        let (id, _) = self.known.ids.iter().find(|(_, known)| *known == name).expect("a topic of this run");
        id.clone()
    }

    /// The leader epoch of new topics.
    pub(crate) fn epoch(&self) -> i64 {
        self.known.epoch.expect("a topic was made")
    }

    /// Appends a batch with these values.
    pub(crate) fn append(&mut self, topic: &str, index: i32, values: &[&str]) {
        let batch = klamm_conformance::batch(values);
        let partition = json!({"index": index, "records": batch.to_vec()});
        let topic = json!({"name": topic, "partitionData": [partition]});
        let response =
            self.prepare("Produce", 9, json!({"acks": -1, "timeoutMs": 10000, "topicData": [topic]}));
        assert_eq!(response["responses"][0]["partitionResponses"][0]["errorCode"], "NONE", "{response}");
    }

    /// A new producer id.
    pub(crate) fn producer(&mut self) -> i64 {
        let request = json!({"transactionalId": null, "transactionTimeoutMs": 60000});
        let response = self.prepare("InitProducerId", 4, request);
        response["producerId"].as_i64().filter(|id| *id >= 0).unwrap_or_else(|| panic!("{response}"))
    }
}

impl Line {
    fn to(address: &str) -> Line {
        Line { raw: Raw::connect(address), waits: None }
    }

    fn send(&mut self, name: &str, version: i16, fields: &Value) {
        let api = Api::of(name);
        let mut frame = vec![];
        frame.extend(api.key.to_be_bytes());
        frame.extend(version.to_be_bytes());
        frame.extend(7_i32.to_be_bytes());
        frame.extend([0, 6]);
        frame.extend(b"oracle");
        if api.is_flexible(version) {
            frame.push(0);
        }
        frame.extend(writer::request(api, version, fields));
        self.raw.write(&(frame.len() as i32).to_be_bytes());
        self.raw.write(&frame);
    }

    fn receive(&mut self, name: &str, version: i16) -> Value {
        let Some(frame) = self.raw.frame() else { return json!("closed") };
        let api = Api::of(name);
        let mut body = &frame[4..];
        // An unknown version of ApiVersions gets a response in version 0, with a header that any client reads.
        let version = if name == "ApiVersions" && body[..2] == [0, 35] { 0 } else { version };
        if api.is_flexible(version) && name != "ApiVersions" {
            body = reader::skip_tags(body).unwrap_or_else(|what| panic!("{name} v{version}: {what}"));
        }
        reader::response(api, version, body).unwrap_or_else(|what| panic!("{name} v{version}: {what}"))
    }
}

fn is_not_ready(response: &Value) -> bool {
    match response {
        Value::String(text) => NOT_READY.contains(&text.as_str()),
        Value::Array(items) => items.iter().any(is_not_ready),
        Value::Object(fields) => fields.values().any(is_not_ready),
        _ => false,
    }
}
