//! The topic that a copy writes to: its creation, and what each record needs to keep its meaning there.

use klamm_client::{At, ConfigEntry, ConfigOwner, Error, ErrorCode, NewTopic, Record, Topic};
use klamm_registry_client::{Error as RegistryError, RegistryClient};
use klamm_schema::Side;

use crate::{
    CopyError, Guard, Job, Partitioner, Placement, RecordRange, Refusal, Risk, checkpoint::TargetTimes,
    partitioner::KeyEvidence, schemas::SchemaCarrier, survey::Survey,
};

/// The keys that decide which records a topic accepts and keeps. In another cluster, their defaults may differ.
const KEEPING_KEYS: [&str; 6] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.message.bytes",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// The starts of the keys that would change or refuse the copied records, or that name things of the source.
const UNINHERITED_PREFIXES: [&str; 7] = [
    "message.timestamp.",
    "klamm.key.",
    "klamm.value.",
    "klamm.iceberg.",
    "klamm.fork",
    "leader.replication.",
    "follower.replication.",
];
/// The longest time for which a broker is expected to keep expired records until its next check.
const RETENTION_DELAY_MS_MAX: i64 = 3_600_000;

/// Returns whether a new topic takes a value of its source.
fn is_inherited(ConfigEntry { name, own, .. }: &ConfigEntry, is_same_cluster: bool) -> bool {
    match is_same_cluster {
        true => *own && !UNINHERITED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)),
        false => KEEPING_KEYS.contains(&name.as_str()) || *own && name == "compression.type",
    }
}

/// Looks a topic up, and returns None if it does not exist.
pub(crate) async fn find(job: &Job, name: &str) -> Result<Option<Topic>, CopyError> {
    match job.target.topic(name, false).await {
        Err(Error::NoTopic { .. }) => Ok(None),
        found => Ok(Some(found?)),
    }
}

/// Creates a topic like the source, and adds warnings about what it lacks.
async fn create(
    job: &Job,
    source: &Topic,
    name: &str,
    warnings: &mut Vec<String>,
) -> Result<Topic, CopyError> {
    let configs = match job.source.configs(&ConfigOwner::Topic(job.topic.clone())).await {
        Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
            return Err(CopyError::HiddenConfiguration(job.topic.clone()));
        }
        configs => configs?,
    };
    let (inherited, others): (Vec<_>, Vec<_>) =
        configs.iter().partition(|entry| is_inherited(entry, job.is_within_cluster()));
    // Klamm's replication factor is a configuration key.
    let is_klamm = configs.iter().any(|entry| entry.name.starts_with("klamm."));
    let replicas = |topic: &Topic| topic.partitions.iter().map(|one| one.replicas.len()).max().unwrap_or(1);
    let new = NewTopic {
        name: name.to_owned(),
        partitions: Some(source.partitions.len() as i32),
        replicas: (job.is_within_cluster() && !is_klamm).then_some(replicas(source) as i16),
        configs: inherited
            .iter()
            .filter_map(|entry| Some((entry.name.clone(), entry.value.clone()?)))
            .collect(),
    };
    job.target.create_topic(&new).await?;
    let created = job.target.topic(name, false).await?;
    let (own, wanted, source) = (replicas(&created), replicas(source), &job.topic);
    let missing = Vec::from_iter(others.iter().filter(|entry| entry.own).map(|entry| entry.name.as_str()));
    if !missing.is_empty() {
        warnings.push(format!("topic {name} does not get these keys of {source}: {}", missing.join(", ")));
    }
    if own < wanted && !job.is_within_cluster() {
        warnings.push(format!("topic {name} has the replication factor {own}, and {source} has {wanted}"));
    }
    Ok(created)
}

