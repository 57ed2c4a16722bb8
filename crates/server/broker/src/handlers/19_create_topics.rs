//! CreateTopics v2-7. Configurations are validated and stored. A manual assignment chooses the leaders (`cluster/assignments.rs`), except
//! for a fork. v5: the response has the number of replicas that Metadata lists, which may differ from the requested replication factor.

use std::collections::BTreeMap;

use klamm_cluster::{
    NewTopic,
    topic_config::{Configs, EXPORT_OWNER, REPLICATION_FACTOR},
};
use klamm_model::BrokerId;
use klamm_protocol::{
    CreateTopicsRequest, CreateTopicsResponse, ErrorCode, Uuid,
    create_topics::{CreatableTopic, CreatableTopicConfigs, CreatableTopicResult},
};
use klamm_security::Quota;

use crate::{
    AdminService,
    auth::authorizer::{Operation, Resource},
    cluster::{forks::Fork, topics::TopicError},
    concurrent::Concurrent,
    config::{
        entries::ConfigRow,
        export_owner,
        topic_configs::{self, reject_internal_keys},
    },
    iceberg::RequestedTables,
    observability::audit,
    request::{
        context::{NoResponse, Routed},
        errors,
        occurrences::{Occurrence, Occurrences},
    },
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AdminService>,
    request: CreateTopicsRequest<'a>,
) -> Result<CreateTopicsResponse<'a>, NoResponse> {
    let mut occurrences = Occurrences::of(request.topics.iter().map(|topic| topic.name.to_string()));
    let (mut rounds, mut by_round) = (Rounds::default(), Vec::<Vec<_>>::new());
    for (position, topic) in request.topics.into_iter().enumerate() {
        let refusal = match occurrences.next(&*topic.name) {
            Occurrence::Duplicate => continue,
            Occurrence::First => Some(errors::duplicate_topic()),
            Occurrence::Only => {
                (request.timeout_ms < 0).then(|| (errors::TIMEOUT_ALREADY_EXPIRED, String::new()))
            }
        };
        let round = rounds.assign(incoming, &topic);
        by_round.resize_with(by_round.len().max(round + 1), Vec::new);
        by_round[round].push((position, topic, refusal));
    }
    let (mut results, validate_only) = (Concurrent::new(), request.validate_only);
    for round in by_round {
        results.wait_for_earlier().await;
        for (position, topic, refusal) in round {
            let result = async move {
                let created = match refusal {
                    Some(refusal) => Err(refusal),
                    None => create(incoming, &topic, validate_only).await,
                };
                match created {
                    Ok(new) => (position, success_result(incoming, topic, &new)),
                    Err(error) => (position, error_result(topic, error)),
                }
            };
            results.add(Box::pin(result)).await;
        }
    }
    let mut results = results.finish().await;
    results.sort_unstable_by_key(|(position, _)| *position);
    Ok(CreateTopicsResponse {
        topics: results.into_iter().map(|(_, result)| result).collect(),
        ..Default::default()
    })
}

/// Divides a request's topics into rounds. A topic comes after an earlier one that is its source, or has its name or its table's.
#[derive(Default)]
struct Rounds {
    /// The last round of each name. Names that differ only in dots and underscores collide, and count as one.
    by_name: BTreeMap<String, usize>,
    tables: RequestedTables,
    last: usize,
}

impl Rounds {
    fn assign(&mut self, incoming: &Routed<'_, AdminService>, topic: &CreatableTopic<'_>) -> usize {
        let set = topic
            .configs
            .iter()
            .filter_map(|config| Some((config.name.to_string(), config.value.as_deref()?.to_owned())));
        let (configs, key) = (set.collect::<Configs>(), |name: &str| name.replace('.', "_"));
        let names = [Some(&*topic.name), Fork::source_name(&configs)].into_iter().flatten();
        let mut earlier = names.filter_map(|name| self.by_name.get(&key(name)).copied()).max();
        if self.tables.may_conflict(&incoming.service.metadata, &topic.name, &configs) {
            earlier = Some(self.last);
        }
        let round = earlier.map_or(0, |round| round + 1);
        self.by_name.insert(key(&topic.name), round);
        self.last = self.last.max(round);
        round
    }
}

