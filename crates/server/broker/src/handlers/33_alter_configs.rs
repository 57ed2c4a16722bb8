//! AlterConfigs v0-2 replaces the own configurations of a topic, of brokers, of a group, or of a subscription to client metrics.

use klamm_cluster::{ConfigsChange, topic_config::Configs};
use klamm_protocol::{
    AlterConfigsRequest, AlterConfigsResponse, ErrorCode,
    alter_configs::{AlterConfigsResource, AlterConfigsResourceResponse},
};

use crate::{
    config::{
        alter::{self, Change, Target},
        entries::{BROKER_LOGGER, Refusal},
    },
    request::context::{Incoming, Stop},
};

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: AlterConfigsRequest<'a>,
) -> Result<AlterConfigsResponse<'a>, Stop> {
    let name = |asked: &AlterConfigsResource<'a>| (asked.resource_type, asked.resource_name.to_string());
    let changes = alter::changes(&request.resources, name, |asked| replace(incoming, asked));
    let answers = alter::apply_all(incoming, changes, request.validate_only).await;
    let told = request.resources.into_iter().zip(answers).map(|(asked, (error_code, error_message))| {
        let AlterConfigsResource { resource_type, resource_name, .. } = asked;
        AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
    });
    Ok(AlterConfigsResponse { responses: told.collect(), ..Default::default() })
}

fn replace(incoming: &Incoming, asked: &AlterConfigsResource<'_>) -> Result<Change, Refusal> {
    alter::check_keys(asked.configs.iter().map(|config| (&*config.name, config.value.is_none())))?;
    let value = |value: &Option<klamm_protocol::Str<'_>>| value.as_deref().unwrap_or_default().to_owned();
    let configs = asked.configs.iter().map(|config| (config.name.to_string(), value(&config.value)));
    let configs: Configs = configs.collect();
    match alter::target(incoming, asked.resource_type, &asked.resource_name)? {
        Target::Topic(topic) => Ok(Change::Topic(topic, ConfigsChange::Replace(configs))),
        Target::Owner(owner) => {
            configs.iter().try_for_each(|(name, value)| alter::check_value(incoming, &owner, name, value))?;
            Ok(Change::Owner(owner, ConfigsChange::Replace(configs)))
        }
        Target::Group => alter::of_group(incoming, &asked.resource_name, ConfigsChange::Replace(configs)),
        Target::Loggers => {
            Err((ErrorCode::INVALID_REQUEST, format!("Unknown resource type {BROKER_LOGGER}")))
        }
    }
}