/// Returns whether records can keep their partitions in a topic that has equally many.
fn are_placed_alike(source: &KeyEvidence, target: &KeyEvidence) -> bool {
    match (source, target) {
        (KeyEvidence::None, _) | (_, KeyEvidence::None) | (KeyEvidence::Unknown, KeyEvidence::Unknown) => {
            true
        }
        (KeyEvidence::Fits(_), _) => target.shared_rule(source).is_some(),
        _ => false,
    }
}

/// Returns the rule for copied keys: that of the target's keys, or else that of the source's, whose producers will move to the target.
/// `is_asked` is true if the user wants the records placed by key, whatever the source shows.
fn choose_partitioner(source: &KeyEvidence, target: &KeyEvidence, is_asked: bool) -> Option<Partitioner> {
    match (target, source.candidates()) {
        (KeyEvidence::None, [only]) => Some(*only),
        (KeyEvidence::None, rules) => is_asked.then(|| rules.first().copied().unwrap_or(Partitioner::Java)),
        _ => target.shared_rule(source).or(target.candidates().first().copied()),
    }
}

/// How a run is to write its records.
pub(crate) struct TargetPlan<'a> {
    pub(crate) name: &'a str,
    pub(crate) existing: Option<Topic>,
    /// The user's choice.
    pub(crate) asked: Option<Placement>,
    /// The placement and the partitioner of earlier runs.
    pub(crate) earlier: (Option<Placement>, Option<Partitioner>),
    pub(crate) is_first_run: bool,
    /// None if an earlier run has not recorded them.
    pub(crate) times: Option<TargetTimes>,
    pub(crate) resets_timestamps: bool,
}

pub(crate) struct TargetTopic {
    pub(crate) name: String,
    pub(crate) placement: Placement,
    is_placement_asked: bool,
    resets_timestamps: bool,
    /// From this timestamp on, the target deletes no record sooner than the source does.
    expected_since_ms: i64,
    pub(crate) times: TargetTimes,
    source: Survey,
    guard: Guard,
    /// None if the records keep their schema ids.
    schemas: Option<SchemaCarrier>,
    /// By [`Side`]: whether the source has been found to have plain records among those with a schema, which are then copied too.
    takes_plain: [bool; 2],
}

