//! Our own client against a broker: commands in, responses out (see testing/conformance/README.md).
#![allow(clippy::disallowed_methods, reason = "a program beside the broker")]

mod members;
mod records;

use std::{collections::BTreeMap, env, fs, path::PathBuf};

use klamm_client::{At, Client, Error, Login, NewTopic, Options, TopicPartition};
use klamm_env::Env;
use klamm_security::Mechanism;
use klamm_tls::{Connector, Identity, Trust};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};

/// One line of input: what to do, and all that any command may need, with the defaults of the README.
#[derive(Debug, Deserialize)]
#[serde(default)]
struct Command {
    r#do: String,
    topic: String,
    partition: i32,
    /// A number for `create`, a list for `pause` and `resume`.
    partitions: Value,
    configs: BTreeMap<String, String>,
    records: PathBuf,
    compression: String,
    acks: String,
    idempotence: bool,
    start: Value,
    at: Value,
    count: usize,
    committed: bool,
    member: String,
    transactional_id: String,
    end: String,
    group: Option<String>,
    offsets: Vec<(i32, i64, Option<String>)>,
    protocol: String,
    strategy: String,
    instance: Option<String>,
    reset: String,
    auto_commit: bool,
    session_ms: u64,
    offset: i64,
}

impl Default for Command {
    fn default() -> Self {
        let no = String::new;
        Self {
            r#do: no(),
            topic: no(),
            partition: 0,
            partitions: 1.into(),
            configs: BTreeMap::new(),
            records: PathBuf::new(),
            compression: "none".to_owned(),
            acks: "all".to_owned(),
            idempotence: false,
            start: "earliest".into(),
            at: Value::Null,
            count: 0,
            committed: false,
            member: no(),
            transactional_id: no(),
            end: no(),
            group: None,
            offsets: vec![],
            protocol: "classic".to_owned(),
            strategy: "range".to_owned(),
            instance: None,
            reset: "earliest".to_owned(),
            auto_commit: false,
            session_ms: 6000,
            offset: 0,
        }
    }
}

/// Why there is no response.
enum No {
    Failed(Error),
    Unsupported(&'static str),
}

impl From<Error> for No {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

type Response = Result<Value, No>;

/// The client, and what commands left behind.
struct Peer {
    client: Client,
    producers: BTreeMap<String, records::Transactional>,
    members: BTreeMap<String, members::Member>,
}

impl Peer {
    async fn act(&mut self, command: Command) -> Response {
        match &*command.r#do {
            "produce" => records::produce(&self.client, &command).await,
            "consume" => records::consume(&self.client, &command).await,
            "transact" => records::transact(&self.client, &mut self.producers, &command).await,
            "wake" => records::wake(&self.client, &command).await,
            "offsets" => {
                let of = TopicPartition::new(&command.topic, command.partition);
                self.client.topic(&command.topic, false).await?;
                let offsets = self.client.offsets([&of], at(&command.at), false).await?;
                Ok(json!({"offset": offsets[&of]}))
            }
            "create" => {
                let partitions = command.partitions.as_i64().map(|count| count as i32);
                let configs = command.configs.into_iter().collect();
                let new = NewTopic { name: command.topic, partitions, replicas: None, configs };
                self.client.create_topic(&new).await?;
                Ok(json!({}))
            }
            "delete" => {
                for (_, deleted) in self.client.delete_topics(&[command.topic]).await? {
                    deleted?;
                }
                Ok(json!({}))
            }
            "metadata" => self.metadata().await,
            "committed" => {
                let committed = self.client.committed(&command.group.unwrap_or_default(), None).await?;
                let of_topic = committed.iter().filter(|(of, _)| of.topic == command.topic);
                let offsets: Vec<_> =
                    of_topic.map(|(of, offset)| json!([of.partition, offset, ""])).collect();
                Ok(json!({"offsets": offsets}))
            }
            _ => members::act(&self.client, &mut self.members, command).await,
        }
    }

    async fn metadata(&self) -> Response {
        let topics = self.client.topics().await?;
        let topic = |topic: klamm_client::Topic| {
            let partitions: Vec<_> =
                topic.partitions.iter().map(|one| json!([one.index, one.leader])).collect();
            (topic.name, partitions.into())
        };
        let broker = |broker: &klamm_client::Broker| {
            let (host, port) = broker.address.rsplit_once(':').expect("HOST:PORT");
            json!([broker.id, host, port.parse::<u16>().expect("a port")])
        };
        let brokers: Vec<_> = self.client.known().brokers.values().map(broker).collect();
        Ok(json!({"brokers": brokers, "topics": topics.into_iter().map(topic).collect::<Map<_, _>>()}))
    }
}

fn at(value: &Value) -> At {
    match (value.as_str(), value.as_i64()) {
        (Some("earliest"), _) => At::Earliest,
        (_, Some(ms)) => At::Time(ms),
        _ => At::Latest,
    }
}

/// How to reach a broker, and to log in there as KLAMM_CONFORMANCE_LOGIN says.
fn options(bootstrap: String) -> Options {
    let client_id =
        env::var("KLAMM_CONFORMANCE_CLIENT_ID").unwrap_or_else(|_| "klamm-conformance".to_owned());
    let options = Options { bootstrap: vec![bootstrap], client_id, ..Options::default() };
    let Ok(text) = env::var("KLAMM_CONFORMANCE_LOGIN") else { return options };
    let response: Value = serde_json::from_str(&text).expect("JSON");
    let read =
        |name: &str| response[name].as_str().map(|path| fs::read(path).expect(name)).unwrap_or_default();
    let (ca, certificates, key) = (read("ca"), read("certificate"), read("key"));
    let identity = (!key.is_empty()).then_some(Identity { certificates: &certificates, key: &key });
    let tls = Connector::new(Trust::Only(&ca), identity).expect("certificates");
    let text = |name: &str| response[name].as_str().map(str::to_owned);
    let login = text("user").map(|user| Login {
        user,
        password: text("password").expect("a password"),
        mechanism: Mechanism::named(&text("mechanism").expect("a mechanism")),
    });
    Options { tls: Some(tls), login, ..options }
}

async fn carry_out(peer: &mut Peer, line: &str) {
    let responded = match serde_json::from_str::<Command>(line) {
        Ok(command) => peer.act(command).await,
        Err(error) => Err(Error::Other(format!("{line}: {error}")).into()),
    };
    let response = match responded {
        Ok(mut response) => {
            response["ok"] = true.into();
            response
        }
        Err(No::Unsupported(what)) => json!({"ok": false, "unsupported": what}),
        Err(No::Failed(error)) => {
            json!({"ok": false, "error": error.to_string(), "code": error.code().map(|code| code.0)})
        }
    };
    println!("{response}");
}

#[tokio::main]
async fn main() {
    let mut arguments = env::args().skip(1);
    let bootstrap = arguments.next().expect("usage: rust-client ADDRESS [COMMAND ...]");
    let client = Client::new(Env::os(), options(bootstrap));
    let mut peer = Peer { client, producers: BTreeMap::new(), members: BTreeMap::new() };
    let commands: Vec<_> = arguments.collect();
    for line in &commands {
        carry_out(&mut peer, line).await;
    }
    let mut lines = BufReader::new(stdin()).lines();
    while commands.is_empty()
        && let Ok(Some(line)) = lines.next_line().await
    {
        carry_out(&mut peer, &line).await;
    }
}
