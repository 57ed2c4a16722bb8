//! Plans and makes the changes of topics.

use std::collections::BTreeMap;

use klamm_client::{Client, ConfigChange, ConfigEntry, Effect, Error, ErrorCode, NewTopic, Topic};
use klamm_resources::topic::{DeletionPolicy, DesiredTopic, ObservedTopic, STORAGE_CLASS_KEY, Step, plan};

use crate::{
    Action, ApplyError, Change, Problem, RiskKind,
    draft::{Draft, Item},
    error::is_denial,
    format::TopicSpec,
    ledger::{Entry, Key},
    resources::Described,
};

const DELETIONS_PER_REQUEST_MAX: usize = 250;
/// The keys whose lower value deletes records. A negative value means no limit.
const LIMIT_KEYS: [&str; 6] = [
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "klamm.iceberg.retention.wait.ms",
    "klamm.iceberg.snapshot.retention.ms",
];

pub(crate) enum TopicWork {
    Create(NewTopic),
    Alter { name: String, configs: Vec<ConfigChange>, partitions: Option<i32> },
    Delete(String),
}

pub(crate) fn observe(topic: &Topic, configs: &[ConfigEntry]) -> ObservedTopic {
    let class =
        configs.iter().find(|entry| entry.name == STORAGE_CLASS_KEY).and_then(|entry| entry.value.clone());
    let own = configs.iter().filter(|entry| entry.own);
    ObservedTopic {
        partitions: topic.partitions.len() as i32,
        replicas: topic.partitions.iter().map(|one| one.replicas.len()).min().unwrap_or(0) as i32,
        storage_class: class.unwrap_or_default(),
        config: own.filter_map(|entry| Some((entry.name.clone(), entry.value.clone()?))).collect(),
    }
}

/// Returns how a change of a key's effective value can delete records. `new` is None for a reset.
fn data_loss(key: &str, old: &str, new: Option<&str>) -> Option<String> {
    let limit =
        |text: &str| text.trim().parse::<i64>().ok().map(|limit| if limit < 0 { i64::MAX } else { limit });
    match new {
        None if LIMIT_KEYS.contains(&key) || key == "cleanup.policy" => {
            Some(format!("the default of {key} may keep less than {old}"))
        }
        Some(new) if LIMIT_KEYS.contains(&key) && limit(new) < limit(old) => {
            Some(format!("{key} keeps less than its current {old}"))
        }
        Some(new) if key == "cleanup.policy" => {
            let added = ["delete", "compact"]
                .into_iter()
                .find(|policy| new.contains(policy) && !old.contains(policy))?;
            Some(format!("cleanup.policy is {old}, and {added} removes records that it keeps"))
        }
        Some(new) if key == STORAGE_CLASS_KEY && new.trim() == "memory" => {
            Some("a restart loses the records in memory".to_owned())
        }
        _ if key == "klamm.iceberg.generation" && new.unwrap_or("0") != old => {
            Some("the new table has only the records that the topic still has".to_owned())
        }
        _ if key == "remote.storage.enable" && old == "true" => {
            Some("the records in remote storage may be deleted".to_owned())
        }
        _ => None,
    }
}

fn creation(name: &str, desired: DesiredTopic) -> (Change, TopicWork) {
    let sizes = [("partitions", desired.partitions), ("replicas", desired.replicas)];
    let sizes = sizes.into_iter().filter_map(|(field, number)| Some(format!("{field}={}", number?)));
    let details = sizes.chain(desired.config.iter().map(|(key, value)| format!("{key}={value}"))).collect();
    let (replicas, configs) =
        (desired.replicas.map(|count| count as i16), desired.config.into_iter().collect());
    let new = NewTopic { name: name.to_owned(), partitions: desired.partitions, replicas, configs };
    (Change::new(Action::Create, format!("topic {name}"), details), TopicWork::Create(new))
}

