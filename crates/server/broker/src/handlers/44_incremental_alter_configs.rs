//! IncrementalAlterConfigs v0-1 (KIP-339, KIP-412) sets or deletes single configurations of a topic, a broker or a group, and adds
//! items to lists or removes them. It also changes how much a broker logs.

use klamm_cluster::{ConfigChange, ConfigsChange, ListItems, topic_config};
use klamm_protocol::{
    Decode as _, Decoder, ErrorCode, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    incremental_alter_configs::{AlterConfigsResource, AlterConfigsResourceResponse, AlterableConfig},
};

use crate::{
    config::{
        alter::{self, Change, DRAIN, Target},
        entries::{BROKER_LOGGER, ConfigType, Refusal, SetBy, Setting, synonyms},
    },
    observability::loggers,
    request::context::{Incoming, Stop},
};

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: IncrementalAlterConfigsRequest<'a>,
) -> Result<IncrementalAlterConfigsResponse<'a>, Stop> {
    let name = |asked: &AlterConfigsResource<'a>| (asked.resource_type, asked.resource_name.to_string());
    let changes = alter::changes(&request.resources, name, |asked| change(incoming, asked));
    let answers = alter::apply_all(incoming, changes, request.validate_only).await;
    let told = request.resources.into_iter().zip(answers).map(|(asked, (error_code, error_message))| {
        let AlterConfigsResource { resource_type, resource_name, .. } = asked;
        AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
    });
    Ok(IncrementalAlterConfigsResponse { responses: told.collect(), ..Default::default() })
}

fn change(incoming: &Incoming, asked: &AlterConfigsResource<'_>) -> Result<Change, Refusal> {
    let valueless =
        |config: &AlterableConfig<'_>| config.value.is_none() && config.config_operation != DELETE;
    alter::check_keys(asked.configs.iter().map(|config| (&*config.name, valueless(config))))?;
    if let [config] = &asked.configs[..]
        && config.name == DRAIN
        && let Some(asked) =
            alter::drain_asked(incoming, asked.resource_type, &asked.resource_name, config.value.as_deref())
    {
        return asked;
    }
    let tunables = incoming.broker.tunables();
    let change = |config: &AlterableConfig<'_>, default: &dyn Fn() -> Option<String>| {
        Ok((config.name.to_string(), one(config, default)?))
    };
    match alter::target(incoming, asked.resource_type, &asked.resource_name)? {
        Target::Topic(topic) => {
            let changes =
                asked.configs.iter().map(|config| change(config, &|| topic_list(config, &tunables.settings)));
            Ok(Change::Topic(topic, ConfigsChange::Incremental(changes.collect::<Result<_, Refusal>>()?)))
        }
        Target::Owner(owner) => {
            for config in asked.configs.iter().filter(|config| config.config_operation != DELETE) {
                alter::check_value(
                    incoming,
                    &owner,
                    &config.name,
                    config.value.as_deref().unwrap_or_default(),
                )?;
            }
            let changes = asked
                .configs
                .iter()
                .map(|config| change(config, &|| broker_list(config, &tunables.settings)));
            Ok(Change::Owner(owner, ConfigsChange::Incremental(changes.collect::<Result<_, Refusal>>()?)))
        }
        Target::Group => {
            // No key of a group is a list.
            let changes = asked.configs.iter().map(|config| change(config, &|| None));
            let changes = ConfigsChange::Incremental(changes.collect::<Result<_, Refusal>>()?);
            alter::of_group(incoming, &asked.resource_name, changes)
        }
        Target::Loggers => {
            let changes = asked.configs.iter().map(|config| match config.config_operation {
                SET => loggers::change(&config.name, config.value.as_deref()),
                DELETE => loggers::change(&config.name, None),
                other => {
                    let operation = if other == APPEND { "APPEND" } else { "SUBTRACT" };
                    let why = format!("{operation} operation is not allowed for the BROKER_LOGGER resource");
                    Err((ErrorCode::INVALID_REQUEST, why))
                }
            });
            changes.collect::<Result<_, _>>().map(Change::Loggers)
        }
    }
}

/// Whether a request is about a broker's log: only that broker can answer it.
pub(crate) fn is_about_loggers(incoming: &Incoming) -> bool {
    let mut input = Decoder::new(&incoming.frame);
    let request = incoming.skip_header(&mut input);
    let request = request.and_then(|()| IncrementalAlterConfigsRequest::decode(&mut input, incoming.version));
    request
        .is_ok_and(|request| request.resources.iter().any(|resource| resource.resource_type == BROKER_LOGGER))
}

fn one(asked: &AlterableConfig<'_>, default: &dyn Fn() -> Option<String>) -> Result<ConfigChange, Refusal> {
    let items = || {
        let no_list = || {
            let operation = if asked.config_operation == APPEND { "APPEND" } else { "SUBTRACT" };
            let name = asked.name.escape_debug();
            (
                ErrorCode::INVALID_CONFIG,
                format!("Can't {operation} to key {name} because its type is not LIST."),
            )
        };
        let items = asked.value.as_deref().unwrap_or_default().to_owned();
        Ok(ListItems { items, default: default().ok_or_else(no_list)? })
    };
    match asked.config_operation {
        SET => Ok(ConfigChange::Set(asked.value.as_deref().unwrap_or_default().to_owned())),
        DELETE => Ok(ConfigChange::Delete),
        APPEND => items().map(ConfigChange::Append),
        SUBTRACT => items().map(ConfigChange::Subtract),
        other => Err((ErrorCode::INVALID_REQUEST, format!("Unknown operation type {other}"))),
    }
}

/// The default of a topic's list: the broker's, else Kafka's. None if it is no list.
fn topic_list(asked: &AlterableConfig<'_>, settings: &[Setting]) -> Option<String> {
    let config = topic_config::find(&asked.name).filter(|config| config.value_type.is_list())?;
    let of_broker = config.broker_key.and_then(|key| synonyms(settings, key).into_iter().next());
    Some(of_broker.and_then(|(_, value, _)| value).unwrap_or_else(|| config.default.to_owned()))
}

/// What the list of a broker is if no client changed it. None if it is no list; to Kafka, those of client metrics are none.
fn broker_list(asked: &AlterableConfig<'_>, settings: &[Setting]) -> Option<String> {
    let setting =
        settings.iter().find(|setting| setting.name == &*asked.name && setting.kind == ConfigType::List)?;
    let at_start = setting.set.iter().find(|(by, _)| *by == SetBy::Start).map(|(_, value)| value);
    Some(at_start.unwrap_or(&setting.default).clone().unwrap_or_default())
}