impl TargetTopic {
    /// Decides the placement. Unless the job is a dry run, it then creates the missing subjects and the missing topic.
    pub(crate) async fn open(
        job: &Job,
        mut source: Survey,
        plan: TargetPlan<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Self, CopyError> {
        let TargetPlan { name, existing, asked, earlier, is_first_run, times, resets_timestamps } = plan;
        let is_shared = job.target_registry.is_none() && job.is_within_cluster();
        let registry = match &job.target_registry {
            Some(registry) => registry.clone(),
            None if is_shared => source.registry.clone(),
            None => RegistryClient::of_cluster(job.target.apart()),
        };
        let mut choices = job.choices.clone();
        let asked = asked.or(choices.partitioner.map(|_| Placement::Key));
        choices.partitioner = choices.partitioner.or(earlier.1);
        // A dry run has no missing target, and takes the source for it.
        let (is_missing, count) = (existing.is_none(), source.topic.partitions.len());
        let client = if is_missing { &job.source } else { &job.target };
        let mut guard =
            Guard::new(client, registry.clone(), existing.unwrap_or_else(|| source.topic.clone()), choices);
        let placement = match asked.or(earlier.0) {
            Some(placement) => placement,
            None if is_missing || job.is_replay() => Placement::Partition,
            None if guard.partitions() != count => Placement::Key,
            None => match guard.survey.keys().await? {
                target if *target == KeyEvidence::None || are_placed_alike(source.keys().await?, target) => {
                    Placement::Partition
                }
                _ => Placement::Key,
            },
        };
        let partition = job.range.partition.unwrap_or(count as i32 - 1);
        if placement == Placement::Partition && partition >= guard.partitions() as i32 {
            return Err(CopyError::TooFewPartitions { topic: name.to_owned(), partition });
        }
        let is_filled_by_others = is_first_run && !is_missing;
        Box::pin(check_compaction(job, placement, &mut source, &mut guard, name)).await?;
        let times = match times {
            Some(times) if !is_missing => {
                Box::pin(with_new_records(times, is_first_run, &mut guard.survey)).await?
            }
            // The records of 0.1.4's runs count as the copy's own.
            None => TargetTimes { own_ms: guard.survey.newest_compacted_ms().await?, others_ms: None },
            Some(times) => times,
        };
        let mut schemas = None;
        if !(job.is_dry_run || job.is_replay() || job.leaves_schemas) {
            let copied = async {
                let carrier = SchemaCarrier::new(&source, registry.clone(), name).await?;
                carrier
                    .copy_subjects(&mut source, is_filled_by_others.then_some(&mut guard))
                    .await
                    .map(|()| carrier)
            };
            match Box::pin(copied).await {
                Err(CopyError::Registry(error @ RegistryError::Refused { .. })) if is_shared => {
                    warnings.push(format!(
                        "topic {name} gets no subject, and its records keep their schemas: {error}"
                    ));
                }
                carrier => schemas = (!is_shared).then_some(carrier?),
            }
        }
        if is_missing && !job.is_dry_run {
            let created = Box::pin(create(job, &source.topic, name, warnings)).await?;
            guard = Guard::new(&job.target, registry, created, guard.choices);
        }
        guard.others_ms = Some(times.others_ms);
        let expected_since_ms =
            Box::pin(expiry_of_source(job, placement, &mut source, &mut guard.survey)).await?;
        let (name, is_placement_asked, takes_plain) =
            (name.to_owned(), asked.is_some(), [job.is_replay(); 2]);
        Ok(Self {
            name,
            placement,
            is_placement_asked,
            resets_timestamps,
            expected_since_ms,
            times,
            source,
            guard,
            schemas,
            takes_plain,
        })
    }

    /// Returns the rule for keys, once it is known.
    pub(crate) fn partitioner(&self) -> Option<Partitioner> {
        self.guard.choices.partitioner
    }

    /// Checks a record of this partition of the source, and adapts it. Returns its partition in the target.
    pub(crate) async fn prepare(
        &mut self,
        record: &mut Record,
        partition: i32,
        now_ms: i64,
    ) -> Result<i32, CopyError> {
        self.guard.check_order(record).await?;
        if self.resets_timestamps {
            record.timestamp_ms = now_ms;
        }
        self.times.own_ms = self.times.own_ms.max(Some(record.timestamp_ms));
        if record.timestamp_ms < self.expected_since_ms {
            self.guard.check_age(record, now_ms).await?;
        }
        let mut has_new_key = false;
        for side in [Side::Key, Side::Value] {
            if !self.takes_plain[side as usize]
                && let Err(refusal) = self.guard.check_schema(record, side).await
            {
                if self.source.framed_payloads(side).await.is_none_or(|framed| framed.is_empty()) {
                    return Err(refusal);
                }
                self.takes_plain[side as usize] = true;
            }
            if let Some(schemas) = &mut self.schemas {
                has_new_key |= schemas.translate(&mut self.source, record, side).await? && side == Side::Key;
            }
        }
        // Producers hash a key with its schema id.
        let is_by_key = self.placement == Placement::Key || has_new_key && !self.is_placement_asked;
        let count = self.guard.partitions();
        match &record.key {
            Some(key) if is_by_key && count > 1 => {
                let rule = match self.partitioner() {
                    Some(rule) => rule,
                    None => Box::pin(self.find_partitioner()).await?,
                };
                Ok(rule.partition(key, count))
            }
            // Records without a key stay together with those of their partition.
            _ => Ok(partition % count as i32),
        }
    }

    async fn find_partitioner(&mut self) -> Result<Partitioner, CopyError> {
        self.guard.partitioner().await?;
        let (source, target) = (self.source.keys().await?, self.guard.survey.keys().await?);
        // With equal counts, the keys of an unknown rule may belong where they are.
        let is_open = *source == KeyEvidence::Unknown && !self.is_placement_asked;
        let chosen = choose_partitioner(source, target, self.is_placement_asked);
        let chosen =
            chosen.filter(|_| !is_open || self.source.topic.partitions.len() != self.guard.partitions());
        let chosen = chosen.ok_or_else(|| Refusal::UnclearPartitioner { topic: self.name.clone() })?;
        Ok(*self.guard.choices.partitioner.insert(chosen))
    }
}

/// Adds the records that others have written to a compacted target since the last run.
async fn with_new_records(
    times: TargetTimes,
    is_first_run: bool,
    target: &mut Survey,
) -> Result<TargetTimes, CopyError> {
    // The broker's timestamps don't tell whose a record is.
    let is_unclear = !is_first_run && target.cleanup().await?.has_append_times;
    let new_ms = target.newest_compacted_ms().await?.filter(|ms| Some(*ms) > times.own_ms && !is_unclear);
    Ok(TargetTimes { others_ms: times.others_ms.max(new_ms), ..times })
}

/// Refuses a job after which a compacted target could keep the wrong record of a key.
async fn check_compaction(
    job: &Job,
    placement: Placement,
    source: &mut Survey,
    Guard { survey: target, choices, .. }: &mut Guard,
    name: &str,
) -> Result<(), CopyError> {
    if target.cleanup().await?.tombstones_ms.is_none() || !source.has_keys().await {
        return Ok(());
    }
    let (topic, is_allowed) = (name.to_owned(), |risk| choices.allowed.contains(&risk));
    let splits_histories = job.filter.as_ref().is_some_and(|filter| !filter.reads_only_keys());
    let refusal = if splits_histories && !job.is_replay() && !is_allowed(Risk::Gaps) {
        Refusal::Stale { topic }
    } else if is_allowed(Risk::Overwrite) {
        return Ok(());
    } else if job.is_replay() {
        Refusal::Overwrite { topic }
    } else if placement == Placement::Key && source.has_grown().await {
        Refusal::Reordered { topic }
    } else {
        return Ok(());
    };
    Err(refusal.into())
}

/// Returns the timestamp from which the target deletes only records that the source is about to delete too.
async fn expiry_of_source(
    job: &Job,
    placement: Placement,
    source: &mut Survey,
    target: &mut Survey,
) -> Result<i64, CopyError> {
    let (own, cleanup) = (target.cleanup().await?, source.cleanup().await?);
    let Some(target_ms) = own.retention_ms.filter(|_| !own.has_append_times) else { return Ok(i64::MIN) };
    let Some(source_ms) = cleanup.retention_ms.filter(|ms| *ms <= target_ms && !job.is_replay()) else {
        return Ok(i64::MAX);
    };
    // A restored or exported topic keeps records beyond its retention.
    let delay_ms =
        (source_ms / 2).min(RETENTION_DELAY_MS_MAX).saturating_add(cleanup.segment_ms.unwrap_or(0));
    let overdue_ms = job.source.env().clock.wall_ms().saturating_sub(target_ms).saturating_sub(delay_ms);
    // A newer record keeps the old ones behind it, but only if it is copied into the same partition.
    let whole = RecordRange { partition: job.range.partition, ..RecordRange::default() };
    if job.range != whole || job.filter.is_some() || placement == Placement::Key {
        return Ok(overdue_ms);
    }
    let partitions = job.source.partitions(&job.topic, job.range.partition).await?;
    let logs = job.source.log_ranges(&partitions, false).await?;
    let firsts = job.source.offsets(&partitions, At::Time(overdue_ms), false).await?;
    let begins_in_time = logs.iter().all(|(of, log)| firsts.get(of).is_none_or(|first| *first <= log.start));
    Ok(if begins_in_time { i64::MIN } else { overdue_ms })
}
