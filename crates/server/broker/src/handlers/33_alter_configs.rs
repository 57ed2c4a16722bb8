//! AlterConfigs v0-2 replaces all configuration overrides of a topic, of brokers, of a group, or of a client metrics subscription.

use klamm_cluster::{ConfigsChange, topic_config::Configs};
use klamm_protocol::{
    AlterConfigsRequest, AlterConfigsResponse, ErrorCode,
    alter_configs::{AlterConfigsResource, AlterConfigsResourceResponse},
};

use crate::{
    AdminService,
    config::{
        alter::{self, Change, ConfigResource},
        entries::{BROKER_LOGGER, Refusal},
    },
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AdminService>,
    request: AlterConfigsRequest<'a>,
) -> Result<AlterConfigsResponse<'a>, NoResponse> {
    let name =
        |resource: &AlterConfigsResource<'a>| (resource.resource_type, resource.resource_name.to_string());
    let changes = alter::changes(&request.resources, name, |resource| parse_change(incoming, resource));
    let results = alter::apply_all(incoming, changes, request.validate_only).await;
    let responses =
        request.resources.into_iter().zip(results).map(|(resource, (error_code, error_message))| {
            let AlterConfigsResource { resource_type, resource_name, .. } = resource;
            AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
        });
    Ok(AlterConfigsResponse { responses: responses.collect(), ..Default::default() })
}

fn parse_change(
    incoming: &Routed<'_, AdminService>,
    resource: &AlterConfigsResource<'_>,
) -> Result<Change, Refusal> {
    alter::check_keys(resource.configs.iter().map(|config| (&*config.name, config.value.is_none())))?;
    let value = |value: &Option<klamm_protocol::Str<'_>>| value.as_deref().unwrap_or_default().to_owned();
    let configs = resource.configs.iter().map(|config| (config.name.to_string(), value(&config.value)));
    let configs: Configs = configs.collect();
    match alter::target(incoming, resource.resource_type, &resource.resource_name)? {
        ConfigResource::Topic(topic) => Ok(Change::Topic(topic, ConfigsChange::Replace(configs))),
        ConfigResource::Owner(owner) => {
            configs.iter().try_for_each(|(name, value)| alter::check_value(incoming, &owner, name, value))?;
            alter::validated_owner_change(incoming, owner, ConfigsChange::Replace(configs))
        }
        ConfigResource::Group => {
            alter::validated_group_change(incoming, &resource.resource_name, ConfigsChange::Replace(configs))
        }
        ConfigResource::Loggers => {
            Err((ErrorCode::INVALID_REQUEST, format!("Unknown resource type {BROKER_LOGGER}")))
        }
    }
}
