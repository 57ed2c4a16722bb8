//! Configurations of topics, brokers and groups.

use std::sync::Arc;

use klamm_protocol::{
    DescribeConfigsRequest, ErrorCode, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    describe_configs::{DescribeConfigsResource, DescribeConfigsResult},
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
};

use super::batches::{BatchItem, ItemResponse, TOPICS_PER_REQUEST_MAX};
use crate::{Client, Effect, Error, Result, connection::Connection};

const CONFIG_OPERATION_SET: i8 = 0;
const CONFIG_OPERATION_DELETE: i8 = 1;
const RESOURCE_TYPE_BROKER_LOGGER: i8 = 8;
/// Brokers list this key only for topics that set it, but report it as a default, so that Kafka's tools leave it alone.
const REPLICATION_FACTOR_KEY: &str = "klamm.replication.factor";

/// The resource that a configuration belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigOwner {
    /// A topic, by name.
    Topic(String),
    /// The cluster-wide defaults of all brokers.
    Brokers,
    /// A broker, by id. Its values override the cluster-wide defaults.
    Broker(i32),
    /// The log levels of a broker, by broker id. Each key is the name of a logger.
    Logs(i32),
    /// A client metrics subscription (KIP-714), by name.
    ClientMetrics(String),
}

/// A change to one configuration key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets a key to a value.
    Set(String, String),
    /// Removes a key's value, so that the key falls back to its default.
    Delete(String),
}

/// A configuration key with its current value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The key's name.
    pub name: String,
    /// The key's value; `None` if the broker does not return one, as for a secret.
    pub value: Option<String>,
    /// Whether the value is set on this resource itself, as opposed to being inherited or a default.
    pub own: bool,
}

/// A configuration resource, as Kafka's protocol addresses it.
struct ConfigResource {
    /// Kafka's resource type code.
    kind: i8,
    name: String,
    /// The `config_source` code of the values that are set on this resource itself.
    own_source: i8,
    /// The broker that must be queried, if the configuration belongs to a single broker.
    broker: Option<i32>,
    /// The resource's description in error messages.
    description: String,
}

impl ConfigResource {
    fn of(owner: &ConfigOwner) -> Self {
        let (kind, name, own_source, broker, description) = match owner {
            ConfigOwner::Topic(name) => (2, name.clone(), 1, None, format!("topic {name}")),
            ConfigOwner::Brokers => (4, String::new(), 3, None, "all brokers".to_owned()),
            ConfigOwner::Broker(id) => (4, id.to_string(), 2, Some(*id), format!("broker {id}")),
            ConfigOwner::Logs(id) => {
                (RESOURCE_TYPE_BROKER_LOGGER, id.to_string(), 6, Some(*id), format!("the log of broker {id}"))
            }
            ConfigOwner::ClientMetrics(name) => (16, name.clone(), 7, None, format!("client metrics {name}")),
        };
        Self { kind, name, own_source, broker, description }
    }

    /// Returns the resource of a group. Groups are not a variant of [`ConfigOwner`], because users' programs match that enum exhaustively.
    fn group(name: &str) -> Self {
        Self {
            kind: 32,
            name: name.to_owned(),
            own_source: 8,
            broker: None,
            description: format!("group {name}"),
        }
    }

    fn to_describe(&self) -> DescribeConfigsResource<'static> {
        DescribeConfigsResource {
            resource_type: self.kind,
            resource_name: self.name.clone().into(),
            configuration_keys: None,
        }
    }

    /// Returns the entries of a response, sorted by name.
    fn entries(&self, result: &DescribeConfigsResult<'_>) -> Result<Vec<ConfigEntry>> {
        let what = || format!("describing the configuration of {}", self.description);
        Error::check(result.error_code, result.error_message.as_deref(), what)?;
        let mut entries = Vec::from_iter(result.configs.iter().map(|config| ConfigEntry {
            own: config.config_source == self.own_source || config.name == REPLICATION_FACTOR_KEY,
            name: config.name.to_string(),
            value: config.value.as_deref().map(str::to_owned),
        }));
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn to_alter(&self, changes: &[ConfigChange]) -> AlterConfigsResource<'static> {
        let change = |change: &ConfigChange| {
            let (name, config_operation, value) = match change {
                ConfigChange::Set(name, value) => (name, CONFIG_OPERATION_SET, Some(value.clone().into())),
                ConfigChange::Delete(name) => (name, CONFIG_OPERATION_DELETE, None),
            };
            AlterableConfig { name: name.clone().into(), config_operation, value }
        };
        AlterConfigsResource {
            resource_type: self.kind,
            resource_name: self.name.clone().into(),
            configs: changes.iter().map(change).collect(),
        }
    }
}

/// A topic's name and the changes of its configuration.
impl BatchItem for (String, Vec<ConfigChange>) {
    type Request = IncrementalAlterConfigsRequest<'static>;

    fn name(&self) -> &str {
        &self.0
    }

    fn failure(&self) -> String {
        format!("can't configure topic {}", self.0)
    }