fn alteration(topic: &Topic, current: &[ConfigEntry], steps: Vec<Step>) -> (Change, TopicWork) {
    let mut change = Change::new(Action::Update, format!("topic {}", topic.name), Vec::new());
    let (mut configs, mut partitions) = (Vec::new(), None);
    for step in steps {
        match step {
            Step::Create => {}
            Step::GrowPartitions(count) => {
                change.details.push(format!("set partitions={count} (now {})", topic.partitions.len()));
                change.add_risk(
                    RiskKind::KeyRemap,
                    "with more partitions, new records of a key can go to another one",
                );
                partitions = Some(count);
            }
            Step::Configure(values) => {
                for (key, new) in values {
                    let old = current
                        .iter()
                        .find(|entry| entry.name == key)
                        .and_then(|entry| entry.value.as_deref());
                    if let Some(reason) = old.and_then(|old| data_loss(&key, old, new.as_deref())) {
                        change.add_risk(RiskKind::DataLoss, reason);
                    }
                    let now = old.map(|old| format!(" (now {old})")).unwrap_or_default();
                    change.details.push(
                        new.as_ref()
                            .map_or(format!("reset {key}{now}"), |new| format!("set {key}={new}{now}")),
                    );
                    configs.push(match new {
                        Some(value) => ConfigChange::Set(key, value),
                        None => ConfigChange::Delete(key),
                    });
                }
            }
        }
    }
    (change, TopicWork::Alter { name: topic.name.clone(), configs, partitions })
}

pub(crate) async fn plan_topics(
    client: &Client,
    resources: &Described<String, TopicSpec>,
    draft: &mut Draft,
) -> Result<Vec<Item<TopicWork>>, ApplyError> {
    let (metadata, mut items) = (client.refresh(None, false).await?, Vec::new());
    let mut add = |name: &str, current: Option<(&Topic, &[ConfigEntry])>| {
        let (key, (spec, document)) = (Key::Topic(name.to_owned()), &resources[name]);
        let id = current.map(|(topic, _)| topic.id.to_string());
        // The entry of an earlier topic with this name says nothing about this one.
        let stored = draft
            .stored
            .get(&key)
            .filter(|entry| entry.id.is_none() || entry.id == id)
            .cloned()
            .unwrap_or_default();
        let desired = DesiredTopic {
            partitions: spec.partitions,
            replicas: spec.replicas,
            config: spec.config.clone(),
        };
        let planned =
            plan(&desired, &stored.keys, current.map(|(topic, configs)| observe(topic, configs)).as_ref());
        draft
            .problems
            .extend(planned.too_many_partitions.map(|message| document.problem("partitions", message)));
        draft.notes.extend(planned.notes.iter().map(|note| format!("topic {name}: {note}")));
        let (keys, retains) =
            (spec.config.keys().cloned().collect(), spec.deletion_policy == DeletionPolicy::Retain);
        draft.entries.insert(
            key.clone(),
            Entry { created: current.is_none() || stored.created, id, keys, retains, owns_user: false },
        );
        let (change, work) = match current {
            None => creation(name, desired),
            Some(_) if planned.steps.is_empty() => return,
            Some((topic, configs)) => alteration(topic, configs, planned.steps),
        };
        items.push(Item { key, change, work, document: Some(document.clone()) });
    };
    let (existing, missing): (Vec<_>, Vec<_>) =
        resources.keys().cloned().partition(|name| metadata.topics.contains_key(name));
    missing.iter().for_each(|name| add(name, None));
    let visit = |name: &str, configs: Result<Vec<_>, _>| {
        configs.map(|configs| add(name, Some((&metadata.topics[name], &configs))))
    };
    client.visit_topic_configs(&existing, visit).await?;
    for (name, key, entry) in
        draft.abandoned(|key| if let Key::Topic(name) = key { Some(name.clone()) } else { None })
    {
        let (Some(topic), resource) = (metadata.topics.get(&name), format!("topic {name}")) else {
            // The caller may only lack the right to see it.
            draft.entries.extend((!draft.prunes).then_some((key, entry)));
            continue;
        };
        if draft.decide_prune(&resource, &key, &entry, Some(&topic.id.to_string())) {
            let mut change = Change::new(Action::Delete, resource, Vec::new());
            change.add_risk(RiskKind::DataLoss, "its records are deleted");
            items.push(Item { key, change, work: TopicWork::Delete(name), document: None });
        }
    }
    items.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(items)
}