async fn create(
    incoming: &Routed<'_, AdminService>,
    topic: &CreatableTopic<'_>,
    validate_only: bool,
) -> Result<NewTopic, TopicError> {
    let service = &incoming.service;
    if !incoming.may_create(&topic.name) {
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, "not authorized to create the topic".to_owned()));
    }
    let mut configs = Configs::new();
    for config in &topic.configs {
        let Some(value) = &config.value else {
            let message =
                format!("Null value not supported for topic configs: {}", config.name.escape_debug());
            return Err((ErrorCode::INVALID_CONFIG, message));
        };
        configs.insert(config.name.to_string(), value.to_string());
    }
    reject_internal_keys(configs.keys())?;
    let fork = Fork::extract(incoming, &mut configs)?;
    // A fork puts records into the new topic, which the Create permission alone does not allow.
    if fork.is_some() && !incoming.authorize(Operation::Write, Resource::Topic(&topic.name)) {
        return Err((
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            "a fork needs Write on the new topic".to_owned(),
        ));
    }
    let mut partitions = partition_count(incoming, topic)?;
    if let Some(fork) = &fork {
        partitions = fork.partitions(partitions)?;
    }
    let class = fork.as_ref().map_or(service.config.storage_class, Fork::class);
    let mut plan = service.controller.plan_topic(&topic.name, partitions, configs.clone(), class)?;
    service.metadata.require_export_support(&plan.configs)?;
    service.metadata.require_free_table_name(&topic.name, &plan.configs)?;
    let owner = export_owner::after_change(incoming, &topic.name, &Configs::new(), &plan.configs, true)?;
    plan.configs.extend(owner.map(|owner| (EXPORT_OWNER.to_owned(), owner)));
    let assigned = topic.assignments.first().map(|assignment| assignment.broker_ids.len());
    let factor = assigned.or(usize::try_from(topic.replication_factor).ok());
    if let Some(factor) = factor
        && topic.configs.iter().any(|config| &*config.name == REPLICATION_FACTOR)
    {
        service.controller.check_replication_factors_agree(&plan, factor)?;
    }
    // By default, a fork has the replication factor of its source topic.
    if factor.is_some() || fork.is_none() {
        service.controller.set_replication_factor(&mut plan, factor);
    }
    configs.remove(REPLICATION_FACTOR);
    configs.extend(
        plan.configs.get(REPLICATION_FACTOR).map(|value| (REPLICATION_FACTOR.to_owned(), value.clone())),
    );
    service.controller.check_name_not_reserved(&plan.name)?;
    if validate_only {
        service.controller.check_name_available(&plan.name)?;
        service.limits.admit_topic(&plan).map_err(|error| service.limits.refuse_state(&error))?;
    } else {
        if incoming.has_quota(Quota::Mutations) {
            // Check the name first, so that a client that only ensures that a topic exists gets TOPIC_ALREADY_EXISTS and is not throttled.
            service.controller.check_name_available(&plan.name)?;
            incoming.check_mutation_quota()?;
        }
        let creation = async {
            match &fork {
                Some(fork) => Box::pin(service.fork_topic(fork, plan.clone())).await,
                None if topic.assignments.is_empty() => service.controller.create_topic(plan.clone()).await,
                None => {
                    Box::pin(
                        service.controller.create_topic_with_replicas(plan.clone(), replica_lists(topic)),
                    )
                    .await
                }
            }
        };
        incoming.with_mutation_charge(plan.partitions.into(), creation).await?;
        audit::topic_created(incoming, &plan);
        if let Some(fork) = &fork {
            audit::topic_forked(incoming, &fork.source, &plan);
        }
    }
    // Like Kafka's, this response echoes the values as the client wrote them. DescribeConfigs reports the canonical values.
    Ok(NewTopic { configs, ..plan })
}

