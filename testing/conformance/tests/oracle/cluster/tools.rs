//! Kafka's command line tools. Their output becomes JSON with the protocol's field names, so that it is compared like a response.
//!
//! A row's name is `TOOL: PHASE: WHAT`.

use std::fs;

use klamm_conformance::{Client, TempDir, Tool};
use serde_json::{Map, Value, json};

use super::brokers::ADMIN;
use super::survey::{Role, Survey};
use super::{controller, transactions};

/// The tools' labels of values that `normal.rs` has rules for, and the protocol's names for them.
const FIELDS: [(&str, &str); 17] = [
    ("Coordinator", "nodeId"),
    ("CoordinatorId", "nodeId"),
    ("NodeId", "nodeId"),
    ("broker", "nodeId"),
    ("id", "nodeId"),
    ("Leader", "leaderId"),
    ("LeaderId", "leaderId"),
    ("Replicas", "replicaNodes"),
    ("Isr", "isrNodes"),
    ("Elr", "eligibleLeaderReplicas"),
    ("LastKnownElr", "lastKnownElr"),
    ("CurrentVoters", "currentVoters"),
    ("ClusterId", "clusterId"),
    ("TopicId", "topicId"),
    ("ProducerId", "producerId"),
    ("log_dirs", "logDir"),
    ("size", "partitionSize"),
];

/// The labels of values that depend on the moment. Only their sign is compared.
const MOMENTARY: [&str; 8] = [
    "LeaderEpoch",
    "HighWatermark",
    "LogEndOffset",
    "Lag",
    "MaxFollowerLag",
    "MaxFollowerLagTimeMs",
    "TransactionDurationMs",
    "Duration(min)",
];

/// The first columns of the tools' tables.
const TABLE_STARTS: [&str; 5] = ["TransactionalId", "CoordinatorId", "ProducerId", "NodeId", "Topic"];

/// The starts of lines that are not compared: stack frames, and a list of broker ids that the next line repeats as JSON.
const SKIPPED_LINES: [&str; 3] = ["at ", "... ", "Received log directory information from brokers"];

/// One JVM that runs the tools against a cluster.
struct Tools<'a> {
    survey: &'a mut Survey,
    client: Client,
    folder: TempDir,
}

impl<'a> Tools<'a> {
    fn start(survey: &'a mut Survey) -> Self {
        let (client, folder) = (Client::start(Tool::JavaTools, survey.address(Role::Leader)), TempDir::new());
        let login = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
             org.apache.kafka.common.security.plain.PlainLoginModule required username=\"{ADMIN}\" password=\"{ADMIN}\";\n"
        );
        fs::write(folder.file("login"), login).expect("a file in a temporary folder");
        Self { survey, client, folder }
    }

    /// Runs a command line, and keeps its output and its exit status as a row.
    fn run(&mut self, what: &str, command: &str) {
        let (tool, arguments) = command.split_once(' ').expect("a tool and its arguments");
        let login = self.folder.file("login").display().to_string();
        let arguments: Vec<_> =
            ["--command-config", login.as_str()].into_iter().chain(arguments.split(' ')).collect();
        let response = self.client.call(json!({"do": "tool", "tool": tool, "args": arguments}));
        let mut output = parse(response["out"].as_str().expect("text"));
        output["exit"] = response["exit"].clone();
        let row = format!("{tool}: {}: {what}", self.survey.phase());
        self.survey.at(Role::Leader).keep(row, json!(command), "Tool", output);
    }

    /// Runs a reassignment of partition 0, and waits for its end.
    fn reassign(&mut self, what: &str, topic: &str, replicas: &[Role]) {
        let partition = json!({"topic": topic, "partition": 0, "replicas": self.survey.ids(replicas)});
        let plan = self.folder.file("plan");
        fs::write(&plan, json!({"version": 1, "partitions": [partition]}).to_string())
            .expect("a temporary file");
        let command = format!("reassign --reassignment-json-file {}", plan.display());
        self.run(&format!("{what}, execute"), &format!("{command} --execute"));
        if replicas.contains(&Role::FirstKilled) {
            // The tool has refused the plan, because it names a broker that is down.
            let request = controller::reassign(topic, Some(&self.survey.ids(replicas)));
            self.survey.call(Role::Leader, what, "AlterPartitionReassignments", request);
        }
        controller::await_reassignments(self.survey);
        self.run(&format!("{what}, verify"), &format!("{command} --verify --preserve-throttles"));
    }
}

pub(crate) fn offline_partition(survey: &mut Survey, topic: &str) {
    let (what, mut tools) = ("an offline partition", Tools::start(survey));
    tools.run(what, &format!("topics --describe --unavailable-partitions --topic {topic}"));
    tools.run(what, &format!("log-dirs --describe --topic-list {topic}"));
    tools.run(what, &format!("leader-election --election-type unclean --topic {topic} --partition 0"));
}