    fn request(items: &[&Self], _: i32, validate_only: bool) -> Self::Request {
        let resource =
            |(name, changes): &&Self| ConfigResource::of(&ConfigOwner::Topic(name.clone())).to_alter(changes);
        IncrementalAlterConfigsRequest { resources: items.iter().map(resource).collect(), validate_only }
    }

    fn responses(response: &IncrementalAlterConfigsResponse<'_>) -> Vec<ItemResponse> {
        let all = response.responses.iter();
        all.map(|one| {
            (one.resource_name.to_string(), one.error_code, one.error_message.as_deref().map(Into::into))
        })
        .collect()
    }
}

impl Client {
    /// Connects to a broker whose id the user supplied. An unknown id fails with BROKER_ID_NOT_REGISTERED, which is not retriable.
    async fn registered_broker_connection(&self, id: i32) -> Result<Arc<Connection>> {
        self.broker_connection(id).await.map_err(|error| match error {
            Error::Refused { what, code: ErrorCode::LEADER_NOT_AVAILABLE, message } => {
                Error::Refused { what, code: ErrorCode::BROKER_ID_NOT_REGISTERED, message }
            }
            error => error,
        })
    }

    /// Returns a resource's configuration, including defaults, sorted by name.
    pub async fn configs(&self, owner: &ConfigOwner) -> Result<Vec<ConfigEntry>> {
        self.describe_resource_configs(&ConfigResource::of(owner)).await
    }

    /// Returns a group's configuration, including defaults, sorted by name. The group need not exist.
    pub async fn group_configs(&self, group: &str) -> Result<Vec<ConfigEntry>> {
        self.describe_resource_configs(&ConfigResource::group(group)).await
    }

    /// Calls `visit` with the configuration of each of these topics.
    pub async fn visit_topic_configs(
        &self,
        names: &[String],
        mut visit: impl FnMut(&str, Result<Vec<ConfigEntry>>) -> Result<()>,
    ) -> Result<()> {
        let resource = |name: &str| ConfigResource::of(&ConfigOwner::Topic(name.to_owned()));
        for names in names.chunks(TOPICS_PER_REQUEST_MAX) {
            let resources = names.iter().map(|name| resource(name).to_describe()).collect();
            let raw_response =
                self.send_to_any(&DescribeConfigsRequest { resources, ..Default::default() }).await?;
            for result in raw_response.get()?.results {
                visit(&result.resource_name, resource(&result.resource_name).entries(&result))?;
            }
        }
        Ok(())
    }

    /// Changes the configurations of distinct topics, and returns the outcome of each.
    pub async fn alter_topic_configs(
        &self,
        topics: &[(String, Vec<ConfigChange>)],
        effect: Effect,
    ) -> Result<Vec<Result<()>>> {
        self.send_in_batches(topics, effect).await
    }

    #[klamm_env::boxed]
    async fn describe_resource_configs(&self, resource: &ConfigResource) -> Result<Vec<ConfigEntry>> {
        let request =
            DescribeConfigsRequest { resources: vec![resource.to_describe()], ..Default::default() };
        let raw_response = match resource.broker {
            Some(id) => {
                self.registered_broker_connection(id)
                    .await?
                    .request(&request, i16::MAX, self.timeout())
                    .await?
            }
            None => self.send_to_any(&request).await?,
        };
        raw_response.get()?.results.first().map_or(Ok(Vec::new()), |result| resource.entries(result))
    }

    /// Changes a configuration.
    pub async fn alter_configs(&self, owner: &ConfigOwner, changes: &[ConfigChange]) -> Result<()> {
        self.alter_resource_configs(&ConfigResource::of(owner), changes).await
    }

    /// Changes a group's configuration, such as `share.auto.offset.reset`. The group need not exist.
    pub async fn alter_group_configs(&self, group: &str, changes: &[ConfigChange]) -> Result<()> {
        self.alter_resource_configs(&ConfigResource::group(group), changes).await
    }

    #[klamm_env::boxed]
    async fn alter_resource_configs(
        &self,
        resource: &ConfigResource,
        changes: &[ConfigChange],
    ) -> Result<()> {
        let request = IncrementalAlterConfigsRequest {
            resources: vec![resource.to_alter(changes)],
            validate_only: false,
        };
        let first_error = |response: &IncrementalAlterConfigsResponse<'_>| {
            response.responses.first().map_or(ErrorCode::NONE, |owner| owner.error_code)
        };
        let raw_response = match resource.broker {
            // Log levels are local to each broker, so this request does not go to the controller.
            Some(id) if resource.kind == RESOURCE_TYPE_BROKER_LOGGER => {
                self.registered_broker_connection(id)
                    .await?
                    .request(&request, i16::MAX, self.timeout())
                    .await?
            }
            _ => self.send_to_controller(&request, first_error).await?,
        };
        for result in raw_response.get()?.responses {
            let what = || format!("can't configure {}", resource.description);
            Error::check(result.error_code, result.error_message.as_deref(), what)?;
        }
        Ok(())
    }
}