/// Validates the replication factor or the manual assignments, and returns the requested number of partitions.
fn partition_count(
    incoming: &Routed<'_, AdminService>,
    topic: &CreatableTopic<'_>,
) -> Result<i32, TopicError> {
    if topic.assignments.is_empty() {
        incoming.service.controller.check_replication_factor(topic.replication_factor)?;
        return Ok(topic.num_partitions);
    }
    let must_be_unset = |field: &str| {
        let message = format!("A manual partition assignment was specified, but {field} was not set to -1.");
        Err((ErrorCode::INVALID_REQUEST, message))
    };
    if topic.replication_factor != -1 {
        return must_be_unset("replication factor");
    }
    if topic.num_partitions != -1 {
        return must_be_unset("numPartitions");
    }
    let mut indexes: Vec<i32> =
        topic.assignments.iter().map(|assignment| assignment.partition_index).collect();
    indexes.sort_unstable();
    let refuse = |message: String| Err((ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
    if let Some(duplicate) = indexes.windows(2).find(|pair| pair[0] == pair[1]) {
        return refuse(format!("Found multiple manual partition assignments for partition {}", duplicate[0]));
    }
    let lists =
        topic.assignments.iter().map(|assignment| (assignment.partition_index, &assignment.broker_ids[..]));
    incoming.service.controller.check_assignments(lists)?;
    if !indexes.iter().copied().eq(0..i32::try_from(indexes.len()).unwrap_or(i32::MAX)) {
        return refuse("partitions should be a consecutive 0-based integer sequence".to_owned());
    }
    Ok(i32::try_from(indexes.len()).unwrap_or(i32::MAX))
}

/// Returns the replica lists of a manual assignment, in partition order.
fn replica_lists(topic: &CreatableTopic<'_>) -> Vec<Vec<BrokerId>> {
    let mut assignments: Vec<_> = topic.assignments.iter().collect();
    assignments.sort_unstable_by_key(|assignment| assignment.partition_index);
    assignments.into_iter().map(|assignment| assignment.broker_ids.clone()).collect()
}

fn error_result<'a>(
    topic: CreatableTopic<'a>,
    (error_code, message): TopicError,
) -> CreatableTopicResult<'a> {
    CreatableTopicResult {
        name: topic.name,
        error_code,
        error_message: Some(message).filter(|message| !message.is_empty()).map(Into::into),
        num_partitions: -1,
        replication_factor: -1,
        ..Default::default()
    }
}

fn success_result<'a>(
    incoming: &Routed<'_, AdminService>,
    topic: CreatableTopic<'a>,
    new: &NewTopic,
) -> CreatableTopicResult<'a> {
    let config = |row: ConfigRow| CreatableTopicConfigs {
        name: row.name.into(),
        value: row.value.map(Into::into),
        read_only: row.read_only,
        config_source: row.source,
        is_sensitive: row.sensitive,
    };
    if !incoming.may(Operation::DescribeConfigs, Resource::Topic(&topic.name)) {
        return CreatableTopicResult {
            name: topic.name,
            topic_id: Uuid(new.id.0),
            error_message: None,
            topic_config_error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            num_partitions: -1,
            replication_factor: -1,
            configs: Some(Vec::new()),
            ..Default::default()
        };
    }
    let tunables = incoming.service.configs.tunables();
    let rows = topic_configs::rows(&new.configs, new.class, &tunables);
    CreatableTopicResult {
        name: topic.name,
        topic_id: Uuid(new.id.0),
        error_message: None,
        num_partitions: new.partitions,
        replication_factor: incoming.service.metadata.replica_count(new),
        configs: Some(rows.map(config).collect()),
        ..Default::default()
    }
}
