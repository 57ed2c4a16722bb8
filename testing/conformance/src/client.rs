//! The clients that take commands: one process each, a line of JSON in, a line of JSON out (see README.md).

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::{Read, Record, TempDir, Tool, process};

const RESPONSE_LIMIT: Duration = Duration::from_secs(180);

/// A running client of some language.
#[derive(Debug)]
pub struct Client {
    tool: Tool,
    child: Child,
    stdin: ChildStdin,
    responses: Receiver<String>,
    dir: TempDir,
}

/// The client said that the broker (or the client itself) refused.
#[derive(Debug)]
pub struct Refusal {
    /// Kafka's error code, if the client reports it.
    pub code: Option<i64>,
    /// The client's error message.
    pub error: String,
    /// The feature that the library lacks, if that is the cause.
    pub unsupported: Option<String>,
}

impl Client {
    /// Starts `tool` against the broker at `address`.
    pub fn start(tool: Tool, address: &str) -> Client {
        Client::start_with(tool, address, &[])
    }

    /// The same; it calls itself `id`.
    pub fn start_named(tool: Tool, address: &str, id: &str) -> Client {
        Client::start_with(tool, address, &[("KLAMM_CONFORMANCE_CLIENT_ID", id)])
    }

    /// The same, and it logs in: `ca`, and `mechanism`, `user` and `password`, or `certificate`, `key` and `both` (in one file).
    pub fn start_as(tool: Tool, address: &str, login: &Value) -> Client {
        Client::start_with(tool, address, &[("KLAMM_CONFORMANCE_LOGIN", &login.to_string())])
    }

    fn start_with(tool: Tool, address: &str, variables: &[(&str, &str)]) -> Client {
        let dir = TempDir::new();
        let log = File::create(dir.file("log")).expect("a log");
        let mut child = tool
            .command()
            .arg(address)
            .envs(variables.iter().copied())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .unwrap_or_else(|e| panic!("cannot start {tool:?}: {e}"));
        let stdin = child.stdin.take().expect("piped");
        let stdout = BufReader::new(child.stdout.take().expect("piped"));
        let (line, responses) = mpsc::channel();
        thread::spawn(move || stdout.lines().map_while(Result::ok).for_each(|text| drop(line.send(text))));
        Client { tool, child, stdin, responses, dir }
    }

    /// Which client it is.
    pub fn tool(&self) -> Tool {
        self.tool
    }

    /// Sends a command, `{"do": …}`, and waits for its response.
    ///
    /// # Errors
    /// If the client reports a failure.
    ///
    /// # Panics
    /// When it gives no response within 180 s; the message has the end of its log.
    pub fn try_call(&mut self, command: Value) -> Result<Value, Refusal> {
        let sent = writeln!(self.stdin, "{command}").and_then(|()| self.stdin.flush());
        let response = match sent {
            Ok(()) => self.responses.recv_timeout(RESPONSE_LIMIT).map_err(|e| e.to_string()),
            Err(e) => Err(e.to_string()),
        };
        let response =
            response.unwrap_or_else(|e| panic!("{:?} on {command}: {e}\n{}", self.tool, self.log()));
        let response: Value = serde_json::from_str(&response)
            .unwrap_or_else(|e| panic!("{:?} on {command} answered {response:?}: {e}", self.tool));
        match response["ok"].as_bool() {
            Some(true) => Ok(response),
            _ => Err(Refusal {
                code: response["code"].as_i64(),
                error: response["error"].to_string(),
                unsupported: response["unsupported"].as_str().map(str::to_owned),
            }),
        }
    }

    /// [`Client::try_call`] for a command that must succeed.
    ///
    /// # Panics
    /// When it does not.
    pub fn call(&mut self, command: Value) -> Value {
        let shown = command.to_string();
        self.try_call(command)
            .unwrap_or_else(|refusal| panic!("{:?} on {shown}: {refusal:?}\n{}", self.tool, self.log()))
    }

    /// Produces `records` to partition 0 of `topic`; `how` has more fields of the command. Gives the offsets that the
    /// client reports.
    pub fn produce(&mut self, topic: &str, records: &[Record], how: Value) -> Vec<i64> {
        let command = self.with_records("produce", topic, records, how);
        let response = self.call(command);
        response["offsets"].as_array().expect("offsets").iter().map(|o| o.as_i64().unwrap_or(-1)).collect()
    }

    fn with_records(&self, what: &str, topic: &str, records: &[Record], how: Value) -> Value {
        let path = self.dir.file("to-produce");
        Record::write_all(&path, records);
        let mut command = json!({"do": what, "topic": topic, "records": path});
        command.as_object_mut().expect("an object").extend(how.as_object().expect("an object").clone());
        command
    }

    /// Produces `records` to partition 0 of `topic` in a transaction; `how` has the other fields of the command.
    ///
    /// # Errors
    /// If the client reports a failure.
    pub fn transact(&mut self, topic: &str, records: &[Record], how: Value) -> Result<(), Refusal> {
        let command = self.with_records("transact", topic, records, how);
        self.try_call(command).map(drop)
    }

    /// Reads `count` records of partition 0 of `topic` from `start` (`"earliest"` or an offset).
    pub fn consume(&mut self, topic: &str, start: impl Into<Value>, count: usize) -> Vec<Read> {
        self.consume_as(topic, start, count, false)
    }

    /// [`Client::consume`], with `committed` without the records of open and aborted transactions.
    pub fn consume_as(
        &mut self,
        topic: &str,
        start: impl Into<Value>,
        count: usize,
        committed: bool,
    ) -> Vec<Read> {
        let path = self.dir.file("consumed");
        self.call(json!({
            "do": "consume", "topic": topic, "start": start.into(), "count": count, "records": path,
            "committed": committed,
        }));
        Read::read_all(&path)
    }

    /// [`Client::consume`] from the start, as a consumer in `rack`. Only [`Tool::Confluent`] knows racks.
    pub fn consume_in_rack(&mut self, topic: &str, rack: &str, count: usize) -> Vec<Read> {
        let path = self.dir.file("consumed");
        self.call(json!({"do": "consume", "topic": topic, "rack": rack, "count": count, "records": path}));
        Read::read_all(&path)
    }

    /// The offset at `at`: `"earliest"`, `"latest"` or a timestamp in ms.
    pub fn offset_at(&mut self, topic: &str, at: impl Into<Value>) -> i64 {
        let response = self.call(json!({"do": "offsets", "topic": topic, "at": at.into()}));
        response["offset"].as_i64().expect("an offset")
    }

    fn log(&self) -> String {
        let text = fs::read(self.dir.file("log")).unwrap_or_default();
        let end = &text[text.len().saturating_sub(4000)..];
        format!("--- log of {:?}:\n{}", self.tool, String::from_utf8_lossy(end))
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        process::end(&mut self.child);
    }
}
