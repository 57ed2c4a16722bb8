//! IncrementalAlterConfigs v0-1 (KIP-339, KIP-412) sets or deletes single configurations of a topic, a broker or a group, and appends items
//! to lists or removes them. It also changes a broker's log levels.

use klamm_cluster::{ConfigChange, ConfigsChange, ListItems, topic_config};
use klamm_protocol::{
    Decode as _, Decoder, ErrorCode, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    incremental_alter_configs::{AlterConfigsResource, AlterConfigsResourceResponse, AlterableConfig},
};

use crate::{
    AdminService,
    config::{
        alter::{self, Change, ConfigResource, DRAIN_CONFIG_KEY},
        entries::{BROKER_LOGGER, ConfigSource, ConfigType, Refusal, Setting, synonyms},
    },
    observability::loggers,
    request::context::{Incoming, NoResponse, Routed},
};

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AdminService>,
    request: IncrementalAlterConfigsRequest<'a>,
) -> Result<IncrementalAlterConfigsResponse<'a>, NoResponse> {
    let name =
        |resource: &AlterConfigsResource<'a>| (resource.resource_type, resource.resource_name.to_string());
    let changes = alter::changes(&request.resources, name, |resource| parse_change(incoming, resource));
    let results = alter::apply_all(incoming, changes, request.validate_only).await;
    let responses =
        request.resources.into_iter().zip(results).map(|(resource, (error_code, error_message))| {
            let AlterConfigsResource { resource_type, resource_name, .. } = resource;
            AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
        });
    Ok(IncrementalAlterConfigsResponse { responses: responses.collect(), ..Default::default() })
}

fn parse_change(
    incoming: &Routed<'_, AdminService>,
    resource: &AlterConfigsResource<'_>,
) -> Result<Change, Refusal> {
    let valueless =
        |config: &AlterableConfig<'_>| config.value.is_none() && config.config_operation != DELETE;
    alter::check_keys(resource.configs.iter().map(|config| (&*config.name, valueless(config))))?;
    if let [config] = &resource.configs[..]
        && config.name == DRAIN_CONFIG_KEY
        && let Some(drain) = alter::parse_drain(
            incoming,
            resource.resource_type,
            &resource.resource_name,
            config.value.as_deref(),
        )
    {
        return drain;
    }
    let tunables = incoming.service.configs.tunables();
    let change = |config: &AlterableConfig<'_>, default: &dyn Fn() -> Option<String>| {
        Ok((config.name.to_string(), parse_operation(config, default)?))
    };
    match alter::target(incoming, resource.resource_type, &resource.resource_name)? {
        ConfigResource::Topic(topic) => {
            let deletes_factor = |config: &AlterableConfig<'_>| {
                config.config_operation == DELETE && config.name == topic_config::REPLICATION_FACTOR
            };
            if resource.configs.iter().any(deletes_factor) {
                incoming.service.controller.check_factor_deletion(&topic, &incoming.client)?;
            }
            let changes = resource
                .configs
                .iter()
                .map(|config| change(config, &|| topic_list_default(config, &tunables.settings)));
            Ok(Change::Topic(topic, ConfigsChange::Incremental(changes.collect::<Result<_, Refusal>>()?)))
        }
        ConfigResource::Owner(owner) => {
            for config in resource.configs.iter().filter(|config| config.config_operation != DELETE) {
                alter::check_value(
                    incoming,
                    &owner,
                    &config.name,
                    config.value.as_deref().unwrap_or_default(),
                )?;
            }
            let changes = resource
                .configs
                .iter()
                .map(|config| change(config, &|| broker_list_default(config, &tunables.settings)));
            let changes = ConfigsChange::Incremental(changes.collect::<Result<_, Refusal>>()?);
            alter::validated_owner_change(incoming, owner, changes)
        }
        ConfigResource::Group => {
            // As in Kafka, APPEND and SUBTRACT apply to no group configuration, not even to a list.
            let changes = resource.configs.iter().map(|config| change(config, &|| None));
            let changes = ConfigsChange::Incremental(changes.collect::<Result<_, Refusal>>()?);
            alter::validated_group_change(incoming, &resource.resource_name, changes)
        }
        ConfigResource::Loggers => {
            let changes = resource.configs.iter().map(|config| match config.config_operation {
                SET => loggers::change(&config.name, config.value.as_deref()),
                DELETE => loggers::change(&config.name, None),
                other => {
                    let operation = if other == APPEND { "APPEND" } else { "SUBTRACT" };
                    let message =
                        format!("{operation} operation is not allowed for the BROKER_LOGGER resource");
                    Err((ErrorCode::INVALID_REQUEST, message))
                }
            });
            changes.collect::<Result<_, _>>().map(Change::Loggers)
        }
    }
}

/// Returns whether a request changes a broker's loggers. Only that broker can handle such a request.
pub(crate) fn alters_loggers(incoming: &Incoming) -> bool {
    let mut input = Decoder::new(&incoming.frame);
    let request = incoming.skip_header(&mut input);
    let request = request.and_then(|()| IncrementalAlterConfigsRequest::decode(&mut input, incoming.version));
    request
        .is_ok_and(|request| request.resources.iter().any(|resource| resource.resource_type == BROKER_LOGGER))
}

fn parse_operation(
    config: &AlterableConfig<'_>,
    default: &dyn Fn() -> Option<String>,
) -> Result<ConfigChange, Refusal> {
    let items = || {
        let not_a_list = || {
            let operation = if config.config_operation == APPEND { "APPEND" } else { "SUBTRACT" };
            let name = config.name.escape_debug();
            (
                ErrorCode::INVALID_CONFIG,
                format!("Can't {operation} to key {name} because its type is not LIST."),
            )
        };
        let items = config.value.as_deref().unwrap_or_default().to_owned();
        Ok(ListItems { items, default: default().ok_or_else(not_a_list)? })
    };
    match config.config_operation {
        SET => Ok(ConfigChange::Set(config.value.as_deref().unwrap_or_default().to_owned())),
        DELETE => Ok(ConfigChange::Delete),
        APPEND => items().map(ConfigChange::Append),
        SUBTRACT => items().map(ConfigChange::Subtract),
        other => Err((ErrorCode::INVALID_REQUEST, format!("Unknown operation type {other}"))),
    }
}

/// Returns the default of a list-valued topic configuration: the broker's value, or else Kafka's default. None if the key is not a list.
fn topic_list_default(requested: &AlterableConfig<'_>, settings: &[Setting]) -> Option<String> {
    let config = topic_config::find(&requested.name).filter(|config| config.value_type.is_list())?;
    let broker_synonym = config.broker_key.and_then(|key| synonyms(settings, key).into_iter().next());
    Some(broker_synonym.and_then(|(_, value, _)| value).unwrap_or_else(|| config.default.to_owned()))
}

/// Returns the value that a list-valued broker configuration has without dynamic overrides. None if the key is not a list; as in Kafka, the
/// client metrics configurations do not count as lists.
fn broker_list_default(requested: &AlterableConfig<'_>, settings: &[Setting]) -> Option<String> {
    let setting = settings
        .iter()
        .find(|setting| setting.name == &*requested.name && setting.kind == ConfigType::List)?;
    let static_value =
        setting.values.iter().find(|(by, _)| *by == ConfigSource::Static).map(|(_, value)| value);
    Some(static_value.unwrap_or(&setting.default).clone().unwrap_or_default())
}
