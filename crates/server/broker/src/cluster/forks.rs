//! Forks of topics. A client asks for one by creating a topic with the configuration `klamm.fork`: `SOURCE` for all records that are
//! there now, `SOURCE@OFFSET` for those before an offset, `SOURCE@time=MS` for those before a time (in milliseconds since 1970).
//!
//! A fork shares stored batches with its source. Where the offset lies within a batch, the fork gets the first part of it as a
//! batch of its own. `leader` has what the leaders of the partitions do.

mod leader;

use std::sync::Arc;

use klamm_cluster::{Command, NewTopic, Topic, topic_config::Configs};
use klamm_model::{PartitionId, StorageClass};
use klamm_protocol::ErrorCode;

use crate::{
    Broker,
    auth::authorizer::Operation,
    cluster::{
        calls::ForkPoint,
        topics::{TopicError, created},
    },
    offsets_topic,
    request::{context::Incoming, errors},
};

/// The configuration that names the source. It is not kept.
pub(crate) const FORK: &str = "klamm.fork";

/// A value of [`FORK`] that can't be parsed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{FORK}={value} is invalid; write TOPIC, TOPIC@OFFSET or TOPIC@time=MILLISECONDS")]
struct InvalidFork {
    value: String,
}

/// A topic to fork.
pub(crate) struct Fork {
    pub(crate) source: Arc<Topic>,
    until: ForkPoint,
}

fn parse(value: &str) -> Result<(&str, ForkPoint), InvalidFork> {
    let Some((name, until)) = value.split_once('@') else { return Ok((value, ForkPoint::Now)) };
    let (number, until): (_, fn(i64) -> ForkPoint) = match until.strip_prefix("time=") {
        Some(time) => (time, ForkPoint::Time),
        None => (until, ForkPoint::Offset),
    };
    match number.parse() {
        Ok(number) if number >= 0 => Ok((name, until(number))),
        _ => Err(InvalidFork { value: value.to_owned() }),
    }
}

impl Fork {
    /// Takes the wish for a fork out of a new topic's configurations, and adds the source's.
    pub(crate) fn take(incoming: &Incoming, configs: &mut Configs) -> Result<Option<Self>, TopicError> {
        let Some(value) = configs.remove(FORK) else { return Ok(None) };
        let (name, until) = parse(&value).map_err(|error| (ErrorCode::INVALID_CONFIG, error.to_string()))?;
        let source = incoming.find(Operation::Read, name, klamm_protocol::Uuid::ZERO);
        let source = source.map_err(|code| (code, format!("can't fork topic '{name}': {}", code.text())))?;
        offsets_topic::require_stored(source.id, "forked")?;
        for (name, value) in &source.configs {
            configs.entry(name.clone()).or_insert_with(|| value.clone());
        }
        Ok(Some(Self { source, until }))
    }

    /// How many partitions the fork has.
    pub(crate) fn partitions(&self, asked: i32) -> Result<i32, TopicError> {
        let has = self.source.partitions.len() as i32;
        if asked == -1 || asked == has {
            return Ok(has);
        }
        let why = format!("a fork has as many partitions as its source, {has}");
        Err((ErrorCode::INVALID_PARTITIONS, why))
    }

    /// The storage class of a fork that does not choose.
    pub(crate) fn class(&self) -> StorageClass {
        self.source.class
    }
}

impl Broker {
    /// Creates a topic that begins with the records of another one.
    pub(crate) async fn fork_topic(self: &Arc<Self>, fork: &Fork, new: NewTopic) -> Result<(), TopicError> {
        let mut cuts = Vec::with_capacity(fork.source.partitions.len());
        for index in 0..fork.source.partitions.len() as i32 {
            let cut = self.cut(PartitionId { topic: fork.source.id, index }, fork.until).await;
            cuts.push(cut.map_err(|code| {
                (code, format!("partition {index} of topic '{}' can't be read", fork.source.name))
            })?);
        }
        let (name, id, source) = (new.name.clone(), new.id, fork.source.id);
        let end_offsets = cuts.iter().map(|cut| cut.end).collect();
        let failed = || errors::unfinished("the topic may have been created");
        let reply =
            self.change(id, Command::ForkTopic { source, new, end_offsets }).await.map_err(|_| failed())?;
        created(&name, reply)?;
        for (index, cut) in (0..).zip(cuts) {
            if let Some(batch) = cut.rest {
                self.append_own(PartitionId { topic: id, index }, batch).await.map_err(|_| failed())?;
            }
        }
        // Its storage class may be another one than its source's.
        self.wake_controller_tasks();
        Ok(())
    }
}

#[cfg(test)]
#[test]
fn sources_are_named() {
    assert_eq!(parse("orders"), Ok(("orders", ForkPoint::Now)));
    assert_eq!(parse("orders@17"), Ok(("orders", ForkPoint::Offset(17))));
    assert_eq!(parse("orders@time=1700000000000"), Ok(("orders", ForkPoint::Time(1_700_000_000_000))));
    for wrong in ["orders@", "orders@-1", "orders@noon", "orders@time=noon"] {
        assert!(parse(wrong).is_err(), "{wrong}");
    }
}
