//! Checks new topics and partitions against the caps in the files. The brokers know those only after the first changes. No I/O.

use klamm_client::Metadata;
use klamm_resources::topic::STORAGE_CLASS_KEY;
use klamm_security::ResourceType;

use crate::{Problem, Resources, draft::Item, rules::acl_of, topics::TopicWork};

pub(crate) fn check(resources: &Resources, metadata: &Metadata, topics: &[Item<TopicWork>]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (team, (resource, _)) in &resources.principals {
        let Some(caps) = &resource.caps else { continue };
        let grants = resource.settings.rules.iter().filter_map(acl_of);
        let grants =
            Vec::from_iter(grants.filter(|acl| acl.is_team_grant() && acl.resource == ResourceType::Topic));
        let is_owned = |name: &str| grants.iter().any(|acl| name.starts_with(&acl.name));
        let existing =
            |name: &str| metadata.topics.get(name).map_or(0, |topic| topic.partitions.len() as u64);
        let mut total: u64 =
            metadata.topics.keys().filter(|name| is_owned(name)).map(|name| existing(name)).sum();
        for item in topics {
            let (name, partitions) = match &item.work {
                TopicWork::Create(new) => (&new.name, new.partitions.unwrap_or(1)),
                TopicWork::Alter { name, partitions, .. } => (name, partitions.unwrap_or(0)),
                TopicWork::Delete(_) => continue,
            };
            let Some((spec, document)) = resources.topics.get(name).filter(|_| is_owned(name)) else {
                continue;
            };
            let added = u64::from(partitions.unsigned_abs()).saturating_sub(existing(name));
            total += added;
            let new = |key| spec.config.get(key).filter(|_| existing(name) == 0).map(|value| value.trim());
            let deletes = new("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
            let retention_ms = new("retention.ms").and_then(|ms| ms.parse::<i64>().ok()).filter(|_| deletes);
            let is_other_class =
                |class: &str| !caps.classes.is_empty() && caps.classes.iter().all(|one| one != class);
            let exceeded = [
                ("partitions", added > 0 && caps.partitions.is_some_and(|cap| total > cap)),
                (
                    "retention.ms",
                    retention_ms.zip(caps.retention_ms).is_some_and(|(ms, cap)| ms.cast_unsigned() > cap),
                ),
                (STORAGE_CLASS_KEY, new(STORAGE_CLASS_KEY).is_some_and(is_other_class)),
            ];
            problems.extend(exceeded.into_iter().filter(|(_, is_exceeded)| *is_exceeded).map(
                |(field, _)| {
                    document.problem(field, format!("topic {name} exceeds the cap of {team} on {field}"))
                },
            ));
        }
    }
    problems
}
