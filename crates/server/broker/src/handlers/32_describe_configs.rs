//! DescribeConfigs v1-4, for topics, groups, client metrics subscriptions, this broker, its loggers, and the cluster-wide broker defaults.

use klamm_cluster::{
    ConfigOwner,
    topic_config::{EXPORT_OWNER, ICEBERG_MODE},
};
use klamm_protocol::{
    DescribeConfigsRequest, DescribeConfigsResponse, ErrorCode, Str, Uuid,
    describe_configs::{
        DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
    },
};

use crate::{
    AdminService,
    auth::authorizer::{Operation, Resource},
    config::{
        entries::{
            BROKER, BROKER_LOGGER, CLIENT_METRICS, ConfigRow, ConfigType, GROUP, Refusal, TOPIC,
            TOPIC_HASH_MAP_BUCKETS, java_hash_map_bucket,
        },
        topic_configs,
    },
    observability::telemetry,
    request::{
        client_id::is_klamm_client,
        context::{NoResponse, Routed},
        errors,
        response_budget::RepeatedNameBudget,
    },
};

/// The first version whose response includes types and documentation.
const CONFIG_TYPES_SINCE: i16 = 3;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AdminService>,
    request: DescribeConfigsRequest<'a>,
) -> Result<DescribeConfigsResponse<'a>, NoResponse> {
    let documented = request.include_documentation && incoming.version >= CONFIG_TYPES_SINCE;
    let to_result = |row: ConfigRow| DescribeConfigsResourceResult {
        name: row.name.into(),
        value: row.value.map(Str::from),
        read_only: row.read_only,
        config_source: row.source,
        is_sensitive: row.sensitive,
        synonyms: if request.include_synonyms {
            row.synonyms.into_iter().map(synonym).collect()
        } else {
            vec![]
        },
        config_type: if incoming.version >= CONFIG_TYPES_SINCE { row.kind as i8 } else { 0 },
        documentation: (documented || row.kind == ConfigType::Unknown).then(|| row.doc.into()),
    };
    let mut repeats = RepeatedNameBudget::of(incoming);
    let mut describe = |resource: DescribeConfigsResource<'a>| {
        let rows = resource_configs(incoming, &resource);
        if let Ok(rows) = &rows
            && !rows.is_empty()
        {
            // Only this broker can be described, so all spellings of its id count as repeats of one resource.
            let name = match resource.resource_type {
                BROKER => Str::default(),
                _ => resource.resource_name.clone(),
            };
            let name = (resource.resource_type, name);
            repeats.charge(name, rows.iter().map(ConfigRow::bytes).sum())?;
        }
        let (error_code, message) = match &rows {
            Ok(_) => (ErrorCode::NONE, String::new()),
            Err(refusal) => refusal.clone(),
        };
        let requested_keys = resource.configuration_keys.filter(|keys| !keys.is_empty());
        let is_requested = |row: &ConfigRow| {
            requested_keys.as_ref().is_none_or(|keys| keys.iter().any(|key| key == row.name))
        };
        Ok(DescribeConfigsResult {
            error_code,
            error_message: Some(message.into()),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            configs: rows.unwrap_or_default().into_iter().filter(is_requested).map(to_result).collect(),
        })
    };
    let results = request.resources.into_iter().map(&mut describe).collect::<Result<_, NoResponse>>()?;
    Ok(DescribeConfigsResponse { results, ..Default::default() })
}

fn synonym<'a>((name, value, source): (&'static str, Option<String>, i8)) -> DescribeConfigsSynonym<'a> {
    DescribeConfigsSynonym { name: name.into(), value: value.map(Into::into), source }
}

fn resource_configs(
    incoming: &Routed<'_, AdminService>,
    resource: &DescribeConfigsResource<'_>,
) -> Result<Vec<ConfigRow>, Refusal> {
    let service = &incoming.service;
    let with_message = |code: ErrorCode| (code, code.text().to_owned());
    let name = &*resource.resource_name;
    match resource.resource_type {
        TOPIC if !incoming.authorize(Operation::DescribeConfigs, Resource::Topic(name)) => {
            Err(with_message(ErrorCode::TOPIC_AUTHORIZATION_FAILED))
        }
        TOPIC => {
            klamm_model::TopicName::parse(name).map_err(|error| {
                (ErrorCode::INVALID_TOPIC_EXCEPTION, errors::invalid_name_message(name, &error))
            })?;
            // As in Kafka, the error for a missing topic has no message.
            let topic = service.metadata.topic(name, Uuid::ZERO).map_err(|code| (code, String::new()))?;
            let mut rows: Vec<_> =
                topic_configs::rows(&topic.configs, topic.class, &service.configs.tunables()).collect();
            // A mirror asks for the owner of an export by its key, which no listing shows.
            if resource
                .configuration_keys
                .as_ref()
                .is_some_and(|keys| keys.iter().any(|key| key == EXPORT_OWNER))
                && incoming.may(Operation::Describe, Resource::Cluster)
                && let Some(owner) = topic.configs.get(EXPORT_OWNER)
                && let Some(mode) = rows.iter().find(|row| row.name == ICEBERG_MODE)
            {
                let (value, doc) = (Some(owner.clone()), "The user whose rights the export has.");
                let row = ConfigRow {
                    name: EXPORT_OWNER,
                    value,
                    doc,
                    read_only: true,
                    synonyms: Vec::new(),
                    ..*mode
                };
                rows.push(row);
            }
            rows.sort_by_key(|row| java_hash_map_bucket(row.name, TOPIC_HASH_MAP_BUCKETS));
            Ok(rows)
        }
        BROKER | BROKER_LOGGER if !incoming.authorize(Operation::DescribeConfigs, Resource::Cluster) => {
            Err(with_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED))
        }
        BROKER if name.is_empty() => Ok(service.cluster_default_rows()),
        BROKER => service
            .require_own_broker_id("Broker", name, " or empty string")
            .map(|()| service.config_rows(&incoming.endpoint)),
        BROKER_LOGGER => {
            service.require_own_broker_id("Broker", name, "").map(|()| service.configs.loggers.rows())
        }
        GROUP if !incoming.authorize(Operation::DescribeConfigs, Resource::Group(name)) => {
            Err(with_message(ErrorCode::GROUP_AUTHORIZATION_FAILED))
        }
        GROUP if name.is_empty() => {
            Err((ErrorCode::INVALID_REQUEST, "Group name must not be empty".to_owned()))
        }
        CLIENT_METRICS if !incoming.authorize(Operation::DescribeConfigs, Resource::Cluster) => {
            Err(with_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED))
        }
        CLIENT_METRICS if name.is_empty() => {
            Err((ErrorCode::INVALID_REQUEST, "Client metrics subscription name must not be empty".to_owned()))
        }
        GROUP => Ok(service.configs.group_config_rows(name, is_klamm_client(&incoming.client))),
        CLIENT_METRICS => {
            let owner = ConfigOwner::ClientMetrics(name.to_owned());
            Ok(telemetry::rows(&service.local_shards.image.load().configs_of(&owner)))
        }
        _ => Err((ErrorCode::INVALID_REQUEST, errors::INVALID_REQUEST_MESSAGE.to_owned())),
    }
}
