//! Topic forks. A client requests a fork by creating a topic with the configuration `klamm.fork`. The value is `SOURCE` for all current
//! records, `SOURCE@OFFSET` for the records before an offset, or `SOURCE@time=MS` for the records before a time (in milliseconds since
//! 1970).
//!
//! A fork shares stored batches with its source. If the offset is inside a batch, the fork gets the first part of that batch as a batch of
//! its own. `leader` has the steps that run on the partitions' leaders.

mod leader;
mod separation;

use std::sync::Arc;

use klamm_cluster::{
    Command, NewTopic, Topic,
    topic_config::{Configs, ICEBERG_MODE, INTERNAL_KEYS, RETENTION_PAUSE},
};
use klamm_model::{PartitionId, StorageClass};
use klamm_protocol::ErrorCode;

use crate::{
    AdminService,
    auth::authorizer::Operation,
    cluster::{
        calls::ForkPoint,
        topics::{MAY_BE_CREATED, TopicError, create_reply_to_result},
    },
    concurrent::Concurrent,
    offsets_topic,
    request::{context::Incoming, errors},
};

/// The configuration key that names the source topic. It is not stored with the new topic.
pub(crate) const FORK_CONFIG_KEY: &str = "klamm.fork";

/// A value of [`FORK_CONFIG_KEY`] that can't be parsed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{FORK_CONFIG_KEY}={value} is invalid; write TOPIC, TOPIC@OFFSET or TOPIC@time=MILLISECONDS")]
struct InvalidForkConfig {
    value: String,
}

/// A requested fork: the source topic, and the point up to which its records are inherited.
pub(crate) struct Fork {
    pub(crate) source: Arc<Topic>,
    until: ForkPoint,
}

fn parse(value: &str) -> Result<(&str, ForkPoint), InvalidForkConfig> {
    let Some((name, until)) = value.split_once('@') else { return Ok((value, ForkPoint::Now)) };
    let (number, until): (_, fn(i64) -> ForkPoint) = match until.strip_prefix("time=") {
        Some(time) => (time, ForkPoint::Time),
        None => (until, ForkPoint::Offset),
    };
    match number.parse() {
        Ok(number) if number >= 0 => Ok((name, until(number))),
        _ => Err(InvalidForkConfig { value: value.to_owned() }),
    }
}

impl Fork {
    /// Returns the topic that a new topic's configurations name as its source.
    pub(crate) fn source_name(configs: &Configs) -> Option<&str> {
        Some(parse(configs.get(FORK_CONFIG_KEY)?).ok()?.0)
    }

    /// Removes `FORK_CONFIG_KEY` from a new topic's configurations and parses it, or returns None if it is absent. Adds the source's
    /// configurations for keys that the new topic does not set.
    pub(crate) fn extract(incoming: &Incoming, configs: &mut Configs) -> Result<Option<Self>, TopicError> {
        let Some(value) = configs.remove(FORK_CONFIG_KEY) else { return Ok(None) };
        let (name, until) = parse(&value).map_err(|error| (ErrorCode::INVALID_CONFIG, error.to_string()))?;
        let source = incoming.find_authorized_topic(Operation::Read, name, klamm_protocol::Uuid::ZERO);
        let source = source.map_err(|code| (code, format!("can't fork topic '{name}': {}", code.text())))?;
        offsets_topic::require_stored_topic(source.id, "forked")?;
        // A fork copies no records, but its table would.
        let is_inherited = |name: &str| {
            name == RETENTION_PAUSE
                || ![ICEBERG_MODE, crate::iceberg::TABLE].contains(&name) && !INTERNAL_KEYS.contains(&name)
        };
        for (name, value) in source.configs.iter().filter(|(name, _)| is_inherited(name)) {
            configs.entry(name.clone()).or_insert_with(|| value.clone());
        }
        Ok(Some(Self { source, until }))
    }

    /// Returns the fork's partition count, which is the source's. The request must have that count, or -1.
    pub(crate) fn partitions(&self, requested: i32) -> Result<i32, TopicError> {
        let source_count = self.source.partitions.len() as i32;
        if requested == -1 || requested == source_count {
            return Ok(source_count);
        }
        let reason = format!("a fork has as many partitions as its source, {source_count}");
        Err((ErrorCode::INVALID_PARTITIONS, reason))
    }

    /// Returns the fork's default storage class, which is the source's.
    pub(crate) fn class(&self) -> StorageClass {
        self.source.class
    }
}

impl AdminService {
    /// Creates a topic that starts with the records of another one.
    pub(crate) async fn fork_topic(self: &Arc<Self>, fork: &Fork, new: NewTopic) -> Result<(), TopicError> {
        self.controller.check_name_available(&new.name)?;
        self.limits
            .admit_fork(&fork.source, new.name.as_str())
            .await
            .map_err(|error| self.limits.refuse_state(&error))?;
        let mut cuts = Concurrent::new();
        for index in 0..fork.source.partitions.len() as i32 {
            let cut =
                self.metadata.find_fork_boundary(PartitionId { topic: fork.source.id, index }, fork.until);
            let unreadable = move |code| {
                (code, format!("partition {index} of topic '{}' can't be read", fork.source.name))
            };
            cuts.add(async move { cut.await.map_err(unreadable) }).await;
        }
        let cuts = cuts.finish().await.into_iter().collect::<Result<Vec<_>, _>>()?;
        let (name, id, source) = (new.name.clone(), new.id, fork.source.id);
        let end_offsets = cuts.iter().map(|cut| cut.end).collect();
        let failed = || errors::timed_out(MAY_BE_CREATED);
        let reply = self
            .controller
            .change_topic(id, Command::ForkTopic { source, new, end_offsets })
            .await
            .map_err(|error| error.or_timed_out(MAY_BE_CREATED))?;
        create_reply_to_result(&name, reply)?;
        let mut appends = Concurrent::new();
        for (index, cut) in (0..).zip(cuts) {
            if let Some(batch) = cut.partial_batch {
                appends
                    .add(self.produce.append_internal_batch(PartitionId { topic: id, index }, batch))
                    .await;
            }
        }
        if appends.finish().await.iter().any(Result::is_err) {
            return Err(failed());
        }
        // The fork's storage class may differ from its source's, so the mover may have to move its partitions.
        self.controller.wake_controller_tasks();
        Ok(())
    }
}

#[cfg(test)]
#[test]
fn parses_source_and_fork_point() {
    assert_eq!(parse("orders"), Ok(("orders", ForkPoint::Now)));
    assert_eq!(parse("orders@17"), Ok(("orders", ForkPoint::Offset(17))));
    assert_eq!(parse("orders@time=1700000000000"), Ok(("orders", ForkPoint::Time(1_700_000_000_000))));
    for invalid in ["orders@", "orders@-1", "orders@noon", "orders@time=noon"] {
        assert!(parse(invalid).is_err(), "{invalid}");
    }
}