pub(crate) fn rows(survey: &mut Survey) {
    let (roles, live) = (survey.roles(), survey.live_roles());
    let single = survey.topic("tools single", &[Role::Leader]);
    let topic = survey.topic("tools", &roles);
    let name = transactions::begin_at(survey, Role::Leader, &topic).name;
    let mut tools = Tools::start(survey);
    tools.run("a topic", &format!("topics --describe --topic {topic}"));
    tools
        .run("under-replicated", &format!("topics --describe --under-replicated-partitions --topic {topic}"));
    tools.run("a topic", &format!("log-dirs --describe --topic-list {topic}"));
    tools.run("status", "metadata-quorum describe --status");
    tools.run("replication", "metadata-quorum describe --replication");
    tools.run("list", &format!("transactions list --transactional-id-pattern {name}"));
    tools.run("describe", &format!("transactions describe --transactional-id {name}"));
    // With a timeout of 0, the tool queries the coordinator about every open transaction.
    let find_hanging = "transactions find-hanging --max-transaction-timeout 0";
    tools.run("find-hanging in a topic", &format!("{find_hanging} --topic {topic}"));
    for role in &live {
        let id = tools.survey.id(*role);
        tools.run(&format!("find-hanging at {role}"), &format!("{find_hanging} --broker-id {id}"));
        let command =
            format!("transactions describe-producers --broker-id {id} --topic {topic} --partition 0");
        tools.run(&format!("describe-producers at {role}"), &command);
    }
    tools.run("abort", &format!("transactions abort --topic {topic} --partition 0 --start-offset 0"));
    let elect = format!("leader-election --election-type preferred --topic {topic} --partition 0");
    tools.run("the preferred leader leads", &elect);
    let mut reordered = roles;
    reordered.swap(0, 1);
    tools.reassign("another order", &topic, &reordered);
    tools.run("another preferred leader", &elect);
    tools.survey.await_leader(&topic, reordered[0], live.len());
    tools.run("after an election", &format!("topics --describe --topic {topic}"));
    tools.reassign("another broker", &single, &[Role::Controller]);
    if live.len() == 3 {
        tools.reassign("more replicas", &single, &[Role::Controller, Role::Leader, Role::Follower]);
    }
    tools.run("list", "reassign --list");
}

/// Splits a tool's output into `rows`, which are its tables' rows, labelled values and JSON documents, and other `lines`.
fn parse(output: &str) -> Value {
    let (mut rows, mut lines, mut columns) = (Vec::new(), Vec::new(), Vec::new());
    let is_compared =
        |line: &&str| !line.is_empty() && !SKIPPED_LINES.iter().any(|start| line.starts_with(start));
    for line in output.lines().map(str::trim).filter(is_compared) {
        let cells: Vec<_> = line.split('\t').map(str::trim).collect();
        let labelled: Option<Vec<_>> = cells.iter().map(|cell| cell.split_once(':')).collect();
        if let Ok(document @ Value::Object(_)) = serde_json::from_str(line) {
            rows.push(document);
        } else if cells.len() > 1 && TABLE_STARTS.contains(&cells[0]) {
            lines.push(cells.join(" "));
            columns = cells;
        } else if !columns.is_empty() {
            rows.push(object(columns.iter().copied().zip(cells)));
        } else if let Some(pairs) = labelled.filter(|pairs| pairs[0].0.chars().all(char::is_alphabetic)) {
            rows.push(object(pairs.into_iter()));
        } else {
            lines.push(line.to_owned());
        }
    }
    json!({"rows": with_field_names("", rows.into()), "lines": lines})
}

fn object<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Value {
    let entry = |(label, text): (&str, &str)| {
        let text = text.trim();
        let is_list = ["Replicas", "Isr", "Elr", "LastKnownElr"].contains(&label);
        let value = serde_json::from_str(&if is_list { format!("[{text}]") } else { text.to_owned() });
        (label.to_owned(), value.unwrap_or_else(|_| json!(text)))
    };
    pairs.map(entry).collect::<Map<_, _>>().into()
}

fn with_field_names(label: &str, value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let entry = |(label, value): (String, Value)| {
                let field = FIELDS
                    .iter()
                    .find(|(known, _)| *known == label)
                    .map_or(label.as_str(), |(_, field)| field);
                (field.to_owned(), with_field_names(&label, value))
            };
            fields.into_iter().map(entry).collect::<Map<_, _>>().into()
        }
        Value::Array(items) => items.into_iter().map(|item| with_field_names(label, item)).collect(),
        Value::Number(number) if MOMENTARY.contains(&label) && number.is_u64() => json!("not negative"),
        other => other,
    }
}