/// Sends the creations and alterations, and returns the first error of each item that has failed, by its index.
async fn send(
    client: &Client,
    items: &mut [Item<TopicWork>],
    effect: Effect,
) -> Result<BTreeMap<usize, Error>, ApplyError> {
    let (mut new, mut configured, mut grown) =
        <((Vec<_>, Vec<_>), (Vec<_>, Vec<_>), (Vec<_>, Vec<_>))>::default();
    for (index, item) in items.iter().enumerate() {
        match &item.work {
            TopicWork::Create(topic) => new.extend([(index, topic.clone())]),
            TopicWork::Alter { name, configs, partitions } => {
                configured.extend((!configs.is_empty()).then(|| (index, (name.clone(), configs.clone()))));
                grown.extend(partitions.map(|count| (index, (name.clone(), count))));
            }
            TopicWork::Delete(_) => {}
        }
    }
    let mut errors = BTreeMap::new();
    let mut note = |indexes: Vec<usize>, outcomes: Vec<Result<(), Error>>| {
        for (index, outcome) in indexes.into_iter().zip(outcomes) {
            if let Err(error) = outcome {
                errors.entry(index).or_insert(error);
            }
            items[index].change.applied = effect == Effect::Apply && !errors.contains_key(&index);
        }
    };
    note(new.0, client.create_topics(&new.1, effect).await?);
    note(configured.0, client.alter_topic_configs(&configured.1, effect).await?);
    note(grown.0, client.grow_topics(&grown.1, effect).await?);
    Ok(errors)
}

/// Returns a broker's refusal as a problem in the line of the key that it names.
fn problem(item: &Item<TopicWork>, error: &Error) -> Option<Problem> {
    let (message, document) = (error.to_string(), item.document.as_ref()?);
    let field = match error.code() {
        Some(ErrorCode::INVALID_PARTITIONS) => "partitions",
        Some(ErrorCode::INVALID_REPLICATION_FACTOR) => "replicas",
        _ => "",
    };
    let keys = document
        .content_lines()
        .flat_map(|(_, line)| line.split([' ', ',', '{', '"', '\'']))
        .filter_map(|word| word.strip_suffix(':'));
    let key = keys.filter(|key| key.contains('.') && message.contains(key)).max_by_key(|key| key.len());
    Some(document.problem(key.unwrap_or(field), &message))
}

fn problems(items: &[Item<TopicWork>], errors: &BTreeMap<usize, Error>) -> Result<Vec<Problem>, ApplyError> {
    match errors.values().find(|error| is_denial(error)) {
        Some(denial) => Err(denial.clone().into()),
        None => Ok(errors.iter().filter_map(|(index, error)| problem(&items[*index], error)).collect()),
    }
}

/// Lets the brokers check the changes. Returns the refusals that count.
pub(crate) async fn validate(
    client: &Client,
    items: &mut [Item<TopicWork>],
    mut counts: impl FnMut(&Error) -> bool,
) -> Result<Vec<Problem>, ApplyError> {
    let mut errors = send(client, items, Effect::Validate).await?;
    errors.retain(|_, error| counts(error));
    problems(items, &errors)
}

pub(crate) async fn create_and_alter(
    client: &Client,
    items: &mut [Item<TopicWork>],
) -> Result<Vec<Problem>, ApplyError> {
    let errors = send(client, items, Effect::Apply).await?;
    problems(items, &errors)
}

pub(crate) async fn delete(client: &Client, items: &mut [Item<TopicWork>]) -> Result<(), ApplyError> {
    let mut doomed = BTreeMap::new();
    for item in items {
        if let TopicWork::Delete(name) = &item.work {
            doomed.insert(name.clone(), &mut item.change);
        }
    }
    let mut result = Ok(());
    for names in Vec::from_iter(doomed.keys().cloned()).chunks(DELETIONS_PER_REQUEST_MAX) {
        for (name, outcome) in client.delete_topics(names).await? {
            doomed.entry(name).and_modify(|change| change.applied = outcome.is_ok());
            result = result.and(outcome);
        }
    }
    Ok(result?)
}

#[cfg(test)]
#[test]
fn only_changes_that_keep_less_lose_data() {
    for (key, old, new, is_loss) in [
        ("retention.ms", "100", Some("99"), true),
        ("retention.ms", "-1", Some("100"), true),
        ("retention.ms", "100", Some("-1"), false),
        ("retention.bytes", "-1", None, true),
        ("cleanup.policy", "compact", Some("compact,delete"), true),
        ("cleanup.policy", "delete", Some("compact"), true),
        ("cleanup.policy", "compact,delete", Some("compact"), false),
        ("klamm.storage.class", "disk", Some("memory"), true),
        ("min.compaction.lag.ms", "100", None, true),
        ("klamm.iceberg.generation", "0", Some("1"), true),
        ("segment.ms", "100", Some("1"), false),
    ] {
        assert_eq!(data_loss(key, old, new).is_some(), is_loss, "{key}: {old} to {new:?}");
    }
}
