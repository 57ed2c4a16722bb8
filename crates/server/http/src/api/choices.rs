//! The members with which a request decides what would otherwise be refused, and the check of the records that a request writes.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use klamm_client::{Record, Topic};
use klamm_copy::{Choices, CopyError, Decision, Findings, Guard, Partitioner, Refusal, Risk};
use serde::Deserialize;
use utoipa::ToSchema;

use super::schemas::registry;
use crate::{caller::Caller, problem::Problem};

/// The time for which findings are reused, if they rest on records, and otherwise.
const FINDINGS_TTL: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(10)];
const CACHED_FINDINGS_MAX: usize = 1000;

/// The library whose producers place keys as this request should.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Partitioner)]
pub(super) enum PartitionerName {
    Java,
    Librdkafka,
    Sarama,
}

/// An outcome that is refused unless the request allows it. The refusal names the word.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Allowance)]
pub(super) enum Allowance {
    Expired,
    Plain,
    Gaps,
    Overwrite,
    Foreign,
}

pub(super) fn choices(partitioner: Option<PartitionerName>, allow: &[Allowance]) -> Choices {
    let partitioner = partitioner.map(|name| match name {
        PartitionerName::Java => Partitioner::Java,
        PartitionerName::Librdkafka => Partitioner::Librdkafka,
        PartitionerName::Sarama => Partitioner::Sarama,
    });
    let risk = |allowance: &Allowance| match allowance {
        Allowance::Expired => Risk::Expired,
        Allowance::Plain => Risk::Plain,
        Allowance::Gaps => Risk::Gaps,
        Allowance::Overwrite => Risk::Overwrite,
        Allowance::Foreign => Risk::Foreign,
    };
    Choices { partitioner, allowed: allow.iter().map(risk).collect() }
}

/// Returns a refusal's message, with the member that decides it. The console looks for that member.
pub(super) fn explain(refusal: &Refusal) -> String {
    match refusal.decision() {
        Decision::Allow(risk) => format!(r#"{refusal}; "allow": ["{}"] accepts that"#, risk.name()),
        Decision::Partitioner => {
            format!(r#"{refusal}; "partitioner" names one of java, librdkafka and sarama"#)
        }
        Decision::Again => format!(r#"{refusal}; "again" writes all of them"#),
        Decision::Registries => refusal.to_string(),
    }
}

/// The caller, whose rights limit the findings, and the topic's id and number of partitions.
type FindingsKey = (String, [u8; 16], usize);

/// What recent requests have found out about the topics that they wrote to, each with its end. Few requests then read the topic.
#[derive(Default)]
pub struct TopicFindings(Mutex<HashMap<FindingsKey, (Findings, Duration)>>);

/// Checks all records of a request, and gives those with a key their partitions.
pub(super) async fn check_and_place(
    caller: &Caller,
    (client, topic): (&klamm_client::Client, Topic),
    choices: Choices,
    records: &mut [(Record, Option<i32>)],
) -> Result<(), Problem> {
    let (clock, cache) = (&caller.app.env.clock, || {
        caller.app.topic_findings.0.lock().unwrap_or_else(PoisonError::into_inner)
    });
    let key = (caller.identity.principal.to_string(), topic.id.0, topic.partitions.len());
    let mut cached = cache().get(&key).filter(|(_, end)| clock.monotonic() < *end).cloned();
    loop {
        let (findings, end) = cached.take().unzip();
        let guard = Guard::new(client, registry(caller), topic.clone(), choices.clone());
        let mut guard = guard.with_findings(findings.unwrap_or_default());
        match check_each(&mut guard, records, clock.wall_ms()).await {
            // The user may just have removed the cause.
            Err(CopyError::Unsafe(_)) if end.is_some() => continue,
            checked => checked?,
        }
        let (findings, mut cache) = (guard.findings().clone(), cache());
        if cache.len() >= CACHED_FINDINGS_MAX {
            cache.clear();
        }
        let end = end.unwrap_or(clock.monotonic() + FINDINGS_TTL[usize::from(findings.has_seen_records())]);
        cache.insert(key, (findings, end));
        return Ok(());
    }
}

async fn check_each(
    guard: &mut Guard,
    records: &mut [(Record, Option<i32>)],
    now_ms: i64,
) -> Result<(), CopyError> {
    for (record, _) in &*records {
        guard.check(record, now_ms).await?;
        tokio::task::coop::consume_budget().await;
    }
    for (record, partition) in records {
        if let (Some(key), None) = (&record.key, &partition) {
            *partition = Some(guard.partition_of(key).await?);
        }
        tokio::task::coop::consume_budget().await;
    }
    Ok(())
}
