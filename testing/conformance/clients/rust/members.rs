//! Members of groups: each reads in a task of its own, which takes commands between two polls.

use std::{collections::BTreeMap, time::Duration};

use klamm_client::{At, Client, Error, GroupConsumer, GroupEvent, GroupOptions, Isolation, TopicPartition};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use crate::{Command, No, Response};

/// Commands to a member, and where their responses go.
pub(crate) struct Member(mpsc::Sender<(Command, oneshot::Sender<Response>)>);

/// The events and the assignment that a member observed.
#[derive(Default)]
struct Seen {
    topic: String,
    assigned: Vec<TopicPartition>,
    events: Vec<Value>,
    records: Vec<(i32, i64)>,
    error: Option<String>,
}

impl Seen {
    fn event(&mut self, what: &str) {
        let partitions: Vec<_> = self.assigned.iter().map(|of| of.partition).collect();
        self.events.push(json!([what, partitions]));
    }

    fn take(&mut self, polled: Result<GroupEvent, Error>, is_joined: bool) {
        match polled {
            Ok(GroupEvent::Assigned(partitions)) => {
                self.assigned = partitions;
                self.event("assigned");
            }
            Ok(GroupEvent::Fetched(all)) => {
                for fetched in all {
                    let partition = fetched.of.partition;
                    self.records.extend(fetched.records.iter().map(|record| (partition, record.offset)));
                }
            }
            Err(error) => self.error = Some(error.to_string()),
        }
        if !is_joined && !self.assigned.is_empty() {
            self.event("revoked");
            self.assigned.clear();
        }
    }
}

pub(crate) async fn act(
    client: &Client,
    members: &mut BTreeMap<String, Member>,
    command: Command,
) -> Response {
    if command.r#do == "join" {
        if command.protocol != "classic" {
            return Err(No::Unsupported("the consumer protocol"));
        }
        if command.strategy != "range" {
            return Err(No::Unsupported("other strategies than range"));
        }
        if command.instance.is_some() {
            return Err(No::Unsupported("static members"));
        }
        let (commands, queue) = mpsc::channel(1);
        members.insert(command.member.clone(), Member(commands));
        tokio::spawn(read(client.clone(), command, queue));
        return Ok(json!({}));
    }
    let name = command.member.clone();
    let gone = || Error::Other(format!("there is no member {name}"));
    let member = members.get(&name).ok_or_else(gone)?;
    let (responder, response) = oneshot::channel();
    member.0.send((command, responder)).await.map_err(|_| gone())?;
    response.await.map_err(|_| gone())?
}

async fn read(
    client: Client,
    join: Command,
    mut queue: mpsc::Receiver<(Command, oneshot::Sender<Response>)>,
) {
    let options = GroupOptions {
        group: join.group.unwrap_or_default(),
        topics: vec![join.topic.clone()],
        reset: if join.reset == "latest" { At::Latest } else { At::Earliest },
        isolation: Isolation::ReadUncommitted,
        filter: None,
        session_timeout: Duration::from_millis(join.session_ms),
        rebalance_timeout: Duration::from_secs(30),
        commit_every: join.auto_commit.then_some(Duration::from_millis(500)),
        bytes_max: None,
    };
    let mut consumer = GroupConsumer::new(client, options);
    let mut seen = Seen { topic: join.topic, ..Seen::default() };
    loop {
        // Whoever joins is not disturbed: it would begin again.
        let can_wait = seen.error.is_some() || consumer.is_joined();
        let command = tokio::select! { biased;
            command = queue.recv(), if can_wait => command,
            polled = consumer.poll(), if seen.error.is_none() => {
                seen.take(polled, consumer.is_joined());
                continue;
            }
        };
        let Some((command, responder)) = command else { return };
        let leaves = command.r#do == "leave";
        let _ = responder.send(obey(&mut consumer, &seen, &command).await);
        if leaves {
            return;
        }
    }
}

async fn obey(consumer: &mut GroupConsumer, seen: &Seen, command: &Command) -> Response {
    let of = |partition: i32| TopicPartition::new(&seen.topic, partition);
    let named = || -> Vec<_> {
        let numbers = command.partitions.as_array().into_iter().flatten();
        numbers.map(|number| of(number.as_i64().expect("a partition") as i32)).collect()
    };
    match &*command.r#do {
        "state" => {
            let assigned: Vec<_> = seen.assigned.iter().map(|of| of.partition).collect();
            return Ok(json!({
                "assigned": assigned, "events": seen.events, "records": seen.records, "error": seen.error,
            }));
        }
        "pause" => consumer.pause(&named()),
        "resume" => consumer.resume(&named()),
        "seek" => consumer.seek(&of(command.partition), command.offset),
        "commit" => {
            for (partition, offset, metadata) in &command.offsets {
                if metadata.as_ref().is_some_and(|text| !text.is_empty()) {
                    return Err(No::Unsupported("metadata of offsets"));
                }
                consumer.read_up_to(&of(*partition), *offset);
            }
            consumer.commit().await?;
        }
        "leave" => consumer.leave().await?,
        other => return Err(Error::Other(format!("unknown command: {other}")).into()),
    }
    Ok(json!({}))
}
